//! The training report of a version trained by Covey, written alongside the model when training ends.

use std::collections::BTreeMap;

use covey_ml::quality::LabeledScores;
use covey_ml::report::{Calibration, ClassQuality, Importance, Report, Slice};
use covey_proto::v1;
use covey_proto::v1::model_report as wire;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::registry::ModelVersion;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// The name of the file among a version's artifacts.
pub const FILE: &str = "report.json";

/// The contents of the report file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ModelReport {
    /// The training inputs.
    pub trained_on: TrainedOn,
    /// The evaluation results.
    #[serde(flatten)]
    pub report: Report,
    /// Problems that make the results misleading.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The scores and labels of a binary classifier's test rows, which calibrate its estimated quality.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holdout_scores: Option<LabeledScores>,
    /// The first and last event time of the training set, in microseconds. Live labels from then do not calibrate the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub training_period: Option<(i64, i64)>,
}

/// The data and settings of a training run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrainedOn {
    /// The name and the version of the training set.
    pub dataset: (String, u64),
    /// The number of rows in the training set.
    pub rows: u64,
    /// The label column, if any.
    pub label: Option<String>,
    /// The input features, in order.
    pub features: Vec<String>,
    /// The algorithm name.
    pub algorithm: String,
    /// As submitted, or as chosen by the hyperparameter search.
    pub parameters: BTreeMap<String, f64>,
    /// The hyperparameters with string values.
    pub text_parameters: BTreeMap<String, String>,
    /// The random seed.
    pub seed: u64,
    /// The ID of the training job.
    pub job: String,
    /// The mean validation metrics of the chosen settings, if there was a search.
    pub search_metrics: BTreeMap<String, f64>,
}

/// The report of a version.
pub fn load<'a>(
    context: &'a Context,
    version: &'a ModelVersion,
) -> BoxFuture<'a, Result<v1::ModelReport, Failure>> {
    Box::pin(async move {
        let report = read(context, version).await?;
        let report = report.ok_or_else(|| missing_report_error(version))?;
        Ok(v1::ModelReport {
            model: version.model.clone(),
            version: version.number,
            ..report.into_wire()
        })
    })
}

/// The report file of a version, if it has one.
pub async fn read(context: &Context, version: &ModelVersion) -> Result<Option<ModelReport>, Failure> {
    let file = version
        .spec
        .artifacts
        .iter()
        .skip(1)
        .find(|file| file.name == FILE);
    let Some(file) = file else { return Ok(None) };
    let bytes = context.artifacts.load(file).await?;
    let report = serde_json::from_slice::<ModelReport>(&bytes);
    report
        .map(Some)
        .map_err(|error| Failure::internal("reading the report of a version", error))
}

/// The error for a version without a report.
fn missing_report_error(version: &ModelVersion) -> Failure {
    let (state, hint) = if version.spec.lineage.job.is_some() {
        (
            "without a report, because it was trained before reports were introduced",
            "retrain it with `covey train`; the version's job has the settings",
        )
    } else {
        (
            "without a report, because it was not trained here",
            "deploy it with --log-predictions, push labels, and run `covey drift performance DEPLOYMENT`",
        )
    };
    Failure::Rejected(Rejection::WrongState {
        kind: "model version".to_owned(),
        name: format!("{}@{}", version.model, version.number),
        state: state.to_owned(),
        hint: hint.to_owned(),
    })
}

impl ModelReport {
    fn into_wire(self) -> v1::ModelReport {
        let Report {
            rows,
            held_out,
            metrics,
            classes,
            calibration,
            importance,
            slices,
            curve,
        } = self.report;
        v1::ModelReport {
            model: String::new(),
            version: 0,
            trained_on: Some(self.trained_on.into_wire()),
            rows,
            held_out,
            metrics,
            classes: classes.into_iter().map(class_to_wire).collect(),
            calibration: calibration.into_iter().map(calibration_to_wire).collect(),
            importance: importance.into_iter().map(importance_to_wire).collect(),
            slices: slices.into_iter().map(slice_to_wire).collect(),
            learnt_losses: curve.learnt,
            held_out_losses: curve.held_out,
            warnings: self.warnings,
        }
    }
}

impl TrainedOn {
    fn into_wire(self) -> wire::TrainedOn {
        wire::TrainedOn {
            dataset: self.dataset.0,
            dataset_version: self.dataset.1,
            rows: self.rows,
            label: self.label.unwrap_or_default(),
            features: self.features,
            algorithm: self.algorithm,
            parameters: self.parameters,
            text_parameters: self.text_parameters,
            seed: self.seed,
            job: self.job,
            search_metrics: self.search_metrics,
        }
    }
}

fn class_to_wire(class: ClassQuality) -> wire::ClassQuality {
    wire::ClassQuality {
        name: class.name,
        rows: class.rows,
        precision: class.precision,
        recall: class.recall,
    }
}

fn calibration_to_wire(table: Calibration) -> wire::Calibration {
    let bins = table.bins.into_iter().map(|bin| wire::Bin {
        rows: bin.rows,
        predicted: bin.predicted,
        observed: bin.observed,
    });
    wire::Calibration {
        class: table.class.unwrap_or_default(),
        bins: bins.collect(),
    }
}

fn importance_to_wire(importance: Importance) -> wire::Importance {
    wire::Importance {
        feature: importance.feature,
        mean_amount: importance.mean_amount,
    }
}

fn slice_to_wire(slice: Slice) -> wire::Slice {
    wire::Slice {
        feature: slice.feature,
        value: slice.value,
        rows: slice.rows,
        metrics: slice.metrics,
    }
}
