//! Fenced nodes stop acknowledging writes, even if they form a quorum.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::Error;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, ids};

async fn propose(node: &TestNode, deadline: Instant) -> Result<(), Error> {
    let entry = Bytes::from_static(b"a=2");
    node.host().propose(GROUP, entry, deadline).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_stream_ends_a_lease_that_has_not_expired() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = cluster.leader().await;
    let survivor = cluster.follower().await;
    let leader = &cluster.nodes[leader];
    leader
        .host()
        .renew_write_lease(Instant::now() + Duration::from_secs(3_600));
    leader.put("a", 1).await;

    let mut lost = ids(1..=3);
    lost.remove(&cluster.nodes[survivor].peer.node);
    cluster.nodes[survivor].host().fence(&lost);
    let until = deadline();
    let error = loop {
        if let Err(error) = propose(leader, until).await {
            break error;
        }
    };
    assert!(matches!(error, Error::Stopped { .. }), "{error}");

    leader
        .host()
        .renew_write_lease(Instant::now() + Duration::from_secs(3_600));
    assert!(matches!(
        propose(leader, deadline()).await,
        Err(Error::Stopped { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn write_waits_for_an_expired_lease_to_be_renewed() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = &cluster.nodes[cluster.leader().await];
    leader.put("a", 1).await;
    leader.host().renew_write_lease(Instant::now());
    let soon = Instant::now() + Duration::from_millis(100);
    assert!(matches!(propose(leader, soon).await, Err(Error::Deadline { .. })));
    assert_eq!(leader.read("a").await, Some(1));

    leader
        .host()
        .renew_write_lease(Instant::now() + Duration::from_secs(3_600));
    propose(leader, deadline()).await.unwrap();
    assert_eq!(leader.read("a").await, Some(2));
}
