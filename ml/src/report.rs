//! A model's evaluation report: metrics, worst-performing slices and feature importance.
//!
//! It uses the held-out rows, or the training rows if there are none, and records which.
//!
//! Invariant: like the model, it depends only on the partitions and their order.

pub mod sums;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::evaluation::EvaluationSums;
use crate::evaluation::classes::ClassRows;
use crate::metrics::calibration::CalibrationBin;
use crate::model::Artifact;
use crate::profile::{FeatureShape, ReferenceProfile};
use crate::training::curve::Curve;
use sums::{Bin, ReportSums, SliceSums};

/// Slices with fewer rows are too noisy and are omitted.
pub const SLICE_ROWS_MIN: u64 = 30;
/// Number of worst slices to report.
pub const SLICES_MAX: usize = 50;
/// Number of most frequent classes that get a calibration table.
pub const CALIBRATED_MAX: usize = 20;

/// Metrics that describe the fit, and apply whichever rows are evaluated.
const FIT_METRICS: [&str; 7] = [
    "components",
    "converged",
    "iterations",
    "sample_rows",
    "trees",
    "trimmed_rows",
    "validation_loss",
];

/// An evaluation report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Number of evaluation rows.
    pub rows: u64,
    /// Whether they were held out. If not, the model was trained on them.
    pub held_out: bool,
    /// Metrics on these rows, plus the training metrics.
    pub metrics: BTreeMap<String, f64>,
    /// Per-class metrics, or cluster sizes for clustering.
    pub classes: Vec<ClassQuality>,
    /// Predicted versus observed rates or values.
    pub calibration: Vec<Calibration>,
    /// Feature importance in descending order. Empty if the model cannot be explained.
    pub importance: Vec<Importance>,
    /// Metrics by feature value, worst first.
    pub slices: Vec<Slice>,
    /// The learning curve.
    pub curve: Curve,
}

/// The metrics of one class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClassQuality {
    /// The class name or index.
    pub name: String,
    /// Number of rows with this label.
    pub rows: u64,
    /// The fraction of predictions of this class that are correct.
    pub precision: Option<f64>,
    /// The fraction of this class's rows that are predicted correctly.
    pub recall: Option<f64>,
}

/// A table of predicted versus observed values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Calibration {
    /// The class whose probability this is; `None` for regression.
    pub class: Option<String>,
    /// Non-empty bins in ascending order of prediction.
    pub bins: Vec<CalibrationBin>,
}

/// The importance of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Importance {
    pub feature: String,
    /// The mean absolute SHAP value over all margins.
    pub mean_amount: f64,
}

/// The rows in which a feature has a given value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Slice {
    pub feature: String,
    /// The value; `None` for rows without one.
    pub value: Option<String>,
    pub rows: u64,
    /// Metrics on these rows.
    pub metrics: BTreeMap<String, f64>,
}

impl Report {
    /// Builds the report from the merged sums of all partitions. If the model has no class names, uses `names`, or else the class
    /// indices.
    pub fn new(
        (artifact, profile): (&Artifact, &ReferenceProfile),
        sums: &ReportSums,
        names: &[String],
        curve: &Curve,
    ) -> Report {
        let names = match artifact.algorithm.classes() {
            [] => names,
            known => known,
        };
        let mut metrics = artifact.metrics.clone();
        let is_ranked = metrics.contains_key("ndcg");
        let mut measured = sums.evaluation.metrics();
        measured.extend(sums.evaluation.class_metrics(names));
        if is_ranked {
            // Error metrics do not apply to ranking.
            measured.retain(|name, _| name == "rows");
        }
        if sums.held_out {
            // An in-sample value must not stand in for a metric that is undefined on the held-out rows.
            metrics.retain(|name, _| FIT_METRICS.contains(&name.as_str()));
            if is_ranked && let Some(loss) = artifact.metrics.get("validation_loss") {
                metrics.insert("ndcg".to_owned(), 1.0 - loss);
            }
        }
        metrics.extend(measured);
        Report {
            rows: sums.rows,
            held_out: sums.held_out,
            metrics,
            classes: classes(&sums.evaluation, names),
            calibration: if is_ranked { Vec::new() } else { calibration(sums, names) },
            importance: importance(artifact, sums),
            slices: if is_ranked { Vec::new() } else { slices(profile, sums) },
            curve: curve.clone(),
        }
    }

    /// Replaces the overall metrics with exact ones on all test rows, if there are any.
    pub fn set_test_metrics(&mut self, exact: BTreeMap<String, f64>) {
        if let Some(rows) = exact.get("rows") {
            self.rows = *rows as u64;
            // Per-class metrics have names such as `recall:fraud`.
            self.metrics
                .retain(|name, _| name.contains(':') || FIT_METRICS.contains(&name.as_str()));
            self.metrics.extend(exact);
        }
    }

    /// The canonical bytes: JSON, like those of a model.
    ///
    /// # Errors
    /// [`crate::Error::Artifact`] if a number cannot be serialized.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self).map_err(|error| crate::Error::Artifact {
            what: "report",
            reason: error.to_string(),
        })
    }
}

fn name(names: &[String], class: usize) -> String {
    names.get(class).cloned().unwrap_or_else(|| class.to_string())
}

fn classes(evaluation: &EvaluationSums, names: &[String]) -> Vec<ClassQuality> {
    if let EvaluationSums::Cluster(rows) = evaluation {
        let cluster = |(number, rows): (&u64, &u64)| ClassQuality {
            name: number.to_string(),
            rows: *rows,
            precision: None,
            recall: None,
        };
        return rows.iter().map(cluster).collect();
    }
    let quality = |(class, rows): (usize, &ClassRows)| ClassQuality {
        name: name(names, class),
        rows: rows.rows,
        precision: rows.precision(),
        recall: rows.recall(),
    };
    evaluation.classes().iter().enumerate().map(quality).collect()
}

fn calibration(sums: &ReportSums, names: &[String]) -> Vec<Calibration> {
    let unweighted = |bin: CalibrationBin| CalibrationBin {
        rows: sums.original_rows(bin.rows),
        ..bin
    };
    let table = |class: Option<String>, bins: &[Bin]| Calibration {
        class,
        bins: bins.iter().filter_map(Bin::mean).map(unweighted).collect(),
    };
    match sums.bins.as_slice() {
        [] => Vec::new(),
        // With two classes, one probability determines the other.
        [bins] if sums.evaluation.is_regression() => vec![table(None, bins)],
        [bins] => vec![table(Some(name(names, 1)), bins)],
        all => {
            let rows = sums.evaluation.classes();
            let mut frequent: Vec<usize> = (0..all.len()).collect();
            frequent.sort_by_key(|class| Reverse(rows.get(*class).map_or(0, |class| class.rows)));
            frequent.truncate(CALIBRATED_MAX);
            frequent.sort_unstable();
            let classes = frequent.into_iter();
            classes
                .map(|class| table(Some(name(names, class)), &all[class]))
                .collect()
        }
    }
}

fn importance(artifact: &Artifact, sums: &ReportSums) -> Vec<Importance> {
    let margins = sums.amounts.len() / artifact.features.len().max(1);
    let explained = (sums.explained as f64 * margins as f64).max(1.0);
    let amount = |(index, feature): (usize, &crate::FeatureSpec)| {
        let per_margin = sums.amounts.iter().skip(index).step_by(artifact.features.len());
        Importance {
            feature: feature.name.clone(),
            mean_amount: per_margin.sum::<f64>() / explained,
        }
    };
    if margins == 0 {
        return Vec::new();
    }
    let mut importance: Vec<Importance> = artifact.features.iter().enumerate().map(amount).collect();
    importance.sort_by(|one, other| other.mean_amount.total_cmp(&one.mean_amount));
    importance
}

/// The slices by descending mean loss.
fn slices(profile: &ReferenceProfile, sums: &ReportSums) -> Vec<Slice> {
    let mut slices = Vec::new();
    let rows_min = sums.slice_rows_min();
    for (feature, feature_slices) in profile.features.iter().zip(&sums.slices) {
        let FeatureShape::Categorical(shape) = &feature.shape else {
            continue;
        };
        let values = shape.categories.iter().map(|value| Some(value.clone()));
        for (value, sums) in values.chain([None]).zip(feature_slices) {
            if sums.rows >= rows_min {
                slices.push((sums.mean_loss(), feature.name.clone(), value, sums));
            }
        }
    }
    slices.sort_by(|one, other| {
        other
            .0
            .total_cmp(&one.0)
            .then_with(|| (&one.1, &one.2).cmp(&(&other.1, &other.2)))
    });
    slices.truncate(SLICES_MAX);
    let is_regression = sums.evaluation.is_regression();
    let slice = |(_, feature, value, slice): (f64, String, Option<String>, &SliceSums)| Slice {
        feature,
        value,
        rows: sums.original_rows(slice.rows),
        metrics: slice.metrics(is_regression),
    };
    slices.into_iter().map(slice).collect()
}
