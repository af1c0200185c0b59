//! Single-node algorithms that fit the whole training set: linfa's, converted to our parameters, and a faster equivalent of its
//! k-means.
//!
//! Limitations of linfa 0.8:
//! - Class counts are summed in f32, which is exact only up to 2²⁴ rows, so larger inputs are rejected.
//! - Trees and forests break class ties by hash order, which differs between processes, so **their bytes are not guaranteed to be
//!   reproducible**. Sums over the two classes are order-independent, so ties in a node are the only cause. We compute leaf
//!   values ourselves and average them instead of voting, so prediction has no ties.
//! - A tree scans all rows for every column at every node, and considers a threshold only if the preceding row is in the node. It
//!   works best with around 10⁴ rows and continuous columns.
//!
//! Naive Bayes and k-means produce the same bytes for the same rows in the same order. So does the Gaussian mixture, but only with the
//! same binary, C library and CPU features: linfa uses the platform's `exp` and `ln`, and a matrix kernel that is chosen at run time.
//! Its k-means initialization uses rayon's threads, whose number does not affect the result.
//!
//! Invariants: fitting proceeds one tree or round at a time to report progress, with the same result as a single library call. No
//! linfa type leaves this module, and prediction does not use linfa.

mod clusters;
mod mixture;
mod naive_bayes;
mod trees;

use std::collections::BTreeMap;

use linfa::Dataset;
use ndarray::{Array1, Array2, Ix1};
use serde::{Deserialize, Serialize};

use crate::algorithm::Algorithm;
use crate::error::{Error, Result};
use crate::model::parameters::Parameters;
use crate::preprocess::encode::Design;

/// Rows above which f32 class counts stop being exact.
pub const LOCAL_ROWS_MAX: usize = 1 << 24;
/// Maximum elements of the dense design matrix: 2 GiB.
pub const LOCAL_ELEMENTS_MAX: usize = 1 << 28;

/// The result of a library fit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LocalFit {
    /// The fitted parameters.
    pub parameters: Parameters,
    /// Training metrics by name.
    pub metrics: BTreeMap<String, f64>,
}

/// The input of a library fit, as plain data, so that it can run in another process with the same result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LocalFitInput {
    /// The algorithm, which a single node fits.
    pub algorithm: Algorithm,
    /// The encoded rows.
    pub design: Design,
    /// 0 or 1 per row, or empty for an unsupervised algorithm.
    pub labels: Vec<f64>,
}

/// The progress of a fit: trees grown, or rounds of a clustering.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FitProgress {
    /// Completed steps.
    pub done: u32,
    /// Maximum number of steps.
    pub total: u32,
}

impl LocalFitInput {
    /// Fits the model, and reports progress after every tree and every round.
    pub fn run(&self, on_progress: &mut dyn FnMut(FitProgress)) -> Result<LocalFit> {
        fit(&self.algorithm, &self.design, &self.labels, on_progress)
    }
}

fn fit(
    algorithm: &Algorithm,
    design: &Design,
    labels: &[f64],
    on_progress: &mut dyn FnMut(FitProgress),
) -> Result<LocalFit> {
    check_limit(
        "number of rows in a single-node fit",
        design.rows(),
        LOCAL_ROWS_MAX,
    )?;
    check_limit(
        "size of the dense design matrix",
        design.rows() * design.columns(),
        LOCAL_ELEMENTS_MAX,
    )?;
    let (parameters, metrics) = match algorithm {
        Algorithm::DecisionTree {
            depth_max,
            leaf_rows_min,
        } => (
            trees::fit_tree(&binary_dataset(design, labels)?, *depth_max, *leaf_rows_min)?,
            BTreeMap::new(),
        ),
        Algorithm::RandomForest {
            trees,
            depth_max,
            row_share,
            column_share,
            seed,
        } => {
            let sampling = trees::ForestSampling {
                row_share: *row_share,
                column_share: *column_share,
                seed: *seed,
            };
            let dataset = binary_dataset(design, labels)?;
            let forest = trees::fit_forest(&dataset, *trees, *depth_max, sampling, on_progress)?;
            (forest, BTreeMap::new())
        }
        Algorithm::NaiveBayes { variance_smoothing } => (
            naive_bayes::fit(&binary_dataset(design, labels)?, *variance_smoothing)?,
            BTreeMap::new(),
        ),
        Algorithm::KMeans {
            clusters,
            iterations_max,
            seed,
        } => clusters::fit(design, *clusters as usize, *seed, *iterations_max, on_progress)?,
        Algorithm::Mixture(settings) => mixture::fit(dense(design), settings)?,
        Algorithm::LinearRegression { .. }
        | Algorithm::LogisticRegression { .. }
        | Algorithm::GrownTrees { .. }
        | Algorithm::Tried { .. }
        | Algorithm::Named { .. }
        | Algorithm::Gapped { .. }
        | Algorithm::Dated { .. }
        | Algorithm::Sampled { .. }
        | Algorithm::Tested { .. }
        | Algorithm::Bayes { .. }
        | Algorithm::Clusters { .. }
        | Algorithm::Wishing { .. } => {
            return Err(Error::Setting {
                name: "algorithm",
                value: algorithm.info().name.to_owned(),
                expected: "must be a single-node algorithm",
            });
        }
    };
    Ok(LocalFit { parameters, metrics })
}

fn check_limit(what: &str, actual: usize, limit: usize) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    Err(Error::Limit {
        what: what.to_owned(),
        actual: actual as u64,
        limit: limit as u64,
    })
}

fn dense(design: &Design) -> Array2<f64> {
    let mut records = Array2::zeros((design.rows(), design.columns()));
    for (position, mut row) in records.rows_mut().into_iter().enumerate() {
        design
            .row(position)
            .write_dense(row.as_slice_mut().expect("a row of a fresh matrix is contiguous"));
    }
    records
}

/// A dense dataset with labels `false` and `true`.
type BinaryDataset = Dataset<f64, bool, Ix1>;

fn binary_dataset(design: &Design, labels: &[f64]) -> Result<BinaryDataset> {
    if labels.len() != design.rows() {
        return Err(Error::Shape {
            what: "label vector",
            expected: design.rows(),
            actual: labels.len(),
        });
    }
    let targets: Array1<bool> = labels.iter().map(|label| *label > 0.5).collect();
    Ok(Dataset::new(dense(design), targets))
}
