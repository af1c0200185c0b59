//! A worker's training state: the binned rows of its partitions, their scores, and their nodes in the current tree.
//!
//! A shard executes each [`WorkerCommand`] and responds with integers. Nothing else passes between the worker and the coordinator.
//!
//! Invariant: the sum of several shards' responses is bit-identical to the response of one shard with all their rows.

use super::accumulator::Accumulator;
use super::assignment::NodeAssignment;
use super::binned::{BinSelection, BinStorage};
use super::calibration::Margins;
use super::gradients::Gradients;
use super::grown::{GrownNode, GrownTree};
use super::histogram::{Histogram, Layout, Scale};
use super::message::{Child, Extent, NodeSplit, Rank, WorkerCommand, WorkerResponse, check_size, to_fixed};
use super::objective::Objective;
use super::partition::{Partition, Rows};
use super::plan::Plan;
use super::retained::Retained;
use crate::error::Result;
use crate::forest::kernel::simd::prefetch;

/// The rows whose scores are updated together, so that the scores stay in the cache while every leaf visits them.
const SCORE_BLOCK_ROWS: usize = 1 << 15;
/// How far ahead the sampled rows of the training loss are prefetched. A multiple of their spacing.
const LOSS_PREFETCH_ROWS: usize = 256;

/// The rows of one or more partitions.
#[derive(Debug)]
pub struct Shard {
    plan: Plan,
    layout: Layout,
    rows: Rows,
    /// The scores of the first output of all rows, then those of the second, and so on.
    scores: Vec<f64>,
    gradients: Gradients,
    tree: NodeAssignment,
    accumulator: Accumulator,
    /// Read buffer for bins that are not in memory.
    buffer: Vec<u8>,
}

/// Builds a shard one partition at a time.
#[derive(Debug)]
pub struct ShardBuilder {
    plan: Plan,
    rows: Rows,
}

impl ShardBuilder {
    /// Creates an empty builder with capacity for `capacity` rows.
    ///
    /// # Errors
    /// If the plan is invalid, or there would be too many rows.
    pub fn new(plan: Plan, capacity: usize, storage: BinStorage) -> Result<ShardBuilder> {
        let rows = Rows::new(&plan, capacity, storage)?;
        Ok(ShardBuilder { plan, rows })
    }

    /// Adds the rows of a partition. The builder is unusable after an error.
    ///
    /// # Errors
    /// If a column is missing, a label or weight is invalid, or the bins cannot be stored.
    pub fn add_partition(&mut self, partition: &Partition<'_>) -> Result<()> {
        self.rows.append(&self.plan, partition)
    }

    /// Builds the shard.
    pub fn finish(self) -> Shard {
        let ShardBuilder { plan, rows } = self;
        let outputs = plan.settings.objective.outputs();
        let mut tree = NodeAssignment::default();
        tree.sample_all(&rows);
        Shard {
            layout: plan.layout(),
            scores: vec![0.0; outputs * rows.count()],
            gradients: Gradients::default(),
            tree,
            accumulator: Accumulator::default(),
            buffer: Vec::new(),
            plan,
            rows,
        }
    }
}

impl Shard {
    /// Builds a shard from `partitions`.
    ///
    /// # Errors
    /// As [`ShardBuilder::add_partition`].
    pub fn new(plan: Plan, partitions: &[Partition<'_>]) -> Result<Shard> {
        let capacity = partitions.iter().map(|partition| partition.frame.rows()).sum();
        let mut builder = ShardBuilder::new(plan, capacity, BinStorage::InMemory)?;
        partitions
            .iter()
            .try_for_each(|partition| builder.add_partition(partition))?;
        Ok(builder.finish())
    }

    /// Executes a command from the coordinator.
    ///
    /// # Errors
    /// If the command is inconsistent with the rows or with earlier commands.
    pub fn execute(&mut self, command: &WorkerCommand) -> Result<WorkerResponse> {
        match command {
            WorkerCommand::Survey => {
                // A previous coordinator may already have trained on these rows.
                self.scores.fill(0.0);
                self.tree.sample_all(&self.rows);
                Ok(WorkerResponse::Survey(
                    self.rows.survey(self.plan.settings.objective),
                ))
            }
            WorkerCommand::Start { scores, trees } => self.start(scores, trees),
            WorkerCommand::Begin { tree, output, scales } => self.begin(*tree, *output as usize, scales),
            WorkerCommand::Divide(splits) => self.split_nodes(splits),
            WorkerCommand::Rank(ranks) => self.rank(ranks),
            WorkerCommand::Finish { tree, grew_as } => self.finish(tree, grew_as),
            WorkerCommand::Judge {
                score,
                averaged,
                trees,
            } => self.evaluate(*score, *averaged, trees),
        }
    }

    fn start(&mut self, scores: &[f64], trees: &[GrownTree]) -> Result<WorkerResponse> {
        let outputs = self.plan.settings.objective.outputs();
        check_size("scores", outputs, scores.len())?;
        let rows = self.rows.count();
        for (output, score) in scores.iter().enumerate() {
            self.scores[output * rows..(output + 1) * rows].fill(*score);
        }
        for tree in trees {
            tree.check(self.layout.columns(), outputs)?;
            self.add(tree)?;
        }
        self.tree.sample_all(&self.rows);
        Ok(self.extent())
    }

    fn begin(&mut self, tree: u32, output: usize, scales: &[Scale]) -> Result<WorkerResponse> {
        let outputs = self.plan.settings.objective.outputs();
        check_size("scales", outputs, scales.len())?;
        check_size("output", outputs.min(output + 1), output + 1)?;
        if output == 0 {
            self.gradients
                .compute(&self.plan, &self.rows, &self.scores, scales);
        }
        self.tree.output = output;
        self.tree.scales.clear();
        self.tree.scales.extend_from_slice(scales);
        let sampler = self.plan.row_sampler(tree);
        if sampler.takes_all() {
            self.tree.sample_all(&self.rows);
        } else {
            let rows = &self.rows;
            self.gradients.resample(output, rows, &sampler);
            self.tree
                .sample(rows, |row| sampler.times(rows.identity(row)) > 0);
        }
        let root = self.histograms(&[0])?;
        self.tree.retained = Retained::default();
        self.tree.retained.keep(0, &root[0]);
        Ok(WorkerResponse::Histograms(root))
    }

    fn split_nodes(&mut self, splits: &[NodeSplit]) -> Result<WorkerResponse> {
        let mut accumulated = Vec::new();
        let mut requests = Vec::new();
        for split in splits {
            self.tree.split(&self.rows, split, &mut self.buffer)?;
            let parent = self.tree.retained.take(split.node);
            let Some(child) = split.wanted else { continue };
            let (wanted, sibling) = match child {
                Child::Left => (split.children, split.children + 1),
                Child::Right => (split.children + 1, split.children),
            };
            let rows = |node: u32| self.tree.nodes[node as usize].len();
            let (first, second) = if parent.is_some() && rows(sibling) < rows(wanted) {
                (sibling, wanted)
            } else {
                (wanted, sibling)
            };
            accumulated.push(first);
            requests.push((wanted, second, parent));
        }
        let mut histograms = self.histograms(&accumulated)?;
        for ((histogram, first), (wanted, second, parent)) in
            histograms.iter_mut().zip(accumulated).zip(requests)
        {
            self.tree.retained.keep(first, histogram);
            let Some(mut rest) = parent else { continue };
            rest.subtract(histogram);
            self.tree.retained.keep(second, &rest);
            if second == wanted {
                *histogram = rest;
            }
        }
        Ok(WorkerResponse::Histograms(histograms))
    }

    /// Builds the histograms of `nodes`. Bins that are not in memory are read in a single pass.
    fn histograms(&mut self, nodes: &[u32]) -> Result<Vec<Histogram>> {
        let node = |node: &u32| &self.tree.rows[self.tree.nodes[*node as usize].clone()];
        let mut remaining: Vec<&[u32]> = nodes.iter().map(node).collect();
        let mut histograms = vec![Histogram::zero(&self.layout); nodes.len()];
        let words = self.gradients.words(self.tree.output);
        let shift = self.tree.scales[self.tree.output].shift;
        while let Some(begin) = remaining.iter().filter_map(|rows| rows.first()).min() {
            let last = remaining
                .iter()
                .filter_map(|rows| rows.last())
                .max()
                .unwrap_or(begin);
            let rows = (*begin, *last);
            let chunk = self
                .rows
                .bins()
                .chunk(BinSelection::AllColumns, rows, &mut self.buffer)?;
            for (rows, histogram) in remaining.iter_mut().zip(&mut histograms) {
                let node_rows = chunk.take(rows);
                self.accumulator
                    .add(node_rows, &chunk, words, &self.layout, shift, histogram);
            }
        }
        Ok(histograms)
    }

    fn rank(&mut self, ranks: &[Rank]) -> Result<WorkerResponse> {
        let scores = &self.scores[self.tree.output * self.rows.count()..];
        let digits = ranks.iter().map(|rank| {
            check_size("digits", rank.known.min(3) as usize, rank.known as usize)?;
            check_size(
                "nodes",
                self.tree.nodes.len().max(rank.node as usize + 1),
                self.tree.nodes.len(),
            )?;
            let node = self.tree.nodes[rank.node as usize].clone();
            Ok(self.rows.digits(&self.tree.rows[node], scores, *rank))
        });
        Ok(WorkerResponse::Digits(digits.collect::<Result<_>>()?))
    }

    fn finish(&mut self, tree: &GrownTree, grew_as: &[u32]) -> Result<WorkerResponse> {
        tree.check(self.layout.columns(), self.plan.settings.objective.outputs())?;
        let grew_here = grew_as
            .iter()
            .all(|node| (*node as usize) < self.tree.nodes.len());
        if grew_as.len() != tree.nodes.len() || !grew_here {
            self.add(tree)?;
            return Ok(self.extent());
        }
        if self.plan.is_averaged() {
            return Ok(self.extent());
        }
        let rows = self.rows.count();
        let scores = &mut self.scores[tree.output as usize * rows..][..rows];
        let mut leaves = Vec::new();
        for (node, number) in tree.nodes.iter().zip(grew_as) {
            if let GrownNode::Leaf { value, .. } = node {
                leaves.push((*value, &self.tree.rows[self.tree.nodes[*number as usize].clone()]));
            }
        }
        for end in (1..=rows.div_ceil(SCORE_BLOCK_ROWS)).map(|block| block * SCORE_BLOCK_ROWS) {
            for (value, remaining) in &mut leaves {
                let value = *value;
                let mut done = 0;
                for row in remaining.iter().take_while(|row| (**row as usize) < end) {
                    scores[*row as usize] += value;
                    done += 1;
                }
                *remaining = &remaining[done..];
            }
        }
        self.rows
            .add(tree, self.tree.out_of_bag.iter().copied(), scores)?;
        Ok(self.extent())
    }

    /// Counts the held-out rows by the margin that `trees` predict for them.
    fn evaluate(&self, score: f64, averaged: u32, trees: &[GrownTree]) -> Result<WorkerResponse> {
        let start = if averaged > 0 { 0.0 } else { score };
        let mut sums = vec![start; self.rows.count()];
        for tree in trees {
            tree.check(self.layout.columns(), 1)?;
            self.rows
                .add(tree, self.rows.held_out().map(|row| row as u32), &mut sums)?;
        }
        let mut margins = Margins::default();
        for row in self.rows.held_out() {
            let margin = match averaged {
                0 => sums[row],
                rounds => sums[row] / f64::from(rounds) + score,
            };
            margins.count(margin, self.rows.label(row), self.rows.weight(row));
        }
        Ok(WorkerResponse::Margins(margins))
    }

    /// Adds a tree to the scores of all rows, unless the trees are averaged.
    fn add(&mut self, tree: &GrownTree) -> Result<()> {
        if self.plan.is_averaged() {
            return Ok(());
        }
        let rows = self.rows.count();
        let scores = &mut self.scores[tree.output as usize * rows..][..rows];
        self.rows.add(tree, 0..rows as u32, scores)
    }

    /// Computes the bounds of the next gradients and the held-out loss.
    fn extent(&mut self) -> WorkerResponse {
        let settings = &self.plan.settings;
        let objective = settings.objective;
        let count = self.rows.count();
        let outputs = objective.outputs();
        if objective == Objective::Ranked {
            let rows = &self.rows;
            let inputs = (self.rows.labels(), self.scores.as_slice());
            let derivatives = &mut self.gradients.pairwise;
            return WorkerResponse::Extent(rows.queries().compute_gradients(
                inputs,
                |row| rows.weight(row),
                derivatives,
            ));
        }
        let mut extent = Extent::default();
        let mut scores = vec![0.0; outputs];
        if objective.bounds().is_none() {
            for row in self.rows.training_rows() {
                let weight = self.rows.weight(row);
                let (gradient, curvature) =
                    objective.derivatives(self.rows.label(row), &self.scores[row..=row], 0);
                extent.gradient_max = extent.gradient_max.max((gradient * weight).abs());
                extent.curvature_max = extent.curvature_max.max(curvature * weight);
            }
        }
        // Averaged trees have no scores to evaluate.
        if self.plan.is_averaged() {
            return WorkerResponse::Extent(extent);
        }
        let mut row_loss = |row: usize| {
            for (output, score) in scores.iter_mut().enumerate() {
                *score = self.scores[output * count + row];
            }
            let weight = self.rows.weight(row);
            let loss = weight * objective.loss(self.rows.label(row), &scores);
            (to_fixed(loss), to_fixed(weight))
        };
        for row in self.rows.held_out() {
            let (loss, weight) = row_loss(row);
            (extent.loss, extent.weight) = (extent.loss + loss, extent.weight + weight);
        }
        for row in self.rows.training_sample() {
            prefetch(&self.scores, row + LOSS_PREFETCH_ROWS);
            prefetch(self.rows.labels(), row + LOSS_PREFETCH_ROWS);
            let (loss, weight) = row_loss(row);
            extent.learnt_loss += loss;
            extent.learnt_weight += weight;
        }
        WorkerResponse::Extent(extent)
    }
}
