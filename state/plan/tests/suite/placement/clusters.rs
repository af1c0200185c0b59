//! Generated clusters: nodes in regions and zones, groups with policies and weights, over time.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use covey_placement::{Demand, Problem};
use covey_state::id::{GroupId, NodeId, Timestamp};
use covey_state::topology::namespace::Policy;
use covey_state::topology::{Node, NodeState, Placement, Weight};

pub(crate) type Placements = BTreeMap<GroupId, Placement>;

pub(crate) fn node(id: u64, state: NodeState, region: u8, zone: u8) -> Node {
    Node {
        id: NodeId::new(id),
        peer_addr: format!("10.0.0.{id}:7401"),
        api_addr: format!("10.0.0.{id}:7400"),
        region: format!("r{region}"),
        zone: format!("z{zone}"),
        binary: "0.1.0".to_owned(),
        state,
        joined_at: Timestamp::default(),
        certificate: None,
        serves_only: false,
    }
}

/// A cluster of active nodes in one zone, with zero-weight groups.
pub(crate) fn plain(nodes: u64, groups: u64) -> Problem {
    Problem {
        nodes: (1..=nodes).map(|id| node(id, NodeState::Active, 0, 0)).collect(),
        unresponsive: BTreeSet::new(),
        dead: BTreeSet::new(),
        groups: (0..=groups)
            .map(|group| (GroupId::new(group), Demand::default()))
            .collect(),
        replication_factor: 3,
    }
}

/// The same with one more active node.
pub(crate) fn with_extra_node(mut problem: Problem) -> Problem {
    let id = problem.nodes.len() as u64 + 1;
    problem.nodes.push(node(id, NodeState::Active, 0, 0));
    problem
}

pub(crate) fn state() -> impl Strategy<Value = NodeState> {
    prop_oneof![
        6 => Just(NodeState::Active),
        1 => Just(NodeState::Draining),
        1 => Just(NodeState::Decommissioning),
        1 => Just(NodeState::Removed),
    ]
}

/// A snapshot of a cluster's nodes, with the unresponsive and dead sets. The first node is always active and responsive.
fn nodes(labels: u8) -> impl Strategy<Value = (Vec<Node>, BTreeSet<NodeId>, BTreeSet<NodeId>)> {
    let health = prop_oneof![8 => Just(0), 1 => Just(1), 1 => Just(2)];
    prop::collection::vec((state(), health, 0..labels, 0..labels), 1..10).prop_map(|nodes| {
        let mut unresponsive = BTreeSet::new();
        let mut dead = BTreeSet::new();
        let mut members = Vec::new();
        for (id, (state, health, region, zone)) in (1..).zip(nodes) {
            let state = if id == 1 { NodeState::Active } else { state };
            members.push(node(id, state, region, zone));
            if health > 0 && id > 1 {
                unresponsive.insert(NodeId::new(id));
            }
            if health > 1 && id > 1 {
                dead.insert(NodeId::new(id));
            }
        }
        (members, unresponsive, dead)
    })
}

fn policy(labels: u8) -> impl Strategy<Value = Policy> {
    let home = move || (0..labels).prop_map(|region| format!("r{region}"));
    prop_oneof![
        3 => Just(Policy::Anywhere),
        2 => home().prop_map(|home| Policy::SurviveZone { home }),
        2 => home().prop_map(|home| Policy::SurviveRegion { home }),
    ]
}

/// Weights ranging from zero, through uniform, to heavily skewed.
fn weights() -> impl Strategy<Value = Vec<Weight>> {
    let bytes = prop_oneof![3 => Just(0), 2 => 0u64..(1 << 28), 1 => (1u64 << 30)..(1 << 36)];
    let load = prop_oneof![3 => Just(0), 2 => 0u64..500, 1 => 1_000u64..100_000];
    let weight = (bytes, load).prop_map(|(bytes, load)| Weight { bytes, load });
    prop_oneof![
        1 => Just(vec![Weight::default(); 33]),
        2 => prop::collection::vec(weight, 33),
    ]
}

/// A cluster over time: fixed group count and replication factor, with successive snapshots of nodes, policies and weights.
pub(crate) fn history() -> impl Strategy<Value = Vec<Problem>> {
    let groups = (0u32..6).prop_map(|power| 1u64 << power);
    let factor = (0u32..4).prop_map(|half| 2 * half + 1);
    let snapshot = |labels| (nodes(labels), policy(labels), weights());
    let snapshots = (1u8..5).prop_flat_map(move |labels| prop::collection::vec(snapshot(labels), 1..5));
    (groups, factor, snapshots).prop_map(|(groups, replication_factor, snapshots)| {
        let problem = |((nodes, unresponsive, dead), policy, weights): (_, Policy, Vec<Weight>)| {
            let demand = |(group, weight): (u64, Weight)| {
                // Half of the data groups have a home region; the rest and the control group do not.
                let policy = if group % 2 == 1 { policy.clone() } else { Policy::Anywhere };
                (
                    GroupId::new(group),
                    Demand {
                        policy,
                        weight,
                        ..Demand::default()
                    },
                )
            };
            let groups = (0..=groups).zip(weights).map(demand).collect();
            Problem {
                nodes,
                unresponsive,
                dead,
                groups,
                replication_factor,
            }
        };
        snapshots.into_iter().map(problem).collect()
    })
}
