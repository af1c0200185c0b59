//! Lease reads need no round of messages, and they stay correct when a voter restarts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_cluster::{Consistency, HostConfig};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, eventually};

/// Long leases, so that the machine's own pauses do not end them.
fn leases() -> HostConfig {
    HostConfig {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(500),
        election_max: Duration::from_millis(2_500),
        lease_reads: true,
        ..config()
    }
}

/// Whether a linearizable read succeeds promptly.
async fn can_read(node: &TestNode) -> bool {
    let soon = Instant::now() + Duration::from_millis(200);
    node.host()
        .read(GROUP, Consistency::Linearizable, soon)
        .await
        .is_ok()
}

/// Isolates the leader and returns its index.
async fn isolate_leader(cluster: &Cluster) -> usize {
    let leader = cluster.leader().await;
    cluster.nodes[leader].put("a", 1).await;
    for other in (0..3).filter(|index| *index != leader) {
        cluster.partition(leader, other);
    }
    leader
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_serves_reads_until_lease_expires() {
    let cluster = Cluster::voting(3, leases()).await;
    let leader = isolate_leader(&cluster).await;
    assert!(can_read(&cluster.nodes[leader]).await, "its lease holds");
    let until = Instant::now() + Duration::from_secs(30);
    while can_read(&cluster.nodes[leader]).await {
        assert!(Instant::now() < until, "the lease never ended");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_serves_no_reads_without_leases() {
    let cluster = Cluster::voting(
        3,
        HostConfig {
            lease_reads: false,
            ..leases()
        },
    )
    .await;
    let leader = isolate_leader(&cluster).await;
    assert!(!can_read(&cluster.nodes[leader]).await);
}

/// A leads and only B confirms it. B is restarted and reaches only C, which has long lost contact with A. If B voted at once, C
/// would lead and accept writes while A still served reads under the lease that B had confirmed.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_voter_withholds_vote_until_lease_expires() {
    let mut cluster = Cluster::voting(3, leases()).await;
    let a = cluster.leader().await;
    let b = (a + 1) % 3;
    let c = (a + 2) % 3;
    cluster.nodes[a].put("x", 1).await;
    cluster.partition(a, c);
    let partitioned_at = Instant::now();
    eventually("C has timed out on A", || {
        (partitioned_at.elapsed() > 2 * leases().election_max).then_some(())
    })
    .await;
    assert_eq!(cluster.leader().await, a, "B still confirms A");

    cluster.partition(a, b);
    cluster.nodes[b].stop().await;
    cluster.nodes[b].start().await;
    let restarted = Instant::now();
    cluster.partition(a, b);
    let c_peer = cluster.nodes[c].peer.clone();
    cluster.nodes[b].host().upsert_peer(c_peer).unwrap();

    let acknowledged = AtomicBool::new(false);
    let write = async {
        cluster.nodes[c].put("x", 2).await;
        acknowledged.store(true, Ordering::SeqCst);
    };
    let read = async {
        let mut by_lease = 0;
        loop {
            let late = acknowledged.load(Ordering::SeqCst);
            if can_read(&cluster.nodes[a]).await {
                assert!(!late, "A served a stale read after C acknowledged a write");
                by_lease += 1;
            } else if late {
                return by_lease;
            }
        }
    };
    let ((), by_lease) = tokio::join!(write, read);
    assert!(by_lease > 0, "the test requires A to serve a lease read");
    assert!(
        restarted.elapsed() >= leases().election_max,
        "B voted {:?} after its start",
        restarted.elapsed()
    );
}
