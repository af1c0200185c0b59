//! Overload: every queue has a limit, and a caller that finds it full gets an error that names the queue.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, Error, HostConfig};
use covey_proto::peer::v1::envelope::Body;
use covey_proto::peer::v1::peer_service_client::PeerServiceClient;
use covey_proto::peer::v1::{Envelope, Frame, ProposeRequest};

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually};

/// Sends concurrent writes to one node. Returns how many were acknowledged and how many were rejected as overloaded.
async fn flood(cluster: &Cluster, index: usize, writes: u64, bytes: usize) -> (u64, u64) {
    let host = cluster.nodes[index].host();
    let padding = "0".repeat(bytes);
    let proposals = (0..writes).map(|number| {
        let entry = Bytes::from(format!("k{number}={padding}{number}"));
        host.propose(GROUP, entry, deadline())
    });
    let mut acknowledged = 0;
    let mut rejected = 0;
    for result in futures::future::join_all(proposals).await {
        match result {
            Ok(_) => acknowledged += 1,
            Err(Error::Overloaded {
                limit, retry_after, ..
            }) => {
                assert!(limit > 0);
                assert_eq!(retry_after, Duration::from_millis(70));
                rejected += 1;
            }
            Err(other) => panic!("expected success or an overload error: {other}"),
        }
    }
    (acknowledged, rejected)
}

fn overload_config() -> HostConfig {
    HostConfig {
        retry_after: Duration::from_millis(70),
        ..config()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_leader_queue_returns_overloaded_on_every_node() {
    let cluster = Cluster::voting(
        3,
        HostConfig {
            proposals_max: 4,
            ..overload_config()
        },
    )
    .await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    for index in [leader, follower] {
        let (acknowledged, rejected) = flood(&cluster, index, 400, 0).await;
        assert!(acknowledged > 0 && rejected > 0, "{acknowledged} and {rejected}");
        assert_eq!(acknowledged + rejected, 400);
    }
    cluster.nodes[follower].put("afterwards", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_writes_holds_no_more_bytes_than_its_limit() {
    let cluster = Cluster::voting(
        3,
        HostConfig {
            entry_bytes_max: 8 << 10,
            proposal_bytes_max: 64 << 10,
            ..overload_config()
        },
    )
    .await;
    let follower = cluster.follower().await;
    let (acknowledged, rejected) = flood(&cluster, follower, 2_000, 1_000).await;
    // All are submitted before the first completes, and each uses 2 KiB of the 64 KiB budget.
    assert!(
        acknowledged <= 64 && rejected >= 1_900,
        "{acknowledged} and {rejected}"
    );
    let (acknowledged, _) = flood(&cluster, follower, 10, 1_000).await;
    assert_eq!(acknowledged, 10, "the budget is released afterwards");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_over_the_limit_are_rejected_with_queue_name() {
    let cluster = Cluster::voting(
        3,
        HostConfig {
            reads_max: 10,
            ..overload_config()
        },
    )
    .await;
    let follower = cluster.nodes[cluster.follower().await].host();
    let reads = (0..500).map(|_| follower.read(GROUP, Consistency::Linearizable, deadline()));
    let mut served = 0;
    let mut rejected = 0;
    for read in futures::future::join_all(reads).await {
        match read {
            Ok(_) => served += 1,
            Err(Error::Overloaded { queue, limit: 10, .. }) => {
                assert_eq!(queue, "queue of reads");
                rejected += 1;
            }
            Err(other) => panic!("expected success or an overload error: {other}"),
        }
    }
    assert!(served > 0 && rejected > 0, "{served} and {rejected}");
}

/// A frame with one small proposal and its correlation number.
fn proposal(correlation: u64) -> Frame {
    let request = ProposeRequest {
        request: "test".to_owned(),
        entry: Bytes::from_static(b"a=1"),
        timeout_ms: 60_000,
    };
    Frame {
        envelopes: vec![Envelope {
            group: GROUP.get(),
            correlation,
            body: Some(Body::Propose(request)),
        }],
        ..Frame::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_never_reads_responses_cannot_exceed_its_limit() {
    let cluster = Cluster::voting(
        1,
        HostConfig {
            peer_requests_max: 8,
            peer_forwarded_max: 8,
            ..overload_config()
        },
    )
    .await;
    let node = &cluster.nodes[0];
    let endpoint = format!("http://{}", node.peer.peer_addr);
    let mut peer = PeerServiceClient::connect(endpoint).await.unwrap();
    let frames = futures::stream::iter((1..=200_000).map(proposal));
    let mut request = tonic::Request::new(frames);
    let identity = node.host().identity();
    for (name, value) in [
        ("covey-cluster", identity.cluster.to_string()),
        ("covey-from", "n9".to_owned()),
        ("covey-incarnation", "1".to_owned()),
        ("covey-to", identity.node.to_string()),
    ] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let _never_read = peer.exchange(request).await.unwrap();
    eventually("most proposals are rejected", || {
        (node.count("covey_raft_forwarded_refused_total") > 100_000).then_some(())
    })
    .await;
    node.put("afterwards", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_while_follower_is_partitioned() {
    let cluster = Cluster::voting(3, overload_config()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let other = 3 - leader - follower;
    cluster.partition(leader, follower);
    cluster.partition(other, follower);
    let (acknowledged, _) = flood(&cluster, leader, 200, 0).await;
    assert!(acknowledged > 0);
    cluster.introduce();
    let committed = cluster.nodes[leader].put("afterwards", 7).await;
    let token = Consistency::AtLeast(committed.position.index);
    let late = &cluster.nodes[follower];
    late.host().read(GROUP, token, deadline()).await.unwrap();
    assert_eq!(late.number("afterwards"), Some(7));
}
