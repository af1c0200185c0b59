//! Messages between the coordinator and workers. Histograms are sent directly between nodes; the log stores only finished trees.
//!
//! Invariant: responses contain only integers and maxima, so merging them is commutative and associative.

use serde::{Deserialize, Serialize};

use super::calibration::Margins;
use super::grown::{GrownTree, Question};
use super::histogram::{Histogram, Scale};
use super::objective::Objective;
use crate::error::{Error, Result};

/// A command that every worker applies to its rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Order {
    /// Summarizes labels and weights. Response: [`Answer::Survey`].
    Survey,
    /// Sets the scores of every row to these, one per output, and adds these trees. Response: [`Answer::Extent`].
    ///
    /// A worker that takes over mid-job receives the logged trees here.
    Start {
        /// The base scores.
        scores: Vec<f64>,
        /// The finished trees, in order.
        trees: Vec<GrownTree>,
    },
    /// Begins a tree whose root holds the sampled rows. Response: [`Answer::Histograms`] for the root.
    Begin {
        /// The zero-based tree index, which determines the row sample.
        tree: u32,
        /// The output that it adds to. At 0 all gradients of the round are computed.
        output: u32,
        /// The fixed-point scale of each output.
        scales: Vec<Scale>,
    },
    /// Splits nodes. Response: [`Answer::Histograms`] for the child that each split requests.
    Divide(Vec<Division>),
    /// Counts the next radix digit of the residuals in some leaves. Response: [`Answer::Digits`].
    Rank(Vec<Rank>),
    /// Adds the finished tree to the scores. Response: [`Answer::Extent`].
    Finish {
        /// The tree.
        tree: GrownTree,
        /// The worker ID of each node. A worker that did not grow the tree traverses it for each row instead.
        grew_as: Vec<u32>,
    },
    /// Counts held-out rows by their margin under exactly these trees. Response: [`Answer::Margins`].
    Judge {
        /// The base score.
        score: f64,
        /// The number of rounds if the prediction is their mean, 0 if it is their sum.
        averaged: u32,
        /// The trees.
        trees: Vec<GrownTree>,
    },
}

/// A node split.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Division {
    /// The node.
    pub node: u32,
    /// Which rows go left.
    pub question: Question,
    /// The left child's ID. The right child has the next one.
    pub children: u32,
    /// The child whose histogram is requested, if any. Its sibling's is derived by subtraction.
    pub wanted: Option<Child>,
}

/// One of two children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Child {
    /// The child for rows that meet the condition.
    Left,
    /// The other one.
    Right,
}

/// One step of a radix search for a quantile, most significant digit first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rank {
    /// The leaf.
    pub node: u32,
    /// How many digits are known.
    pub known: u32,
    /// These digits.
    pub digits: u32,
}

/// A worker's aggregated response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// To [`Order::Survey`].
    Survey(Survey),
    /// To [`Order::Start`] and [`Order::Finish`].
    Extent(Extent),
    /// To [`Order::Begin`] and [`Order::Divide`].
    Histograms(Vec<Histogram>),
    /// To [`Order::Rank`]: for each leaf the weights of the rows by their next digit, in units of 2^-40.
    Digits(Vec<Vec<i128>>),
    /// To [`Order::Judge`].
    Margins(Margins),
}

/// A summary of labels and weights. Sums are in units of 2^-40.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Survey {
    /// Number of training rows.
    pub rows: u64,
    /// Number of held-out rows.
    pub held_out: u64,
    /// Total weight of the training rows.
    pub weight: i128,
    /// For each output the weighted sum of its target: the label, or 1 for rows of its class.
    pub labels: Vec<i128>,
    /// The largest weight.
    pub weight_max: f64,
    /// Whether any weight is not an integer.
    pub has_fractions: bool,
}

/// Gradient bounds and losses.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Extent {
    /// The largest absolute gradient, weighted; 0 if the objective has bounds.
    pub gradient_max: f64,
    /// The largest Hessian, weighted; 0 if the objective has bounds.
    pub curvature_max: f64,
    /// The weighted loss sum of the held-out rows, in units of 2^-40.
    pub loss: i128,
    /// The sum of their weights, in the same units.
    pub weight: i128,
    /// The weighted loss sum of every sixteenth training row.
    pub learnt_loss: i128,
    /// The sum of their weights.
    pub learnt_weight: i128,
}

/// The fixed-point scale for sums.
const UNIT: f64 = (1_u64 << 40) as f64;

/// A number in units of 2^-40.
pub(super) fn fixed(value: f64) -> i128 {
    let units = value * UNIT;
    // Most values fit in an `i64`, which converts in one instruction. The casts saturate.
    if units.abs() < (1_u64 << 62) as f64 {
        i128::from(units as i64)
    } else {
        units as i128
    }
}

/// The quotient of two sums in the same units.
pub(super) fn ratio(sum: i128, weight: i128) -> f64 {
    sum as f64 / weight as f64
}

impl Answer {
    fn name(&self) -> &'static str {
        match self {
            Answer::Survey(_) => "survey",
            Answer::Extent(_) => "extent",
            Answer::Histograms(_) => "histograms",
            Answer::Digits(_) => "digits",
            Answer::Margins(_) => "margins",
        }
    }

    /// Merges another worker's response to the same command.
    ///
    /// # Errors
    /// If it responds to a different command.
    pub fn add(&mut self, other: &Answer) -> Result<()> {
        match (&mut *self, other) {
            (Answer::Survey(sum), Answer::Survey(more)) => sum.add(more),
            (Answer::Extent(sum), Answer::Extent(more)) => {
                sum.gradient_max = sum.gradient_max.max(more.gradient_max);
                sum.curvature_max = sum.curvature_max.max(more.curvature_max);
                sum.loss = sum.loss.saturating_add(more.loss);
                sum.weight = sum.weight.saturating_add(more.weight);
                sum.learnt_loss = sum.learnt_loss.saturating_add(more.learnt_loss);
                sum.learnt_weight = sum.learnt_weight.saturating_add(more.learnt_weight);
                Ok(())
            }
            (Answer::Histograms(sums), Answer::Histograms(more)) => {
                same_size("histograms", sums.len(), more.len())?;
                sums.iter_mut()
                    .zip(more)
                    .try_for_each(|(sum, more)| sum.add(more))
            }
            (Answer::Digits(sums), Answer::Digits(more)) => {
                same_size("digits", sums.len(), more.len())?;
                for (sums, more) in sums.iter_mut().zip(more) {
                    same_size("digits", sums.len(), more.len())?;
                    for (sum, more) in sums.iter_mut().zip(more) {
                        *sum += more;
                    }
                }
                Ok(())
            }
            (Answer::Margins(sum), Answer::Margins(more)) => {
                sum.add(more);
                Ok(())
            }
            (
                Answer::Survey(_)
                | Answer::Extent(_)
                | Answer::Histograms(_)
                | Answer::Digits(_)
                | Answer::Margins(_),
                other,
            ) => Err(Error::UnexpectedPartial {
                expected: self.name(),
                actual: other.name(),
            }),
        }
    }

    /// The gradient bounds and losses.
    pub(super) fn extent(self) -> Result<Extent> {
        match self {
            Answer::Extent(extent) => Ok(extent),
            other => Err(other.unexpected("extent")),
        }
    }

    /// The histograms of some nodes.
    pub(super) fn histograms(self) -> Result<Vec<Histogram>> {
        match self {
            Answer::Histograms(histograms) => Ok(histograms),
            other => Err(other.unexpected("histograms")),
        }
    }

    /// The held-out row counts by margin.
    pub(super) fn margins(self) -> Result<Margins> {
        match self {
            Answer::Margins(margins) => Ok(margins),
            other => Err(other.unexpected("margins")),
        }
    }

    /// The error for an unexpected response.
    pub(super) fn unexpected(&self, expected: &'static str) -> Error {
        Error::UnexpectedPartial {
            expected,
            actual: self.name(),
        }
    }
}

impl Survey {
    /// The class of all rows, if there is only one.
    pub(super) fn only_class(&self, objective: Objective) -> Option<u32> {
        let is_all = |sum: &i128| *sum == self.weight;
        let all = self.labels.iter().position(is_all).map(|output| output as u32);
        match (objective.classes(), objective.outputs()) {
            (0, _) => None,
            (_, 1) if self.labels[0] == 0 => Some(0),
            (_, 1) => all.map(|_| 1),
            _ => all,
        }
    }

    fn add(&mut self, other: &Survey) -> Result<()> {
        same_size("survey", self.labels.len(), other.labels.len())?;
        self.rows += other.rows;
        self.held_out += other.held_out;
        self.weight = self.weight.saturating_add(other.weight);
        for (sum, more) in self.labels.iter_mut().zip(&other.labels) {
            *sum = sum.saturating_add(*more);
        }
        self.weight_max = self.weight_max.max(other.weight_max);
        self.has_fractions |= other.has_fractions;
        Ok(())
    }
}

/// Rejects a size mismatch.
pub(crate) fn same_size(what: &'static str, expected: usize, actual: usize) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    Err(Error::Shape {
        what,
        expected,
        actual,
    })
}
