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
use super::message::{Child, Division, same_size};
use super::plan::Plan;
use super::settings::{Ensemble, Growth, Monotone};
use super::split::{Candidate, Search, Weights};
use crate::error::Result;

/// A tree under construction.
#[derive(Debug, Clone)]
pub(super) struct Growing {
    tree: u32,
    output: u32,
    scale: Scale,
    layout: Layout,
    /// Nodes by worker ID; children are numbered in split order.
    nodes: Vec<Node>,
    /// Committed nodes; children are numbered in commit order.
    taken: Vec<Taken>,
    /// Splittable leaves in priority order: level (if depth-wise), gain, index in the tree.
    frontier: BTreeSet<(u32, Reverse<u64>, u32)>,
    /// The splits sent to workers.
    asked: Vec<Division>,
}

/// A committed node.
#[derive(Debug, Clone, Copy)]
struct Taken {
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
    Divided(Candidate, u32),
}

impl Growing {
    /// Begins with the histogram of the root.
    pub(super) fn new(
        plan: &Plan,
        (tree, output): (u32, u32),
        scale: Scale,
        root: Histogram,
    ) -> Result<Growing> {
        let layout = plan.layout();
        same_size("histogram", layout.bins(), root.bins.len())?;
        // Every row is in one bin of each column.
        let bins = &root.bins[layout.column(0)];
        let total = bins.iter().fold(Sums::default(), |sum, bin| sum.and(*bin));
        let mut growing = Growing {
            tree,
            output,
            scale,
            layout,
            nodes: Vec::new(),
            taken: Vec::new(),
            frontier: BTreeSet::new(),
            asked: Vec::new(),
        };
        growing.nodes.push(Node {
            total,
            depth: 0,
            path: 1,
            bounds: (f64::NEG_INFINITY, f64::INFINITY),
            l2: plan.settings.l2,
            state: State::Leaf,
        });
        growing.open(plan, 0, root);
        growing.take(plan, 0);
        Ok(growing)
    }

    /// Commits all possible nodes and returns up to `ahead` splits for the workers; none if the tree is finished.
    pub(super) fn next(&mut self, plan: &Plan, ahead: usize) -> Vec<Division> {
        while self.room(plan) > 0 {
            let Some((_, _, place)) = self.frontier.first().copied() else {
                break;
            };
            let parent = self.taken[place as usize].node as usize;
            let State::Divided(_, children) = self.nodes[parent].state else {
                return self.ask(plan, ahead);
            };
            self.frontier.pop_first();
            self.taken[place as usize].children = Some(self.taken.len() as u32);
            self.take(plan, children);
            self.take(plan, children + 1);
        }
        Vec::new()
    }

    /// The number of leaves that can still be added.
    fn room(&self, plan: &Plan) -> usize {
        (plan.settings.leaves_max as usize).saturating_sub(self.taken.len().div_ceil(2))
    }

    /// Commits a node as a leaf.
    fn take(&mut self, plan: &Plan, node: u32) {
        let here = &self.nodes[node as usize];
        if let State::Open(best, _) | State::Divided(best, _) = &here.state {
            let level = match plan.settings.growth {
                Growth::LeafWise => 0,
                Growth::DepthWise => here.depth,
            };
            // Gains are positive, so their bit patterns sort in the same order.
            let gain = Reverse(best.gain.to_bits());
            self.frontier.insert((level, gain, self.taken.len() as u32));
        }
        self.taken.push(Taken { node, children: None });
    }

    /// The splits for the highest-priority nodes.
    fn ask(&self, plan: &Plan, ahead: usize) -> Vec<Division> {
        let room = self.room(plan);
        let level = self.frontier.first().map(|(level, _, _)| *level);
        let next = self
            .frontier
            .iter()
            .take_while(|(next, _, _)| Some(*next) == level);
        let open = next.filter_map(|(_, _, place)| {
            let node = self.taken[*place as usize].node;
            match &self.nodes[node as usize].state {
                State::Open(best, _) => Some((node, *best)),
                State::Leaf | State::Divided(..) => None,
            }
        });
        let (open, is_last): (Vec<(u32, Candidate)>, bool) = match plan.settings.growth {
            Growth::LeafWise => (open.take(ahead.clamp(1, room)).collect(), room == 1),
            Growth::DepthWise => {
                let open: Vec<_> = open.take(room).collect();
                let is_last = open.len() == room;
                (open, is_last)
            }
        };
        let division = |(place, (node, best)): (usize, (u32, Candidate))| {
            let parent = &self.nodes[node as usize];
            let left_is_smaller = 2 * best.left.curvature <= parent.total.curvature;
            let smaller = if left_is_smaller {
                Child::Left
            } else {
                Child::Right
            };
            let goes_on = !is_last && parent.depth + 1 < plan.settings.depth_max;
            Division {
                node,
                question: best.question,
                children: (self.nodes.len() + 2 * place) as u32,
                wanted: goes_on.then_some(smaller),
            }
        };
        open.into_iter().enumerate().map(division).collect()
    }

    /// Applies the requested splits and their histograms.
    pub(super) fn divide(
        &mut self,
        plan: &Plan,
        divisions: Vec<Division>,
        histograms: Vec<Histogram>,
    ) -> Result<()> {
        let wanted = divisions
            .iter()
            .filter(|division| division.wanted.is_some())
            .count();
        same_size("histograms", wanted, histograms.len())?;
        for histogram in &histograms {
            same_size("histogram", self.layout.bins(), histogram.bins.len())?;
        }
        let mut histograms = histograms.into_iter();
        for division in &divisions {
            let place = division.node as usize;
            let node = &mut self.nodes[place];
            let State::Open(best, mut parent) = std::mem::replace(&mut node.state, State::Leaf) else {
                unreachable!("only open nodes are split")
            };
            node.state = State::Divided(best, division.children);
            let children = self.nodes[place].children(plan, self.scale, &best);
            self.nodes.extend(children);
            let Some(child) = division.wanted else { continue };
            let own = histograms.next().expect("the count was checked above");
            parent.subtract(&own);
            let (left, right) = match child {
                Child::Left => (own, parent),
                Child::Right => (parent, own),
            };
            self.open(plan, division.children as usize, left);
            self.open(plan, division.children as usize + 1, right);
        }
        self.asked.extend(divisions.into_iter().map(|division| Division {
            wanted: None,
            ..division
        }));
        Ok(())
    }

    /// All splits so far, for a worker that joins mid-tree.
    pub(super) fn past(&self) -> Vec<Division> {
        self.asked.clone()
    }

    /// Finds a node's best split, and keeps the histogram if there is one.
    fn open(&mut self, plan: &Plan, place: usize, histogram: Histogram) {
        let node = &mut self.nodes[place];
        let search = Search {
            settings: &plan.settings,
            scale: self.scale,
            histogram: &histogram,
            total: node.total,
            bounds: node.bounds,
            l2: node.l2,
        };
        let columns = plan
            .drawn_columns(self.tree, node.path)
            .into_iter()
            .map(|column| {
                let is_text = matches!(plan.columns[column], ColumnBins::Texts { .. });
                (column, self.layout.column(column), is_text)
            });
        if let Some(best) = search.best(columns) {
            node.state = State::Open(best, histogram);
        }
    }

    /// The worker IDs of the leaves, whose values may be refitted.
    pub(super) fn leaves(&self) -> Vec<u32> {
        let leaves = self.taken.iter().filter(|taken| taken.children.is_none());
        leaves.map(|taken| taken.node).collect()
    }

    /// Returns the finished tree and its nodes' worker IDs. `values` overrides the leaf values derived from the sums.
    pub(super) fn finish(&self, plan: &Plan, values: Option<&[f64]>) -> (GrownTree, Vec<u32>) {
        let rate = match plan.settings.ensemble {
            Ensemble::Boosted { learning_rate } => learning_rate,
            Ensemble::Averaged { .. } => 1.0,
        };
        let mut values = values.map(|values| values.iter());
        let node = |taken: &Taken| {
            let node = &self.nodes[taken.node as usize];
            if let (State::Divided(best, _), Some(children)) = (&node.state, taken.children) {
                let question = best.question;
                return GrownNode::Split { question, children };
            }
            let given = values.as_mut().and_then(|values| values.next());
            let answer = match given {
                Some(value) => value.clamp(node.bounds.0, node.bounds.1),
                None => node.answer(plan, self.scale),
            };
            GrownNode::Leaf {
                value: rate * answer,
                cover: (node.total.curvature as f64 / self.scale.curvature_unit()) as f32,
            }
        };
        let tree = GrownTree {
            output: self.output,
            nodes: self.taken.iter().map(node).collect(),
        };
        (tree, self.taken.iter().map(|taken| taken.node).collect())
    }
}

impl Node {
    /// Its value as a leaf.
    fn answer(&self, plan: &Plan, scale: Scale) -> f64 {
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
        let (mut left, mut right) = (child(best.left, 0), child(self.total.without(best.left), 1));
        let middle = (left.answer(plan, scale) + right.answer(plan, scale)) / 2.0;
        match plan.settings.monotone(best.question.column as usize) {
            Monotone::Free => {}
            Monotone::Rising => (left.bounds.1, right.bounds.0) = (middle, middle),
            Monotone::Falling => (left.bounds.0, right.bounds.1) = (middle, middle),
        }
        [left, right]
    }
}
