//! Decides what to compute, from the request, the monitor and the model's task, and validates these settings.

use std::collections::BTreeMap;

use covey_ml::Output;
use covey_ml::quality::Metric;
use covey_proto::convert::InvalidField;
use covey_proto::v1;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::catalog::window::{WINDOW_MICROS_MAX, WINDOW_MICROS_MIN};
use covey_state::monitoring::quality::{QUALITY_METRICS_MAX, QualitySettings};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::labels::{ClassIndex, DefaultLabel, LabelRule, class_label};
use covey_state::serving::retrieval::REQUEST_ID_COLUMN;
use covey_state::time_span::{DAY, format_time_span};

use crate::model_task::ModelTask;
use crate::{monitor_of, window_micros_of};

/// The maximum number of classes for which precision and recall are reported by default.
const DEFAULT_CLASSES_MAX: usize = 50;
/// The cutoff of the default NDCG.
const NDCG_CUTOFF: u32 = 10;

/// Why a multiclass log loss is unavailable.
const NO_PROBABILITIES: &str = "the prediction log has the predicted class, but not the class probabilities";
/// Why NDCG is unavailable.
const NO_QUERY: &str = "it needs a query column: set `quality.query` in the monitor";

/// What one request computes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) deployment: String,
    pub(super) window_micros: i64,
    /// The time at which `rule` was evaluated.
    pub(super) now: Timestamp,
    pub(super) rule: LabelRule,
    /// The columns to segment by.
    pub(super) segments: Vec<String>,
    pub(super) query: Option<String>,
    /// The other names of those columns that were renamed.
    pub(super) other_names: BTreeMap<String, String>,
    /// Whether metrics are also estimated without labels.
    pub(super) estimates: bool,
    metrics: Vec<Metric>,
    /// Whether the task's default metrics precede `metrics`.
    has_defaults: bool,
}

impl Plan {
    /// Combines a request with the deployment's label policy and monitor.
    pub(super) fn new(
        context: &Context,
        deployment: &str,
        request: &v1::QualityQuery,
    ) -> Result<Self, Failure> {
        let catalog = context.control.current();
        let now = context.clock.now();
        let monitor = monitor_of(&catalog, deployment);
        let settings = monitor
            .and_then(|monitor| monitor.quality.clone())
            .unwrap_or_default();
        let record = catalog.deployments.get(deployment);
        let window_micros = match request.window_micros {
            0 => window_micros_of(&catalog, deployment),
            WINDOW_MICROS_MIN..=WINDOW_MICROS_MAX => request.window_micros,
            other => {
                let other = format_time_span(other);
                let longest = format_time_span(WINDOW_MICROS_MAX);
                let reason = format!("{other} is not a window from 1m to {longest}");
                return Err(Failure::invalid("quality.window_micros", reason));
            }
        };
        let has_defaults = request.metrics.is_empty();
        let segments = match request.segment.as_str() {
            "" => monitor
                .map(|monitor| monitor.segments.clone())
                .unwrap_or_default(),
            column => vec![column.to_owned()],
        };
        let query = query_column(&catalog, deployment, request);
        Ok(Self {
            deployment: deployment.to_owned(),
            window_micros,
            now,
            rule: LabelRule::new(record.and_then(|record| record.spec.labels.as_ref()), now),
            other_names: segments
                .iter()
                .chain(&query)
                .filter_map(|it| Some((it.clone(), catalog.other_name(deployment, it)?)))
                .collect(),
            segments,
            query,
            estimates: request.estimate,
            metrics: if has_defaults {
                // An invalid stored name must not hide the other metrics; `ineffective_quality_settings` reports it.
                settings
                    .metrics
                    .iter()
                    .filter_map(|name| name.parse().ok())
                    .collect()
            } else {
                parse(&request.metrics)?
            },
            has_defaults,
        })
    }

    /// A plan that only reads the labels of whole days, from the same log and at the same time.
    pub(super) fn daily(&self) -> Self {
        Self {
            deployment: self.deployment.clone(),
            window_micros: DAY,
            now: self.now,
            rule: self.rule.clone(),
            segments: Vec::new(),
            query: None,
            other_names: BTreeMap::new(),
            estimates: false,
            metrics: Vec::new(),
            has_defaults: false,
        }
    }

    /// Everything that results depend on, apart from the log and the time.
    pub(super) fn cache_key(&self) -> String {
        let columns = (&self.segments, &self.query, &self.other_names);
        let metrics = (&self.metrics, self.has_defaults, self.estimates);
        let deployment = &self.deployment;
        let window = self.window_micros;
        let policy = &self.rule.policy;
        format!("{:?}", (deployment, window, policy, columns, metrics))
    }

    /// Whether every prediction in the window that starts at `start` is mature.
    pub(super) fn is_mature(&self, start: Timestamp) -> bool {
        self.rule.is_mature(start.plus_micros(self.window_micros - 1))
    }

    /// The name of the task that a model is evaluated for.
    pub(super) fn task_name(&self, task: &ModelTask) -> &'static str {
        match task.output {
            Output::Probability => "binary",
            Output::Class => "multiclass",
            Output::Number if self.is_ranking(task) => "ranking",
            Output::Number => "regression",
            Output::Cluster => "clustering",
            Output::Anomaly => "anomaly",
        }
    }

    /// The metrics to report for a model.
    pub(super) fn metrics(&self, task: &ModelTask) -> Vec<Metric> {
        let mut metrics = if self.has_defaults { self.defaults(task) } else { Vec::new() };
        for metric in &self.metrics {
            if !metrics.contains(metric) {
                metrics.push(metric.clone());
            }
        }
        metrics
    }

    fn defaults(&self, task: &ModelTask) -> Vec<Metric> {
        let ndcg = Metric::Ndcg(Some(NDCG_CUTOFF));
        if self.is_ranking(task) {
            return vec![ndcg];
        }
        let mut metrics = Metric::defaults(task.output);
        metrics.extend(task.quantile.map(Metric::Pinball));
        if self.query.is_some() && ndcg.fits(task.output) {
            metrics.push(ndcg);
        }
        if task.output == Output::Class && task.classes.len() <= DEFAULT_CLASSES_MAX {
            for class in &task.classes {
                metrics.push(Metric::ClassPrecision(class.clone()));
                metrics.push(Metric::ClassRecall(class.clone()));
            }
        }
        metrics
    }

    /// An imported model does not record its objective, so a query column marks it as a ranker.
    fn is_ranking(&self, task: &ModelTask) -> bool {
        task.output == Output::Number && (task.is_ranking || self.query.is_some())
    }
}

/// Why a metric can never be computed from the log of this model, if that is so.
pub(super) fn unavailable(metric: &Metric, task: &ModelTask, query: Option<&String>) -> Option<String> {
    if let Err(error) = metric.check_model(task.output, &task.classes) {
        return Some(error.to_string());
    }
    if metric.needs_probabilities(task.output) {
        return Some(NO_PROBABILITIES.to_owned());
    }
    (metric.needs_queries() && query.is_none()).then(|| NO_QUERY.to_owned())
}

/// Rejects unknown metric names in a monitor's settings.
pub fn check_quality_settings(monitor: &v1::Monitor) -> Result<(), InvalidField> {
    let settings = monitor.quality.as_ref();
    settings.map_or(Ok(()), |settings| parse(&settings.metrics).map(drop))
}

/// The column that groups a deployment's predictions for NDCG: the request's, or else the monitor's or the default.
pub fn query_column(catalog: &ControlState, deployment: &str, request: &v1::QualityQuery) -> Option<String> {
    if !request.query.is_empty() {
        return Some(request.query.clone());
    }
    monitor_of(catalog, deployment)
        .and_then(|monitor| monitor.quality.as_ref()?.query.clone())
        .or_else(|| default_query(&catalog.deployments.get(deployment)?.spec))
}

/// The query column of a deployment whose monitor sets none: each recommendation is a query.
fn default_query(deployment: &Deployment) -> Option<String> {
    deployment
        .retrieval
        .as_ref()
        .map(|_| REQUEST_ID_COLUMN.to_owned())
}

/// The label policy and quality settings that cannot take effect, each as its field and the reason. Fields that start with
/// `labels` are the deployment's, and the others its monitor's. `task` and `columns` describe the served version and its logged
/// join keys and features, if they are known.
pub fn ineffective_quality_settings(
    deployment: &Deployment,
    settings: Option<&QualitySettings>,
    task: Option<&ModelTask>,
    columns: Option<&[String]>,
) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    let default = deployment
        .labels
        .as_ref()
        .and_then(|policy| policy.default.as_ref());
    if let (Some(default), Some(task)) = (default, task) {
        found.extend(invalid_default(default, task).map(|reason| ("labels.default", reason)));
    }
    let Some(settings) = settings else { return found };
    if !deployment.log_predictions {
        let reason = format!("deployment `{}` does not set `log_predictions`", deployment.name);
        found.push(("quality", reason));
    }
    let default = default_query(deployment);
    if let Some(query) = &settings.query {
        if default.as_ref() != Some(query) && columns.is_some_and(|columns| !columns.contains(query)) {
            let reason = format!("`{query}` is not logged: add it to the request features of the service");
            found.push(("quality.query", reason));
        }
        if task.is_some_and(|task| !Metric::Ndcg(None).fits(task.output)) {
            found.push((
                "quality.query",
                "the model predicts no score to rank by".to_owned(),
            ));
        }
    }
    for name in &settings.metrics {
        let reason = match name.parse::<Metric>() {
            Ok(metric) => {
                task.and_then(|task| unavailable(&metric, task, settings.query.as_ref().or(default.as_ref())))
            }
            Err(error) => Some(error.to_string()),
        };
        found.extend(reason.map(|reason| ("quality.metrics", format!("`{name}` is not reported: {reason}"))));
    }
    found
}

fn invalid_default(default: &DefaultLabel, task: &ModelTask) -> Option<String> {
    let is_classifier = matches!(task.output, Output::Probability | Output::Class);
    match default {
        DefaultLabel::Class(name) if class_label(name, &task.classes).is_none() => {
            Some(format!("`{name}` is not a class of the model"))
        }
        DefaultLabel::Number(number)
            if is_classifier && ClassIndex::new(&task.classes).get(*number).is_none() =>
        {
            Some(format!("{number} is not a class of the model"))
        }
        DefaultLabel::Class(_) | DefaultLabel::Number(_) => None,
    }
}

fn parse(names: &[String]) -> Result<Vec<Metric>, InvalidField> {
    if names.len() > QUALITY_METRICS_MAX {
        let reason = format!(
            "{} metrics are more than the limit of {QUALITY_METRICS_MAX}",
            names.len()
        );
        return Err(InvalidField::new("quality.metrics", reason));
    }
    let parsed: Result<Vec<Metric>, _> = names.iter().map(|name| name.parse::<Metric>()).collect();
    parsed.map_err(|error| InvalidField::new("quality.metrics", error.to_string()))
}

#[cfg(test)]
pub(super) mod tests {
    use covey_state::serving::deployment::Target;
    use covey_state::serving::labels::LabelPolicy;

    use super::*;

    /// Daily windows with the default metrics.
    pub(in crate::quality) fn plan() -> Plan {
        Plan {
            other_names: BTreeMap::new(),
            deployment: "live".to_owned(),
            window_micros: DAY,
            now: Timestamp::default(),
            rule: LabelRule::NONE,
            segments: Vec::new(),
            query: None,
            estimates: false,
            metrics: Vec::new(),
            has_defaults: true,
        }
    }

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn default_metrics_follow_the_task() {
        let names = |plan: &Plan, task: &ModelTask| -> Vec<String> {
            plan.metrics(task).iter().map(Metric::to_string).collect()
        };
        let quantile = ModelTask {
            quantile: Some(0.9),
            ..ModelTask::plain(Output::Number)
        };
        assert_eq!(
            names(&plan(), &quantile),
            ["mae", "rmse", "r2", "bias", "pinball_at_0.9"]
        );
        let multiclass = ModelTask::classifier(strings(&["a", "b", "c"]));
        assert_eq!(
            names(&plan(), &multiclass)[..4],
            ["accuracy", "macro_f1", "precision:a", "recall:a"]
        );
        let ranking = Plan {
            query: Some("search".to_owned()),
            metrics: vec![Metric::Mae, Metric::Ndcg(Some(10))],
            ..plan()
        };
        assert_eq!(
            names(&ranking, &ModelTask::plain(Output::Number)),
            ["ndcg_at_10", "mae"]
        );
    }

    #[test]
    fn settings_without_an_effect_are_listed() {
        let deployment = Deployment {
            name: "live".to_owned(),
            model: "m".to_owned(),
            target: Target::Version(1),
            replicas: 1,
            queue_limit: 1,
            log_predictions: true,
            log_retention_micros: None,
            max_staleness_micros: None,
            max_input_lag_micros: None,
            rules_service: None,
            log_sample: None,
            outputs: Vec::new(),
            ensemble: None,
            retrieval: None,
            rollout: None,
            scaling: None,
            labels: Some(LabelPolicy {
                maturity_micros: DAY,
                default: Some(DefaultLabel::Class("d".to_owned())),
            }),
        };
        let settings = QualitySettings {
            metrics: strings(&["recall:a", "recall:d", "mae", "log_loss"]),
            query: Some("search".to_owned()),
        };
        let task = ModelTask::classifier(strings(&["a", "b", "c"]));
        let columns = strings(&["size"]);
        let found = ineffective_quality_settings(&deployment, Some(&settings), Some(&task), Some(&columns));
        let fields: Vec<&str> = found.iter().map(|(field, _)| *field).collect();
        assert_eq!(fields[..3], ["labels.default", "quality.query", "quality.query"]);
        assert_eq!(fields[3..], ["quality.metrics"; 3]);
        assert!(found[3].1.starts_with("`recall:d`"), "{found:?}");
        assert!(ineffective_quality_settings(&deployment, Some(&settings), None, None).is_empty());
    }
}
