//! The live quality signals: each deployment's latest mature window with enough labels, and the estimate for its latest window.

use covey_ml::Output;
use covey_ml::quality::Metric;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::SignalGauge;
use covey_state::Timestamp;
use covey_state::monitoring::alerting::{AlertRule, AlertRuleState, AlertSignal, QualityCondition};
use covey_state::monitoring::quality::QualitySettings;
use covey_state::registry::VersionId;
use covey_state::serving::deployment::Target;

use super::{Observation, Readings, Scope, caller, served};

/// The minimum number of rows for a meaningful metric.
const ROWS_MIN: u64 = 100;

pub(super) async fn measure(context: &Context) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    for name in Scope(None).names(&catalog.deployments) {
        let windows = newest_windows(context, &name, &v1::QualityQuery::default()).await?;
        for window in latest(&windows, |_| true) {
            add_samples(&mut readings, &name, window);
        }
    }
    Ok(readings)
}

/// The deployments that violate a quality rule. A rule whose metric applies to none of its deployments reports that instead.
pub(crate) async fn violations(
    context: &Context,
    rule_state: &AlertRuleState,
) -> Result<Vec<Observation>, Failure> {
    let catalog = context.control.current();
    let rule = &rule_state.rule;
    let estimate = rule.watch == AlertSignal::EstimatedQuality;
    let auc = estimate.then(|| QualityCondition {
        metric: metric_name(rule).to_owned(),
        is_above: false,
    });
    let condition = rule.quality.clone().or(auc);
    let query = v1::QualityQuery {
        metrics: condition.iter().map(|it| it.metric.clone()).collect(),
        estimate,
        ..v1::QualityQuery::default()
    };
    let names = Scope(Some(rule)).names(&catalog.deployments);
    let mut found = Vec::new();
    let mut unfit = Vec::new();
    for name in &names {
        let windows = newest_windows(context, name, &query).await?;
        let subject = format!("deployment/{name}");
        let is_firing = rule_state
            .raised
            .get(&subject)
            .is_some_and(|alert| alert.ended.is_none());
        let checked = match &condition {
            Some(condition) => check_range(&windows)
                .unwrap_or_else(|| check_metric(&windows, condition, rule.limit, is_firing)),
            None => check_auc(&windows, rule.limit),
        };
        match checked {
            Check::Violated(window, description) => found.push(
                Observation::new(subject, 1.0, description)
                    .with("deployment", name)
                    .with("model", &window.model)
                    .with("version", window.version)
                    .with("window_start_micros", window.window_start_micros)
                    .with("metric", metric_name(rule)),
            ),
            Check::Undefined if windows.iter().any(|window| rows(window) >= ROWS_MIN) => {
                let uncalibrated = windows.iter().filter_map(basis).rfind(|it| it.source.is_empty());
                let uncalibrated = uncalibrated.map(|it| it.reason.clone());
                if let Some(reason) = ineffective(context, &caller(), rule, name)
                    .await?
                    .or(uncalibrated)
                {
                    let description = format!("the rule cannot be evaluated: {reason}");
                    unfit.push(Observation::new(subject, 1.0, description).with("deployment", name));
                }
            }
            Check::Undefined | Check::Passed => {}
        }
    }
    Ok(if unfit.len() == names.len() { unfit } else { found })
}

/// Why a rule's metric cannot be computed for a deployment, if that is so.
pub(crate) async fn ineffective(
    context: &Context,
    caller: &Caller,
    rule: &AlertRule,
    deployment: &str,
) -> Result<Option<String>, Failure> {
    let catalog = context.control.current();
    let Some(record) = catalog.deployments.get(deployment) else {
        return Ok(None);
    };
    let model = record.spec.model.clone();
    let number = match &record.spec.target {
        Target::Version(number) => Some(*number),
        Target::Alias(alias) => registry::alias(context, caller, &model, alias).await?,
    };
    let task = match number {
        Some(number) => covey_drift::model_task(context, caller, &VersionId { model, number }).await?,
        None => None,
    };
    if rule.watch == AlertSignal::EstimatedQuality
        && let Some(reason) = task.as_deref().and_then(covey_drift::not_estimable)
    {
        return Ok(Some(reason.to_owned()));
    }
    let monitor = catalog
        .monitors
        .values()
        .find(|monitor| monitor.deployment == deployment);
    let settings = QualitySettings {
        metrics: vec![metric_name(rule).to_owned()],
        query: monitor.and_then(|monitor| monitor.quality.as_ref()?.query.clone()),
    };
    let found =
        covey_drift::ineffective_quality_settings(&record.spec, Some(&settings), task.as_deref(), None);
    if let Some((_, reason)) = found
        .into_iter()
        .find(|(field, _)| ["quality", "quality.metrics"].contains(field))
    {
        return Ok(Some(reason));
    }
    let needs_classes = matches!(
        metric_name(rule).parse::<Metric>(),
        Ok(Metric::Auc | Metric::AveragePrecision | Metric::RecallAtTop(_))
    );
    let is_regression = task.is_some_and(|task| task.output == Output::Number);
    Ok((needs_classes && is_regression).then(|| {
        let metric = metric_name(rule);
        format!(
            "the model predicts a number, and `{metric}` needs labels of 0 and 1; set a `metric` such as rmse"
        )
    }))
}

/// The result of comparing a deployment's windows with a limit.
#[derive(Debug, PartialEq)]
enum Check<'a> {
    /// No window has enough labels and a value.
    Undefined,
    Passed,
    Violated(&'a v1::Performance, String),
}

fn metric_name(rule: &AlertRule) -> &str {
    rule.quality
        .as_ref()
        .map_or("auc", |condition| condition.metric.as_str())
}

/// The newest windows of the served versions.
async fn newest_windows(
    context: &Context,
    name: &str,
    query: &v1::QualityQuery,
) -> Result<Vec<v1::Performance>, Failure> {
    let newest = covey_drift::newest_performance(context, &caller(), name, Timestamp::MIN, query).await?;
    let mut windows = Vec::new();
    for window in newest {
        if served::version(context, name, &window.model, window.version)
            .await?
            .is_some()
        {
            windows.push(window);
        }
    }
    Ok(windows)
}

/// The versions in the latest window in which any has enough rows and is usable.
fn latest(
    windows: &[v1::Performance],
    is_usable: impl Fn(&v1::Performance) -> bool,
) -> Vec<&v1::Performance> {
    let mut usable: Vec<&v1::Performance> = windows
        .iter()
        .filter(|it| rows(it) >= ROWS_MIN && is_usable(it))
        .collect();
    let start = usable.iter().map(|window| window.window_start_micros).max();
    usable.retain(|window| Some(window.window_start_micros) == start);
    usable
}

fn add_samples(readings: &mut Readings, name: &str, window: &v1::Performance) {
    let model = window.model.as_str();
    let number = window.version.to_string();
    readings.sample(
        SignalGauge::QualityLabels,
        &[name, model, &number],
        window.labels as f64,
    );
    let metrics = window.quality.iter().flat_map(|summary| &summary.metrics);
    // The name of a per-class metric contains a value of the label, which may be PII.
    for metric in metrics.filter(|metric| !metric.name.contains(':')) {
        let Some(value) = metric.value else { continue };
        readings.sample(SignalGauge::Quality, &[name, model, &number, &metric.name], value);
        for (side, bound) in [("lower", metric.lower), ("upper", metric.upper)] {
            if let Some(bound) = bound {
                readings.sample(
                    SignalGauge::QualityBound,
                    &[name, model, &number, &metric.name, side],
                    bound,
                );
            }
        }
    }
}

/// Compares the point estimate of the AUC in the newest window with enough labels.
fn check_auc(windows: &[v1::Performance], auc_min: f64) -> Check<'_> {
    match latest(windows, |window| !window.auc.is_nan()).pop() {
        None => Check::Undefined,
        Some(window) if window.auc < auc_min => {
            let description = format!(
                "the AUC of version {} of model `{}` is {:.3}, less than {auc_min}",
                window.version, window.model, window.auc
            );
            Check::Violated(window, description)
        }
        Some(_) => Check::Passed,
    }
}

/// Reports a calibrated version whose latest scores have no estimate. Otherwise the most severe faults would raise no alert.
fn check_range(windows: &[v1::Performance]) -> Option<Check<'_>> {
    latest(windows, |_| true).into_iter().find_map(|window| {
        let basis = basis(window).filter(|it| !it.source.is_empty() && !it.reason.is_empty())?;
        let version = window.version;
        let model = &window.model;
        let reason = &basis.reason;
        let description = format!("version {version} of model `{model}` has no estimate: {reason}");
        Some(Check::Violated(window, description))
    })
}

/// Compares the first metric of each window. An alert fires once the whole confidence interval is beyond the limit, and resolves once
/// the estimate is within it, so that noise neither raises it nor makes it flap.
fn check_metric<'a>(
    windows: &'a [v1::Performance],
    condition: &QualityCondition,
    limit: f64,
    is_firing: bool,
) -> Check<'a> {
    let judged = latest(windows, |window| interval(window).is_some());
    let mut check = if judged.is_empty() { Check::Undefined } else { Check::Passed };
    for window in judged {
        let Some((value, lower, upper)) = interval(window) else {
            continue;
        };
        let (side, bound) = if condition.is_above { ("above", lower) } else { ("below", upper) };
        let is_beyond = |number: f64| {
            if condition.is_above { number > limit } else { number < limit }
        };
        if bound.is_some_and(is_beyond) || (is_firing && is_beyond(value)) {
            let name = &condition.metric;
            let version = window.version;
            let rows = rows(window);
            let (verb, unit) = basis(window).map_or(("is", "labels"), |_| ("is estimated at", "predictions"));
            let model = &window.model;
            let description = format!(
                "{name} of version {version} of model `{model}` {verb} {value:.4} on {rows} {unit}, {side} {limit}"
            );
            check = Check::Violated(window, description);
        }
    }
    check
}

/// The value and bounds of the first metric: the estimated ones if they were requested, and otherwise the measured ones.
fn interval(window: &v1::Performance) -> Option<(f64, Option<f64>, Option<f64>)> {
    let metric = window.quality.as_ref()?.metrics.first()?;
    Some(match &metric.estimate {
        Some(estimate) => (estimate.value?, estimate.lower, estimate.upper),
        None => (metric.value?, metric.lower, metric.upper),
    })
}

/// The rows behind [`interval`].
fn rows(window: &v1::Performance) -> u64 {
    let estimated = window.quality.as_ref().filter(|it| it.estimate_basis.is_some());
    estimated.map_or(window.labels, |summary| summary.predictions)
}

fn basis(window: &v1::Performance) -> Option<&v1::EstimateBasis> {
    window.quality.as_ref()?.estimate_basis.as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A window whose metric has a confidence interval of ±0.5.
    fn window(start: i64, labels: u64, value: f64) -> v1::Performance {
        let metric = |name: &str| v1::QualityMetric {
            name: name.to_owned(),
            value: Some(value),
            lower: Some(value - 0.5),
            upper: Some(value + 0.5),
            ..v1::QualityMetric::default()
        };
        v1::Performance {
            window_start_micros: start,
            labels,
            auc: value,
            quality: Some(v1::QualitySummary {
                metrics: vec![metric("rmse"), metric("recall:diabetes")],
                ..v1::QualitySummary::default()
            }),
            ..v1::Performance::default()
        }
    }

    #[test]
    fn auc_uses_the_newest_window_with_enough_labels() {
        let few = [window(1, 500, 0.7), window(2, 10, 0.2)];
        assert!(matches!(check_auc(&few, 0.8), Check::Violated(_, text) if text.contains("0.700")));
        assert_eq!(check_auc(&few, 0.6), Check::Passed);
        assert_eq!(check_auc(&[window(1, 10, 0.2)], 0.6), Check::Undefined);
        assert_eq!(check_auc(&[window(1, 500, f64::NAN)], 0.6), Check::Undefined);
    }

    #[test]
    fn metric_fires_on_its_interval_and_resolves_on_its_estimate() {
        for (is_above, value, is_firing, expected) in [
            (true, 2.4, false, false),
            (true, 2.6, false, true),
            (true, 2.4, true, true),
            (true, 1.9, true, false),
            (false, 1.6, false, false),
            (false, 1.4, false, true),
            (false, 2.6, true, false),
        ] {
            let metric = "rmse".to_owned();
            let windows = [window(1, 500, 9.0), window(2, 500, value), window(2, 500, 2.0)];
            let check = check_metric(&windows, &QualityCondition { metric, is_above }, 2.0, is_firing);
            assert_eq!(
                matches!(check, Check::Violated(..)),
                expected,
                "{is_above} {value} {is_firing}"
            );
        }
    }

    #[test]
    fn class_names_are_not_exported() {
        let mut readings = Readings::default();
        add_samples(&mut readings, "live", &window(1, 500, 2.0));
        let text = format!("{readings:?}");
        assert!(text.contains("rmse") && !text.contains("diabetes"), "{text}");
    }
}
