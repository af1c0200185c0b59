//! Handles deployment commands: what to serve, and on which nodes.
//!
//! Invariant: the revision increments exactly when the deployment changes, so a reconciling node can tell which state is newer.

mod approval;
mod rollout;
mod scaling;

use std::ops::ControlFlow;

use covey_state::catalog::revision::ServiceRevision;
use covey_state::id::NodeId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_limit, conflict, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::monitoring::prediction_log::LogSample;
use covey_state::record::Record;
use covey_state::serving::approval::DeploymentChange;
use covey_state::serving::checks::check_deployment_at;
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::serving::receipt::{RESULT_BYTES_MAX, Receipt};
use covey_state::topology::NodeState;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology;

pub(crate) use approval::decide as decide_approval;
pub(crate) use rollout::update_rollout;
pub(crate) use scaling::scale;

/// Declares or changes a deployment.
pub(crate) fn put(draft: &mut Draft<'_>, spec: &Deployment) -> PlanResult {
    draft.cluster()?;
    check_deployment_at(spec, draft.version)?;
    let spec = &pin_rules(draft, spec)?;
    let key = Key::Deployment(spec.name.clone());
    let existing = draft.get::<DeploymentRecord>(&key)?;
    if let Some(existing) = existing.as_ref().filter(|existing| existing.spec == *spec) {
        return Ok(CommandOutput::Number(existing.revision));
    }
    let has_incarnation = draft.version.supports(ClusterFeature::DeploymentIncarnations);
    let mut record = DeploymentRecord {
        spec: spec.clone(),
        revision: 1,
        placement: Vec::new(),
        changed_at: draft.now,
        progress: None,
        scaled: None,
        last_switch: None,
        service_revision: pin_service(draft, existing.as_ref(), spec)?,
        earlier_log_sample: None,
        approval: None,
        owner: draft.owner.cloned(),
        incarnation: has_incarnation.then_some(draft.position.index),
    };
    if let Some(mut existing) = existing {
        let change = DeploymentChange::Apply(Box::new(spec.clone()));
        approval::consume(draft, &mut existing, &change, record.service_revision)?;
        record.approval = existing.approval.take();
        record.owner.clone_from(&existing.owner);
        record.incarnation = existing.incarnation;
        crate::catalog::lineage::keep_deployment(draft, &existing)?;
        record.revision += existing.revision;
        record.progress = rollout::carry_over(&existing, spec);
        record.earlier_log_sample = LogSample::earlier_share(&existing, spec, draft.now);
        if draft.version.supports(ClusterFeature::Revisions) && existing.spec.model == spec.model {
            rollout::keep_rollback(&existing, &mut record);
        }
        if spec.scaling.is_some() {
            record.scaled = existing.scaled;
        }
        // Surplus replicas are removed at once; missing ones are added by the next placement.
        record.placement = existing.placement;
        record.placement.truncate(record.replicas() as usize);
    }
    let revision = record.revision;
    draft.put(key, record);
    Ok(CommandOutput::Number(revision))
}

/// The declaration with a revision for its rules service.
fn pin_rules(draft: &mut Draft<'_>, spec: &Deployment) -> Result<Deployment, PlanError> {
    let mut pinned = spec.clone();
    if let Some(service) = &mut pinned.rules_service {
        let name = &service.name;
        match service.revision {
            None => service.revision = Some(crate::catalog::revisions::pin(draft, name)?),
            Some(number) => {
                let key = Key::Revision(name.clone(), number);
                let _: ServiceRevision =
                    draft.require(&key, "service revision", &format!("{name}@{number}"))?;
            }
        }
    }
    Ok(pinned)
}

/// The revision of the service that an ensemble names. See [`Deployment::keeps_pin`].
fn pin_service(
    draft: &mut Draft<'_>,
    existing: Option<&DeploymentRecord>,
    spec: &Deployment,
) -> Result<Option<u64>, PlanError> {
    if let Some(existing) = existing.filter(|it| it.spec.keeps_pin(spec)) {
        return Ok(existing.service_revision);
    }
    match spec
        .ensemble
        .as_ref()
        .and_then(|ensemble| ensemble.service.as_ref())
    {
        Some(name)
            if draft.version.supports(ClusterFeature::Revisions)
                && draft.view().get(&Key::Service(name.clone()))?.is_some() =>
        {
            crate::catalog::revisions::pin(draft, name).map(Some)
        }
        Some(_) | None => Ok(None),
    }
}

/// Returns a receipt, so that it is cached as the response to its request id.
pub(crate) fn keep_receipt(receipt: &Receipt) -> PlanResult {
    check_limit(receipt.bytes(), RESULT_BYTES_MAX, "bytes of a receipt")?;
    Ok(CommandOutput::Receipt(receipt.clone()))
}

/// Sets where the replicas run.
pub(crate) fn place(draft: &mut Draft<'_>, name: &str, expected: u64, placement: &[NodeId]) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    if record.revision != expected {
        let expected = format!("revision {expected}");
        let found = format!("revision {}", record.revision);
        return Err(conflict("deployment", name, expected, found).into());
    }
    check_limit(placement.len(), record.replicas() as usize, "placed replicas")?;
    for node in placement {
        let existing = topology::require_node(draft, *node)?;
        if existing.state != NodeState::Active {
            let hint = "replicas are placed on active nodes";
            return Err(wrong_state("node", &node.to_string(), existing.state.to_string(), hint).into());
        }
    }
    if record.placement != placement {
        record.placement = placement.to_vec();
        record.revision += 1;
        record.changed_at = draft.now;
        draft.put(key, record.clone());
    }
    Ok(CommandOutput::Number(record.revision))
}

/// Removes a deployment, unless a monitor watches it.
pub(crate) fn remove(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    approval::consume(draft, &mut record, &DeploymentChange::Remove, None)?;
    check_unmonitored(draft, name)?;
    check_unscheduled(draft, name)?;
    crate::catalog::lineage::keep_deployment(draft, &record)?;
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// Rejects a deployment with which a pipeline predicts. Such pipelines exist only from cluster version 3.
fn check_unscheduled(draft: &Draft<'_>, name: &str) -> Result<(), PlanError> {
    let mut user = None;
    draft.scan(&Key::Pipeline(String::new()), &mut |_, record| {
        let Record::Pipeline(pipeline) = record else {
            return ControlFlow::Break(());
        };
        if pipeline.predict.as_ref().is_some_and(|it| it.deployment == name) {
            user = Some(pipeline.name);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    user.map_or(Ok(()), |pipeline| {
        let state = format!("used by pipeline `{pipeline}`");
        Err(wrong_state("deployment", name, state, "remove the pipeline first").into())
    })
}

fn check_unmonitored(draft: &Draft<'_>, name: &str) -> Result<(), PlanError> {
    let mut watcher = None;
    draft.scan(&Key::Monitor(String::new()), &mut |_, record| {
        let Record::Monitor(monitor) = record else {
            return ControlFlow::Break(());
        };
        if monitor.deployment == name {
            watcher = Some(monitor.name);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    watcher.map_or(Ok(()), |monitor| {
        let state = format!("watched by monitor `{monitor}`");
        Err(wrong_state("deployment", name, state, "remove the monitor first").into())
    })
}
