//! A slow link from the leader to a follower: the follower never reports its state as fresher than it is.

use std::time::Duration;

use covey_cluster::{Consistency, Peer};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, config, deadline};
use crate::cluster::proxy::Proxy;

const DELAY: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread")]
async fn follower_staleness_includes_network_delay() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let target = cluster.nodes[follower].peer.peer_addr.clone();
    let proxied = Peer {
        peer_addr: Proxy::with_delay(target, DELAY).await.address,
        ..cluster.nodes[follower].peer.clone()
    };
    cluster.nodes[leader].host().upsert_peer(proxied).unwrap();
    // Messages received over the fast link predate this instant.
    let switched_at = Instant::now();
    let bound = Duration::from_secs(20);
    let mut samples = Vec::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    while samples.len() < 50 {
        ticks.tick().await;
        let point = cluster.nodes[follower]
            .host()
            .read(GROUP, Consistency::Bounded(bound), deadline())
            .await
            .unwrap();
        if switched_at.elapsed() > 3 * DELAY && point.staleness > Duration::ZERO {
            samples.push(point.staleness);
        }
    }
    assert_eq!(cluster.leader().await, leader, "the link is slow, not broken");
    let freshest = samples.iter().min().unwrap();
    assert!(*freshest >= DELAY, "{freshest:?} is less than the link delay");
    assert!(*freshest < 10 * DELAY, "{freshest:?}: no new message arrived");
}
