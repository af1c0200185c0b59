//! Applies autoscaling decisions. [`covey_state::serving::scaling`] computes the replica count.

use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_text, conflict, ensure, wrong_state};
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::scaling::{SCALING_HISTORY_MAX, ScalingChange, ScalingRecord};

use crate::draft::{Draft, PlanResult};

/// Sets the replica count, if it still has the expected value.
pub(crate) fn scale(draft: &mut Draft<'_>, name: &str, change: &ScalingChange) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    let Some(scaling) = record.spec.scaling else {
        let hint = "declare `replicas` with `min` and `max`";
        return Err(wrong_state("deployment", name, "with a fixed number of replicas", hint).into());
    };
    check_text("reason", &change.reason)?;
    let found = record.replicas();
    if found != change.from {
        let expected = change.from.to_string();
        let found = found.to_string();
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
