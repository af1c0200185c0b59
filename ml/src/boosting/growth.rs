//! The coordinator's view of a tree under construction: it consumes histograms and emits splits.
//!
//! Workers may split nodes speculatively to save round trips. The tree still commits the same nodes in the same order.
//!
//! Invariant: the tree depends only on the histograms, not on the lookahead.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::bins::ColumnBins;
use super::grown::{GrownNode, GrownTree};
use super::hash::hash;
use super::histogram::{Histogram, Layout, Scale, Sums};
use super::message::{Child, NodeSplit, check_size};
use super::plan::Plan;
use super::settings::{Ensemble, Growth, Monotone};
use super::split::{Candidate, Search, Weights};
use crate::error::Result;

/// A tree under construction.
#[derive(Debug, Clone)]
pub(super) struct TreeGrower {
    tree: u32,
    output: u32,
    scale: Scale,
    layout: Layout,
    /// Nodes by worker ID; children are numbered in split order.
    nodes: Vec<Node>,
    /// Committed nodes; children are numbered in commit order.
    committed: Vec<CommittedNode>,
    /// Splittable leaves in priority order: level (if depth-wise), gain, index in the tree.
    frontier: BTreeSet<(u32, Reverse<u64>, u32)>,
    /// The splits sent to workers.
    issued: Vec<NodeSplit>,
}

#[derive(Debug, Clone, Copy)]
struct CommittedNode {
    /// Its worker ID.
    node: u32,
    /// The index of its left child, if it has children.
    children: Option<u32>,
}

#[derive(Debug, Clone)]
struct Node {
    total: Sums,
    depth: u32,
    /// A unique hash of its path from the root.
    path: u64,
    bounds: (f64, f64),
    l2: f64,
    state: State,
}

#[derive(Debug, Clone)]
enum State {
    /// It will not be split.
    Leaf,
    /// It can be split.
    Open(Candidate, Histogram),
    /// Workers have split it into these children.
    Split(Candidate, u32),
}

impl TreeGrower {
    /// Begins with the histogram of the root.
    pub(super) fn new(
        plan: &Plan,
        tree: u32,
        output: u32,
        scale: Scale,
        root: Histogram,
    ) -> Result<TreeGrower> {
        let layout = plan.layout();
        check_size("histogram", layout.bins(), root.bins.len())?;
        // Every row is in one bin of each column.
        let bins = &root.bins[layout.column(0)];
        let total = bins.iter().fold(Sums::default(), |sum, bin| sum.plus(*bin));
        let mut grower = TreeGrower {
            tree,
            output,
            scale,
            layout,
            nodes: Vec::new(),
            committed: Vec::new(),
            frontier: BTreeSet::new(),
            issued: Vec::new(),
        };
        grower.nodes.push(Node {
            total,
            depth: 0,
            path: 1,
            bounds: (f64::NEG_INFINITY, f64::INFINITY),
            l2: plan.settings.l2,
            state: State::Leaf,
        });
        grower.open(plan, 0, root);
        grower.commit(plan, 0);
        Ok(grower)
    }

    /// Commits all possible nodes and returns up to `lookahead` splits for the workers; none if the tree is finished.
    pub(super) fn next_splits(&mut self, plan: &Plan, lookahead: usize) -> Vec<NodeSplit> {
        while self.remaining_leaves(plan) > 0 {
            let Some((_, _, index)) = self.frontier.first().copied() else {
                break;
            };
            let parent = self.committed[index as usize].node as usize;
            let State::Split(_, children) = self.nodes[parent].state else {
                return self.plan_splits(plan, lookahead);
            };
            self.frontier.pop_first();
            self.committed[index as usize].children = Some(self.committed.len() as u32);
            self.commit(plan, children);
            self.commit(plan, children + 1);
        }
        Vec::new()
    }

    /// The number of leaves that can still be added.
    fn remaining_leaves(&self, plan: &Plan) -> usize {
        (plan.settings.leaves_max as usize).saturating_sub(self.committed.len().div_ceil(2))
    }

    /// Commits a node as a leaf.
    fn commit(&mut self, plan: &Plan, node: u32) {
        let current = &self.nodes[node as usize];
        if let State::Open(best, _) | State::Split(best, _) = &current.state {
            let level = match plan.settings.growth {
                Growth::LeafWise => 0,
                Growth::DepthWise => current.depth,
            };
            // Gains are positive, so their bit patterns sort in the same order.
            let gain = Reverse(best.gain.to_bits());
            self.frontier.insert((level, gain, self.committed.len() as u32));
        }
        self.committed.push(CommittedNode { node, children: None });
    }

    /// The splits for the highest-priority nodes.
    fn plan_splits(&self, plan: &Plan, lookahead: usize) -> Vec<NodeSplit> {
        let remaining = self.remaining_leaves(plan);
        let level = self.frontier.first().map(|(level, _, _)| *level);
        let next = self
            .frontier
            .iter()
            .take_while(|(next, _, _)| Some(*next) == level);
        let open = next.filter_map(|(_, _, index)| {
            let node = self.committed[*index as usize].node;
            match &self.nodes[node as usize].state {
                State::Open(best, _) => Some((node, *best)),
                State::Leaf | State::Split(..) => None,
            }
        });
        let (open, is_last): (Vec<(u32, Candidate)>, bool) = match plan.settings.growth {
            Growth::LeafWise => (open.take(lookahead.clamp(1, remaining)).collect(), remaining == 1),
            Growth::DepthWise => {
                let open: Vec<_> = open.take(remaining).collect();
                let is_last = open.len() == remaining;
                (open, is_last)
            }
        };
        let split = |(index, (node, best)): (usize, (u32, Candidate))| {
            let parent = &self.nodes[node as usize];
            let left_is_smaller = 2 * best.left.curvature <= parent.total.curvature;
            let smaller = if left_is_smaller { Child::Left } else { Child::Right };
            let can_grow = !is_last && parent.depth + 1 < plan.settings.depth_max;
            NodeSplit {
                node,
                question: best.condition,
                children: (self.nodes.len() + 2 * index) as u32,
                wanted: can_grow.then_some(smaller),
            }
        };
        open.into_iter().enumerate().map(split).collect()
    }

    /// Applies the requested splits and their histograms.
    pub(super) fn apply_splits(
        &mut self,
        plan: &Plan,
        splits: Vec<NodeSplit>,
        histograms: Vec<Histogram>,
    ) -> Result<()> {
        let expected = splits.iter().filter(|split| split.wanted.is_some()).count();
        check_size("histograms", expected, histograms.len())?;
        for histogram in &histograms {
            check_size("histogram", self.layout.bins(), histogram.bins.len())?;
        }
        let mut histograms = histograms.into_iter();
        for split in &splits {
            let index = split.node as usize;
            let node = &mut self.nodes[index];
            let State::Open(best, mut parent) = std::mem::replace(&mut node.state, State::Leaf) else {
                unreachable!("only open nodes are split")
            };
            node.state = State::Split(best, split.children);
            let children = self.nodes[index].children(plan, self.scale, &best);
            self.nodes.extend(children);
            let Some(child) = split.wanted else { continue };
            let received = histograms.next().expect("the count was checked above");
            parent.subtract(&received);
            let (left, right) = match child {
                Child::Left => (received, parent),
                Child::Right => (parent, received),
            };
            self.open(plan, split.children as usize, left);
            self.open(plan, split.children as usize + 1, right);
        }
        self.issued.extend(splits.into_iter().map(|split| NodeSplit {
            wanted: None,
            ..split
        }));
        Ok(())
    }

    /// All splits so far, for a worker that joins mid-tree.
    pub(super) fn issued_splits(&self) -> Vec<NodeSplit> {
        self.issued.clone()
    }

    /// Finds a node's best split, and keeps the histogram if there is one.
    fn open(&mut self, plan: &Plan, index: usize, histogram: Histogram) {
        let node = &mut self.nodes[index];
        let search = Search {
            settings: &plan.settings,
            scale: self.scale,
            histogram: &histogram,
            total: node.total,
            bounds: node.bounds,
            l2: node.l2,
        };
        let columns = plan
            .sampled_columns(self.tree, node.path)
            .into_iter()
            .map(|column| {
                let is_categorical = matches!(plan.columns[column], ColumnBins::Texts { .. });
                (column, self.layout.column(column), is_categorical)
            });
        if let Some(best) = search.best(columns) {
            node.state = State::Open(best, histogram);
        }
    }

    /// The worker IDs of the leaves, whose values may be refitted.
    pub(super) fn leaves(&self) -> Vec<u32> {
        let leaves = self
            .committed
            .iter()
            .filter(|committed| committed.children.is_none());
        leaves.map(|committed| committed.node).collect()
    }

    /// Returns the finished tree and its nodes' worker IDs. `values` overrides the leaf values derived from the sums.
    pub(super) fn finish(&self, plan: &Plan, values: Option<&[f64]>) -> (GrownTree, Vec<u32>) {
        let rate = match plan.settings.ensemble {
            Ensemble::Boosted { learning_rate } => learning_rate,
            Ensemble::Averaged { .. } => 1.0,
        };
        let mut values = values.map(|values| values.iter());
        let node = |committed: &CommittedNode| {
            let node = &self.nodes[committed.node as usize];
            if let (State::Split(best, _), Some(children)) = (&node.state, committed.children) {
                let condition = best.condition;
                return GrownNode::Split { condition, children };
            }
            let fitted = values.as_mut().and_then(|values| values.next());
            let leaf_value = match fitted {
                Some(value) => value.clamp(node.bounds.0, node.bounds.1),
                None => node.leaf_value(plan, self.scale),
            };
            GrownNode::Leaf {
                value: rate * leaf_value,
                cover: (node.total.curvature as f64 / self.scale.hessian_unit()) as f32,
            }
        };
        let tree = GrownTree {
            output: self.output,
            nodes: self.committed.iter().map(node).collect(),
        };
        (
            tree,
            self.committed.iter().map(|committed| committed.node).collect(),
        )
    }
}

impl Node {
    fn leaf_value(&self, plan: &Plan, scale: Scale) -> f64 {
        let weights = Weights::new(scale, plan.settings.l1, self.l2);
        weights.leaf(self.total).clamp(self.bounds.0, self.bounds.1)
    }

    /// Builds its children. Under a monotone constraint, the midpoint of their values bounds both.
    fn children(&self, plan: &Plan, scale: Scale, best: &Candidate) -> [Node; 2] {
        let child = |total, side| Node {
            total,
            depth: self.depth + 1,
            path: hash(self.path, self.depth, side),
            bounds: self.bounds,
            l2: best.l2,
            state: State::Leaf,
        };
        let mut left = child(best.left, 0);
        let mut right = child(self.total.minus(best.left), 1);
        let middle = (left.leaf_value(plan, scale) + right.leaf_value(plan, scale)) / 2.0;
        match plan.settings.monotone(best.condition.column as usize) {
            Monotone::Free => {}
            Monotone::Rising => (left.bounds.1, right.bounds.0) = (middle, middle),
            Monotone::Falling => (left.bounds.0, right.bounds.1) = (middle, middle),
        }
        [left, right]
    }
}
