//! Applies autoscaling decisions. [`crate::scaling`] computes the replica count.

use crate::deployment::DeploymentRecord;
use crate::key::Key;
use crate::output::CommandOutput;
use crate::plan::deployment::REPLICAS_MAX;
use crate::plan::draft::{Draft, PlanResult};
use crate::plan::field::{check_text, conflict, ensure, wrong_state};
use crate::rejection::Rejection;
use crate::scaling::{SCALING_HISTORY_MAX, Scaling, ScalingChange, ScalingMetric, ScalingRecord};

/// Sets the replica count, if it still has the expected value.
pub(in crate::plan) fn scale(draft: &mut Draft<'_>, name: &str, change: &ScalingChange) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    let Some(scaling) = record.spec.scaling else {
        let hint = "declare `replicas` with `min` and `max`";
        return Err(wrong_state("deployment", name, "with a fixed number of replicas", hint).into());
    };
    check_text("reason", &change.reason)?;
    let found = record.replicas();
    if found != change.from {
        let (expected, found) = (change.from.to_string(), found.to_string());
        return Err(conflict("number of replicas of deployment", name, expected, found).into());
    }
    ensure((scaling.min..=scaling.max).contains(&change.to), "to", || {
        format!("{} is not from {} to {}", change.to, scaling.min, scaling.max)
    })?;
    let scaled = record.scaled.get_or_insert_default();
    scaled.replicas = change.to;
    if scaled.history.len() >= SCALING_HISTORY_MAX {
        scaled.history.remove(0);
    }
    scaled.history.push(ScalingRecord {
        at: draft.now,
        replicas: change.to,
        reason: change.reason.clone(),
    });
    record.placement.truncate(change.to as usize);
    record.revision += 1;
    record.changed_at = draft.now;
    let revision = record.revision;
    draft.put(key, record);
    Ok(CommandOutput::Number(revision))
}

/// Validates an autoscaling policy.
pub(super) fn check(scaling: &Scaling) -> Result<(), Rejection> {
    ensure((1..=REPLICAS_MAX).contains(&scaling.max), "scaling.max", || {
        format!("{} is not a number from 1 to {REPLICAS_MAX}", scaling.max)
    })?;
    ensure(scaling.min <= scaling.max, "scaling.min", || {
        format!("{} is above the {} of `max`", scaling.min, scaling.max)
    })?;
    let (ScalingMetric::Queue(target)
    | ScalingMetric::InFlight(target)
    | ScalingMetric::Latency(target)
    | ScalingMetric::Processor(target)) = scaling.aim;
    ensure(target > 0, "scaling.target", || "it is not above zero".to_owned())?;
    ensure(scaling.calm_micros >= 0, "scaling.calm_micros", || {
        format!("{} is below zero", scaling.calm_micros)
    })
}
