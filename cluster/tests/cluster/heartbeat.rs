//! Regular heartbeats of many groups share frames, as do their responses.

use std::time::Duration;

use covey_cluster::{HostConfig, Role};
use covey_state::GroupId;

use crate::cluster::harness::{Cluster, TestNode, config, eventually};

const GROUPS: u64 = 64;

fn slow_heartbeats() -> HostConfig {
    HostConfig {
        heartbeat: Duration::from_millis(200),
        quiesce_after: None,
        ..config()
    }
}

/// Three nodes and many idle groups.
async fn idle() -> Cluster {
    let cluster = Cluster::start(3, slow_heartbeats()).await;
    let peers: Vec<_> = cluster.nodes.iter().map(|node| node.peer.clone()).collect();
    for group in (1..=GROUPS).map(GroupId::new) {
        for node in &cluster.nodes[1..] {
            node.host().open_group(group).await.unwrap();
        }
        let first = cluster.nodes[0].host();
        first.bootstrap_group(group, peers.clone()).await.unwrap();
    }
    eventually("a leader of every group", || {
        (cluster.nodes.iter().map(leader_count).sum::<u64>() == GROUPS).then_some(())
    })
    .await;
    cluster
}

fn leader_count(node: &TestNode) -> u64 {
    let groups = node.host().groups();
    groups.iter().filter(|status| status.role == Role::Leader).count() as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn the_heartbeats_of_all_groups_share_a_frame() {
    let cluster = idle().await;
    let leader = cluster
        .nodes
        .iter()
        .max_by_key(|node| leader_count(node))
        .unwrap();
    let leads = leader_count(leader);
    let sent = |name: &str| leader.count(name);
    let rounds = sent("covey_raft_beats_total");
    let frames = sent("covey_raft_frames_sent_total");
    let messages = sent("covey_raft_messages_sent_total");
    eventually("twenty heartbeat rounds", || {
        (sent("covey_raft_beats_total") >= rounds + 20).then_some(())
    })
    .await;
    let rounds = sent("covey_raft_beats_total") - rounds;
    let frames = sent("covey_raft_frames_sent_total") - frames;
    let messages = sent("covey_raft_messages_sent_total") - messages;
    // Each group sends a heartbeat to two peers per round; the last round may be incomplete.
    assert!(
        messages >= 2 * leads * (rounds - 2),
        "too few heartbeats: {messages} messages in {rounds} rounds of {leads} groups"
    );
    assert!(
        frames <= 2 * 3 * rounds,
        "{frames} frames to two peers in {rounds} rounds of {leads} groups"
    );
    assert_eq!(leader_count(leader), leads, "no election took place");
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeat_responses_share_frames() {
    let cluster = idle().await;
    let responses = |node: &TestNode| node.count("covey_raft_answer_frames_sent_total");
    let rounds_of = |node: &TestNode| node.count("covey_raft_beats_total");
    let count = |of: &dyn Fn(&TestNode) -> u64| cluster.nodes.iter().map(of).sum::<u64>();
    let frames = count(&responses);
    let rounds = count(&rounds_of);
    eventually("twenty heartbeat rounds", || {
        (count(&rounds_of) >= rounds + 20).then_some(())
    })
    .await;
    let frames = count(&responses) - frames;
    let rounds = count(&rounds_of) - rounds;
    assert!(frames > 0);
    // Two peers respond to each round.
    assert!(
        frames <= 2 * 5 * rounds,
        "{frames} response frames in {rounds} rounds"
    );
}
