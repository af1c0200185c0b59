//! linfa's Gaussian mixture, with workarounds for three ways in which it fails where scikit-learn returns a model.
//!
//! - It sums densities, not their logarithms, so one row about 38 standard deviations from every component turns all parameters
//!   into NaN. The most anomalous rows are then left out of the fit.
//! - It rejects an empty component, as with fewer distinct rows than components. The mixture then has fewer.
//! - It returns nothing unless it converges. The fit is then repeated without that test.
//!
//! Invariant: the components that it returns are finite.

use std::collections::BTreeMap;

use linfa::traits::Fit;
use linfa::{DatasetBase, ParamGuard};
use linfa_clustering::{GaussianMixtureModel, GmmError};
use ndarray::{Array2, Array3, Axis};
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256Plus;
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::mixture::density::{Component, Density};
use crate::mixture::settings::MixtureSettings;
use crate::mixture::{DEVIATIONS_MAX, Mixture};
use crate::model::parameters::Parameters;

/// The rows of the fit that ranks outliers. A row's squared distance from its component is at most about the number of rows, so
/// with this many, no density underflows.
const PILOT_ROWS_MAX: usize = 1_000;
/// After a failed fit, one row in this many is left out, for each of these in turn.
const TRIMMING_RARITIES: [usize; 4] = [10_000, 1_000, 100, 10];

/// Fits the components to standardized rows. The caller adds the value scores.
pub(super) fn fit(
    mut rows: Array2<f64>,
    settings: &MixtureSettings,
) -> Result<(Parameters, BTreeMap<String, f64>)> {
    rows.mapv_inplace(|value| value.clamp(-DEVIATIONS_MAX, DEVIATIONS_MAX));
    let fitted = if rows.ncols() == 0 {
        Some(Fitted {
            components: Vec::new(),
            rows: rows.nrows(),
            is_converged: true,
        })
    } else {
        fit_rows(rows.clone(), settings).or_else(|| fit_without_outliers(&rows, settings))
    };
    let fitted = fitted.ok_or_else(|| Error::Fit {
        algorithm: "gaussian_mixture",
        reason: format!(
            "a covariance matrix is singular with reg_covar {:?}; raise it, or exclude constant and duplicate features",
            settings.reg_covar
        ),
    })?;
    let metrics = [
        ("components", fitted.components.len() as f64),
        ("converged", f64::from(u8::from(fitted.is_converged))),
        ("sample_rows", rows.nrows() as f64),
        ("trimmed_rows", (rows.nrows() - fitted.rows) as f64),
    ];
    let mixture = Mixture {
        components: fitted.components,
        values: Vec::new(),
    };
    let metrics = metrics.map(|(name, value)| (name.to_owned(), value));
    Ok((Parameters::Mixture(mixture), metrics.into()))
}

struct Fitted {
    components: Vec<Component>,
    /// The number of rows that they were fitted to.
    rows: usize,
    is_converged: bool,
}

/// The private field of linfa's model, in its serialized form.
#[derive(Deserialize)]
struct LinfaModel {
    precisions_chol: Array3<f64>,
}

/// Ranks the rows with a fit to a few of them, and leaves out more and more of the highest until a fit succeeds.
fn fit_without_outliers(rows: &Array2<f64>, settings: &MixtureSettings) -> Option<Fitted> {
    let count = rows.nrows();
    let few: Vec<usize> = (0..count).step_by(count.div_ceil(PILOT_ROWS_MAX)).collect();
    let pilot = fit_rows(rows.select(Axis(0), &few), settings)?;
    let mut density = Density::new(&pilot.components);
    let scores: Vec<f64> = rows
        .outer_iter()
        .map(|row| density.score(&row.to_vec()))
        .collect();
    let mut ranked: Vec<usize> = (0..count).collect();
    ranked.sort_by(|one, other| scores[*one].total_cmp(&scores[*other]));
    let trimmed = TRIMMING_RARITIES.iter().find_map(|rarity| {
        let mut kept = ranked[..count - count.div_ceil(*rarity)].to_vec();
        kept.sort_unstable();
        fit_rows(rows.select(Axis(0), &kept), settings)
    });
    trimmed.or(Some(pilot))
}

/// Fits as many of the components as the rows can fill. Returns `None` after a numerical failure.
fn fit_rows(rows: Array2<f64>, settings: &MixtureSettings) -> Option<Fitted> {
    let count = rows.nrows();
    let data = DatasetBase::from(rows);
    let iterations = u64::from(settings.iterations_max);
    for size in (1..=count.min(settings.components as usize)).rev() {
        let run = |tolerance: f64,
                   run_iterations: u64,
                   runs: u64|
         -> std::result::Result<GaussianMixtureModel<f64>, GmmError> {
            let rng = Xoshiro256Plus::seed_from_u64(settings.seed);
            let parameters = GaussianMixtureModel::<f64>::params_with_rng(size, rng)
                .reg_covariance(settings.reg_covar)
                .tolerance(tolerance)
                .max_n_iterations(run_iterations)
                .n_runs(runs);
            parameters.check()?.fit(&data)
        };
        let mut result = run(settings.tolerance, iterations, 1);
        let is_converged = !matches!(result, Err(GmmError::NotConverged(_)));
        if !is_converged {
            // Each run continues the previous one, and passes this tolerance in its second iteration.
            result = run(f64::MAX, 2, iterations.div_ceil(2));
        }
        if !matches!(result, Err(GmmError::EmptyCluster(_))) {
            return Some(Fitted {
                components: components(&result.ok()?)?,
                rows: count,
                is_converged,
            });
        }
    }
    None
}

/// The components of linfa's model, if they are finite.
fn components(model: &GaussianMixtureModel<f64>) -> Option<Vec<Component>> {
    let serialized: LinfaModel = serde_json::from_value(serde_json::to_value(model).ok()?).ok()?;
    let columns = model.means().ncols();
    let mut components = Vec::new();
    for (index, weight) in model.weights().iter().enumerate() {
        let upper = serialized.precisions_chol.index_axis(Axis(0), index);
        let row = |last: usize| {
            (0..=last)
                .map(|column| upper[[column, last]])
                .collect::<Vec<f64>>()
        };
        let component = Component {
            weight: *weight,
            mean: model.means().row(index).to_vec(),
            whitening: (0..columns).map(row).collect(),
        };
        component.check(columns).ok()?;
        components.push(component);
    }
    Some(components)
}
