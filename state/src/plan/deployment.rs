//! Handles deployment commands: what to serve, and on which nodes.
//!
//! Invariant: the revision increments exactly when the deployment changes, so a reconciling node can tell which state is newer.

mod approval;
mod ensemble;
mod outputs;
mod retrieval;
mod rollout;
mod scaling;

use std::ops::ControlFlow;

use crate::approval::DeploymentChange;
use crate::deployment::{Deployment, DeploymentRecord, Target};
use crate::id::NodeId;
use crate::key::Key;
use crate::labels::{DefaultLabel, LabelPolicy};
use crate::output::CommandOutput;
use crate::plan::draft::{Draft, PlanError, PlanResult};
use crate::plan::drift::check_retention;
use crate::plan::field::{
    check_finite, check_limit, check_name, check_object_name, check_text, conflict, ensure, wrong_state,
};
use crate::plan::topology;
use crate::prediction_log::{LogSample, PREDICTION_LOG_RETENTION_MICROS};
use crate::receipt::{RESULT_BYTES_MAX, Receipt};
use crate::record::Record;
use crate::rejection::Rejection;
use crate::topology::NodeState;
use crate::version::ClusterVersion;
use crate::window::format_time_span;

pub(super) use approval::decide as decide_approval;
pub(super) use rollout::update_rollout;
pub(super) use scaling::scale;

/// Maximum number of replicas per deployment.
pub const REPLICAS_MAX: u32 = 64;
/// Maximum number of queued requests per replica.
pub const QUEUE_LIMIT_MAX: u32 = 1_000_000;

/// Declares or changes a deployment.
pub(super) fn put(draft: &mut Draft<'_>, spec: &Deployment) -> PlanResult {
    topology::cluster(draft)?;
    check_at(spec, draft.version)?;
    let key = Key::Deployment(spec.name.clone());
    let existing = draft.get::<DeploymentRecord>(&key)?;
    if let Some(existing) = existing.as_ref().filter(|existing| existing.spec == *spec) {
        return Ok(CommandOutput::Number(existing.revision));
    }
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
    };
    if let Some(mut existing) = existing {
        let change = DeploymentChange::Apply(Box::new(spec.clone()));
        approval::consume(draft, &mut existing, &change, record.service_revision)?;
        record.approval = existing.approval.take();
        super::lineage::keep_deployment(draft, &existing)?;
        record.revision += existing.revision;
        record.progress = rollout::carry_over(&existing, spec);
        record.earlier_log_sample = LogSample::earlier_share(&existing, spec, draft.now);
        if draft.version >= ClusterVersion::V3 && existing.spec.model == spec.model {
            rollout::keep_rollback(&existing, &mut record);
        }
        record.scaled = existing.scaled.filter(|_| spec.scaling.is_some());
        // Surplus replicas are removed at once; missing ones are added by the next placement.
        record.placement = existing.placement;
        record.placement.truncate(record.replicas() as usize);
    }
    let revision = record.revision;
    draft.put(key, record);
    Ok(CommandOutput::Number(revision))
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
            if draft.version >= ClusterVersion::V3
                && draft.view().get(&Key::Service(name.clone()))?.is_some() =>
        {
            super::lifecycle::pin(draft, name).map(Some)
        }
        Some(_) | None => Ok(None),
    }
}

/// Returns a receipt, so that it is cached as the response to its request id.
pub(super) fn keep_receipt(receipt: &Receipt) -> PlanResult {
    check_limit(receipt.bytes(), RESULT_BYTES_MAX, "bytes of a receipt")?;
    Ok(CommandOutput::Receipt(receipt.clone()))
}

/// Sets where the replicas run.
pub(super) fn place(draft: &mut Draft<'_>, name: &str, expected: u64, placement: &[NodeId]) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    if record.revision != expected {
        let (expected, found) = (
            format!("revision {expected}"),
            format!("revision {}", record.revision),
        );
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
pub(super) fn remove(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    approval::consume(draft, &mut record, &DeploymentChange::Remove, None)?;
    check_unmonitored(draft, name)?;
    check_unscheduled(draft, name)?;
    super::lineage::keep_deployment(draft, &record)?;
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

/// Validates a declaration in isolation. Only the models' own groups can check that they exist and are compatible.
pub fn check(spec: &Deployment) -> Result<(), Rejection> {
    check_at(spec, ClusterVersion::CURRENT)
}

fn check_at(spec: &Deployment, version: ClusterVersion) -> Result<(), Rejection> {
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
    if let Some(micros) = spec.max_staleness_micros {
        let least = crate::deployment::MAX_STALENESS_MICROS_MIN;
        ensure(micros >= least, "max_staleness", || {
            format!(
                "{} ms is less than 2s; for a tighter bound, request bounded consistency; for no limit, omit the \
                 field or run `covey deploy` with `--max-staleness none`",
                micros / 1_000
            )
        })?;
    }
    outputs::check(spec)?;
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
