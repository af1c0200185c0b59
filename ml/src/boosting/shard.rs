//! A worker's training state: the binned rows of its partitions, their scores, and their nodes in the current tree.
//!
//! A shard executes each [`Order`] and responds with integers. Nothing else passes between the worker and the coordinator.
//!
//! Invariant: the sum of several shards' responses is bit-identical to the response of one shard with all their rows.

use std::ops::Range;

use super::accumulator::Accumulator;
use super::binned::{Keep, Of};
use super::calibration::Margins;
use super::gradients::Gradients;
use super::grown::{GrownNode, GrownTree};
use super::histogram::{Histogram, Layout, Scale};
use super::message::{Answer, Child, Division, Extent, Order, Rank, fixed, same_size};
use super::objective::Objective;
use super::partition::{Partition, Rows};
use super::plan::Plan;
use crate::error::Result;

/// The rows of one or more partitions.
#[derive(Debug)]
pub struct Shard {
    plan: Plan,
    layout: Layout,
    rows: Rows,
    /// The scores of the first output of all rows, then those of the second, and so on.
    scores: Vec<f64>,
    gradients: Gradients,
    tree: Growing,
    accumulator: Accumulator,
    /// Read buffer for bins that are not in memory.
    buffer: Vec<u8>,
}

/// Builds a shard one partition at a time.
#[derive(Debug)]
pub struct Intake {
    plan: Plan,
    rows: Rows,
}

/// The assignment of rows to the nodes of the current tree.
#[derive(Debug, Default)]
struct Growing {
    output: usize,
    scales: Vec<Scale>,
    /// The sampled rows, grouped by node and ascending within each node.
    rows: Vec<u32>,
    /// Rows that are held out or not sampled.
    outside: Vec<u32>,
    /// Each node's range in `rows`.
    nodes: Vec<Range<usize>>,
    spare: Vec<u32>,
}

impl Intake {
    /// Creates an empty builder with capacity for `room` rows.
    ///
    /// # Errors
    /// If the plan is invalid, or there would be too many rows.
    pub fn new(plan: Plan, room: usize, keep: Keep) -> Result<Intake> {
        let rows = Rows::new(&plan, room, keep)?;
        Ok(Intake { plan, rows })
    }

    /// Adds the rows of a partition. The builder is unusable after an error.
    ///
    /// # Errors
    /// If a column is missing, a label or weight is invalid, or the bins cannot be stored.
    pub fn take(&mut self, partition: &Partition<'_>) -> Result<()> {
        self.rows.take(&self.plan, partition)
    }

    /// Builds the shard.
    pub fn finish(self) -> Shard {
        let Intake { plan, rows } = self;
        let outputs = plan.settings.objective.outputs();
        let mut tree = Growing::default();
        tree.draw_all(&rows);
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
    /// As [`Intake::take`].
    pub fn new(plan: Plan, partitions: &[Partition<'_>]) -> Result<Shard> {
        let room = partitions.iter().map(|partition| partition.frame.rows()).sum();
        let mut intake = Intake::new(plan, room, Keep::InMemory)?;
        partitions
            .iter()
            .try_for_each(|partition| intake.take(partition))?;
        Ok(intake.finish())
    }

    /// Executes a command from the coordinator.
    ///
    /// # Errors
    /// If the command is inconsistent with the rows or with earlier commands.
    pub fn answer(&mut self, order: &Order) -> Result<Answer> {
        match order {
            Order::Survey => {
                // A previous coordinator may already have trained on these rows.
                self.scores.fill(0.0);
                self.tree.draw_all(&self.rows);
                Ok(Answer::Survey(self.rows.survey(self.plan.settings.objective)))
            }
            Order::Start { scores, trees } => self.start(scores, trees),
            Order::Begin { tree, output, scales } => self.begin(*tree, *output as usize, scales),
            Order::Divide(divisions) => self.divide(divisions),
            Order::Rank(ranks) => self.rank(ranks),
            Order::Finish { tree, grew_as } => self.finish(tree, grew_as),
            Order::Judge {
                score,
                averaged,
                trees,
            } => self.judge((*score, *averaged), trees),
        }
    }

    fn start(&mut self, scores: &[f64], trees: &[GrownTree]) -> Result<Answer> {
        let outputs = self.plan.settings.objective.outputs();
        same_size("scores", outputs, scores.len())?;
        let rows = self.rows.count();
        for (output, score) in scores.iter().enumerate() {
            self.scores[output * rows..(output + 1) * rows].fill(*score);
        }
        for tree in trees {
            tree.check(self.layout.columns(), outputs)?;
            self.add(tree)?;
        }
        self.tree.draw_all(&self.rows);
        Ok(self.extent())
    }

    fn begin(&mut self, tree: u32, output: usize, scales: &[Scale]) -> Result<Answer> {
        let outputs = self.plan.settings.objective.outputs();
        same_size("scales", outputs, scales.len())?;
        same_size("output", outputs.min(output + 1), output + 1)?;
        if output == 0 {
            self.gradients
                .compute(&self.plan, &self.rows, &self.scores, scales);
        }
        self.tree.output = output;
        self.tree.scales.clear();
        self.tree.scales.extend_from_slice(scales);
        let drawing = self.plan.drawing(tree);
        if drawing.takes_all() {
            self.tree.draw_all(&self.rows);
        } else {
            let rows = &self.rows;
            self.gradients.redraw(output, rows, &drawing);
            self.tree.draw(rows, |row| drawing.times(rows.identity(row)) > 0);
        }
        self.histograms(&[0]).map(Answer::Histograms)
    }

    fn divide(&mut self, divisions: &[Division]) -> Result<Answer> {
        let mut wanted = Vec::with_capacity(divisions.len());
        for division in divisions {
            self.tree.divide(&self.rows, division, &mut self.buffer)?;
            let node = |child| division.children + u32::from(child == Child::Right);
            wanted.extend(division.wanted.map(node));
        }
        self.histograms(&wanted).map(Answer::Histograms)
    }

    /// Builds the histograms of `nodes`. Bins that are not in memory are read in a single pass.
    fn histograms(&mut self, nodes: &[u32]) -> Result<Vec<Histogram>> {
        let node = |node: &u32| &self.tree.rows[self.tree.nodes[*node as usize].clone()];
        let mut left: Vec<&[u32]> = nodes.iter().map(node).collect();
        let mut histograms = vec![Histogram::zero(&self.layout); nodes.len()];
        let words = self.gradients.words(self.tree.output);
        let shift = self.tree.scales[self.tree.output].shift;
        while let Some(begin) = left.iter().filter_map(|rows| rows.first()).min() {
            let last = left.iter().filter_map(|rows| rows.last()).max().unwrap_or(begin);
            let rows = (*begin, *last);
            let piece = self.rows.bins().piece(Of::AllColumns, rows, &mut self.buffer)?;
            for (rows, histogram) in left.iter_mut().zip(&mut histograms) {
                let here = piece.take(rows);
                self.accumulator
                    .add(here, (&piece, words), (&self.layout, shift), histogram);
            }
        }
        Ok(histograms)
    }

    fn rank(&mut self, ranks: &[Rank]) -> Result<Answer> {
        let scores = &self.scores[self.tree.output * self.rows.count()..];
        let digits = ranks.iter().map(|rank| {
            same_size("digits", rank.known.min(3) as usize, rank.known as usize)?;
            same_size(
                "nodes",
                self.tree.nodes.len().max(rank.node as usize + 1),
                self.tree.nodes.len(),
            )?;
            let node = self.tree.nodes[rank.node as usize].clone();
            Ok(self.rows.digits(&self.tree.rows[node], scores, *rank))
        });
        Ok(Answer::Digits(digits.collect::<Result<_>>()?))
    }

    fn finish(&mut self, tree: &GrownTree, grew_as: &[u32]) -> Result<Answer> {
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
        for (node, number) in tree.nodes.iter().zip(grew_as) {
            if let GrownNode::Leaf { value, .. } = node {
                for row in &self.tree.rows[self.tree.nodes[*number as usize].clone()] {
                    scores[*row as usize] += value;
                }
            }
        }
        self.rows.add(tree, self.tree.outside.iter().copied(), scores)?;
        Ok(self.extent())
    }

    /// Counts the held-out rows by the margin that `trees` predict for them.
    fn judge(&self, (score, averaged): (f64, u32), trees: &[GrownTree]) -> Result<Answer> {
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
        Ok(Answer::Margins(margins))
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
    fn extent(&mut self) -> Answer {
        let settings = &self.plan.settings;
        let objective = settings.objective;
        let (count, outputs) = (self.rows.count(), objective.outputs());
        if objective == Objective::Ranked {
            let (rows, given) = (&self.rows, (self.rows.labels(), self.scores.as_slice()));
            let pushed = &mut self.gradients.pushed;
            return Answer::Extent(rows.queries().push(given, |row| rows.weight(row), pushed));
        }
        let mut extent = Extent::default();
        let mut scores = vec![0.0; outputs];
        if objective.bounds().is_none() {
            for row in self.rows.learnt() {
                let weight = self.rows.weight(row);
                let (gradient, curvature) =
                    objective.derivatives(self.rows.label(row), &self.scores[row..=row], 0);
                extent.gradient_max = extent.gradient_max.max((gradient * weight).abs());
                extent.curvature_max = extent.curvature_max.max(curvature * weight);
            }
        }
        // Averaged trees have no scores to evaluate.
        if self.plan.is_averaged() {
            return Answer::Extent(extent);
        }
        let mut judge = |row: usize| {
            for (output, score) in scores.iter_mut().enumerate() {
                *score = self.scores[output * count + row];
            }
            let weight = self.rows.weight(row);
            let loss = weight * objective.loss(self.rows.label(row), &scores);
            (fixed(loss), fixed(weight))
        };
        for row in self.rows.held_out() {
            let (loss, weight) = judge(row);
            (extent.loss, extent.weight) = (extent.loss + loss, extent.weight + weight);
        }
        for row in self.rows.some_learnt() {
            let (loss, weight) = judge(row);
            extent.learnt_loss += loss;
            extent.learnt_weight += weight;
        }
        Answer::Extent(extent)
    }
}

impl Growing {
    /// Assigns all training rows to the root.
    fn draw_all(&mut self, rows: &Rows) {
        if !rows.are_all_learnt() {
            self.draw(rows, |_| true);
            return;
        }
        self.rows.clear();
        self.rows.extend(0..rows.count() as u32);
        self.outside.clear();
        self.nodes.clear();
        self.nodes.push(0..self.rows.len());
    }

    /// Assigns the sampled rows to the root.
    fn draw(&mut self, rows: &Rows, is_drawn: impl Fn(usize) -> bool) {
        self.rows.clear();
        self.outside.clear();
        for row in 0..rows.count() {
            let drawn = rows.is_learnt(row) && is_drawn(row);
            let list = if drawn { &mut self.rows } else { &mut self.outside };
            list.push(row as u32);
        }
        self.nodes.clear();
        self.nodes.push(0..self.rows.len());
    }

    /// Partitions a node's rows between its children, preserving their order.
    fn divide(&mut self, rows: &Rows, division: &Division, buffer: &mut Vec<u8>) -> Result<()> {
        let known = self.nodes.len();
        same_size("nodes", known.max(division.node as usize + 1), known)?;
        same_size("nodes", division.children as usize, known)?;
        let node = self.nodes[division.node as usize].clone();
        let table = division.question.left.table();
        let here = &mut self.rows[node.clone()];
        self.spare.resize(self.spare.len().max(here.len()), 0);
        let column = Of::Column(division.question.column as usize);
        let (mut begun, mut left, mut right) = (0, 0, 0);
        while let [begin, .., last] | [begin @ last] = here[begun..] {
            let piece = rows.bins().piece(column, (begin, last), buffer)?;
            let end = begun + here[begun..].partition_point(|row| *row < piece.end);
            for place in begun..end {
                let row = here[place];
                let goes_left = table[usize::from(piece.bins[(row - piece.first) as usize])];
                here[left] = row;
                self.spare[right] = row;
                left += usize::from(goes_left);
                right += usize::from(!goes_left);
            }
            begun = end;
        }
        here[left..].copy_from_slice(&self.spare[..right]);
        self.nodes.push(node.start..node.start + left);
        self.nodes.push(node.start + left..node.end);
        Ok(())
    }
}
