//! The tree-growing stage of training. Workers hold their rows between requests, so it is driven by [`Coordinator`] commands
//! instead of per-partition tasks.
//!
//! Invariant: the plan and the finished rounds are sufficient to resume on any node.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fold::Side;
use super::latest;
use super::{TrainingRows, TrainingSpec};
use crate::algorithm::Algorithm;
use crate::boosting::binned::Keep;
use crate::boosting::coordinator::{Coordinator, Round};
use crate::boosting::partition::Partition;
use crate::boosting::plan::Plan;
use crate::boosting::shard::{Intake, Shard};
use crate::error::{Error, Result};
use crate::frame::{ColumnValues, Frame};

/// The state of tree training.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Growing {
    /// Features, bins and settings.
    pub plan: Plan,
    /// The finished rounds. Not serialized, because checkpointing appends them one at a time.
    #[serde(skip)]
    pub rounds: Vec<Round>,
}

impl Growing {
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
pub struct Place {
    /// The zero-based partition index.
    pub number: usize,
    /// The number of rows in earlier partitions.
    pub first: usize,
    /// The number of rows in this partition.
    pub rows: usize,
    /// The number of rows in the dataset.
    pub rows_of_all: usize,
    /// The number of partitions.
    pub partitions: usize,
}

impl Place {
    /// Computes the spans of partitions from their row counts.
    pub fn of_all(sizes: impl IntoIterator<Item = usize>) -> Vec<Place> {
        let sizes: Vec<usize> = sizes.into_iter().collect();
        let rows_of_all = sizes.iter().sum();
        let mut first = 0;
        let place = |(number, rows): (usize, &usize)| {
            let place = Place {
                number,
                first,
                rows: *rows,
                rows_of_all,
                partitions: sizes.len(),
            };
            first += rows;
            place
        };
        sizes.iter().enumerate().map(place).collect()
    }
}

/// Builds a shard from the partitions whose indices are in `numbers`.
///
/// # Errors
/// If a partition does not exist, a column is missing, or a label is invalid.
pub fn shard(spec: &TrainingSpec, plan: &Plan, partitions: &[Frame], numbers: &[u32]) -> Result<Shard> {
    let places = Place::of_all(partitions.iter().map(Frame::rows));
    let own = numbers.iter().map(|number| {
        places.get(*number as usize).copied().ok_or(Error::Shape {
            what: "list of partitions",
            expected: *number as usize + 1,
            actual: partitions.len(),
        })
    });
    let own = own.collect::<Result<Vec<Place>>>()?;
    take_in(spec, plan, (&own, Keep::InMemory), |place| {
        Ok(&partitions[place.number])
    })
}

/// Builds a shard by reading one partition at a time and releasing it afterwards.
///
/// # Errors
/// As [`shard`], and if a partition cannot be read or its bins cannot be stored.
pub fn take_in<F: Borrow<Frame>>(
    spec: &TrainingSpec,
    plan: &Plan,
    (places, keep): (&[Place], Keep),
    read: impl Fn(&Place) -> Result<F>,
) -> Result<Shard> {
    let room = places.iter().map(|place| place.rows).sum();
    let mut intake = Intake::new(plan.clone(), room, keep)?;
    for place in places {
        with_rows(spec, (read(place)?.borrow(), place), |rows| intake.take(rows))?;
    }
    Ok(intake.finish())
}

/// Calls `work` with a partition's rows, prepared for tree training.
pub(super) fn with_rows<T>(
    spec: &TrainingSpec,
    (partition, place): (&Frame, &Place),
    work: impl FnOnce(&Partition<'_>) -> Result<T>,
) -> Result<T> {
    let held_out = held_out(spec, partition, place)?;
    let rows = spec.rows_that(partition, |side| side != Side::Rests)?;
    work(&Partition {
        number: place.number as u32,
        frame: &rows.frame,
        labels: &rows.labels,
        weights: if spec.weight.is_some() { &rows.weights } else { &[] },
        held_out: &held_out,
        queries: &queries(spec, &rows.frame)?,
    })
}

/// The rows for evaluating the finished model: the held-out rows, or all if there are none. Also returns whether they were held
/// out.
pub(super) fn judging<'a>(
    spec: &TrainingSpec,
    partition: &'a Frame,
    place: &Place,
) -> Result<(TrainingRows<'a>, bool)> {
    let latest = latest::rows(&spec.algorithm, partition, place)?;
    let judges = |row: usize| latest.as_ref().is_none_or(|latest| latest[row]);
    Ok((spec.rows_where(partition, judges)?, latest.is_some()))
}

/// A row's value in the query column.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Name<'a> {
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
    } = spec.algorithm.plain()
    else {
        return Ok(Vec::new());
    };
    let missing = || Error::MissingColumn { name: column.clone() };
    let values = &frame.column(column).ok_or_else(missing)?.values;
    let name = |row: usize| match values {
        ColumnValues::Float(numbers) if numbers[row].is_nan() => Name::Missing(row),
        ColumnValues::Float(numbers) => Name::Number((numbers[row] + 0.0).to_bits()),
        ColumnValues::Text(texts) => texts.at(row).map_or(Name::Missing(row), Name::Text),
    };
    let mut numbers = BTreeMap::new();
    let mut number = |row| {
        let next = numbers.len() as u32;
        *numbers.entry(name(row)).or_insert(next)
    };
    Ok((0..frame.rows()).map(&mut number).collect())
}

/// Whether each labelled row is held out. Empty if none is.
fn held_out(spec: &TrainingSpec, partition: &Frame, place: &Place) -> Result<Vec<bool>> {
    let Some(label) = &spec.label else {
        return Ok(Vec::new());
    };
    if let Some(sides) = spec.sides(partition)? {
        // A search trial evaluates its validation rows after every round.
        let numbers = spec.numbers(partition, label)?;
        let sides = sides.into_iter().zip(numbers.iter());
        let taken = sides.filter(|(side, label)| *side != Side::Rests && !label.is_nan());
        return Ok(taken.map(|(side, _)| side == Side::Judges).collect());
    }
    let Some(latest) = latest::rows(&spec.algorithm, partition, place)? else {
        return Ok(Vec::new());
    };
    let numbers = spec.numbers(partition, label)?;
    let labels = latest.into_iter().zip(numbers.iter());
    let labelled = labels.filter(|(_, label)| !label.is_nan());
    Ok(labelled.map(|(is_latest, _)| is_latest).collect())
}
