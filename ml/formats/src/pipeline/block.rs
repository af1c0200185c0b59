//! Evaluates the steps for a block of rows. All columns share one buffer, so elementwise steps do not allocate.

use std::ops::Range;

use covey_ml::{ColumnValues, Frame};

use super::estimator::Estimator;
use super::file::{Curve, Linear};
use super::function::{Binary, Unary};
use super::table::Lookup;
use crate::error::Result;

/// A validated step. Integers are column numbers.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Constant(f64),
    Unary(Unary, usize),
    Binary(Binary, usize, usize),
    /// The second column where the first is not 0, and the third elsewhere.
    Select(usize, usize, usize),
    /// Rejects rows in which one of the columns is NaN or infinite.
    RequireFinite(Vec<usize>),
    Lookup(Box<Lookup>),
    Interpolate(Box<Curve>),
    Linear(Box<Linear>),
    Estimator(Box<Estimator>),
}

/// All columns of a pipeline for some rows of a frame.
pub(super) struct Block<'a> {
    frame: &'a Frame,
    rows: Range<usize>,
    cells: Vec<f64>,
    /// Whether a step rejected each row.
    pub rejected: Vec<bool>,
}

/// The columns that have been computed so far.
pub(super) struct Columns<'a> {
    frame: &'a Frame,
    rows: Range<usize>,
    cells: &'a [f64],
}

impl<'a> Block<'a> {
    /// Runs the steps. `width` is the total number of columns.
    pub(super) fn evaluate(
        steps: &[Step],
        width: usize,
        frame: &'a Frame,
        rows: Range<usize>,
    ) -> Result<Self> {
        let count = rows.len();
        let mut cells = vec![0.0; width * count];
        let mut rejected = vec![false; count];
        for (column, cells) in frame.columns().iter().zip(cells.chunks_exact_mut(count)) {
            if let ColumnValues::Float(values) = &column.values {
                cells.copy_from_slice(&values[rows.clone()]);
            }
        }
        let mut filled = frame.columns().len() * count;
        for step in steps {
            let (earlier, rest) = cells.split_at_mut(filled);
            let source = Columns {
                frame,
                rows: rows.clone(),
                cells: earlier,
            };
            let results = &mut rest[..step.width() * count];
            step.run(&source, results, &mut rejected)?;
            filled += results.len();
        }
        Ok(Block {
            frame,
            rows,
            cells,
            rejected,
        })
    }

    pub(super) fn columns(&self) -> Columns<'_> {
        Columns {
            frame: self.frame,
            rows: self.rows.clone(),
            cells: &self.cells,
        }
    }
}

impl Columns<'_> {
    /// The values of a numeric column.
    pub(super) fn numbers(&self, column: usize) -> &[f64] {
        &self.cells[column * self.rows.len()..][..self.rows.len()]
    }

    /// The values of a string input, or `None` if the column is numeric.
    pub(super) fn strings(&self, column: usize) -> Option<impl Iterator<Item = Option<&str>>> {
        match &self.frame.columns().get(column)?.values {
            ColumnValues::Text(strings) => Some(self.rows.clone().map(move |row| strings.at(row))),
            ColumnValues::Float(_) => None,
        }
    }
}

impl Step {
    /// The number of columns that the step appends.
    pub(super) fn width(&self) -> usize {
        match self {
            Step::RequireFinite(_) => 0,
            Step::Estimator(estimator) => estimator.width(),
            Step::Constant(_)
            | Step::Unary(..)
            | Step::Binary(..)
            | Step::Select(..)
            | Step::Lookup(_)
            | Step::Interpolate(_)
            | Step::Linear(_) => 1,
        }
    }

    pub(super) fn estimator(&self) -> Option<&Estimator> {
        let Step::Estimator(estimator) = self else {
            return None;
        };
        Some(estimator)
    }

    /// Computes the step's columns in `results`, which is initially 0.
    fn run(&self, source: &Columns<'_>, results: &mut [f64], rejected: &mut [bool]) -> Result<()> {
        let values = |column: usize| source.numbers(column).iter().copied();
        match self {
            Step::Constant(value) => results.fill(*value),
            Step::Unary(function, column) => {
                store(results, values(*column).map(|value| function.apply(value)))
            }
            Step::Binary(function, left, right) => {
                let pairs = values(*left).zip(values(*right));
                store(results, pairs.map(|(left, right)| function.apply(left, right)));
            }
            Step::Select(condition, then, otherwise) => {
                let chosen = values(*condition).map(|value| if value == 0.0 { *otherwise } else { *then });
                store(
                    results,
                    chosen
                        .enumerate()
                        .map(|(row, column)| source.numbers(column)[row]),
                );
            }
            Step::RequireFinite(columns) => {
                for column in columns {
                    for (is_rejected, value) in rejected.iter_mut().zip(values(*column)) {
                        *is_rejected |= !value.is_finite();
                    }
                }
            }
            Step::Lookup(lookup) => match source.strings(lookup.column) {
                Some(strings) => store(results, strings.map(|string| lookup.string(string))),
                None => store(results, values(lookup.column).map(|value| lookup.number(value))),
            },
            Step::Interpolate(curve) => store(results, values(curve.column).map(|value| curve.at(value))),
            Step::Linear(linear) => {
                for (column, weight) in &linear.terms {
                    for (sum, value) in results.iter_mut().zip(values(*column)) {
                        *sum += weight * value;
                    }
                }
                results.iter_mut().for_each(|sum| *sum += linear.intercept);
            }
            Step::Estimator(estimator) => estimator.predict(source, results)?,
        }
        Ok(())
    }
}

fn store(results: &mut [f64], values: impl Iterator<Item = f64>) {
    for (result, value) in results.iter_mut().zip(values) {
        *result = value;
    }
}
