//! Checks that a deployment's declared quality limits can be evaluated.

use std::sync::Arc;

use covey_drift::ModelTask;
use covey_ml::Output;
use covey_ml::quality::Metric;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::serving::deployment::{Deployment, PREDICTION_LOG_RETENTION_MICROS};
use covey_state::serving::rollout::PPM_SCALE;
use covey_state::time_span::DAY;
use covey_state::{ClusterFeature, ClusterVersion};

use crate::request::pinned::resolve;

/// Why no quality limit can be evaluated without a prediction log.
pub(super) const NOT_LOGGED: &str = "labels are joined to logged predictions only; set `log_predictions`";

/// A model's kind of output and its class names.
pub(super) type ModelKind<'a> = (Output, &'a [String]);

/// One warning for each reason why a quality limit can never fail or never pass. `model` has the output and
/// class names of the deployment's model, if they are known.
pub fn ineffective_limits(
    spec: &Deployment,
    model: Option<(Output, &[String])>,
    version: ClusterVersion,
) -> Vec<String> {
    let Some(plan) = spec.rollout.as_ref().filter(|plan| plan.limits.needs_labels()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for (name, tolerance) in plan.limits.tolerances() {
        if let Err(cause) = parse_metric(name, model) {
            warnings.push(format!(
                "the rollout limit on `{name}` cannot be evaluated: {cause}"
            ));
        } else if let Some(reason) = never_fails(name, tolerance) {
            warnings.push(reason);
        } else if tolerance == 0 {
            warnings.push(format!(
                "the rollout limit on `{name}` is 0, so an equally good version never passes; tolerate a small loss"
            ));
        }
    }
    let retention = spec
        .log_retention_micros
        .unwrap_or(PREDICTION_LOG_RETENTION_MICROS);
    let maturity = spec.labels.as_ref().map_or(0, |policy| policy.maturity_micros);
    let mature_micros = retention.saturating_sub(maturity);
    let days = i64::from(plan.limits.days_min.unwrap_or(0));
    let causes = [
        (!spec.log_predictions, NOT_LOGGED),
        (
            mature_micros <= 0,
            "predictions expire before their labels are mature; raise `log_retention`",
        ),
        (
            (1..=(days - 1).saturating_mul(DAY)).contains(&mature_micros),
            "predictions expire before mature labels cover `days_min`; raise `log_retention`",
        ),
        (
            version.lacks(ClusterFeature::Comparisons) && plan.steps.iter().any(|step| !step.is_split()),
            "shadow and blue/green steps need cluster version 3 for them; run `covey upgrade finalize`",
        ),
    ];
    for (_, cause) in causes.into_iter().filter(|(applies, _)| *applies) {
        warnings.push(format!(
            "the rollout's quality limits cannot be evaluated: {cause}"
        ));
    }
    warnings
}

/// [`ineffective_limits`] for the deployment's target version in this cluster.
pub async fn limit_warnings(context: &Context, caller: &Caller, spec: &Deployment) -> Vec<String> {
    if !spec
        .rollout
        .as_ref()
        .is_some_and(|plan| plan.limits.needs_labels())
    {
        return Vec::new();
    }
    let task = target_task(context, caller, spec).await;
    let model = task.as_ref().map(|task| (task.output, task.classes.as_slice()));
    ineffective_limits(spec, model, context.control.current().version())
}

/// Rejects a metric in `limits.quality` that is unknown, does not fit the target version, or has a limit that cannot fail.
pub(crate) async fn check_limits(
    context: &Context,
    caller: &Caller,
    spec: &Deployment,
) -> Result<(), Failure> {
    let Some(plan) = spec
        .rollout
        .as_ref()
        .filter(|plan| !plan.limits.quality.is_empty())
    else {
        return Ok(());
    };
    let task = target_task(context, caller, spec).await;
    let model = task.as_ref().map(|task| (task.output, task.classes.as_slice()));
    for (name, tolerance) in &plan.limits.quality {
        if let Some(reason) = parse_metric(name, model)
            .err()
            .or_else(|| never_fails(name, *tolerance))
        {
            return Err(Failure::invalid("rollout.limits.quality", reason));
        }
    }
    Ok(())
}

/// Why no version can exceed a limit, if that is so. `tolerance` is in millionths.
fn never_fails(name: &str, tolerance: u64) -> Option<String> {
    let (lowest, highest) = name.parse::<Metric>().ok()?.range();
    let tolerance = tolerance as f64 / f64::from(PPM_SCALE);
    (tolerance >= highest - lowest).then(|| {
        format!(
            "the rollout limit of {tolerance} on `{name}` never fails, because the metric is between {lowest} and {highest}; \
             use a smaller loss, such as 0.02"
        )
    })
}

/// The metric with this name, or why a rollout of this model cannot compare it.
pub(super) fn parse_metric(name: &str, model: Option<ModelKind<'_>>) -> Result<Metric, String> {
    let metric = name.parse::<Metric>().map_err(|error| error.to_string())?;
    let Some((output, classes)) = model else {
        return Ok(metric);
    };
    metric
        .check_model(output, classes)
        .map_err(|error| error.to_string())?;
    if metric.needs_probabilities(output) {
        return Err(format!(
            "`{name}` needs all class probabilities, but a rollout records only the predicted class; use accuracy or macro_f1"
        ));
    }
    Ok(metric)
}

/// `None` if the version does not exist yet or cannot be read. Each rollout checks its own version again.
async fn target_task(context: &Context, caller: &Caller, spec: &Deployment) -> Option<Arc<ModelTask>> {
    let version = resolve(context, caller, &spec.primary()).await.ok()?;
    covey_drift::model_task(context, caller, &version).await.ok()?
}

#[cfg(test)]
mod tests {
    use covey_proto::v1;
    use covey_state::serving::rollout::Rollout;

    use super::*;
    use crate::replicas::replica_table::tests::live;

    fn warnings(auc_loss: f64, output: Output, version: ClusterVersion) -> Vec<String> {
        let shadow = v1::Rollout {
            steps: vec![v1::rollout::Step::default()],
            limits: Some(v1::rollout::Limits {
                auc_loss: Some(auc_loss),
                ..v1::rollout::Limits::default()
            }),
            by: Vec::new(),
        };
        let spec = Deployment {
            rollout: Some(Rollout::try_from(shadow).unwrap()),
            log_predictions: true,
            ..live()
        };
        ineffective_limits(&spec, Some((output, [].as_slice())), version)
    }

    #[test]
    fn each_limit_that_cannot_pass_has_one_warning() {
        assert!(warnings(0.02, Output::Probability, ClusterVersion::V3).is_empty());
        for (found, expected) in [
            (
                warnings(1.0, Output::Probability, ClusterVersion::V3),
                "never fails",
            ),
            (warnings(0.02, Output::Class, ClusterVersion::V3), "multiclass"),
            (
                warnings(0.0, Output::Probability, ClusterVersion::V3),
                "never passes",
            ),
            (
                warnings(0.02, Output::Probability, ClusterVersion::V2),
                "upgrade finalize",
            ),
        ] {
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
    }

    #[test]
    fn multiclass_log_loss_and_unknown_classes_are_rejected() {
        let classes = ["a", "b", "c"].map(str::to_owned);
        let parse = |name| parse_metric(name, Some((Output::Class, classes.as_slice())));
        assert_eq!(parse("recall:b"), Ok(Metric::ClassRecall("b".to_owned())));
        assert!(parse("recall:d").unwrap_err().contains("no such class"));
        assert!(parse("log_loss").unwrap_err().contains("class probabilities"));
    }
}
