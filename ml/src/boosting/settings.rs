//! Training hyperparameters and their defaults.

use serde::{Deserialize, Serialize};

use super::calibration::Method;
use super::objective::Objective;
use crate::error::{Error, Result};

/// Maximum trees per forest, over all classes.
pub const TREES_MAX: u32 = 100_000;
/// Maximum leaves per tree.
pub const LEAVES_MAX: u32 = 65_536;
/// Maximum tree depth.
pub const DEPTH_MAX: u32 = 64;
/// Maximum number of classes.
pub const CLASSES_MAX: u32 = 1_000;

/// How the trees are combined.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Ensemble {
    /// Each tree fits the residuals of the previous ones. The prediction is their sum.
    Boosted {
        /// The shrinkage applied to each tree.
        learning_rate: f64,
    },
    /// The trees are independent, and the prediction is their mean. A single tree is a decision tree.
    Averaged {
        /// Whether rows are sampled with replacement for each tree, as for random forests.
        replacement: bool,
    },
}

/// Which leaf is split next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Growth {
    /// The leaf with the highest gain.
    LeafWise,
    /// Level by level, which needs fewer round trips to the workers.
    DepthWise,
}

/// A monotonic constraint on a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Monotone {
    /// Unconstrained.
    Free,
    /// Predictions are non-decreasing in the feature.
    Rising,
    /// Predictions are non-increasing in the feature.
    Falling,
}

/// Training hyperparameters. See [`Settings::new`] for the defaults.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The loss to minimize.
    pub objective: Objective,
    /// How the trees are combined.
    pub ensemble: Ensemble,
    /// Rounds; each grows one tree per output.
    pub rounds: u32,
    /// Which leaf is split next.
    pub growth: Growth,
    /// Maximum leaves per tree.
    pub leaves_max: u32,
    /// Maximum tree depth.
    pub depth_max: u32,
    /// Minimum rows per leaf. While a tree grows, row counts are estimated from the curvature, as in LightGBM.
    pub leaf_rows_min: u32,
    /// Minimum sum of curvatures (Hessians) per leaf.
    pub leaf_curvature_min: f64,
    /// Minimum gain of a split.
    pub gain_min: f64,
    /// L1 penalty on leaf values.
    pub l1: f64,
    /// L2 penalty on leaf values.
    pub l2: f64,
    /// The fraction of rows sampled for each tree.
    pub row_share: f64,
    /// The fraction of columns sampled for each tree.
    pub column_share: f64,
    /// The fraction of a tree's columns sampled for each node.
    pub node_column_share: f64,
    /// One constraint per feature, or empty.
    pub monotone: Vec<Monotone>,
    /// One weight per class, or empty.
    pub class_weights: Vec<f64>,
    /// Stop after this many rounds without an improvement in held-out loss. 0 disables early stopping.
    pub patience: u32,
    /// Seed for all sampling.
    pub seed: u64,
    /// How to calibrate probabilities on the held-out rows, if at all.
    #[serde(default)]
    pub calibration: Option<Method>,
}

impl Settings {
    /// Gradient boosting with LightGBM's defaults, except for `leaf_curvature_min` and `l2`, which keep scores stable with rare
    /// labels.
    pub fn new(objective: Objective) -> Settings {
        Settings {
            objective,
            ensemble: Ensemble::Boosted { learning_rate: 0.1 },
            rounds: 100,
            growth: Growth::LeafWise,
            leaves_max: 31,
            depth_max: DEPTH_MAX,
            leaf_rows_min: 20,
            leaf_curvature_min: 1.0,
            gain_min: 0.0,
            l1: 0.0,
            l2: 1.0,
            row_share: 1.0,
            column_share: 1.0,
            node_column_share: 1.0,
            monotone: Vec::new(),
            class_weights: Vec::new(),
            patience: 0,
            seed: 0,
            calibration: None,
        }
    }

    /// A random forest in which each node samples `sqrt(features)` features.
    pub fn random_forest(objective: Objective, features: usize) -> Settings {
        Settings {
            ensemble: Ensemble::Averaged { replacement: true },
            rounds: 100,
            leaves_max: 1_024,
            depth_max: DEPTH_MAX,
            leaf_rows_min: 5,
            node_column_share: 1.0 / (features.max(1) as f64).sqrt(),
            ..Settings::decision_tree(objective)
        }
    }

    /// A single tree whose leaves predict their mean label.
    pub fn decision_tree(objective: Objective) -> Settings {
        Settings {
            ensemble: Ensemble::Averaged { replacement: false },
            rounds: 1,
            leaves_max: 256,
            depth_max: 8,
            leaf_curvature_min: 0.0,
            l2: 0.0,
            ..Settings::new(objective)
        }
    }

    /// Validates the settings for the given number of features.
    ///
    /// # Errors
    /// [`Error::Setting`] or [`Error::Limit`] with the name and the value.
    pub fn check(&self, features: usize) -> Result<()> {
        self.objective.check()?;
        if let Some(method) = self.calibration
            && (self.objective.classes(), self.objective.outputs()) != (2, 1)
        {
            return Err(Error::Setting {
                name: "calibration",
                value: format!("{method:?}").to_lowercase(),
                expected: "needs two classes",
            });
        }
        match self.ensemble {
            Ensemble::Boosted { learning_rate } => check_positive("learning_rate", learning_rate)?,
            Ensemble::Averaged { .. } => self.check_averaged()?,
        }
        let outputs = self.objective.outputs() as u64;
        check_count("trees", u64::from(self.rounds) * outputs, 1, TREES_MAX)?;
        check_count("num_leaves", self.leaves_max.into(), 2, LEAVES_MAX)?;
        check_count("max_depth", self.depth_max.into(), 1, DEPTH_MAX)?;
        check_count("min_child_samples", self.leaf_rows_min.into(), 1, u32::MAX)?;
        for (name, value) in [
            ("min_child_weight", self.leaf_curvature_min),
            ("min_split_gain", self.gain_min),
            ("reg_alpha", self.l1),
            ("reg_lambda", self.l2),
        ] {
            check_range(name, value, value >= 0.0, "must be 0 or above")?;
        }
        for (name, value) in [
            ("subsample", self.row_share),
            ("colsample_bytree", self.column_share),
            ("colsample_bynode", self.node_column_share),
        ] {
            check_range(
                name,
                value,
                value > 0.0 && value <= 1.0,
                "must be above 0 and at most 1",
            )?;
        }
        self.check_lists(features)
    }

    /// Averaged trees fit means and have no per-round loss.
    fn check_averaged(&self) -> Result<()> {
        if !matches!(
            self.objective,
            Objective::Logistic | Objective::Softmax { .. } | Objective::Squared
        ) {
            return Err(Error::Setting {
                name: "objective",
                value: format!("{:?}", self.objective),
                expected: "averaged trees support only classification and squared loss",
            });
        }
        let patience = f64::from(self.patience);
        check_range(
            "patience",
            patience,
            self.patience == 0,
            "must be 0 for averaged trees",
        )
    }

    fn check_lists(&self, features: usize) -> Result<()> {
        if !self.monotone.is_empty() && self.monotone.len() != features {
            return Err(Error::Shape {
                what: "monotone_constraints",
                expected: features,
                actual: self.monotone.len(),
            });
        }
        let classes = self.objective.classes() as usize;
        if !self.class_weights.is_empty() && self.class_weights.len() != classes {
            return Err(Error::Shape {
                what: "class_weight",
                expected: classes,
                actual: self.class_weights.len(),
            });
        }
        self.class_weights
            .iter()
            .try_for_each(|weight| check_positive("class_weight", *weight))
    }

    /// The constraint on a feature.
    pub(super) fn monotone(&self, feature: usize) -> Monotone {
        self.monotone.get(feature).copied().unwrap_or(Monotone::Free)
    }
}

/// Checks that `value` is finite and positive.
pub(crate) fn check_positive(name: &'static str, value: f64) -> Result<()> {
    check_range(name, value, value > 0.0, "must be above 0")
}

/// Rejects a value that is out of range or not finite.
pub(crate) fn check_range(
    name: &'static str,
    value: f64,
    allowed: bool,
    expected: &'static str,
) -> Result<()> {
    if allowed && value.is_finite() {
        return Ok(());
    }
    Err(Error::Setting {
        name,
        value: value.to_string(),
        expected,
    })
}

fn check_count(name: &'static str, value: u64, min: u64, limit: u32) -> Result<()> {
    if value < min {
        return Err(Error::TooFew {
            what: name,
            actual: value,
            needed: min,
        });
    }
    if value > limit.into() {
        return Err(Error::Limit {
            what: name.to_owned(),
            actual: value,
            limit: limit.into(),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_setting_is_rejected_with_its_name_and_value() {
        let error_for = |change: fn(&mut Settings)| {
            let mut settings = Settings::new(Objective::Logistic);
            change(&mut settings);
            settings.check(2).unwrap_err().to_string()
        };
        Settings::new(Objective::Logistic).check(2).unwrap();
        let messages = [
            error_for(|settings| {
                settings.ensemble = Ensemble::Boosted {
                    learning_rate: f64::NAN,
                }
            }),
            error_for(|settings| settings.leaves_max = 1),
            error_for(|settings| settings.depth_max = 65),
            error_for(|settings| settings.row_share = 0.0),
            error_for(|settings| settings.monotone = vec![Monotone::Rising]),
            error_for(|settings| settings.class_weights = vec![1.0, -1.0]),
            error_for(|settings| settings.objective = Objective::Quantile { share: 1.0 }),
            error_for(|settings| settings.objective = Objective::Softmax { classes: 1 }),
        ];
        assert_eq!(
            messages,
            [
                "learning_rate is NaN: must be above 0",
                "num_leaves: 1 found, at least 2 needed",
                "max_depth is 65, over the limit of 64",
                "subsample is 0: must be above 0 and at most 1",
                "monotone_constraints has size 1 where 2 is expected",
                "class_weight is -1: must be above 0",
                "quantile is 1: must be between 0 and 1",
                "classes is 1: must be from 2 to 1000",
            ]
        );
    }
}
