//! Algorithms and their hyperparameters, validated once before training.
//!
//! Invariant: an algorithm that passed `check` cannot make a trainer loop forever or a library panic.

mod catalog;
mod class_names;
mod constraints;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

use crate::boosting::settings::{Ensemble, Settings, check_range};
use crate::feature::FeatureSpec;
use crate::mixture::settings::{MixtureSettings, check_inputs};
use crate::sampling::Sampling;
use crate::training::fold::Fold;
use crate::training::holdout::{HoldoutBoundary, TestSplit, ValidationGap};
pub use catalog::{ALGORITHMS, AlgorithmInfo, StringParameter};
pub use constraints::NamedConstraints;

/// Maximum depth of a decision tree: linfa recurses once per level.
pub const TREE_DEPTH_MAX: u32 = 32;
pub const FOREST_TREES_MAX: u32 = 1_000;
/// Maximum k-means clusters.
pub const CLUSTERS_MAX: u32 = 1_000;
/// Maximum iterations of an iterative algorithm.
pub const ITERATIONS_MAX: u32 = 1_000;
/// Maximum total leaves in a model, so that its checkpoints fit in the log.
pub const GROWN_LEAVES_MAX: u32 = 200_000;

/// How to interpret a prediction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Output {
    /// The probability of label 1, in [0, 1].
    Probability,
    /// A number on the label's own scale.
    Number,
    /// The zero-based index of the nearest cluster.
    Cluster,
    /// The zero-based index of the most probable class.
    Class,
    /// A negative log-likelihood, which is higher for unusual rows.
    Anomaly,
}

impl Output {
    /// Whether a model with this output is trained on labels.
    pub const fn is_supervised(self) -> bool {
        match self {
            Output::Probability | Output::Number | Output::Class => true,
            Output::Cluster | Output::Anomaly => false,
        }
    }
}

/// An algorithm with its hyper-parameters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Algorithm {
    /// Least squares, with a ridge penalty when `l2` is above 0.
    LinearRegression {
        /// Weight of ‖w‖² against the sum of squared errors.
        l2: f64,
    },
    /// Binary logistic regression with an L2 penalty.
    LogisticRegression {
        /// Weight of the loss against ½‖w‖², as scikit-learn's `C`.
        c: f64,
        /// Maximum evaluations of the objective.
        iterations_max: u32,
    },
    /// A binary classification tree (linfa-trees, Gini), used while a cluster has 0.1 nodes.
    DecisionTree {
        depth_max: u32,
        /// Minimum rows per leaf.
        leaf_rows_min: u32,
    },
    /// Bagged classification trees (linfa-ensemble), used while a cluster has 0.1 nodes.
    RandomForest {
        trees: u32,
        /// Maximum depth of each tree.
        depth_max: u32,
        /// Fraction of rows sampled with replacement per tree.
        row_share: f64,
        /// Fraction of columns sampled with replacement per tree.
        column_share: f64,
        /// Sampling seed.
        seed: u64,
    },
    /// Gaussian naive Bayes (linfa-bayes) for a binary label, used while a cluster has 0.1 nodes.
    NaiveBayes {
        /// Fraction of the largest column variance added to every variance.
        variance_smoothing: f64,
    },
    /// k-means with k-means++ initialization, used while a cluster has 0.1 nodes.
    KMeans {
        clusters: u32,
        iterations_max: u32,
        /// Seed for the initial centroids.
        seed: u64,
    },
    /// Distributed histogram-based trees: boosted, a random forest or a single tree.
    GrownTrees {
        /// Tree hyperparameters.
        settings: Box<Settings>,
        /// Fraction of the latest rows held out for early stopping or calibration. Without either, no rows are held out.
        validation_share: f64,
        /// The query ID column, for ranking.
        #[serde(default)]
        queries: Option<String>,
    },
    /// A cross-validation trial: trained on some rows and evaluated on others.
    Tried {
        algorithm: Box<Algorithm>,
        /// The split into training and validation rows.
        fold: Fold,
    },
    /// An algorithm whose labels are class names.
    Named {
        algorithm: Box<Algorithm>,
        /// The class names in byte order. A class's number is its index here.
        classes: Vec<String>,
    },
    /// Naive Bayes: Gaussian for numbers, categorical for strings.
    Bayes {
        /// Fraction of the largest column variance added to every variance.
        variance_smoothing: f64,
    },
    /// k-means with k-means++ initialization on a sample.
    Clusters {
        clusters: u32,
        iterations_max: u32,
        /// Seed for the sample and the initial centroids.
        seed: u64,
    },
    /// An algorithm with monotone constraints or class weights whose names are not yet resolved.
    Wishing {
        algorithm: Box<Algorithm>,
        /// The unresolved constraints and weights.
        wishes: NamedConstraints,
    },
    /// An algorithm with a holdout, on rows that are not sorted by time.
    Dated {
        algorithm: Box<Algorithm>,
        /// The rows that are held out.
        latest: HoldoutBoundary,
    },
    /// An algorithm that never sees the test rows. Requires cluster version 3.
    Tested {
        algorithm: Box<Algorithm>,
        /// The split into training and test rows.
        split: TestSplit,
    },
    /// An algorithm on a training set with negative sampling. Requires cluster version 3.
    Sampled {
        algorithm: Box<Algorithm>,
        /// How the training set was sampled.
        sampling: Sampling,
    },
    /// An algorithm with a holdout, on rows whose labels are from after their timestamps. Requires cluster version 3.
    Gapped {
        algorithm: Box<Algorithm>,
        /// The held-out rows, and the unused ones before them.
        gap: ValidationGap,
    },
    /// A Gaussian mixture (linfa-clustering) on a sample, for anomaly scores. Requires cluster version 5.
    Mixture(MixtureSettings),
}

impl Algorithm {
    /// Wraps the algorithm for a cross-validation fold. Disables calibration, because the held-out rows are used for evaluation.
    pub fn for_fold(mut self, fold: Fold) -> Algorithm {
        if let Some(settings) = self.trees_mut() {
            settings.calibration = None;
        }
        let algorithm = Box::new(self);
        Algorithm::Tried { algorithm, fold }
    }

    /// The underlying algorithm, without any wrappers.
    pub fn base(&self) -> &Algorithm {
        match self {
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Named { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => algorithm.base(),
            other => other,
        }
    }

    /// The algorithm's static description.
    pub fn info(&self) -> &'static AlgorithmInfo {
        match self {
            Algorithm::LinearRegression { .. } => &catalog::LINEAR_REGRESSION,
            Algorithm::LogisticRegression { .. } => &catalog::LOGISTIC_REGRESSION,
            Algorithm::DecisionTree { .. } => &catalog::DECISION_TREE,
            Algorithm::RandomForest { .. } => &catalog::RANDOM_FOREST,
            Algorithm::NaiveBayes { .. } | Algorithm::Bayes { .. } => &catalog::NAIVE_BAYES,
            Algorithm::KMeans { .. } | Algorithm::Clusters { .. } => &catalog::K_MEANS,
            Algorithm::Mixture(_) => &catalog::GAUSSIAN_MIXTURE,
            Algorithm::GrownTrees { settings, .. } => match settings.ensemble {
                Ensemble::Averaged { replacement: true } => &catalog::RANDOM_FOREST,
                Ensemble::Averaged { replacement: false } => &catalog::DECISION_TREE,
                Ensemble::Boosted { .. } if settings.objective.classes() == 0 => {
                    &catalog::GRADIENT_BOOSTING_REGRESSION
                }
                Ensemble::Boosted { .. } => &catalog::GRADIENT_BOOSTING,
            },
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Named { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => algorithm.info(),
        }
    }

    /// How to interpret its predictions.
    pub fn output(&self) -> Output {
        match self.base() {
            Algorithm::GrownTrees { settings, .. } => settings.objective.output(),
            _ if self.classes().len() > 2 => Output::Class,
            other => other.info().output,
        }
    }

    /// A function that returns the reason if a label is invalid for this algorithm.
    pub(crate) fn label_check(&self) -> impl Fn(f64) -> Option<&'static str> {
        let has_classes = !self.classes().is_empty();
        let base = self.base();
        let output = self.output();
        move |label: f64| match (base, output) {
            _ if has_classes => None,
            (Algorithm::GrownTrees { settings, .. }, _) => settings.objective.label_error(label),
            (_, Output::Probability) => (label != 0.0 && label != 1.0).then_some("a label must be 0 or 1"),
            (_, Output::Number | Output::Cluster | Output::Class | Output::Anomaly) => {
                (!label.is_finite()).then_some("a label must be finite")
            }
        }
    }

    /// Whether partitions can be processed separately. If not, the whole training set must be given as one partition.
    pub fn is_distributed(&self) -> bool {
        match self {
            Algorithm::LinearRegression { .. }
            | Algorithm::LogisticRegression { .. }
            | Algorithm::GrownTrees { .. }
            | Algorithm::Bayes { .. }
            | Algorithm::Clusters { .. }
            | Algorithm::Mixture(_) => true,
            Algorithm::DecisionTree { .. }
            | Algorithm::RandomForest { .. }
            | Algorithm::NaiveBayes { .. }
            | Algorithm::KMeans { .. } => false,
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Named { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => algorithm.is_distributed(),
        }
    }

    /// The fraction of rows held out for early stopping or calibration. A trial uses its fold instead.
    pub fn held_out_share(&self) -> Option<f64> {
        match (self, self.base()) {
            (Algorithm::Tried { .. }, _) => None,
            (
                _,
                Algorithm::GrownTrees {
                    settings,
                    validation_share,
                    ..
                },
            ) => (settings.patience > 0 || settings.calibration.is_some()).then_some(*validation_share),
            _ => None,
        }
    }

    /// Whether sample weights are supported.
    pub fn supports_weights(&self) -> bool {
        matches!(
            self.base(),
            Algorithm::LinearRegression { .. }
                | Algorithm::LogisticRegression { .. }
                | Algorithm::GrownTrees { .. }
        )
    }

    /// Rejects more features than the algorithm supports.
    pub fn check_inputs(&self, features: &[FeatureSpec]) -> Result<()> {
        match self.base() {
            Algorithm::Mixture(_) => check_inputs(features),
            _ => Ok(()),
        }
    }

    /// Rejects out-of-range hyperparameters.
    pub fn check(&self) -> Result<()> {
        match self {
            Algorithm::LinearRegression { l2 } => check_range("l2", *l2, *l2 >= 0.0, "must be 0 or above"),
            Algorithm::LogisticRegression { c, iterations_max } => {
                check_range("c", *c, *c > 0.0, "must be above 0")?;
                check_count("iterations_max", *iterations_max, ITERATIONS_MAX)
            }
            Algorithm::DecisionTree {
                depth_max,
                leaf_rows_min,
            } => {
                check_count("depth_max", *depth_max, TREE_DEPTH_MAX)?;
                check_count("leaf_rows_min", *leaf_rows_min, u32::MAX)
            }
            Algorithm::RandomForest {
                trees,
                depth_max,
                row_share,
                column_share,
                seed: _,
            } => {
                check_count("trees", *trees, FOREST_TREES_MAX)?;
                check_count("depth_max", *depth_max, TREE_DEPTH_MAX)?;
                check_fraction("row_share", *row_share)?;
                check_fraction("column_share", *column_share)
            }
            Algorithm::NaiveBayes { variance_smoothing } | Algorithm::Bayes { variance_smoothing } => {
                check_range(
                    "variance_smoothing",
                    *variance_smoothing,
                    *variance_smoothing > 0.0,
                    "must be above 0, so that no variance is 0",
                )
            }
            Algorithm::KMeans {
                clusters,
                iterations_max,
                seed: _,
            }
            | Algorithm::Clusters {
                clusters,
                iterations_max,
                seed: _,
            } => {
                check_count("clusters", *clusters, CLUSTERS_MAX)?;
                check_count("iterations_max", *iterations_max, ITERATIONS_MAX)
            }
            Algorithm::GrownTrees {
                settings,
                validation_share,
                queries: _,
            } => check_grown(settings, *validation_share),
            Algorithm::Mixture(settings) => settings.check(),
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => algorithm.check(),
            Algorithm::Sampled { algorithm, sampling } => sampling.check().and_then(|()| algorithm.check()),
            Algorithm::Named { algorithm, classes } => class_names::check(algorithm, classes),
        }
    }
}

fn check_grown(settings: &Settings, validation_share: f64) -> Result<()> {
    // Per-feature constraints are checked with the features.
    settings.check(settings.monotone.len())?;
    let outputs = settings.objective.outputs() as u64;
    let leaves = outputs * u64::from(settings.rounds) * u64::from(settings.leaves_max);
    if leaves > GROWN_LEAVES_MAX.into() {
        let classes = if outputs > 1 { " times num_class" } else { "" };
        return Err(Error::Limit {
            what: format!("n_estimators times num_leaves{classes}"),
            actual: leaves,
            limit: GROWN_LEAVES_MAX.into(),
        });
    }
    check_range(
        "validation_fraction",
        validation_share,
        validation_share > 0.0 && validation_share < 1.0,
        "must be between 0 and 1",
    )
}

fn check_fraction(name: &'static str, value: f64) -> Result<()> {
    check_range(
        name,
        value,
        value > 0.0 && value <= 1.0,
        "must be above 0 and at most 1",
    )
}

pub(crate) fn check_count(name: &'static str, value: u32, limit: u32) -> Result<()> {
    if value == 0 {
        return Err(Error::Setting {
            name,
            value: value.to_string(),
            expected: "must be at least 1",
        });
    }
    if value > limit {
        return Err(Error::Limit {
            what: name.to_owned(),
            actual: value.into(),
            limit: limit.into(),
        });
    }
    Ok(())
}
