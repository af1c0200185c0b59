//! Classifies nodes by whether they accept, keep or shed replicas.

use std::collections::BTreeMap;

use super::Problem;
use crate::id::NodeId;
use crate::topology::{Node, NodeState};

/// A node's eligibility for replicas and leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stance {
    /// Accepts replicas and leadership.
    Open,
    /// Draining or unresponsive: keeps its replicas, but accepts no more and does not lead.
    Keeps,
    /// Decommissioning or dead: sheds replicas if other nodes can take them. Serving-only nodes never get any.
    Leaves,
}

/// The nodes that have not been removed.
pub(super) struct Fleet<'a> {
    nodes: BTreeMap<NodeId, (&'a Node, Stance)>,
    open: Vec<NodeId>,
}

impl<'a> Fleet<'a> {
    /// The nodes of a problem, without the removed ones.
    pub(super) fn new(problem: &'a Problem) -> Self {
        let mut nodes = BTreeMap::new();
        for node in &problem.nodes {
            let silent = problem.silent.contains(&node.id);
            let stance = match node.state {
                NodeState::Removed => continue,
                NodeState::Active | NodeState::Draining if node.serves_only => Stance::Leaves,
                NodeState::Decommissioning => Stance::Leaves,
                NodeState::Active | NodeState::Draining if problem.dead.contains(&node.id) => Stance::Leaves,
                NodeState::Active if !silent => Stance::Open,
                NodeState::Active | NodeState::Draining => Stance::Keeps,
            };
            nodes.insert(node.id, (node, stance));
        }
        let is_open = |(_, (_, stance)): &(&NodeId, &(&Node, Stance))| *stance == Stance::Open;
        let open = nodes.iter().filter(is_open).map(|(id, _)| *id).collect();
        Self { nodes, open }
    }

    /// The node, unless it has been removed.
    pub(super) fn get(&self, id: NodeId) -> Option<&'a Node> {
        self.nodes.get(&id).map(|(node, _)| *node)
    }

    /// A node's eligibility, unless it has been removed.
    pub(super) fn stance(&self, id: NodeId) -> Option<Stance> {
        self.nodes.get(&id).map(|(_, stance)| *stance)
    }

    /// Whether a node accepts replicas and leadership.
    pub(super) fn is_open(&self, id: NodeId) -> bool {
        self.stance(id) == Some(Stance::Open)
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
