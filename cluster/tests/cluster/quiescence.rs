//! Idle groups quiesce, wake up for requests, and fail over like active ones.

use std::time::Duration;

use covey_cluster::{Consistency, HostConfig, Role};
use covey_state::GroupId;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually};

const ROUNDS: &str = "covey_raft_beats_total";

fn quick() -> HostConfig {
    HostConfig {
        quiesce_after: Some(Duration::from_millis(200)),
        ..config()
    }
}

/// Waits for this many heartbeat rounds of a leader.
async fn rounds(leader: &TestNode, count: u64) {
    let until = leader.count(ROUNDS) + count;
    eventually("heartbeat rounds", || {
        (leader.count(ROUNDS) >= until).then_some(())
    })
    .await;
}

async fn all_quiescent(cluster: &Cluster, group: GroupId) {
    let is_quiescent = |node: &TestNode| node.host().is_quiescent(group);
    eventually("quiescence", || {
        cluster.nodes.iter().all(is_quiescent).then_some(())
    })
    .await;
}

/// A group with `x` = 1 that has been quiescent for longer than the consensus library's lease, and the index of its leader.
async fn quiescent(config: HostConfig) -> (Cluster, usize) {
    let cluster = Cluster::voting(3, config).await;
    cluster.nodes[0].put("x", 1).await;
    all_quiescent(&cluster, GROUP).await;
    let leader = cluster.leader().await;
    rounds(&cluster.nodes[leader], 12).await;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn quiescent_group_serves_reads_and_wakes_for_a_write_without_an_election() {
    let (cluster, leader) = quiescent(quick()).await;
    let follower = &cluster.nodes[(leader + 1) % 3];
    let term = follower.status().term;
    // Without idle heartbeats, the bound would only grow from more than a second.
    let bound = Consistency::Bounded(Duration::from_secs(1));
    follower.host().read(GROUP, bound, deadline()).await.unwrap();
    let point = follower
        .host()
        .read(GROUP, Consistency::Local, deadline())
        .await
        .unwrap();
    assert!(point.staleness < config().election_max, "{point:?}");
    assert_eq!(follower.read("x").await, Some(1));

    follower.put("x", 2).await;
    for node in &cluster.nodes {
        assert_eq!(node.read("x").await, Some(2));
    }
    all_quiescent(&cluster, GROUP).await;
    assert_eq!(follower.status().term, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn quiescent_group_elects_a_new_leader_without_any_request() {
    let (mut cluster, old) = quiescent(quick()).await;
    cluster.nodes[old].stop().await;
    let new = cluster.leader().await;
    assert_eq!(cluster.nodes[new].read("x").await, Some(1));
    cluster.nodes[new].put("x", 2).await;
    cluster.nodes[old].start().await;
    cluster.introduce();
    all_quiescent(&cluster, GROUP).await;
    assert_eq!(cluster.nodes[old].number("x"), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_quiescent_leader_serves_no_stale_read() {
    let (cluster, old) = quiescent(HostConfig {
        lease_reads: true,
        ..quick()
    })
    .await;
    let others = [(old + 1) % 3, (old + 2) % 3];
    others.iter().for_each(|other| cluster.partition(old, *other));
    cluster.nodes[others[0]].put("x", 2).await;
    let acknowledged = Instant::now();
    let host = cluster.nodes[old].host();
    let soon = acknowledged + Duration::from_millis(200);
    assert!(host.read(GROUP, Consistency::Linearizable, soon).await.is_err());
    let stale_for = acknowledged.elapsed();
    let point = host.read(GROUP, Consistency::Local, deadline()).await.unwrap();
    assert!(point.staleness >= stale_for, "{point:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn quiescent_leader_transfers_leadership() {
    let (cluster, old) = quiescent(quick()).await;
    let successor = &cluster.nodes[(old + 1) % 3];
    let host = cluster.nodes[old].host();
    host.transfer_leader(GROUP, successor.peer.node, deadline())
        .await
        .unwrap();
    eventually("the new leader", || {
        (successor.status().role == Role::Leader).then_some(())
    })
    .await;
    cluster.nodes[old].put("x", 2).await;
    assert_eq!(successor.read("x").await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn quiescent_groups_share_one_message_per_peer() {
    const GROUPS: u64 = 16;
    const MESSAGES: &str = "covey_raft_messages_sent_total";
    let cluster = Cluster::start(3, quick()).await;
    let peers: Vec<_> = cluster.nodes.iter().map(|node| node.peer.clone()).collect();
    let leader = &cluster.nodes[0];
    for group in (1..=GROUPS).map(GroupId::new) {
        for node in &cluster.nodes[1..] {
            node.host().open_group(group).await.unwrap();
        }
        leader.host().bootstrap_group(group, peers.clone()).await.unwrap();
    }
    for group in (1..=GROUPS).map(GroupId::new) {
        all_quiescent(&cluster, group).await;
    }
    let first_round = leader.count(ROUNDS);
    let first_message = leader.count(MESSAGES);
    rounds(leader, 10).await;
    let messages = leader.count(MESSAGES) - first_message;
    let rounds = leader.count(ROUNDS) - first_round;
    assert!(
        messages <= 2 * (rounds + 2),
        "{messages} messages in {rounds} rounds"
    );
}
