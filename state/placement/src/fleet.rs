//! Classifies nodes by whether they accept, keep or shed replicas.

use std::collections::BTreeMap;

use super::Problem;
use covey_state::id::NodeId;
use covey_state::topology::{Node, NodeState};

/// A node's eligibility for replicas and leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Eligibility {
    /// Accepts replicas and leadership.
    Open,
    /// Draining or unresponsive: keeps its replicas, but accepts no more and does not lead.
    Holding,
    /// Decommissioning or dead: sheds replicas if other nodes can take them. Serving-only nodes never get any.
    Leaving,
}

/// The nodes that have not been removed.
pub(super) struct Fleet<'a> {
    nodes: BTreeMap<NodeId, (&'a Node, Eligibility)>,
    open: Vec<NodeId>,
}

impl<'a> Fleet<'a> {
    /// The nodes of a problem, without the removed ones.
    pub(super) fn new(problem: &'a Problem) -> Self {
        let mut nodes = BTreeMap::new();
        for node in &problem.nodes {
            let is_unresponsive = problem.unresponsive.contains(&node.id);
            let eligibility = match node.state {
                NodeState::Removed => continue,
                NodeState::Active | NodeState::Draining if node.serves_only => Eligibility::Leaving,
                NodeState::Decommissioning => Eligibility::Leaving,
                NodeState::Active | NodeState::Draining if problem.dead.contains(&node.id) => {
                    Eligibility::Leaving
                }
                NodeState::Active if !is_unresponsive => Eligibility::Open,
                NodeState::Active | NodeState::Draining => Eligibility::Holding,
            };
            nodes.insert(node.id, (node, eligibility));
        }
        let is_open =
            |(_, (_, eligibility)): &(&NodeId, &(&Node, Eligibility))| *eligibility == Eligibility::Open;
        let open = nodes.iter().filter(is_open).map(|(id, _)| *id).collect();
        Self { nodes, open }
    }

    /// The node, unless it has been removed.
    pub(super) fn get(&self, id: NodeId) -> Option<&'a Node> {
        self.nodes.get(&id).map(|(node, _)| *node)
    }

    /// A node's eligibility, unless it has been removed.
    pub(super) fn eligibility(&self, id: NodeId) -> Option<Eligibility> {
        self.nodes.get(&id).map(|(_, eligibility)| *eligibility)
    }

    /// Whether a node accepts replicas and leadership.
    pub(super) fn is_open(&self, id: NodeId) -> bool {
        self.eligibility(id) == Some(Eligibility::Open)
    }

    /// The nodes that accept replicas and leadership, in order.
    pub(super) fn open(&self) -> &[NodeId] {
        &self.open
    }

    /// All nodes, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &'a Node> {
        self.nodes.values().map(|(node, _)| *node)
    }
}
