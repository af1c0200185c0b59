//! What the coordinator and the workers say to each other. Histograms travel between nodes, never through the log; a finished tree is
//! what the log keeps.
//!
//! Invariant: answers hold whole numbers, maxima and nothing else, so they can be added in any order and grouping with the same result.

use serde::{Deserialize, Serialize};

use super::calibration::Margins;
use super::grown::{GrownTree, Question};
use super::histogram::{Histogram, Scale};
use super::objective::Objective;
use crate::error::{Error, Result};

/// What every worker has to do next with the rows that it holds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Order {
    /// Says what the labels and weights are. Answer: [`Answer::Survey`].
    Survey,
    /// Sets the scores of every row to these, one per output, and adds these trees. Answer: [`Answer::Extent`].
    ///
    /// A worker that takes over in the middle of a job is given the trees of the log here.
    Start {
        /// The first scores.
        scores: Vec<f64>,
        /// The trees that are finished, in their order.
        trees: Vec<GrownTree>,
    },
    /// Begins a tree: its root holds the rows that are drawn for it. Answer: [`Answer::Histograms`] with the root's.
    Begin {
        /// The tree, counted from 0. It decides which rows are drawn.
        tree: u32,
        /// The output that it adds to. At 0 all gradients of the round are computed.
        output: u32,
        /// How each output's gradients become whole numbers.
        scales: Vec<Scale>,
    },
    /// Divides some nodes. Answer: [`Answer::Histograms`], one for each division, of the child that it names.
    Divide(Vec<Division>),
    /// Counts, for some leaves, the next digit of what remains between label and score. Answer: [`Answer::Digits`].
    Rank(Vec<Rank>),
    /// Adds the finished tree to the scores. Answer: [`Answer::Extent`].
    Finish {
        /// The tree.
        tree: GrownTree,
        /// The number under which each of its nodes grew. A worker where it did not grow finds the leaf of each row itself.
        grew_as: Vec<u32>,
    },
    /// Counts the rows held out by their margins with these trees, and no others. Answer: [`Answer::Margins`].
    Judge {
        /// What the margins begin with.
        score: f64,
        /// The number of rounds if the answer is their mean, 0 if it is their sum.
        averaged: u32,
        /// The trees.
        trees: Vec<GrownTree>,
    },
}

/// One node that is divided.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Division {
    /// The node.
    pub node: u32,
    /// Which rows go left.
    pub question: Question,
    /// The number of the left child; the right one has the next.
    pub children: u32,
    /// The child whose histogram is wanted, if any: the other's is the difference to the parent's.
    pub wanted: Option<Child>,
}

/// One of two children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Child {
    /// The one that the question sends its rows to.
    Left,
    /// The other one.
    Right,
}

/// A step of the search for a quantile, digit by digit from the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rank {
    /// The leaf.
    pub node: u32,
    /// How many digits are known.
    pub known: u32,
    /// These digits.
    pub digits: u32,
}

/// What the rows of a worker add up to.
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

/// What labels and weights are. Sums of numbers are in units of 2^-40.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Survey {
    /// Rows to learn from.
    pub rows: u64,
    /// Rows held out.
    pub held_out: u64,
    /// The sum of the weights of the rows to learn from.
    pub weight: i128,
    /// For each output the weighted sum of what it learns: the label, or 1 for rows of its class.
    pub labels: Vec<i128>,
    /// The greatest weight.
    pub weight_max: f64,
    /// Whether a weight is no whole number.
    pub has_fractions: bool,
}

/// How far gradients reach, and how well the scores fit the rows held out.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Extent {
    /// The greatest absolute gradient, weighted; 0 if the objective has bounds.
    pub gradient_max: f64,
    /// The greatest curvature, weighted; 0 if the objective has bounds.
    pub curvature_max: f64,
    /// The weighted sum of the losses of the rows held out, in units of 2^-40.
    pub loss: i128,
    /// The sum of their weights, in the same units.
    pub weight: i128,
    /// The same of every sixteenth row that trees learn from.
    pub learnt_loss: i128,
    /// The same of their weights.
    pub learnt_weight: i128,
}

/// Numbers are added in these units.
const UNIT: f64 = (1_u64 << 40) as f64;

/// A number in units of 2^-40.
pub(super) fn fixed(value: f64) -> i128 {
    let units = value * UNIT;
    // Most fit into a word, which takes one step. A conversion keeps to the range of its type.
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

    /// Adds the answer of another worker to the same order.
    ///
    /// # Errors
    /// If it answers another order.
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

    /// How far gradients reach.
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

    /// The rows held out by their margins.
    pub(super) fn margins(self) -> Result<Margins> {
        match self {
            Answer::Margins(margins) => Ok(margins),
            other => Err(other.unexpected("margins")),
        }
    }

    /// The error of an answer that was not asked for.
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

/// Refuses what has another size than expected.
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
