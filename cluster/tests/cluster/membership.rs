//! Membership changes: adding, promoting and removing nodes, and invalid changes.

use covey_cluster::{Error, Role, Wipe};
use covey_state::NodeId;

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually, ids};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_as_a_learner_becomes_a_voter_and_leaves_again() {
    let cluster = Cluster::start(3, config()).await;
    let [first, second, third] = &cluster.nodes[..] else {
        unreachable!()
    };
    first
        .host()
        .bootstrap_group(GROUP, vec![first.peer.clone()])
        .await
        .unwrap();
    first.put("a", 1).await;
    for node in [second, third] {
        node.host().open_group(GROUP).await.unwrap();
        // The request goes to a node that is not the leader, and may not even be a member yet.
        third
            .host()
            .add_learner(GROUP, node.peer.clone(), deadline())
            .await
            .unwrap();
    }
    assert_eq!(first.status().learners, [NodeId::new(2), NodeId::new(3)]);
    eventually("the learner follows", || {
        (second.number("a") == Some(1)).then_some(())
    })
    .await;
    assert_eq!(second.status().role, Role::Learner);

    second
        .host()
        .change_voters(GROUP, ids([1, 2, 3]), true, deadline())
        .await
        .unwrap();
    eventually("three voters", || {
        (third.status().voters.len() == 3).then_some(())
    })
    .await;
    third.put("a", 2).await;

    first
        .host()
        .change_voters(GROUP, ids([1, 2]), true, deadline())
        .await
        .unwrap();
    first
        .host()
        .remove_learner(GROUP, NodeId::new(3), deadline())
        .await
        .unwrap();
    eventually("two members", || {
        (second.status().learners.is_empty()).then_some(())
    })
    .await;
    assert_eq!(second.status().voters, [NodeId::new(1), NodeId::new(2)]);

    third.host().close_group(GROUP, Wipe::Erase).await.unwrap();
    assert!(third.host().group(GROUP).is_none());
    assert_eq!(third.put("a", 3).await.response, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_can_be_demoted() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = cluster.leader().await;
    let rest = ids((1..=3).filter(|number| *number != leader as u64 + 1));
    cluster.nodes[leader]
        .host()
        .change_voters(GROUP, rest.clone(), true, deadline())
        .await
        .unwrap();
    let other = cluster
        .nodes
        .iter()
        .find(|node| rest.contains(&node.peer.node))
        .unwrap();
    eventually("another leader", || {
        other.status().leader.filter(|id| rest.contains(id))
    })
    .await;
    other.put("a", 1).await;
    assert_eq!(cluster.nodes[leader].read("a").await, Some(1));
}

/// Regression test for simulation seed 2468: the removal of a corrupt replica started, the leader changed, the replica became a
/// voter again, and the removal was then retried on a leader that had not planned it.
#[tokio::test(flavor = "multi_thread")]
async fn change_from_earlier_term_is_rejected() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let host = leader.host();
    let initial = host.group(GROUP).unwrap();
    let other = initial.voters.iter().find(|voter| **voter != leader.peer.node);
    for successor in [*other.unwrap(), leader.peer.node] {
        host.transfer_leader(GROUP, successor, deadline()).await.unwrap();
    }
    // An elected node leads only once its vote is synced; this write waits for that.
    leader.put("a", 1).await;
    let rest = ids([leader.peer.node.get(), other.unwrap().get()]);
    let earlier = host.leader_term(GROUP, initial.term);
    let late = earlier.change_voters(rest.clone(), false, deadline()).await;
    assert!(matches!(late, Err(Error::Rejected { .. })), "{late:?}");
    assert_eq!(leader.status().voters, initial.voters);

    // On a busy machine, the leader may have been replaced in the meantime.
    let changed = async {
        loop {
            host.transfer_leader(GROUP, leader.peer.node, deadline())
                .await
                .unwrap();
            let now = host.leader_term(GROUP, leader.status().term);
            if now.change_voters(rest.clone(), false, deadline()).await.is_ok() {
                return;
            }
        }
    };
    tokio::time::timeout_at(deadline(), changed).await.unwrap();
    eventually("two voters", || {
        (leader.status().voters.len() == rest.len()).then_some(())
    })
    .await;
}

/// Regression test: two nodes each tried to make the other the only voter, and leadership bounced every 10 ms.
#[tokio::test(flavor = "multi_thread")]
async fn leader_losing_its_vote_only_transfers_leadership() {
    let cluster = Cluster::voting(3, config()).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let initial = leader.status();
    let others = initial.voters.iter().filter(|voter| **voter != leader.peer.node);
    let rest = ids(others.map(|voter| voter.get()));
    let term = leader.host().leader_term(GROUP, initial.term);
    let result = term.change_voters(rest, true, deadline()).await;
    assert!(matches!(result, Err(Error::Rejected { .. })), "{result:?}");
    eventually("another leader", || {
        leader.status().leader.filter(|now| *now != leader.peer.node)
    })
    .await;
    assert_eq!(leader.status().voters, initial.voters);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_changes_are_rejected() {
    let cluster = Cluster::voting(3, config()).await;
    let host = cluster.nodes[0].host();
    let unknown = host.change_voters(GROUP, ids([1, 2, 9]), true, deadline()).await;
    assert!(matches!(unknown, Err(Error::Rejected { .. })), "{unknown:?}");
    let empty = host.change_voters(GROUP, ids([]), true, deadline()).await;
    assert!(matches!(empty, Err(Error::Rejected { .. })), "{empty:?}");
    let voter = host.remove_learner(GROUP, NodeId::new(2), deadline()).await;
    assert!(matches!(voter, Err(Error::Rejected { .. })), "{voter:?}");
    let non_voter = host.transfer_leader(GROUP, NodeId::new(9), deadline()).await;
    assert!(matches!(non_voter, Err(Error::Rejected { .. })), "{non_voter:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_replica_reopens_with_its_data() {
    let cluster = Cluster::voting(1, config()).await;
    let node = &cluster.nodes[0];
    node.put("a", 1).await;
    node.host().close_group(GROUP, Wipe::Keep).await.unwrap();
    node.host().open_group(GROUP).await.unwrap();
    assert_eq!(node.read("a").await, Some(1));
}
