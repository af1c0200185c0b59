//! An entry that panics stops its group until it is skipped, and no replica skips an entry that a majority applies.

use std::time::Duration;

use bytes::Bytes;
use covey_cluster::skip::{EntryState, Obstacle};
use covey_state::NodeId;
use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually, ids};

/// Proposes entries at once, which do not all get a response. Returns the index at which the node has stopped.
async fn stop_with(node: &TestNode, entries: &[&str]) -> u64 {
    let propose = |entry: &&str| {
        node.host()
            .propose(GROUP, Bytes::from(entry.to_string()), deadline())
    };
    tokio::select! {
        index = eventually("the replica stops", || node.host().stopped_at(GROUP)) => index,
        _ = join_all(entries.iter().map(propose)) => node.host().stopped_at(GROUP).unwrap(),
    }
}

/// Holds an entry on these nodes, and returns whether that decides the skip.
async fn hold(node: &TestNode, index: u64, nodes: impl IntoIterator<Item = u64>) -> bool {
    let survey = node.host().survey_entry(GROUP, index).await;
    assert_eq!(survey.check(), Ok(()));
    let term = survey.witness().unwrap().term;
    let nodes = ids(nodes).into_iter().collect();
    node.host()
        .hold_entry(GROUP, index, term, nodes)
        .await
        .is_decided()
}

/// Lets the nodes resume, as their periodic task would, until all have applied an index.
async fn resume(nodes: &[&TestNode], index: u64) {
    let until = deadline();
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    while nodes.iter().any(|node| node.status().applied_index < Some(index)) {
        assert!(Instant::now() < until, "the replicas do not resume");
        ticks.tick().await;
        for node in nodes {
            node.host().resume(GROUP).await.unwrap();
        }
    }
}

async fn states(node: &TestNode, index: u64) -> Vec<EntryState> {
    let survey = node.host().survey_entry(GROUP, index).await;
    survey.0.values().map(|report| report.state).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_around_a_skipped_one_are_applied_once_also_after_restarts() {
    let mut cluster = Cluster::voting(1, config()).await;
    let node = &mut cluster.nodes[0];
    let index = stop_with(node, &["count=1", "count=1", "panic on n1=7", "count=1"]).await;
    assert_eq!(node.number(&format!("count at {}", index - 1)), Some(1));
    assert_eq!(node.number("panic on n1"), None);
    let earlier = node.host().survey_entry(GROUP, index - 1).await;
    assert_eq!(earlier.check(), Err(Obstacle::Applied(NodeId::new(1))));
    let later = node.host().survey_entry(GROUP, index + 1).await;
    assert_eq!(later.check(), Err(Obstacle::NotStopped));

    for is_held in [false, true] {
        if is_held {
            assert!(hold(node, index, [1]).await);
        }
        node.stop().await;
        node.start().await;
        let fault = eventually("the replica stops again", || node.status().fault).await;
        assert!(
            fault.contains(&format!("`covey group skip-entry g1 {index}`")),
            "{fault}"
        );
        assert_eq!(fault.contains("panicked"), !is_held, "{fault}");
    }
    resume(&[node], index + 1).await;
    for counted in [index - 2, index - 1, index + 1] {
        assert_eq!(node.number(&format!("count at {counted}")), Some(1));
    }
    assert_eq!(node.number("panic on n1"), None);
    assert_eq!(states(node, index).await, [EntryState::Skipped]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_that_was_down_skips_the_entry_although_it_could_apply_it() {
    let mut cluster = Cluster::voting(3, config()).await;
    cluster.nodes[2].stop().await;
    let leader = &cluster.nodes[cluster.leader().await];
    let index = stop_with(leader, &["panic on n1 n2=7"]).await;
    assert!(!hold(leader, index, [1]).await);
    assert_eq!(leader.host().resume(GROUP).await.unwrap(), None);
    assert!(hold(leader, index, [1, 2]).await);
    resume(&[&cluster.nodes[0], &cluster.nodes[1]], index).await;

    cluster.nodes[2].start().await;
    cluster.introduce();
    cluster.nodes[0].put("after", 1).await;
    for node in &cluster.nodes {
        assert_eq!(node.read("after").await, Some(1));
        assert_eq!(node.number("panic on n1 n2"), None);
    }
    assert_eq!(states(&cluster.nodes[0], index).await, [EntryState::Skipped; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_that_a_majority_applies_is_not_skipped_and_its_hold_is_released() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let follower = &cluster.nodes[cluster.follower().await];
    let name = format!("panic on {}", follower.peer.node);
    let position = leader.put(&name, 7).await.position;
    let index = position.index;
    eventually("one replica stops, and two continue", || {
        let applied = cluster.nodes.iter().filter(|node| node.number(&name) == Some(7));
        if applied.count() != 2 {
            return None;
        }
        follower.host().stopped_at(GROUP)
    })
    .await;
    let survey = leader.host().survey_entry(GROUP, index).await;
    assert!(matches!(survey.check(), Err(Obstacle::Applied(_))), "{survey:?}");

    // An order that was checked before the others applied the entry.
    let nodes = survey.0.keys().copied().collect();
    let held = leader.host().hold_entry(GROUP, index, position.term, nodes).await;
    assert_eq!(held.0[&follower.peer.node].state, EntryState::Held);
    assert!(!held.is_decided());
    assert_eq!(follower.host().resume(GROUP).await.unwrap(), None);
    let fault = eventually("it tries the entry again", || follower.status().fault).await;
    assert!(fault.contains("panicked"), "{fault}");
    assert!(!states(leader, index).await.contains(&EntryState::Held));
}
