//! MLflow's JSON representation of runs. Runs are serialized directly, without a JSON tree, because a search returns thousands.

use std::collections::BTreeMap;

use covey_state::Timestamp;
use covey_state::registry::tracking::{DatasetInput, Point, Run, RunContent, RunKind};
use serde::Serialize;

use super::location::artifact_uri;

/// Unix milliseconds, MLflow's timestamp format.
pub(super) const fn millis(at: Timestamp) -> i64 {
    at.micros() / 1_000
}

/// The stage of an experiment or a run.
pub(super) const fn lifecycle(is_deleted: bool) -> &'static str {
    if is_deleted { "deleted" } else { "active" }
}

/// A key-value pair.
#[derive(Debug, Serialize)]
pub(super) struct Pair<'r> {
    key: &'r str,
    value: &'r str,
}

/// Converts a map to a list of key-value pairs.
pub(super) fn pairs(map: &BTreeMap<String, String>) -> Vec<Pair<'_>> {
    map.iter().map(|(key, value)| Pair { key, value }).collect()
}

/// Run metadata.
#[derive(Debug, Serialize)]
pub(super) struct Info<'r> {
    run_id: &'r str,
    run_uuid: &'r str,
    run_name: &'r str,
    experiment_id: String,
    user_id: &'r str,
    status: &'static str,
    start_time: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_time: Option<i64>,
    artifact_uri: String,
    lifecycle_stage: &'static str,
}

impl<'r> From<&'r Run> for Info<'r> {
    fn from(run: &'r Run) -> Self {
        Self {
            run_id: &run.id,
            run_uuid: &run.id,
            run_name: &run.name,
            experiment_id: run.experiment.to_string(),
            user_id: &run.user,
            status: run.status.name(),
            start_time: millis(run.started_at),
            end_time: run.ended_at.map(millis),
            artifact_uri: artifact_uri(run),
            lifecycle_stage: lifecycle(run.deleted_at.is_some()),
        }
    }
}

/// A metric value.
#[derive(Debug, PartialEq, Serialize)]
#[serde(untagged)]
enum Value {
    Finite(f64),
    /// A non-finite value, which JSON cannot represent as a number.
    Other(&'static str),
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        match number {
            number if number.is_nan() => Self::Other("NaN"),
            f64::INFINITY => Self::Other("Infinity"),
            f64::NEG_INFINITY => Self::Other("-Infinity"),
            number => Self::Finite(number),
        }
    }
}

/// A metric point.
#[derive(Debug, Serialize)]
pub(super) struct MetricJson<'r> {
    key: &'r str,
    value: Value,
    timestamp: i64,
    step: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    run_id: Option<&'r str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    model_id: Option<&'r str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dataset_name: Option<&'r str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dataset_digest: Option<&'r str>,
}

/// Converts a metric point of this run or model.
pub(super) fn point<'r>(owner: &'r Run, point: &'r Point) -> MetricJson<'r> {
    let own = Some(owner.id.as_str());
    let other = point.other.as_deref();
    let (run_id, model_id) = match owner.kind {
        RunKind::Run => (own, other),
        RunKind::Model => (other, own),
    };
    let dataset = point.dataset.as_ref();
    MetricJson {
        key: &point.metric,
        value: point.value.get().into(),
        timestamp: millis(point.at),
        step: point.step,
        run_id,
        model_id,
        dataset_name: dataset.map(|dataset| dataset.name.as_str()),
        dataset_digest: dataset.map(|dataset| dataset.digest.as_str()),
    }
}

#[derive(Debug, Serialize)]
struct Data<'r> {
    metrics: Vec<MetricJson<'r>>,
    params: Vec<Pair<'r>>,
    tags: Vec<Pair<'r>>,
}

#[derive(Debug, Serialize)]
struct Dataset<'r> {
    name: &'r str,
    digest: &'r str,
    source_type: &'r str,
    source: &'r str,
    schema: &'r str,
    profile: &'r str,
}

#[derive(Debug, Serialize)]
struct Input<'r> {
    tags: Vec<Pair<'r>>,
    dataset: Dataset<'r>,
}

impl<'r> From<&'r DatasetInput> for Input<'r> {
    fn from(input: &'r DatasetInput) -> Self {
        Self {
            tags: pairs(&input.tags),
            dataset: Dataset {
                name: &input.name,
                digest: &input.digest,
                source_type: &input.source_type,
                source: &input.source,
                schema: &input.schema,
                profile: &input.profile,
            },
        }
    }
}

#[derive(Debug, Serialize)]
struct Model<'r> {
    model_id: &'r str,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Inputs<'r> {
    dataset_inputs: Vec<Input<'r>>,
    model_inputs: Vec<Model<'r>>,
}

#[derive(Debug, Serialize)]
struct Outputs<'r> {
    model_outputs: Vec<Model<'r>>,
}

/// A run with its data, inputs and outputs.
#[derive(Debug, Serialize)]
pub(super) struct RunJson<'r> {
    info: Info<'r>,
    data: Data<'r>,
    inputs: Inputs<'r>,
    outputs: Outputs<'r>,
}

impl<'r> From<&'r RunContent> for RunJson<'r> {
    fn from(content: &'r RunContent) -> Self {
        let model = |model_id, step| Model { model_id, step };
        let read = content.input_models.iter().map(|id| model(id, None));
        let written = content
            .output_models
            .iter()
            .map(|(id, step)| model(id, Some(*step)));
        Self {
            info: Info::from(&content.run),
            data: Data {
                metrics: content
                    .metrics
                    .iter()
                    .map(|last| point(&content.run, last))
                    .collect(),
                params: pairs(&content.params),
                tags: pairs(&content.tags),
            },
            inputs: Inputs {
                dataset_inputs: content.datasets.iter().map(Input::from).collect(),
                model_inputs: read.collect(),
            },
            outputs: Outputs {
                model_outputs: written.collect(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn non_finite_values_serialize_as_strings() {
        let all = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 0.1].map(Value::from);
        assert_eq!(json!(all), json!(["NaN", "Infinity", "-Infinity", 0.1]));
    }
}
