//! The fitted parameters of each algorithm, and how they score a design row. Needs no training library.
//!
//! Invariant: parameters that passed `check` for a number of columns score every row of that many columns.

use serde::{Deserialize, Serialize};

use crate::algorithm::Output;
use crate::boosting::forest::GrownForest;
use crate::error::{Error, Result};
use crate::linear::Coefficients;
use crate::logistic::classes::softmax;
use crate::logistic::probability;
use crate::mixture::Mixture;
use crate::preprocess::encode::DesignRow;

use super::tree::Tree;

/// One class of a Gaussian naive Bayes model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GaussianClass {
    /// ln prior − ½ Σ ln(2π variance).
    pub constant: f64,
    /// Mean per design column.
    pub means: Vec<f64>,
    /// Variance per design column, above 0.
    pub variances: Vec<f64>,
}

impl GaussianClass {
    fn log_likelihood(&self, dense: &[f64]) -> f64 {
        let columns = dense.iter().zip(&self.means).zip(&self.variances);
        let distance: f64 = columns
            .map(|((x, mean), variance)| (x - mean) * (x - mean) / variance)
            .sum();
        self.constant - distance / 2.0
    }

    fn check(&self, columns: usize) -> Result<()> {
        check_vector("class constant", &[self.constant], 1)?;
        check_vector("class means", &self.means, columns)?;
        check_vector("class variances", &self.variances, columns)?;
        if self.variances.iter().all(|variance| *variance > 0.0) {
            return Ok(());
        }
        Err(Error::NotFinite {
            what: "the inverse of a class variance",
        })
    }
}

impl Coefficients {
    fn check(&self, columns: usize) -> Result<()> {
        check_vector("weight vector", &self.weights, columns)?;
        check_vector("intercept", &[self.intercept], 1)
    }
}

/// A model's fitted parameters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Parameters {
    /// Predicts the linear score.
    Linear(Coefficients),
    /// Predicts the logistic function of the linear score.
    Logistic(Coefficients),
    /// Predicts the fraction of label 1 in the leaf.
    Tree(Tree),
    /// Predicts the mean over trees of the fraction of label 1 in the leaf.
    Forest(Vec<Tree>),
    /// Predicts the posterior probability of label 1.
    NaiveBayes {
        /// The class of label 0.
        negative: GaussianClass,
        /// The class of label 1.
        positive: GaussianClass,
    },
    /// Predicts the nearest centre; on a tie, the first.
    KMeans {
        /// One centre per cluster, each with one value per design column.
        centres: Vec<Vec<f64>>,
    },
    /// Predicts with trees over the raw features, not design columns.
    Grown(GrownForest),
    /// Predicts the softmax of one linear score for each of more than two classes.
    Softmax(Vec<Coefficients>),
    /// Predicts the posterior probabilities of more than two classes.
    Bayes(Vec<GaussianClass>),
    /// Predicts an anomaly score from the raw features, not design columns.
    Mixture(Mixture),
}

impl Parameters {
    /// The kind of prediction.
    pub fn output(&self) -> Output {
        match self {
            Parameters::Linear(_) => Output::Number,
            Parameters::Logistic(_)
            | Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::NaiveBayes { .. } => Output::Probability,
            Parameters::KMeans { .. } => Output::Cluster,
            Parameters::Grown(forest) => forest.output(),
            Parameters::Softmax(_) | Parameters::Bayes(_) => Output::Class,
            Parameters::Mixture(_) => Output::Anomaly,
        }
    }

    /// The number of classes, or 0 unless it is a classifier.
    pub(crate) fn classes(&self) -> usize {
        match self {
            Parameters::Linear(_) | Parameters::KMeans { .. } | Parameters::Mixture(_) => 0,
            Parameters::Logistic(_)
            | Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::NaiveBayes { .. } => 2,
            Parameters::Grown(forest) => forest.objective.classes() as usize,
            Parameters::Softmax(classes) => classes.len(),
            Parameters::Bayes(classes) => classes.len(),
        }
    }

    /// The working memory that `predict` needs.
    pub fn scratch(&self, columns: usize) -> Vec<f64> {
        match self {
            Parameters::Linear(_)
            | Parameters::Logistic(_)
            | Parameters::Grown(_)
            | Parameters::Mixture(_)
            | Parameters::Softmax(_) => Vec::new(),
            Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::Bayes(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. } => vec![0.0; columns],
        }
    }

    /// Appends one row's class probabilities, if there are more than two classes. `scratch` must come from `scratch()`.
    pub fn probabilities(&self, row: DesignRow<'_>, scratch: &mut [f64], shares: &mut Vec<f64>) -> bool {
        let first = shares.len();
        match self {
            Parameters::Softmax(classes) => shares.extend(classes.iter().map(|class| class.score(row))),
            Parameters::Bayes(classes) => {
                row.write_dense(scratch);
                shares.extend(classes.iter().map(|class| class.log_likelihood(scratch)));
            }
            Parameters::Linear(_)
            | Parameters::Logistic(_)
            | Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. }
            | Parameters::Mixture(_)
            | Parameters::Grown(_) => return false,
        }
        softmax(&mut shares[first..], 0);
        true
    }

    /// Scores one row; `scratch` must come from `scratch()`.
    ///
    /// # Panics
    /// If the parameters are multiclass, or are [`Parameters::Grown`] or [`Parameters::Mixture`], which need the raw features.
    pub fn predict(&self, row: DesignRow<'_>, scratch: &mut [f64]) -> f64 {
        match self {
            Parameters::Linear(coefficients) => coefficients.score(row),
            Parameters::Logistic(coefficients) => probability(coefficients.score(row)),
            Parameters::Tree(tree) => {
                row.write_dense(scratch);
                tree.predict(scratch)
            }
            Parameters::Forest(trees) => {
                row.write_dense(scratch);
                let sum: f64 = trees.iter().map(|tree| tree.predict(scratch)).sum();
                sum / trees.len() as f64
            }
            Parameters::NaiveBayes { negative, positive } => {
                row.write_dense(scratch);
                probability(positive.log_likelihood(scratch) - negative.log_likelihood(scratch))
            }
            Parameters::KMeans { centres } => {
                row.write_dense(scratch);
                nearest(centres, scratch).0 as f64
            }
            Parameters::Grown(_) => unreachable!("natively trained forests use the compiled kernel"),
            Parameters::Mixture(_) => unreachable!("mixtures score the raw features"),
            Parameters::Softmax(_) | Parameters::Bayes(_) => {
                unreachable!("multiclass models return probabilities")
            }
        }
    }

    /// Checks that the parameters are finite and match the number of design columns.
    pub fn check(&self, columns: usize) -> Result<()> {
        match self {
            Parameters::Linear(coefficients) | Parameters::Logistic(coefficients) => {
                coefficients.check(columns)
            }
            Parameters::Tree(tree) => tree.check(columns),
            Parameters::Forest(trees) => {
                if trees.is_empty() {
                    return Err(Error::TooFew {
                        what: "trees in the forest",
                        actual: 0,
                        needed: 1,
                    });
                }
                trees.iter().try_for_each(|tree| tree.check(columns))
            }
            Parameters::NaiveBayes { negative, positive } => [negative, positive]
                .into_iter()
                .try_for_each(|class| class.check(columns)),
            Parameters::Bayes(classes) => classes.iter().try_for_each(|class| class.check(columns)),
            Parameters::Softmax(classes) => classes.iter().try_for_each(|class| class.check(columns)),
            Parameters::KMeans { centres } => {
                if centres.is_empty() {
                    return Err(Error::TooFew {
                        what: "clusters",
                        actual: 0,
                        needed: 1,
                    });
                }
                centres
                    .iter()
                    .try_for_each(|centre| check_vector("centre", centre, columns))
            }
            // They read no design columns; the artifact checks them against the features.
            Parameters::Grown(_) | Parameters::Mixture(_) => Ok(()),
        }
    }
}

/// The position and squared distance of the centre nearest to a dense row; on a tie, the first.
pub(crate) fn nearest(centres: &[Vec<f64>], dense: &[f64]) -> (usize, f64) {
    let mut best = (0, f64::INFINITY);
    for (position, centre) in centres.iter().enumerate() {
        let distance: f64 = centre.iter().zip(dense).map(|(c, x)| (c - x) * (c - x)).sum();
        if distance < best.1 {
            best = (position, distance);
        }
    }
    best
}

pub(crate) fn check_vector(what: &'static str, values: &[f64], expected: usize) -> Result<()> {
    if values.len() != expected {
        return Err(Error::Shape {
            what,
            expected,
            actual: values.len(),
        });
    }
    if values.iter().all(|value| value.is_finite()) {
        return Ok(());
    }
    Err(Error::NotFinite { what })
}
