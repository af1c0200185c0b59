//! Faults stop the affected replica and nothing else, and a call that reaches the wrong node is rejected.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, Error, Role};
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn fault_stops_only_one_group_on_one_node() {
    let cluster = Cluster::voting(3, config()).await;
    let other = GroupId::new(2);
    let (first, rest) = cluster.nodes.split_first().unwrap();
    rest[0].host().open_group(other).await.unwrap();
    rest[1].host().open_group(other).await.unwrap();
    let peers = cluster.nodes.iter().map(|node| node.peer.clone()).collect();
    first.host().bootstrap_group(other, peers).await.unwrap();

    first.put("fault on n2", 1).await;
    let broken = &cluster.nodes[1];
    let status = eventually("the fault is reported", || {
        Some(broken.status()).filter(|status| status.fault.is_some())
    })
    .await;
    assert_eq!(status.role, Role::Stopped);
    assert!(status.fault.unwrap().contains("a test's fault"));
    let read = broken.host().read(GROUP, Consistency::Local, deadline()).await;
    assert!(matches!(read, Err(Error::Stopped { .. })), "{read:?}");

    assert_eq!(
        broken.put("a", 1).await.response,
        "none",
        "the others still lead the group"
    );
    broken
        .host()
        .propose(other, Bytes::from_static(b"a=1"), deadline())
        .await
        .unwrap();
    broken
        .host()
        .read(other, Consistency::Linearizable, deadline())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_of_another_cluster_is_rejected() {
    let ours = Cluster::start(1, config()).await;
    let theirs = Cluster::voting(1, config()).await;
    // Node 2's address now belongs to a node of another cluster with the same group ID.
    let mut peer = theirs.nodes[0].peer.clone();
    peer.node = NodeId::new(2);
    let host = ours.nodes[0].host();
    host.upsert_peer(peer).unwrap();
    let soon = Instant::now() + Duration::from_secs(2);
    let error = host
        .propose(GROUP, Bytes::from_static(b"a=1"), soon)
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Deadline { .. }), "{error}");
    assert_eq!(theirs.nodes[0].number("a"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_at_foreign_address_gets_no_entries() {
    let ours = Cluster::voting(1, config()).await;
    let theirs = Cluster::start(1, config()).await;
    theirs.nodes[0].host().open_group(GROUP).await.unwrap();
    let mut peer = theirs.nodes[0].peer.clone();
    peer.node = NodeId::new(2);
    ours.nodes[0]
        .host()
        .add_learner(GROUP, peer, deadline())
        .await
        .unwrap();
    ours.nodes[0].put("a", 1).await;
    let soon = Instant::now() + Duration::from_secs(2);
    let promoted = ours.nodes[0]
        .host()
        .change_voters(GROUP, crate::cluster::harness::ids([1, 2]), true, soon)
        .await
        .unwrap_err();
    assert!(matches!(promoted, Error::Deadline { .. }), "{promoted}");
    assert_eq!(theirs.nodes[0].number("a"), None);
    assert_eq!(theirs.nodes[0].status().last_log_index, None);
}
