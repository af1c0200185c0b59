//! YAML definitions of datasets, training jobs, pipelines and deployments.

use std::collections::BTreeMap;

use covey_ml::quality::Metric;
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_proto::v1::spine;
use covey_state::TimeSpan;
use covey_state::Timestamp;
use covey_state::topology::schedule::Cron;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;
use super::grid::GridDefinition;
use super::program::RunDefinition;
use super::rollout::RolloutDefinition;
use super::scaling::Replicas;
use super::search::SearchDefinition;
use super::values::{self, ParameterValue};
use super::{LocalFiles, ensemble};

use crate::Kind;

/// A timestamp in RFC 3339, or a date, which means midnight UTC.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
struct TimestampField(Timestamp);

impl TryFrom<String> for TimestampField {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        values::parse_timestamp(&text).map(Self)
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SpineDefinition {
    view: Option<String>,
    deployment: Option<String>,
    timestamp: Option<String>,
    from: Option<TimestampField>,
    until: Option<TimestampField>,
    grid: Option<GridDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    keep_ties: bool,
    #[serde(default, deserialize_with = "empty_is_default")]
    recompute: bool,
    #[serde(default, deserialize_with = "empty_is_default")]
    at_arrival: bool,
    filter: Option<String>,
}

impl TryFrom<SpineDefinition> for spine::Kind {
    type Error = String;

    fn try_from(spine: SpineDefinition) -> Result<Self, String> {
        let from = spine.from.map(|at| at.0.micros());
        let until = spine.until.map(|at| at.0.micros());
        let missing = |field: &str| format!("missing field `{field}` of the spine");
        if spine.recompute && spine.deployment.is_none() {
            return Err("only a deployment spine has the field `recompute`".to_owned());
        }
        if spine.at_arrival && (spine.deployment.is_some() || spine.grid.is_some()) {
            return Err("only a view spine without `grid` has the field `at_arrival`".to_owned());
        }
        if spine.filter.is_some() && (spine.deployment.is_some() || spine.grid.is_some()) {
            return Err("only a view spine without `grid` has the field `filter`".to_owned());
        }
        if let Some(grid) = spine.grid {
            if spine.deployment.is_some() || spine.timestamp.is_some() || spine.keep_ties {
                return Err("a spine with `grid` has no `deployment`, `timestamp` or `keep_ties`".to_owned());
            }
            let view = spine.view.ok_or_else(|| missing("view"))?;
            let from = from.ok_or_else(|| missing("from"))?;
            let until = until.ok_or_else(|| missing("until"))?;
            return grid.spine(view, from, until).map(Self::Grid);
        }
        match (spine.view, spine.deployment) {
            (Some(view), None) => Ok(Self::View(spine::ViewSpine {
                keep_ties: spine.keep_ties,
                at_arrival: spine.at_arrival,
                filter: spine.filter.unwrap_or_default(),
                view,
                timestamp: spine.timestamp.unwrap_or_default(),
                from_micros: from.ok_or_else(|| missing("from"))?,
                until_micros: until.ok_or_else(|| missing("until"))?,
            })),
            (None, Some(_)) if spine.timestamp.is_some() => Err(
                "a deployment spine has no field `timestamp`: it uses features as they were served"
                    .to_owned(),
            ),
            (None, Some(_)) if spine.keep_ties => {
                Err("only a view spine has the field `keep_ties`".to_owned())
            }
            (None, Some(deployment)) => Ok(Self::Served(spine::ServedSpine {
                deployment,
                from_micros: from,
                until_micros: until,
                recompute: spine.recompute,
            })),
            (None, None) => Err(missing("view")),
            (Some(_), Some(_)) => {
                Err("only one of the fields `view` and `deployment` may be given".to_owned())
            }
        }
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SamplingDefinition {
    fraction: f64,
    #[serde(default, deserialize_with = "empty_is_default")]
    seed: u64,
}

/// `kind: Dataset`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DatasetDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    service: String,
    spine: SpineDefinition,
    label: Option<String>,
    negative_sampling: Option<SamplingDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    keep: Vec<String>,
}

impl TryFrom<DatasetDefinition> for v1::DatasetSpec {
    type Error = String;

    fn try_from(dataset: DatasetDefinition) -> Result<Self, String> {
        if let Some(SamplingDefinition { fraction, seed }) = dataset.negative_sampling {
            covey_state::jobs::dataset::NegativeSampling::new(fraction, seed)
                .map_err(|reason| format!("negative_sampling.fraction: {reason}"))?;
        }
        Ok(Self {
            name: dataset.name,
            service: dataset.service,
            spine: Some(v1::Spine {
                kind: Some(dataset.spine.try_into()?),
            }),
            label: dataset.label.unwrap_or_default(),
            keep: dataset.keep,
            negative_sampling: dataset.negative_sampling.map(|sampling| v1::NegativeSampling {
                fraction: sampling.fraction,
                seed: sampling.seed,
            }),
        })
    }
}

/// `kind: Training`. The job id makes applying the definition idempotent.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TrainingDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    /// The job's id.
    pub(super) id: String,
    dataset: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    dataset_version: u64,
    algorithm: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    parameters: BTreeMap<String, ParameterValue>,
    search: Option<SearchDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    seed: u64,
    #[serde(default, deserialize_with = "empty_is_default")]
    exclude: Vec<String>,
    model: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    alias: String,
}

impl From<TrainingDefinition> for v1::JobSpec {
    fn from(training: TrainingDefinition) -> Self {
        let (parameters, text_parameters) = values::split_parameters(training.parameters);
        Self {
            dataset: training.dataset,
            dataset_version: training.dataset_version,
            algorithm: training.algorithm,
            parameters,
            seed: training.seed,
            exclude: training.exclude,
            model: training.model,
            alias: training.alias,
            batch: None,
            text_parameters,
            search: training.search.map(v1::Search::from),
            run: None,
        }
    }
}

/// The metric by which the candidate is compared with the champion.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
struct GateMetric(String);

impl TryFrom<String> for GateMetric {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        name.parse::<Metric>().map_err(|error| error.to_string())?;
        Ok(Self(name))
    }
}

/// The schedule for automatic pipeline runs.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ScheduleDefinition {
    cron: String,
    #[serde(default = "utc")]
    time_zone: String,
}

fn utc() -> String {
    "UTC".to_owned()
}

impl TryFrom<ScheduleDefinition> for v1::pipeline::Schedule {
    type Error = String;

    fn try_from(schedule: ScheduleDefinition) -> Result<Self, String> {
        Cron::parse(&schedule.cron).map_err(|reason| format!("schedule.cron: {reason}"))?;
        Ok(Self {
            cron: schedule.cron,
            time_zone: schedule.time_zone,
        })
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GateDefinition {
    metric: GateMetric,
    #[serde(default, deserialize_with = "empty_is_default")]
    margin: f64,
    days_min: Option<u32>,
}

/// `kind: Pipeline`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PipelineDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    model: Option<String>,
    alias: Option<String>,
    dataset: Option<String>,
    lookback: Option<TimeSpan>,
    algorithm: Option<String>,
    run: Option<RunDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    parameters: BTreeMap<String, ParameterValue>,
    #[serde(default, deserialize_with = "empty_is_default")]
    seed: u64,
    #[serde(default, deserialize_with = "empty_is_default")]
    exclude: Vec<String>,
    holdout: Option<TimeSpan>,
    gate: Option<GateDefinition>,
    label_maturity: Option<TimeSpan>,
    cooldown: Option<TimeSpan>,
    schedule: Option<ScheduleDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    paused: bool,
    #[serde(default, deserialize_with = "empty_is_default")]
    skip_faults: bool,
    deployment: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    champion_features: bool,
    predict: Option<PredictDefinition>,
    replay: Option<ReplayDefinition>,
}

/// The `replay` field of a pipeline.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReplayDefinition {
    deployment: String,
    last: TimeSpan,
}

/// The `predict` field of a pipeline.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PredictDefinition {
    deployment: String,
    entities: Option<String>,
    grid: Option<String>,
    into: String,
}

impl PipelineDefinition {
    pub(super) fn resolve(self, local: &mut LocalFiles<'_>) -> Result<v1::Pipeline, String> {
        let required = [
            ("model", self.model.is_some()),
            ("alias", self.alias.is_some()),
            ("dataset", self.dataset.is_some()),
            ("holdout", self.holdout.is_some()),
            ("gate", self.gate.is_some()),
            ("cooldown", self.cooldown.is_some()),
        ];
        let is_retraining = self.predict.is_none() && self.replay.is_none();
        if let Some((field, _)) = required.iter().find(|(_, is_set)| is_retraining && !is_set) {
            return Err(format!("missing field `{field}`"));
        }
        if is_retraining && self.algorithm.is_some() == self.run.is_some() {
            return Err("one of the fields `algorithm` and `run` is needed".to_owned());
        }
        let (parameters, text_parameters) = values::split_parameters(self.parameters);
        Ok(v1::Pipeline {
            name: self.name,
            model: self.model.unwrap_or_default(),
            alias: self.alias.unwrap_or_default(),
            dataset: self.dataset.unwrap_or_default(),
            lookback_micros: self.lookback.map_or(0, TimeSpan::micros),
            algorithm: self.algorithm.unwrap_or_default(),
            run: self.run.map(|run| run.resolve(local)).transpose()?,
            parameters,
            seed: self.seed,
            exclude: self.exclude,
            holdout_micros: self.holdout.map_or(0, TimeSpan::micros),
            gate_margin: self.gate.as_ref().map_or(0.0, |gate| gate.margin),
            gate_days_min: self.gate.as_ref().and_then(|gate| gate.days_min).unwrap_or(0),
            gate_metric: self.gate.map(|gate| gate.metric.0).unwrap_or_default(),
            label_maturity_micros: self.label_maturity.map_or(0, TimeSpan::micros),
            cooldown_micros: self.cooldown.map_or(0, TimeSpan::micros),
            paused: self.paused,
            skip_faults: self.skip_faults,
            deployment: self.deployment.unwrap_or_default(),
            champion_features: self.champion_features,
            predict: self.predict.map(|predict| v1::pipeline::Predict {
                deployment: predict.deployment,
                entities: predict.entities.unwrap_or_default(),
                grid: predict.grid.unwrap_or_default(),
                into: predict.into,
            }),
            replay: self.replay.map(|replay| v1::pipeline::Replay {
                deployment: replay.deployment,
                last_micros: replay.last.micros(),
            }),
            text_parameters,
            schedule: self.schedule.map(v1::pipeline::Schedule::try_from).transpose()?,
        })
    }
}

/// `kind: Deployment`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeploymentDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    model: String,
    alias: Option<String>,
    version: Option<u64>,
    replicas: Option<Replicas>,
    queue_limit: Option<u32>,
    #[serde(default, deserialize_with = "empty_is_default")]
    log_predictions: bool,
    log_retention: Option<TimeSpan>,
    log_sample: Option<f64>,
    max_staleness: Option<TimeSpan>,
    max_input_lag: Option<TimeSpan>,
    labels: Option<super::labels::LabelsDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    outputs: Vec<super::outputs::OutputDefinition>,
    rules_service: Option<String>,
    rules_revision: Option<u64>,
    service: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    steps: Vec<ensemble::StepDefinition>,
    switch: Option<ensemble::SwitchDefinition>,
    average: Option<ensemble::AverageDefinition>,
    fallback: Option<ensemble::FallbackDefinition>,
    rollout: Option<RolloutDefinition>,
    retrieval: Option<super::retrieval::RetrievalDefinition>,
}

impl TryFrom<DeploymentDefinition> for v1::DeploymentSpec {
    type Error = String;

    fn try_from(deployment: DeploymentDefinition) -> Result<Self, String> {
        let target = match (deployment.alias, deployment.version) {
            (Some(alias), None) => Target::Alias(alias),
            (None, Some(version)) => Target::Version(version),
            (None, None) => return Err("one of the fields `alias` and `version` is needed".to_owned()),
            (Some(_), Some(_)) => {
                return Err("only one of the fields `alias` and `version` may be given".to_owned());
            }
        };
        let (replicas, scaling) = match deployment.replicas {
            None => (1, None),
            Some(Replicas::Fixed(replicas)) => (replicas, None),
            Some(Replicas::Following(scaling)) => (1, Some(scaling.try_into()?)),
        };
        let members = ensemble::EnsembleFields {
            service: deployment.service,
            steps: deployment.steps,
            switch: deployment.switch,
            average: deployment.average,
            fallback: deployment.fallback,
        };
        Ok(Self {
            name: deployment.name,
            model: deployment.model,
            target: Some(target),
            replicas,
            queue_limit: deployment.queue_limit.unwrap_or(1024),
            log_predictions: deployment.log_predictions,
            log_retention_micros: deployment.log_retention.map(TimeSpan::micros),
            log_sample: deployment.log_sample,
            max_staleness_micros: deployment.max_staleness.map(TimeSpan::micros),
            max_input_lag_micros: deployment.max_input_lag.map(TimeSpan::micros),
            labels: deployment.labels.map(v1::LabelPolicy::try_from).transpose()?,
            outputs: super::outputs::to_wire(deployment.outputs)?,
            rules_service: deployment.rules_service.unwrap_or_default(),
            rules_revision: deployment.rules_revision.unwrap_or(0),
            ensemble: members.into_wire()?,
            retrieval: deployment.retrieval.map(v1::Retrieval::try_from).transpose()?,
            rollout: deployment.rollout.map(v1::Rollout::try_from).transpose()?,
            scaling,
        })
    }
}
