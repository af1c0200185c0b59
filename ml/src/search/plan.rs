//! The search plan: number of trials, hyperparameter ranges and scoring metric.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::space::Range;
use crate::algorithm::Algorithm;
use crate::error::{Error, Result};
use crate::training::fold::Split;

/// Maximum trials per search.
pub const TRIALS_MAX: u32 = 1_000;
/// Each rung divides the number of trials and multiplies the rows by this factor.
const HALVING_FACTOR: u32 = 3;
/// Metrics for which higher is better.
const MAXIMIZED_METRICS: [&str; 5] = ["auc_binned", "accuracy", "r2", "ndcg", "auc"];
/// If no metric is specified, the first available one of these is used.
const DEFAULT_METRICS: [&str; 3] = ["validation_loss", "log_loss", "rmse"];

/// The search strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// Random search: every trial uses all rows.
    Random,
    /// Successive halving: all trials start with few rows, and the best get more.
    Halving,
}

/// The plan of a search.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The search strategy.
    pub method: Method,
    pub trials: u32,
    /// One train/validation split per fold.
    pub folds: Vec<Split>,
    /// The sampling seed.
    pub seed: u64,
    /// The metric to optimize, or `None` for the algorithm's loss.
    pub metric: Option<String>,
    /// The hyper-parameters that are searched.
    pub ranges: BTreeMap<String, Range>,
}

impl Plan {
    /// Validates the plan. `make` must accept the bounds of every range.
    ///
    /// # Errors
    /// [`Error::Setting`] or [`Error::Limit`] with the name and the value, or the error from `make`.
    pub fn check(&self, make: impl Fn(&BTreeMap<String, f64>) -> Result<Algorithm>) -> Result<()> {
        check_range("search_trials", self.trials, 2, TRIALS_MAX)?;
        if let Some(metric) = &self.metric
            && !MAXIMIZED_METRICS
                .iter()
                .chain(&DEFAULT_METRICS)
                .chain(&["brier", "mae"])
                .any(|known| known == metric)
        {
            return Err(Error::Setting {
                name: "search_metric",
                value: metric.clone(),
                expected: "must be one of log_loss, auc, accuracy, brier, rmse, mae, r2, ndcg, validation_loss",
            });
        }
        if self.ranges.is_empty() {
            return Err(Error::TooFew {
                what: "hyper-parameters to search",
                actual: 0,
                needed: 1,
            });
        }
        for (name, range) in &self.ranges {
            for value in range.boundary_values() {
                make(&BTreeMap::from([(name.clone(), value)]))?;
            }
        }
        Ok(())
    }

    /// Samples the hyperparameters of a trial.
    pub(super) fn sample(&self, trial: u32) -> BTreeMap<String, f64> {
        let ranges = self.ranges.iter().enumerate();
        let sampled = ranges.map(|(index, (name, range))| {
            (
                name.clone(),
                range.sample(crate::boosting::hash::hash(self.seed, trial, index as u64)),
            )
        });
        sampled.collect()
    }

    /// The number of rungs: one more than the number of halvings.
    pub(super) fn rungs(&self) -> u32 {
        match self.method {
            Method::Random => 1,
            Method::Halving => 1 + self.trials.max(1).ilog(HALVING_FACTOR),
        }
    }

    /// The number of trials that reach a rung.
    pub(super) fn survivors(&self, rung: u32) -> usize {
        (self.trials / HALVING_FACTOR.pow(rung)).max(1) as usize
    }

    /// The fraction of rows that a rung trains on.
    pub(super) fn row_fraction(&self, rung: u32) -> f64 {
        1.0 / f64::from(HALVING_FACTOR.pow(self.rungs() - 1 - rung))
    }

    /// Scores a set of metrics. Lower is better. NaN if the target metric is missing.
    pub fn score(&self, metrics: &BTreeMap<String, f64>) -> f64 {
        let value = |name: &str| metrics.get(name).copied();
        match self.metric.as_deref() {
            // Distributed evaluation computes only the binned AUC.
            Some("auc") => value("auc_binned").map_or(f64::NAN, |auc| -auc),
            Some(name) if MAXIMIZED_METRICS.contains(&name) => value(name).map_or(f64::NAN, |value| -value),
            Some(name) => value(name).unwrap_or(f64::NAN),
            None => DEFAULT_METRICS
                .iter()
                .find_map(|name| value(name))
                .unwrap_or(f64::NAN),
        }
    }
}

fn check_range(name: &'static str, value: u32, min: u32, max: u32) -> Result<()> {
    if value < min {
        return Err(Error::TooFew {
            what: name,
            actual: value.into(),
            needed: min.into(),
        });
    }
    if value > max {
        return Err(Error::Limit {
            what: name.to_owned(),
            actual: value.into(),
            limit: max.into(),
        });
    }
    Ok(())
}
