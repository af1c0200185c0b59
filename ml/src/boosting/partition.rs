//! A shard's training rows: bins, labels and weights.

use super::binned::{BinMatrix, BinSelection, BinStorage};
use super::grown::{GrownNode, GrownTree};
use super::message::{Rank, Survey, check_size, to_fixed};
use super::objective::Objective;
use super::plan::Plan;
use super::ranking::Queries;
use crate::error::{Error, Result};
use crate::frame::Frame;

/// Maximum rows per shard. Each takes 4 bytes in every row list.
pub const SHARD_ROWS_MAX: usize = 1 << 28;
/// Radix of the quantile search.
const RADIX: usize = 256;
/// Rows per batch when adding a tree to the scores.
const BATCH_ROWS: usize = 1 << 16;

/// One partition of a dataset, as it is read.
#[derive(Debug, Clone, Copy)]
pub struct Partition<'a> {
    /// Its number in the dataset. With a row's index, it determines which trees sample the row.
    pub number: u32,
    /// The rows with all features.
    pub frame: &'a Frame,
    /// One label per row.
    pub labels: &'a [f64],
    /// One weight per row, or none if all are 1.
    pub weights: &'a [f64],
    /// Each row's query ID; only for ranking.
    pub queries: &'a [u32],
    /// Whether each row is held out for validation; empty if none is.
    pub held_out: &'a [bool],
}

/// The rows of a shard.
#[derive(Debug)]
pub(super) struct Rows {
    width: usize,
    bins: BinMatrix,
    labels: Vec<f64>,
    /// Empty if all are 1.
    weights: Vec<f64>,
    held_out: Vec<bool>,
    has_held_out: bool,
    /// Only used for ranking.
    queries: Queries,
    /// The number of each partition and its first row.
    partitions: Vec<(u32, usize)>,
}

impl Rows {
    /// Creates an empty set with the given capacity.
    pub(super) fn new(plan: &Plan, capacity: usize, storage: BinStorage) -> Result<Rows> {
        plan.check()?;
        if capacity > SHARD_ROWS_MAX {
            return Err(Error::Limit {
                what: "rows per worker".to_owned(),
                actual: capacity as u64,
                limit: SHARD_ROWS_MAX as u64,
            });
        }
        let width = plan.features.len();
        Ok(Rows {
            width,
            bins: BinMatrix::new(width, capacity, storage),
            labels: Vec::with_capacity(capacity),
            weights: Vec::new(),
            held_out: Vec::with_capacity(capacity),
            has_held_out: false,
            queries: Queries::default(),
            partitions: Vec::new(),
        })
    }

    /// Appends the next partition.
    pub(super) fn append(&mut self, plan: &Plan, partition: &Partition<'_>) -> Result<()> {
        let first = self.count();
        let size = partition.frame.rows();
        check(partition, plan.settings.objective)?;
        if plan.settings.objective == Objective::Ranked {
            check_size("queries", size, partition.queries.len())?;
            let labels = partition.labels;
            let held_out = partition.held_out;
            self.queries.add(first, partition.queries, labels, held_out)?;
        }
        self.encode(plan, partition)?;
        self.partitions.push((partition.number, first));
        self.labels.extend_from_slice(partition.labels);
        self.held_out.extend_from_slice(partition.held_out);
        self.held_out.resize(first + size, false);
        self.has_held_out |= partition.held_out.contains(&true);
        let class_weights = &plan.settings.class_weights;
        if !(self.weights.is_empty() && partition.weights.is_empty() && class_weights.is_empty()) {
            self.weights.resize(first, 1.0);
            self.weights.extend_from_slice(partition.weights);
            self.weights.resize(first + size, 1.0);
        }
        if !class_weights.is_empty() {
            for (weight, label) in self.weights[first..].iter_mut().zip(partition.labels) {
                *weight *= class_weights[*label as usize];
            }
        }
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.labels.len()
    }

    pub(super) fn bins(&self) -> &BinMatrix {
        &self.bins
    }

    pub(super) fn labels(&self) -> &[f64] {
        &self.labels
    }

    /// All weights; none if all are 1.
    pub(super) fn weights(&self) -> &[f64] {
        &self.weights
    }

    pub(super) fn queries(&self) -> &Queries {
        &self.queries
    }

    pub(super) fn label(&self, row: usize) -> f64 {
        self.labels[row]
    }

    pub(super) fn weight(&self, row: usize) -> f64 {
        self.weights.get(row).copied().unwrap_or(1.0)
    }

    pub(super) fn is_training(&self, row: usize) -> bool {
        !self.held_out[row]
    }

    /// Whether no row is held out.
    pub(super) fn all_training(&self) -> bool {
        !self.has_held_out
    }

    pub(super) fn training_rows(&self) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(|row| !self.held_out[*row])
    }

    /// One in sixteen training rows, independent of sharding.
    pub(super) fn training_sample(&self) -> impl Iterator<Item = usize> {
        let ends = self.partitions.iter().skip(1).map(|(_, first)| *first);
        let ranges = self.partitions.iter().zip(ends.chain([self.count()]));
        let rows = ranges.flat_map(|((_, first), end)| (*first..end).step_by(16));
        rows.filter(|row| !self.held_out[*row])
    }

    pub(super) fn held_out(&self) -> impl Iterator<Item = usize> {
        // Fast path: usually no rows are held out.
        let end = if self.all_training() { 0 } else { self.count() };
        (0..end).filter(|row| self.held_out[*row])
    }

    /// A row's sampling key, independent of sharding.
    pub(super) fn identity(&self, row: usize) -> u64 {
        let index = self.partitions.partition_point(|(_, first)| *first <= row) - 1;
        let (number, first) = self.partitions[index];
        u64::from(number) << 32 | (row - first) as u64
    }

    /// Bins a partition and appends the result.
    fn encode(&mut self, plan: &Plan, partition: &Partition<'_>) -> Result<()> {
        let frame = partition.frame;
        let size = partition.frame.rows();
        let mut columns = vec![0; self.width * size];
        for (index, (feature, rule)) in plan.features.iter().zip(&plan.columns).enumerate() {
            let column = frame.column_near(&feature.name, index)?;
            column.check_kind(feature.kind.values())?;
            rule.encode(
                &column.values,
                partition.held_out,
                &mut columns[index * size..][..size],
            )?;
        }
        self.bins.put(self.labels.len(), &columns)
    }

    /// Adds a tree's leaves to the scores of the given ascending rows.
    pub(super) fn add(
        &self,
        tree: &GrownTree,
        mut rows: impl Iterator<Item = u32>,
        scores: &mut [f64],
    ) -> Result<()> {
        let tables: Vec<_> = tree
            .nodes
            .iter()
            .map(|node| match node {
                GrownNode::Split { condition, .. } => condition.left.table(),
                GrownNode::Leaf { .. } => [false; super::histogram::BINS_MAX],
            })
            .collect();
        let leaf = |bins: &[u8]| {
            let mut index = 0;
            loop {
                match &tree.nodes[index] {
                    GrownNode::Leaf { value, .. } => break value,
                    GrownNode::Split { condition, children } => {
                        let left = tables[index][usize::from(bins[condition.column as usize])];
                        index = *children as usize + usize::from(!left);
                    }
                }
            }
        };
        let mut batch = Vec::new();
        let mut buffer = Vec::new();
        loop {
            batch.clear();
            batch.extend(rows.by_ref().take(BATCH_ROWS));
            if batch.is_empty() {
                return Ok(());
            }
            let mut left = batch.as_slice();
            while let (Some(begin), Some(last)) = (left.first(), left.last()) {
                let chunk = self
                    .bins
                    .chunk(BinSelection::AllColumns, (*begin, *last), &mut buffer)?;
                for row in chunk.take(&mut left) {
                    let first = (row - chunk.first) as usize * self.width;
                    scores[*row as usize] += leaf(&chunk.bins[first..first + self.width]);
                }
            }
        }
    }

    /// Summarizes labels and weights.
    pub(super) fn survey(&self, objective: Objective) -> Survey {
        let mut survey = Survey {
            held_out: self.held_out().count() as u64,
            labels: vec![0; objective.outputs()],
            ..Survey::default()
        };
        for row in self.training_rows() {
            let label = self.labels[row];
            let weight = self.weight(row);
            survey.rows += 1;
            survey.weight += to_fixed(weight);
            match objective {
                Objective::Softmax { .. } => survey.labels[label as usize] += to_fixed(weight),
                _ => survey.labels[0] += to_fixed(weight * label),
            }
            survey.weight_max = survey.weight_max.max(weight);
            survey.has_fractions |= weight.fract() != 0.0;
        }
        survey
    }

    /// Sums row weights by the next radix digit of their residuals.
    pub(super) fn digits(&self, rows: &[u32], scores: &[f64], rank: Rank) -> Vec<i128> {
        let mut digits = vec![0; RADIX];
        for row in rows {
            let row = *row as usize;
            let key = to_sort_key(self.labels[row] - scores[row]);
            // Compare only the known digits.
            if u64::from(key) >> (32 - 8 * rank.known) == u64::from(rank.digits) {
                let digit = (key >> (24 - 8 * rank.known)) as usize % RADIX;
                digits[digit] += to_fixed(self.weight(row));
            }
        }
        digits
    }
}

/// An order-preserving integer key for `value` rounded to `f32`.
pub(super) fn to_sort_key(value: f64) -> u32 {
    let bits = (value as f32 + 0.0).to_bits();
    if bits >> 31 == 1 { !bits } else { bits | 1 << 31 }
}

/// The inverse of [`to_sort_key`].
pub(super) fn from_sort_key(key: u32) -> f64 {
    let bits = if key >> 31 == 1 { key & !(1 << 31) } else { !key };
    f64::from(f32::from_bits(bits))
}

/// Rejects length mismatches and invalid labels or weights.
fn check(partition: &Partition<'_>, objective: Objective) -> Result<()> {
    let rows = partition.frame.rows();
    check_size("labels", rows, partition.labels.len())?;
    for (what, length) in [
        ("weights", partition.weights.len()),
        ("held out rows", partition.held_out.len()),
    ] {
        if length > 0 {
            check_size(what, rows, length)?;
        }
    }
    let invalid = |name: &str, row: usize, value: f64, expected: &'static str| Error::Value {
        name: name.to_owned(),
        row,
        value,
        expected,
    };
    for (row, label) in partition.labels.iter().enumerate() {
        if let Some(expected) = objective.label_error(*label) {
            return Err(invalid("label", row, *label, expected));
        }
    }
    for (row, weight) in partition.weights.iter().enumerate() {
        if !(0.0..=1e9).contains(weight) {
            return Err(invalid("weight", row, *weight, "a weight must be from 0 to 1e9"));
        }
    }
    Ok(())
}
