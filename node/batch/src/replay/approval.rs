//! Checks that the replay which an approval names is about the approved change.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::job::JobState;
use covey_state::serving::approval::DeploymentChange;
use covey_state::serving::outputs;

use super::edits::with_threshold;
use super::request::{pinned, proposed_record};

/// Rejects a job that is not a finished replay of this deployment, or that has replayed other outputs or another version.
pub async fn check_evidence(
    context: &Context,
    caller: &Caller,
    id: &str,
    deployment: &str,
    change: &DeploymentChange,
) -> Result<(), Failure> {
    let job = covey_training::job(context, caller, id).await?;
    let invalid = |problem: &str| Err(Failure::invalid("replay", format!("job `{id}` {problem}")));
    let batch = job.spec.batch.as_ref().filter(|it| it.deployment == deployment);
    let (Some(batch), Some(replay)) = (batch, job.spec.replay()) else {
        return invalid("is not a replay of this deployment");
    };
    if !matches!(job.state, JobState::Succeeded { .. }) {
        return invalid("has not succeeded");
    }
    let (DeploymentChange::Apply(spec), Some(replayed)) = (change, &batch.pinned_deployment) else {
        return Ok(());
    };
    let approved = outputs::version(&spec.outputs);
    let mut variants: Vec<_> = replay
        .thresholds
        .iter()
        .map(|it| with_threshold(replayed, *it))
        .collect();
    variants.push((**replayed).clone());
    if variants
        .iter()
        .all(|it| outputs::version(&it.outputs) != approved)
    {
        return invalid("has replayed other outputs than those of this change; replay the change itself");
    }
    let catalog = context.control.current();
    let stored = catalog.deployments.get(deployment);
    let stored = stored.ok_or_else(|| context.control.missing("deployment", deployment))?;
    let record = proposed_record(&catalog, stored, (**spec).clone());
    let selection = covey_serving::select_models_of(context, caller, &record).await?;
    if !pinned(&record, &selection).has_models_of(replayed) {
        return invalid(
            "has replayed other model versions than those of this change; replay the change itself",
        );
    }
    Ok(())
}
