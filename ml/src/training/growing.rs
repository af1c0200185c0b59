//! The tree-growing stage of training. Workers hold their rows between requests, so it is driven by [`Coordinator`] commands
//! instead of per-partition tasks.
//!
//! Invariant: the plan and the finished rounds are sufficient to resume on any node.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fold::RowRole;
use super::holdout;
use super::{TrainingRows, TrainingSpec};
use crate::algorithm::Algorithm;
use crate::boosting::binned::BinStorage;
use crate::boosting::coordinator::{Coordinator, Round};
use crate::boosting::partition::Partition;
use crate::boosting::plan::Plan;
use crate::boosting::shard::{Shard, ShardBuilder};
use crate::error::{Error, Result};
use crate::frame::{ColumnValues, Frame};

/// The state of tree training.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TreeTraining {
    /// Features, bins and settings.
    pub plan: Plan,
    /// The finished rounds. Not serialized, because checkpointing appends them one at a time.
    #[serde(skip)]
    pub rounds: Vec<Round>,
}

impl TreeTraining {
    /// Creates a coordinator that resumes after the finished rounds.
    ///
    /// # Errors
    /// If the plan is invalid.
    pub fn coordinator(&self) -> Result<Coordinator> {
        Coordinator::new(self.plan.clone(), self.rounds.clone())
    }
}

/// A partition's position in its dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionSpan {
    /// The zero-based partition index.
    pub number: usize,
    /// The number of rows in earlier partitions.
    pub first: usize,
    pub rows: usize,
    /// The number of rows in the dataset.
    pub total_rows: usize,
    pub partitions: usize,
}

impl PartitionSpan {
    /// Computes the spans of partitions from their row counts.
    pub fn from_sizes(sizes: impl IntoIterator<Item = usize>) -> Vec<PartitionSpan> {
        let sizes: Vec<usize> = sizes.into_iter().collect();
        let total_rows = sizes.iter().sum();
        let mut first = 0;
        let span = |(number, rows): (usize, &usize)| {
            let span = PartitionSpan {
                number,
                first,
                rows: *rows,
                total_rows,
                partitions: sizes.len(),
            };
            first += rows;
            span
        };
        sizes.iter().enumerate().map(span).collect()
    }
}

/// Builds a shard from the partitions whose indices are in `numeric_labels`.
///
/// # Errors
/// If a partition does not exist, a column is missing, or a label is invalid.
pub fn shard(spec: &TrainingSpec, plan: &Plan, partitions: &[Frame], numbers: &[u32]) -> Result<Shard> {
    let spans = PartitionSpan::from_sizes(partitions.iter().map(Frame::rows));
    let selected = numbers.iter().map(|number| {
        spans.get(*number as usize).copied().ok_or(Error::Shape {
            what: "list of partitions",
            expected: *number as usize + 1,
            actual: partitions.len(),
        })
    });
    let selected = selected.collect::<Result<Vec<PartitionSpan>>>()?;
    load_shard(spec, plan, &selected, BinStorage::InMemory, |span| {
        Ok(&partitions[span.number])
    })
}

/// Builds a shard by reading one partition at a time and releasing it afterwards.
///
/// # Errors
/// As [`shard`], and if a partition cannot be read or its bins cannot be stored.
pub fn load_shard<F: Borrow<Frame>>(
    spec: &TrainingSpec,
    plan: &Plan,
    spans: &[PartitionSpan],
    storage: BinStorage,
    read: impl Fn(&PartitionSpan) -> Result<F>,
) -> Result<Shard> {
    let capacity = spans.iter().map(|span| span.rows).sum();
    let mut builder = ShardBuilder::new(plan.clone(), capacity, storage)?;
    for span in spans {
        let partition = read(span)?;
        let (training, span) = holdout::without_test_rows(&spec.algorithm, partition.borrow(), span)?;
        with_rows(spec, &training, &span, |rows| builder.add_partition(rows))?;
    }
    Ok(builder.finish())
}

/// Calls `work` with a partition's rows, prepared for tree training.
pub(super) fn with_rows<T>(
    spec: &TrainingSpec,
    partition: &Frame,
    span: &PartitionSpan,
    work: impl FnOnce(&Partition<'_>) -> Result<T>,
) -> Result<T> {
    let used = holdout::without_gap(&spec.algorithm, partition)?;
    let held_out = held_out(spec, &used, span)?;
    let rows = spec.rows_with_role(&used, |role| role != RowRole::Unused)?;
    work(&Partition {
        number: span.number as u32,
        frame: &rows.frame,
        labels: &rows.labels,
        weights: if spec.has_weights() { &rows.weights } else { &[] },
        held_out: &held_out,
        queries: &queries(spec, &rows.frame)?,
    })
}

/// The rows for evaluating the finished model: the test rows, or else the validation rows, or else all. Also returns whether they
/// were held out.
pub(super) fn report_rows<'a>(
    spec: &TrainingSpec,
    partition: &'a Frame,
    span: &PartitionSpan,
) -> Result<(TrainingRows<'a>, bool)> {
    if let Some(split) = spec.algorithm.test_split() {
        let mut mask = split.test_mask(partition, span.first)?;
        let classes = spec.algorithm.classes().len();
        if let Some(label) = &spec.label
            && classes > 0
        {
            // The report's tables have no entry for a class that occurs only in test rows.
            let labels = spec.numeric_labels(partition, label)?;
            for (is_included, class) in mask.iter_mut().zip(labels.iter()) {
                *is_included &= *class < classes as f64;
            }
        }
        return Ok((spec.rows_where(partition, |row| mask[row])?, true));
    }
    let latest = holdout::mask(&spec.algorithm, partition, span)?;
    let is_evaluated = |row: usize| latest.as_ref().is_none_or(|latest| latest[row]);
    Ok((spec.rows_where(partition, is_evaluated)?, latest.is_some()))
}

/// A row's value in the query column.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum QueryKey<'a> {
    Number(u64),
    Text(&'a str),
    /// A missing value. The row forms its own query.
    Missing(usize),
}

/// The query ID of each row. Empty unless the objective is ranking.
fn queries(spec: &TrainingSpec, frame: &Frame) -> Result<Vec<u32>> {
    let Algorithm::GrownTrees {
        queries: Some(column),
        ..
    } = spec.algorithm.base()
    else {
        return Ok(Vec::new());
    };
    query_ids(frame, column)
}

/// Numbers the distinct values of a query column.
pub(crate) fn query_ids(frame: &Frame, column: &str) -> Result<Vec<u32>> {
    let missing = || Error::MissingColumn {
        name: column.to_owned(),
    };
    let values = &frame.column(column).ok_or_else(missing)?.values;
    let name = |row: usize| match values {
        ColumnValues::Float(numbers) if numbers[row].is_nan() => QueryKey::Missing(row),
        ColumnValues::Float(numbers) => QueryKey::Number((numbers[row] + 0.0).to_bits()),
        ColumnValues::Text(texts) => texts.at(row).map_or(QueryKey::Missing(row), QueryKey::Text),
    };
    let mut numbers = BTreeMap::new();
    let mut number = |row| {
        let next = numbers.len() as u32;
        *numbers.entry(name(row)).or_insert(next)
    };
    Ok((0..frame.rows()).map(&mut number).collect())
}

/// Whether each labelled row is held out. Empty if none is.
fn held_out(spec: &TrainingSpec, partition: &Frame, span: &PartitionSpan) -> Result<Vec<bool>> {
    let Some(label) = &spec.label else {
        return Ok(Vec::new());
    };
    if let Some(roles) = spec.row_roles(partition)? {
        // A search trial evaluates its validation rows after every round.
        let numbers = spec.numeric_labels(partition, label)?;
        let roles = roles.into_iter().zip(numbers.iter());
        let used = roles.filter(|(role, label)| *role != RowRole::Unused && !label.is_nan());
        return Ok(used.map(|(role, _)| role == RowRole::Validation).collect());
    }
    let Some(latest) = holdout::mask(&spec.algorithm, partition, span)? else {
        return Ok(Vec::new());
    };
    let numbers = spec.numeric_labels(partition, label)?;
    let labels = latest.into_iter().zip(numbers.iter());
    let labelled = labels.filter(|(_, label)| !label.is_nan());
    Ok(labelled.map(|(is_latest, _)| is_latest).collect())
}
