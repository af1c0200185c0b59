//! The stage of training in which trees grow. Workers keep their rows from answer to answer there, so it goes by the orders of a
//! [`Coordinator`] instead of tasks for single partitions.
//!
//! Invariant: the plan and the finished rounds are all that is needed to go on, anywhere.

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

/// Trees that grow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Growing {
    /// Features, bins and settings.
    pub plan: Plan,
    /// The finished rounds. Whoever writes a trainer down appends them one by one, so that they are not among its fields.
    #[serde(skip)]
    pub rounds: Vec<Round>,
}

impl Growing {
    /// Goes on after the finished rounds.
    ///
    /// # Errors
    /// If the plan cannot be carried out.
    pub fn coordinator(&self) -> Result<Coordinator> {
        Coordinator::new(self.plan.clone(), self.rounds.clone())
    }
}

/// Where a partition lies in its dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Its number, counted from 0.
    pub number: usize,
    /// The rows of the partitions before it.
    pub first: usize,
    /// Its rows.
    pub rows: usize,
    /// The rows of all partitions.
    pub rows_of_all: usize,
    /// How many partitions there are.
    pub partitions: usize,
}

impl Place {
    /// The places of partitions with so many rows each.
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

/// Takes in the rows of the partitions with these numbers, of all partitions of a dataset.
///
/// # Errors
/// If a partition does not exist, a column is missing, or a label cannot be used.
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

/// Takes in the rows of some partitions, which are read one after another, and need no memory after that.
///
/// # Errors
/// As [`shard`], and if a partition cannot be read or its bins not be kept.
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

/// Does something with the rows of a partition as trees see them.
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

/// The rows of a partition that judge the finished model: those held out, or all if none are. Returns whether they were held out.
pub(super) fn judging<'a>(
    spec: &TrainingSpec,
    partition: &'a Frame,
    place: &Place,
) -> Result<(TrainingRows<'a>, bool)> {
    let latest = latest::rows(&spec.algorithm, partition, place)?;
    let judges = |row: usize| latest.as_ref().is_none_or(|latest| latest[row]);
    Ok((spec.rows_where(partition, judges)?, latest.is_some()))
}

/// What a row has in the column of queries.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Name<'a> {
    Number(u64),
    Text(&'a str),
    /// Nothing: this row is alone.
    Missing(usize),
}

/// A number for each row, the same for rows of one query; nothing if no order is learnt.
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

/// For each row with a label whether it is held out. Nothing if none is.
fn held_out(spec: &TrainingSpec, partition: &Frame, place: &Place) -> Result<Vec<bool>> {
    let Some(label) = &spec.label else {
        return Ok(Vec::new());
    };
    if let Some(sides) = spec.sides(partition)? {
        // While an algorithm is tried out, the rows that judge do so after every round.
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
