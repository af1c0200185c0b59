//! Messages between the coordinator and workers. Histograms are sent directly between nodes; the log stores only finished trees.
//!
//! Invariant: responses contain only integers and maxima, so merging them is commutative and associative.

use serde::{Deserialize, Serialize};

use super::calibration::Margins;
use super::grown::{BinCondition, GrownTree};
use super::histogram::{Histogram, Scale};
use super::objective::Objective;
use crate::error::{Error, Result};

/// A command that every worker applies to its rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum WorkerCommand {
    /// Summarizes labels and weights. Response: [`WorkerResponse::Survey`].
    Survey,
    /// Sets the scores of every row to these, one per output, and adds these trees. Response: [`WorkerResponse::Extent`].
    ///
    /// A worker that takes over mid-job receives the logged trees here.
    Start {
        /// The base scores.
        scores: Vec<f64>,
        /// The finished trees, in order.
        trees: Vec<GrownTree>,
    },
    /// Begins a tree whose root holds the sampled rows. Response: [`WorkerResponse::Histograms`] for the root.
    Begin {
        /// The zero-based tree index, which determines the row sample.
        tree: u32,
        /// The output that it adds to. At 0 all gradients of the round are computed.
        output: u32,
        /// The fixed-point scale of each output.
        scales: Vec<Scale>,
    },
    /// Splits nodes. Response: [`WorkerResponse::Histograms`] for the child that each split requests.
    Divide(Vec<NodeSplit>),
    /// Counts the next radix digit of the residuals in some leaves. Response: [`WorkerResponse::Digits`].
    Rank(Vec<Rank>),
    /// Adds the finished tree to the scores. Response: [`WorkerResponse::Extent`].
    Finish {
        tree: GrownTree,
        /// The worker ID of each node. A worker that did not grow the tree traverses it for each row instead.
        grew_as: Vec<u32>,
    },
    /// Counts held-out rows by their margin under exactly these trees. Response: [`WorkerResponse::Margins`].
    Judge {
        /// The base score.
        score: f64,
        /// The number of rounds if the prediction is their mean, 0 if it is their sum.
        averaged: u32,
        trees: Vec<GrownTree>,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeSplit {
    pub node: u32,
    /// Which rows go left.
    pub question: BinCondition,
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
    pub digits: u32,
}

/// A worker's aggregated response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum WorkerResponse {
    /// To [`WorkerCommand::Survey`].
    Survey(Survey),
    /// To [`WorkerCommand::Start`] and [`WorkerCommand::Finish`].
    Extent(Extent),
    /// To [`WorkerCommand::Begin`] and [`WorkerCommand::Divide`].
    Histograms(Vec<Histogram>),
    /// To [`WorkerCommand::Rank`]: for each leaf the weights of the rows by their next digit, in units of 2^-40.
    Digits(Vec<Vec<i128>>),
    /// To [`WorkerCommand::Judge`].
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
pub(super) fn to_fixed(value: f64) -> i128 {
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

impl WorkerResponse {
    fn name(&self) -> &'static str {
        match self {
            WorkerResponse::Survey(_) => "survey",
            WorkerResponse::Extent(_) => "extent",
            WorkerResponse::Histograms(_) => "histograms",
            WorkerResponse::Digits(_) => "digits",
            WorkerResponse::Margins(_) => "margins",
        }
    }

    /// Merges another worker's response to the same command.
    ///
    /// # Errors
    /// If it responds to a different command.
    pub fn add(&mut self, other: &WorkerResponse) -> Result<()> {
        match (&mut *self, other) {
            (WorkerResponse::Survey(sum), WorkerResponse::Survey(addend)) => sum.add(addend),
            (WorkerResponse::Extent(sum), WorkerResponse::Extent(addend)) => {
                sum.gradient_max = sum.gradient_max.max(addend.gradient_max);
                sum.curvature_max = sum.curvature_max.max(addend.curvature_max);
                sum.loss = sum.loss.saturating_add(addend.loss);
                sum.weight = sum.weight.saturating_add(addend.weight);
                sum.learnt_loss = sum.learnt_loss.saturating_add(addend.learnt_loss);
                sum.learnt_weight = sum.learnt_weight.saturating_add(addend.learnt_weight);
                Ok(())
            }
            (WorkerResponse::Histograms(sums), WorkerResponse::Histograms(addend)) => {
                check_size("histograms", sums.len(), addend.len())?;
                sums.iter_mut()
                    .zip(addend)
                    .try_for_each(|(sum, addend)| sum.add(addend))
            }
            (WorkerResponse::Digits(sums), WorkerResponse::Digits(addend)) => {
                check_size("digits", sums.len(), addend.len())?;
                for (sums, addend) in sums.iter_mut().zip(addend) {
                    check_size("digits", sums.len(), addend.len())?;
                    for (sum, addend) in sums.iter_mut().zip(addend) {
                        *sum += addend;
                    }
                }
                Ok(())
            }
            (WorkerResponse::Margins(sum), WorkerResponse::Margins(addend)) => {
                sum.add(addend);
                Ok(())
            }
            (
                WorkerResponse::Survey(_)
                | WorkerResponse::Extent(_)
                | WorkerResponse::Histograms(_)
                | WorkerResponse::Digits(_)
                | WorkerResponse::Margins(_),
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
            WorkerResponse::Extent(extent) => Ok(extent),
            other => Err(other.unexpected("extent")),
        }
    }

    /// The histograms of some nodes.
    pub(super) fn histograms(self) -> Result<Vec<Histogram>> {
        match self {
            WorkerResponse::Histograms(histograms) => Ok(histograms),
            other => Err(other.unexpected("histograms")),
        }
    }

    /// The held-out row counts by margin.
    pub(super) fn margins(self) -> Result<Margins> {
        match self {
            WorkerResponse::Margins(margins) => Ok(margins),
            other => Err(other.unexpected("margins")),
        }
    }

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
        check_size("survey", self.labels.len(), other.labels.len())?;
        self.rows += other.rows;
        self.held_out += other.held_out;
        self.weight = self.weight.saturating_add(other.weight);
        for (sum, addend) in self.labels.iter_mut().zip(&other.labels) {
            *sum = sum.saturating_add(*addend);
        }
        self.weight_max = self.weight_max.max(other.weight_max);
        self.has_fractions |= other.has_fractions;
        Ok(())
    }
}

/// Rejects a size mismatch.
pub(crate) fn check_size(what: &'static str, expected: usize, actual: usize) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    Err(Error::Shape {
        what,
        expected,
        actual,
    })
}
