//! Reads: what each level of consistency guarantees on a follower.

use std::time::Duration;

use covey_cluster::{Consistency, Error};
use covey_state::GroupId;
use futures::FutureExt as _;

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_linearizable_read_on_a_follower_sees_the_last_write() {
    let cluster = Cluster::voting(3, config()).await;
    let follower = cluster.follower().await;
    for number in 0..30 {
        cluster.nodes[number % 3].put("a", number as u64).await;
        assert_eq!(cluster.nodes[follower].read("a").await, Some(number as u64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_with_a_token_sees_its_own_write() {
    let cluster = Cluster::voting(3, config()).await;
    let follower = cluster.follower().await;
    let leader = cluster.leader().await;
    let committed = cluster.nodes[leader].put("a", 7).await;
    let token = Consistency::AtLeast(committed.position.index);
    let point = cluster.nodes[follower]
        .host()
        .read(GROUP, token, deadline())
        .await
        .unwrap();
    assert!(point.index >= committed.position.index);
    assert_eq!(cluster.nodes[follower].number("a"), Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn bounded_follower_read_is_local_after_a_heartbeat() {
    let cluster = Cluster::voting(3, config()).await;
    let follower = &cluster.nodes[cluster.follower().await];
    let bound = Duration::from_secs(5);
    let mut rounds = 0;
    let point = loop {
        let point = follower
            .host()
            .read(GROUP, Consistency::Bounded(bound), deadline())
            .await
            .unwrap();
        assert!(point.staleness <= bound);
        // A read that had to ask the leader has a staleness of zero; a local one has the age of the state.
        if point.staleness > Duration::ZERO {
            break point;
        }
        rounds += 1;
        assert!(rounds < 100_000, "heartbeats never proved freshness");
        tokio::task::yield_now().await;
    };
    assert!(point.staleness < bound);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_reads_are_batched() {
    let cluster = Cluster::voting(3, config()).await;
    let follower = &cluster.nodes[cluster.follower().await];
    cluster.nodes[0].put("a", 1).await;
    let reads = (0..500).map(|_| follower.host().read(GROUP, Consistency::Linearizable, deadline()));
    for read in futures::future::join_all(reads).await {
        read.unwrap();
    }
    assert_eq!(follower.number("a"), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn read_without_replica_returns_not_hosted() {
    let cluster = Cluster::start(1, config()).await;
    let read = cluster.nodes[0]
        .host()
        .read(GroupId::new(9), Consistency::Local, deadline())
        .await;
    assert!(matches!(read, Err(Error::NotHosted { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn applied_index_can_be_watched() {
    let cluster = Cluster::voting(1, config()).await;
    let mut applied = cluster.nodes[0].host().applied(GROUP).unwrap();
    let committed = cluster.nodes[0].put("a", 1).await;
    applied
        .wait_for(|index| *index >= committed.position.index)
        .await
        .unwrap();
    eventually("the status follows", || {
        (cluster.nodes[0].status().applied_index >= Some(committed.position.index)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uninitialized_replica_rejects_local_reads() {
    let cluster = Cluster::start(2, config()).await;
    let [founder, newcomer] = cluster.nodes.as_slice() else {
        panic!("expected two nodes")
    };
    let alone = vec![founder.peer.clone()];
    founder.host().bootstrap_group(GROUP, alone).await.unwrap();
    founder.put("a", 1).await;
    newcomer.host().open_group(GROUP).await.unwrap();
    let local = || newcomer.host().read(GROUP, Consistency::Local, deadline());
    let early = local().await;
    assert!(matches!(early, Err(Error::NotHosted { .. })), "{early:?}");
    let peer = newcomer.peer.clone();
    founder.host().add_learner(GROUP, peer, deadline()).await.unwrap();
    let seen = eventually("the new replica is initialized", || {
        let read = local().now_or_never()?;
        read.is_ok().then(|| newcomer.number("a"))
    });
    assert_eq!(seen.await, Some(1));
}
