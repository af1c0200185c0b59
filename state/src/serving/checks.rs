//! Validates the declaration of a deployment.

mod ensemble;
mod outputs;
mod retrieval;
mod rollout;
mod scaling;

use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_finite, check_name, check_object_name, check_text, ensure};
use crate::machine::version::ClusterVersion;
use crate::serving::deployment::{Deployment, PREDICTION_LOG_RETENTION_MICROS, Target};
use crate::serving::labels::{DefaultLabel, LabelPolicy};
use crate::time_span::{DAY, HOUR, format_time_span};

/// Maximum number of replicas per deployment.
pub const REPLICAS_MAX: u32 = 64;
/// Maximum number of queued requests per replica.
pub const QUEUE_LIMIT_MAX: u32 = 1_000_000;
/// Maximum prediction log retention, in microseconds.
const RETENTION_MICROS_MAX: i64 = 36_500 * DAY;

/// Validates a declaration in isolation. Only the models' own groups can check that they exist and are compatible.
pub fn check_deployment(spec: &Deployment) -> Result<(), Rejection> {
    check_deployment_at(spec, ClusterVersion::CURRENT)
}

/// Like [`check_deployment`], with the rules of cluster version `version`.
pub fn check_deployment_at(spec: &Deployment, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "name", &spec.name)?;
    check_object_name(version, "model", &spec.model)?;
    check_target("target", &spec.target)?;
    ensure((1..=REPLICAS_MAX).contains(&spec.replicas), "replicas", || {
        format!("{} is not a number from 1 to {REPLICAS_MAX}", spec.replicas)
    })?;
    if let Some(share) = spec.log_sample {
        ensure(share > 0.0 && share <= 1.0, "log_sample", || {
            format!("{share} is not above 0 and at most 1")
        })?;
    }
    if let Some(retention) = spec.log_retention_micros {
        check_retention("log_retention_micros", retention)?;
    }
    if let Some(micros) = spec.max_input_lag_micros {
        let least = crate::serving::deployment::MAX_INPUT_LAG_MICROS_MIN;
        ensure(micros >= least, "max_input_lag", || {
            format!("{} ms is less than 5s", micros / 1_000)
        })?;
    }
    if let Some(micros) = spec.max_staleness_micros {
        let least = crate::serving::deployment::MAX_STALENESS_MICROS_MIN;
        ensure(micros >= least, "max_staleness", || {
            format!(
                "{} ms is less than 2s; for a tighter bound, request bounded consistency; for no limit, omit the \
                 field or run `covey deploy` with `--max-staleness none`",
                micros / 1_000
            )
        })?;
    }
    outputs::check(spec)?;
    if let Some(service) = &spec.rules_service {
        check_object_name(version, "rules_service", &service.name)?;
    }
    if let Some(policy) = &spec.labels {
        check_label_policy(spec, policy)?;
    }
    ensure(
        (1..=QUEUE_LIMIT_MAX).contains(&spec.queue_limit),
        "queue_limit",
        || format!("{} is not a number from 1 to {QUEUE_LIMIT_MAX}", spec.queue_limit),
    )?;
    if let Some(ensemble) = &spec.ensemble {
        ensemble::check(&spec.primary(), ensemble, version)?;
    }
    if let Some(settings) = &spec.retrieval {
        retrieval::check(spec, settings)?;
    }
    if let Some(scaling) = &spec.scaling {
        scaling::check(scaling)?;
    }
    match &spec.rollout {
        Some(plan) => rollout::check(spec, plan),
        None => Ok(()),
    }
}

/// Rejects an out-of-range retention.
pub fn check_retention(field: &str, micros: i64) -> Result<(), Rejection> {
    ensure((HOUR..=RETENTION_MICROS_MAX).contains(&micros), field, || {
        format!(
            "{} is not from 1h to {}",
            format_time_span(micros),
            format_time_span(RETENTION_MICROS_MAX)
        )
    })
}

fn check_label_policy(spec: &Deployment, policy: &LabelPolicy) -> Result<(), Rejection> {
    ensure(spec.log_predictions, "labels", || {
        "labels are joined to logged predictions only: set `log_predictions`".to_owned()
    })?;
    ensure(policy.maturity_micros > 0, "labels.maturity", || {
        "it is missing or not above zero: set how long a label can take to arrive, such as `30d`".to_owned()
    })?;
    let retention = spec
        .log_retention_micros
        .unwrap_or(PREDICTION_LOG_RETENTION_MICROS);
    ensure(policy.maturity_micros < retention, "labels.maturity", || {
        format!(
            "predictions would expire after {} and mature after {}: raise `log_retention`",
            format_time_span(retention),
            format_time_span(policy.maturity_micros)
        )
    })?;
    match &policy.default {
        None => Ok(()),
        Some(DefaultLabel::Number(number)) => check_finite("labels.default", *number),
        Some(DefaultLabel::Class(name)) => {
            ensure(!name.is_empty(), "labels.default", || {
                "the class name is empty".to_owned()
            })?;
            check_text("labels.default", name)
        }
    }
}

fn check_target(field: &str, target: &Target) -> Result<(), Rejection> {
    match target {
        Target::Alias(alias) => check_name(&format!("{field}.alias"), alias),
        Target::Version(version) => ensure(*version > 0, &format!("{field}.version"), || {
            "versions count from 1".to_owned()
        }),
    }
}
