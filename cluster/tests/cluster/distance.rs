//! High-latency, low-bandwidth links: one group's bulk traffic delays neither heartbeats nor another group's small writes, and
//! busy connections stay open.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{HostConfig, Peer};
use covey_state::GroupId;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually};
use crate::cluster::proxy::{LinkProfile, Proxy};
use crate::cluster::snapshots::write_many;

/// A second, lightly loaded group.
const SMALL: GroupId = GroupId::new(2);

/// A 60 ms round trip, with less bandwidth than the disk.
const WAY: LinkProfile = LinkProfile {
    request_delay: Duration::from_millis(30),
    response_delay: Duration::from_millis(30),
    bytes_per_second: (8 << 20) as f64,
};

/// Megabytes that are sent at one time. They take three seconds on this link, and are few enough for a node to accept although
/// its disk is behind.
const MEGABYTES: usize = 24;

/// Two nodes far apart. The small group needs both of them for every write, and the first one leads it.
async fn far_apart() -> Cluster {
    let settings = HostConfig {
        snapshot_chunk_bytes: 512 << 10,
        ..config()
    };
    let cluster = Cluster::start(2, settings).await;
    for (from, to) in [(0, 1), (1, 0)] {
        let peer = cluster.nodes[to].peer.clone();
        let far = Peer {
            peer_addr: Proxy::with_profile(WAY, peer.peer_addr.clone()).await.address,
            ..peer
        };
        cluster.nodes[from].host().upsert_peer(far).unwrap();
    }
    found(&cluster, SMALL, 2).await;
    put(&cluster, "first=1").await;
    cluster
}

/// Bootstraps a group of the first `voters` nodes from the first node.
async fn found(cluster: &Cluster, group: GroupId, voters: usize) {
    for node in &cluster.nodes[1..voters] {
        node.host().open_group(group).await.unwrap();
    }
    let peers = cluster.nodes[..voters].iter().map(|node| node.peer.clone());
    let first = cluster.nodes[0].host();
    first.bootstrap_group(group, peers.collect()).await.unwrap();
}

async fn put(cluster: &Cluster, entry: &'static str) {
    let host = cluster.nodes[0].host();
    let written = host.propose(SMALL, Bytes::from_static(entry.as_bytes()), deadline());
    written.await.unwrap();
}

/// Writes to the small group, one entry after the other, until `done` ends. Returns how long that took, and the longest time that
/// a write needed.
async fn write_until(cluster: &Cluster, done: impl Future<Output = ()>) -> (Duration, Duration) {
    let begun = Instant::now();
    let mut slowest = Duration::ZERO;
    let mut done = std::pin::pin!(done);
    loop {
        let started_at = Instant::now();
        let mut write = std::pin::pin!(put(cluster, "meanwhile=1"));
        tokio::select! {
            () = &mut done => return (begun.elapsed(), slowest),
            () = &mut write => slowest = slowest.max(started_at.elapsed()),
        }
    }
}

/// The terms and the number of connections before a test. Afterwards, no follower may have lost contact with its leader, and no
/// connection may have been replaced.
struct Calm {
    terms: Vec<u64>,
    connections: u64,
}

impl Calm {
    fn of(cluster: &Cluster) -> Self {
        let term = |node: &crate::cluster::harness::TestNode| node.host().group(SMALL).unwrap().term;
        Self {
            terms: cluster.nodes.iter().map(term).collect(),
            connections: cluster.nodes[0].count("covey_raft_connections_total"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_entries_delay_no_small_write_of_another_group_and_cut_no_connection() {
    let cluster = far_apart().await;
    found(&cluster, GROUP, 2).await;
    cluster.nodes[0].put("large", 1).await;
    let before = Calm::of(&cluster);
    let entries = async {
        let host = cluster.nodes[0].host();
        let entry = |number: usize| Bytes::from(format!("large={}{number}", "0".repeat(8 << 20)));
        let writes = (0..MEGABYTES / 8).map(|number| host.propose(GROUP, entry(number), deadline()));
        for written in futures::future::join_all(writes).await {
            written.unwrap();
        }
    };
    let (took, slowest) = write_until(&cluster, entries).await;
    assert!(
        took > Duration::from_secs(2),
        "{took:?}: the link is not throttled"
    );
    assert!(slowest < took / 3, "a write waited {slowest:?} of {took:?}");
    let after = Calm::of(&cluster);
    assert_eq!(after.terms, before.terms, "a follower missed its heartbeats");
    let new = after.connections - before.connections;
    assert_eq!(new, 1, "only the large lane opens a new connection");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_delays_no_small_write_and_cuts_no_connection() {
    let cluster = far_apart().await;
    found(&cluster, GROUP, 1).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    // Incompressible 64 KiB names.
    let mut chance = 1_u64;
    for _ in 0..MEGABYTES * 16 {
        let name: String = std::iter::repeat_with(|| {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            format!("{:016x}", chance ^ (chance >> 29))
        })
        .take(4 << 10)
        .collect();
        leader.put(&name, 1).await;
    }
    write_many(&cluster, 0).await;
    learner.host().open_group(GROUP).await.unwrap();
    let before = Calm::of(&cluster);
    let arrived = async {
        let added = leader.host().add_learner(GROUP, learner.peer.clone(), deadline());
        added.await.unwrap();
        eventually("everything on the learner", || {
            let applied = learner.host().group(GROUP)?.applied_index;
            (applied >= leader.status().applied_index).then_some(())
        })
        .await;
    };
    let (took, slowest) = write_until(&cluster, arrived).await;
    assert!(
        took > Duration::from_secs(1),
        "{took:?}: the link is not throttled"
    );
    assert!(slowest < took / 2, "a write waited {slowest:?} of {took:?}");
    let snapshots = learner.count("covey_raft_snapshots_received_total");
    assert!(snapshots > 0, "no snapshot was sent");
    let after = Calm::of(&cluster);
    assert_eq!(after.terms, before.terms, "a follower missed its heartbeats");
    let new = after.connections - before.connections;
    assert!(
        new <= 1,
        "{new} streams were opened; only the large lane should be new"
    );
}
