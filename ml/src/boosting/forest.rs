//! A trained ensemble as stored in a model: bins, trees and how their outputs are combined.
//!
//! Invariant: an ensemble that passed [`GrownForest::check`] can score any frame that has its features.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::bins::ColumnBins;
use super::grown::GrownTree;
use super::message::check_size;
use super::objective::Objective;
use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};
use crate::forest::calibration::Calibration;
use crate::forest::{Forest, Precision, transform::Transform};
use crate::frame::{ColumnValues, Frame};

/// A finished ensemble.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GrownForest {
    /// The bins of each feature, in signature order.
    pub columns: Vec<ColumnBins>,
    /// The training objective.
    pub objective: Objective,
    /// The number of rounds if the prediction is their mean, 0 if it is their sum.
    pub averaged: u32,
    /// The base score of each output.
    pub scores: Vec<f64>,
    /// The trees, round by round.
    pub trees: Vec<GrownTree>,
    /// Maps margins to probabilities, if calibrated.
    #[serde(default)]
    pub calibration: Option<Calibration>,
}

impl GrownForest {
    /// Converts to a forest over raw values. Its columns are the features: numbers, with NaN for non-finite values, and
    /// [`ColumnBins::codes`] for strings.
    pub fn forest(&self) -> Forest {
        let mut forest = Forest::new(Precision::Double, self.columns.len(), self.objective.outputs());
        forest.trees = self.trees.iter().map(|tree| tree.tree(&self.columns)).collect();
        if self.averaged > 0 {
            forest.divisor = f64::from(self.averaged);
            forest.offset.clone_from(&self.scores);
            forest.transform = match self.objective {
                // Each class has its own independent trees.
                Objective::Softmax { .. } => Transform::Normalize,
                _ => Transform::Identity,
            };
        } else {
            forest.start.clone_from(&self.scores);
            forest.transform = self.objective.transform();
        }
        if let Some(calibration) = &self.calibration {
            forest.transform = Transform::Calibrated(calibration.clone());
        }
        forest
    }

    /// How to interpret a prediction.
    pub fn output(&self) -> Output {
        self.objective.output()
    }

    /// Validates the ensemble against these features.
    ///
    /// # Errors
    /// [`Error::Shape`], [`Error::Artifact`] or [`Error::NotFinite`] with what is wrong.
    pub fn check(&self, features: &[FeatureSpec]) -> Result<()> {
        self.objective.check()?;
        let outputs = self.objective.outputs();
        check_size("scores", outputs, self.scores.len())?;
        if let Some(calibration) = &self.calibration {
            check_size("calibrated classes", 2, self.objective.classes() as usize)?;
            calibration.check()?;
        }
        check_size("bins", features.len(), self.columns.len())?;
        for (feature, bins) in features.iter().zip(&self.columns) {
            bins.check()?;
            let fits = match bins {
                ColumnBins::Numbers(_) => feature.kind == FeatureKind::Numeric,
                ColumnBins::Texts { .. } => feature.kind == FeatureKind::Categorical,
            };
            if !fits {
                return Err(Error::Artifact {
                    what: "bins",
                    reason: format!("those of `{}` do not match its feature kind", feature.name),
                });
            }
        }
        if !self.scores.iter().all(|score| score.is_finite()) {
            return Err(Error::NotFinite { what: "a base score" });
        }
        self.trees
            .iter()
            .try_for_each(|tree| tree.check(self.columns.len(), outputs))
    }

    /// Converts a frame to the forest's input columns.
    ///
    /// # Errors
    /// If a feature's column is missing or has the wrong kind.
    pub fn inputs<'a>(&self, features: &[FeatureSpec], frame: &'a Frame) -> Result<Vec<Cow<'a, [f64]>>> {
        let input = |(position, (feature, bins)): (usize, (&FeatureSpec, &ColumnBins))| {
            let column = frame.column_near(&feature.name, position)?;
            column.check_kind(feature.kind.values())?;
            Ok(match (&column.values, bins) {
                (ColumnValues::Text(values), ColumnBins::Texts { .. }) => {
                    Cow::Owned(bins.codes(values).collect())
                }
                (ColumnValues::Float(values), _) if values.iter().any(|value| value.is_infinite()) => {
                    let finite = |value: &f64| if value.is_finite() { *value } else { f64::NAN };
                    Cow::Owned(values.iter().map(finite).collect())
                }
                (ColumnValues::Float(values), _) => Cow::Borrowed(values.as_slice()),
                (ColumnValues::Text(_), ColumnBins::Numbers(_)) => {
                    unreachable!("the bins and the column both match the feature kind")
                }
            })
        };
        features
            .iter()
            .zip(&self.columns)
            .enumerate()
            .map(input)
            .collect()
    }
}
