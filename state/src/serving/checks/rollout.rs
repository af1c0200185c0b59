//! Validates a rollout declaration.

use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_limit, check_text, ensure};
use crate::serving::comparison::ROLLOUT_DAYS_MAX;
use crate::serving::deployment::Deployment;
use crate::serving::rollout::{
    Limits, PPM_SCALE, QUALITY_LIMITS_MAX, ROUTING_COLUMNS_MAX, Rollout, STEPS_MAX,
};

/// Validates a rollout declaration.
pub(super) fn check(spec: &Deployment, plan: &Rollout) -> Result<(), Rejection> {
    let others = spec.ensemble.iter().flat_map(|ensemble| ensemble.members());
    ensure(others.count() == 0, "rollout", || {
        "the deployment has several models, which change one by one".to_owned()
    })?;
    ensure(!plan.steps.is_empty(), "rollout.steps", || {
        "give at least one step".to_owned()
    })?;
    check_limit(plan.steps.len(), STEPS_MAX, "steps of a rollout")?;
    for (index, step) in plan.steps.iter().enumerate() {
        let field = format!("rollout.steps[{index}].share");
        ensure(step.share <= PPM_SCALE, &field, || "it is above 1".to_owned())?;
        let before = index.checked_sub(1).map_or(0, |before| plan.steps[before].share);
        ensure(before <= step.share, &field, || {
            "it is below that of the step before".to_owned()
        })?;
        let hold = step.hold_micros.unwrap_or_default();
        ensure(hold >= 0, &format!("rollout.steps[{index}].hold_micros"), || {
            format!("{hold} is below zero")
        })?;
    }
    check_limit(
        plan.by.len(),
        ROUTING_COLUMNS_MAX,
        "columns that decide which version answers",
    )?;
    for (index, column) in plan.by.iter().enumerate() {
        check_text(&format!("rollout.by[{index}]"), column)?;
    }
    let limits = &plan.limits;
    ensure(limits.requests_min > 0, "rollout.limits.requests_min", || {
        "a step without evidence decides nothing".to_owned()
    })?;
    ensure(limits.labels_min > 0, "rollout.limits.labels_min", || {
        "it is not above zero".to_owned()
    })?;
    ensure(
        limits.auc_loss.is_none() || spec.log_predictions,
        "rollout.limits.auc_loss",
        || "labels are joined to logged predictions only: set `log_predictions`".to_owned(),
    )?;
    let days = limits.days_min.unwrap_or(0);
    ensure(days <= ROLLOUT_DAYS_MAX, "rollout.limits.days_min", || {
        format!("{days} is above the limit of {ROLLOUT_DAYS_MAX}")
    })?;
    check_quality(spec, limits)
}

/// Validates `limits.quality`, except for the metric names, which nodes parse.
fn check_quality(spec: &Deployment, limits: &Limits) -> Result<(), Rejection> {
    const FIELD: &str = "rollout.limits.quality";
    check_limit(
        limits.quality.len(),
        QUALITY_LIMITS_MAX,
        "quality limits of a rollout",
    )?;
    for metric in limits.quality.keys() {
        check_text(FIELD, metric)?;
    }
    ensure(
        limits.auc_loss.is_none() || !limits.quality.contains_key("auc"),
        FIELD,
        || "`auc` is also limited by `auc_loss`; remove one of them".to_owned(),
    )?;
    ensure(limits.quality.is_empty() || spec.log_predictions, FIELD, || {
        "labels are joined to logged predictions only: set `log_predictions`".to_owned()
    })
}
