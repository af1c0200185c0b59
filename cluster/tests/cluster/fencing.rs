//! Fenced nodes stop acknowledging writes and serving reads, even if they form a quorum.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, Error, ReadPoint};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, ids};

async fn propose(node: &TestNode, deadline: Instant) -> Result<(), Error> {
    let entry = Bytes::from_static(b"a=2");
    node.host().propose(GROUP, entry, deadline).await.map(drop)
}

const BOUNDED: Consistency = Consistency::Bounded(Duration::from_secs(3_600));

async fn read(node: &TestNode, consistency: Consistency, deadline: Instant) -> Result<ReadPoint, Error> {
    node.host().read(GROUP, consistency, deadline).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_stream_ends_a_lease_that_has_not_expired() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = cluster.leader().await;
    let survivor = cluster.follower().await;
    let leader = &cluster.nodes[leader];
    leader
        .host()
        .renew_lease(Instant::now() + Duration::from_secs(3_600));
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
        .renew_lease(Instant::now() + Duration::from_secs(3_600));
    assert!(matches!(
        propose(leader, deadline()).await,
        Err(Error::Stopped { .. })
    ));
    for consistency in [
        Consistency::Linearizable,
        BOUNDED,
        Consistency::AtLeast(1),
        Consistency::Local,
    ] {
        let result = read(leader, consistency, deadline()).await;
        assert!(matches!(result, Err(Error::Stopped { .. })), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_waits_for_an_expired_lease_to_be_renewed() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = &cluster.nodes[cluster.leader().await];
    leader.put("a", 1).await;
    leader.host().renew_lease(Instant::now());
    let soon = Instant::now() + Duration::from_millis(100);
    assert!(matches!(propose(leader, soon).await, Err(Error::Deadline { .. })));

    leader
        .host()
        .renew_lease(Instant::now() + Duration::from_secs(3_600));
    assert_eq!(leader.read("a").await, Some(1));
    propose(leader, deadline()).await.unwrap();
    assert_eq!(leader.read("a").await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_quorum_bounds_the_staleness_while_the_lease_is_expired() {
    let cluster = Cluster::voting(3, config()).await;
    cluster.nodes[cluster.leader().await].put("a", 1).await;
    for node in &cluster.nodes {
        assert_eq!(node.read("a").await, Some(1));
        node.host().renew_lease(Instant::now());
        for consistency in [Consistency::Linearizable, BOUNDED] {
            let soon = Instant::now() + Duration::from_millis(50);
            let result = read(node, consistency, soon).await;
            assert!(matches!(result, Err(Error::Deadline { .. })), "{result:?}");
        }
        for consistency in [Consistency::AtLeast(1), Consistency::Local] {
            let point = read(node, consistency, deadline()).await.unwrap();
            assert_eq!(point.staleness, Duration::MAX);
        }

        // The read is polled first, and so waits for the renewal.
        let renew = async {
            node.host()
                .renew_lease(Instant::now() + Duration::from_secs(3_600))
        };
        let (point, ()) = tokio::join!(biased; read(node, BOUNDED, deadline()), renew);
        assert_eq!(point.unwrap().staleness, Duration::ZERO);
    }
}
