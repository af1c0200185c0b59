//! A group that moves away from a node and back: the old memberships in its log must have no effect.

use bytes::Bytes;
use covey_cluster::{Consistency, Error, HostConfig, Probation, Role, Wipe};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually, ids};

/// Entries written while the returning node was the only voter.
const OLD_ENTRIES: u64 = 300;

/// Sends all entries, one at a time, and never a snapshot: so the new replica passes through every old membership.
fn slow_replication() -> HostConfig {
    HostConfig {
        append_entries_max: 1,
        append_window: 1,
        snapshot_every: None,
        ..config()
    }
}

/// Creates the group on the second node, moves it to the others and admits that node again. Returns the leader and the probation.
async fn move_away_and_readmit(cluster: &Cluster) -> (&TestNode, Probation) {
    let [first, second, third] = [0, 1, 2].map(|index| &cluster.nodes[index]);
    let members = vec![second.peer.clone()];
    second.host().bootstrap_group(GROUP, members).await.unwrap();
    let old = (0..OLD_ENTRIES).map(|number| second.put("old", number));
    futures::future::join_all(old).await;

    // The group moves to the others, and the node erases its replica.
    for node in [first, third] {
        node.host().open_group(GROUP).await.unwrap();
        second
            .host()
            .add_learner(GROUP, node.peer.clone(), deadline())
            .await
            .unwrap();
    }
    let others = ids([1, 3]);
    first
        .host()
        .change_voters(GROUP, others, false, deadline())
        .await
        .unwrap();
    second.host().close_group(GROUP, Wipe::Erase).await.unwrap();
    let leader = eventually("a leader among the others", || {
        [first, third]
            .into_iter()
            .find(|node| node.status().role == Role::Leader)
    })
    .await;
    leader.put("new", 1).await;
    let before = leader.status();

    // The node is admitted again. Its replica passes through the entries from the time when it was the only voter.
    let probation = Probation {
        term: before.term,
        index: before.last_log_index.unwrap(),
    };
    second.host().admit_group(GROUP, probation).await.unwrap();
    leader
        .host()
        .admit_learner(GROUP, second.peer.clone(), probation)
        .await
        .unwrap();
    (leader, probation)
}

#[tokio::test(flavor = "multi_thread")]
async fn readmitted_replica_does_not_serve_state_from_earlier_membership() {
    // The log arrives at once and is applied slowly, so the admission is in the log long before it is in the state.
    let lagging = HostConfig {
        apply_entries_max: 1,
        snapshot_every: None,
        ..config()
    };
    let cluster = Cluster::start(3, lagging).await;
    let (_, probation) = move_away_and_readmit(&cluster).await;
    let host = cluster.nodes[1].host();
    let until = deadline();
    let point = loop {
        match host.read(GROUP, Consistency::Local, until).await {
            Ok(point) => break point,
            Err(error) => assert!(Instant::now() < until, "{error}"),
        }
        tokio::task::yield_now().await;
    };
    assert!(point.index >= probation.index, "{point:?} before {probation:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn readmitted_former_sole_voter_does_not_elect_itself() {
    let cluster = Cluster::start(3, slow_replication()).await;
    let [first, second] = [0, 1].map(|index| &cluster.nodes[index]);
    let (leader, probation) = move_away_and_readmit(&cluster).await;
    eventually("the new replica catches up", || second.number("new")).await;
    assert_eq!(leader.status().term, probation.term, "unexpected election");
    assert_eq!(second.status().role, Role::Learner);

    // From now on it is a member like any other.
    leader
        .host()
        .change_voters(GROUP, ids([1, 2, 3]), true, deadline())
        .await
        .unwrap();
    leader
        .host()
        .transfer_leader(GROUP, second.peer.node, deadline())
        .await
        .unwrap();
    second.put("new", 2).await;
    assert_eq!(first.read("new").await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_group_has_no_leader_until_bootstrapped() {
    let mut cluster = Cluster::start(1, config()).await;
    let prepare = async |node: &TestNode| {
        node.host()
            .admit_group(GROUP, Probation::UNTIL_BOOTSTRAP)
            .await
            .unwrap();
    };
    let bootstrap = async |node: &TestNode| {
        let members = vec![node.peer.clone()];
        node.host()
            .bootstrap_prepared_group(GROUP, members)
            .await
            .unwrap();
    };
    prepare(&cluster.nodes[0]).await;
    let assert_no_leader = async |node: &TestNode| {
        // Longer than several elections would take.
        let soon = Instant::now() + 4 * config().election_max;
        let error = node
            .host()
            .propose(GROUP, Bytes::from_static(b"early=1"), soon)
            .await
            .unwrap_err();
        assert!(matches!(error, Error::Deadline { .. }), "{error}");
        assert!(node.host().is_prepared(GROUP));
    };
    assert_no_leader(&cluster.nodes[0]).await;
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    assert_no_leader(&cluster.nodes[0]).await;

    // The calls are idempotent, and a bootstrapped group stays bootstrapped.
    prepare(&cluster.nodes[0]).await;
    bootstrap(&cluster.nodes[0]).await;
    cluster.nodes[0].put("late", 1).await;
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    prepare(&cluster.nodes[0]).await;
    bootstrap(&cluster.nodes[0]).await;
    assert!(!cluster.nodes[0].host().is_prepared(GROUP));
    assert_eq!(cluster.nodes[0].read("late").await, Some(1));
    assert_eq!(cluster.nodes[0].read("early").await, None);
}
