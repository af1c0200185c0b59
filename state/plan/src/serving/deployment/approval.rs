//! Handles approvals of deployment changes.
//!
//! Invariant: while a deployment follows a protected alias, a user changes what it serves only with another person's approval of that
//! change, once per approval.

use covey_state::command::Command;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_token, ensure, wrong_state};
use covey_state::record::Record;
use covey_state::serving::approval::{ApprovalCommand, ChangeApproval, DeploymentChange};
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::rollout::RolloutChange;

use crate::access::project;
use crate::draft::{Draft, PlanError, PlanResult};

/// Handles an approval command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &ApprovalCommand) -> PlanResult {
    match command {
        ApprovalCommand::Publish {
            model,
            alias,
            is_protected,
        } => {
            let key = Key::ProtectedAlias(model.clone(), alias.clone());
            if *is_protected {
                draft.put(key, Record::Marker);
            } else {
                draft.delete(key);
            }
            Ok(CommandOutput::Done)
        }
        ApprovalCommand::Approve(name, change) => approve(draft, name, change, None),
        ApprovalCommand::ApproveReplayed(name, change, job) => {
            check_token("replay", job)?;
            approve(draft, name, change, Some(job.clone()))
        }
    }
}

fn approve(
    draft: &mut Draft<'_>,
    name: &str,
    change: &DeploymentChange,
    replay: Option<String>,
) -> PlanResult {
    let key = Key::Deployment(name.to_owned());
    let mut record: DeploymentRecord = draft.require(&key, "deployment", name)?;
    if protected_alias(draft, &record)?.is_none() {
        let hint = "it follows no protected alias, so its changes need no approval";
        return Err(wrong_state("deployment", name, "not protected", hint).into());
    }
    let mut change = change.clone();
    let service_revision = match &mut change {
        DeploymentChange::Apply(spec) => {
            ensure(spec.name == name, "spec.name", || {
                format!("`{}` is not the deployment `{name}`", spec.name)
            })?;
            check_deployment(spec)?;
            project::check_references(draft, &Command::PutDeployment(spec.as_ref().clone()))?;
            **spec = super::pin_rules(draft, spec)?;
            super::pin_service(draft, Some(&record), spec)?
        }
        DeploymentChange::Remove | DeploymentChange::RollBack(_) | DeploymentChange::Steer(_) => None,
    };
    ensure(change.needs_approval(&record), "change", || {
        format!("it needs no approval, because `{name}` would serve nothing new; apply it directly")
    })?;
    record.approval = Some(Box::new(ChangeApproval {
        by: draft.by.to_owned(),
        creators: draft.creators.to_vec(),
        basis: record.approval_basis(&change),
        change,
        service_revision,
        replay,
    }));
    draft.put(key, record);
    Ok(CommandOutput::Done)
}

/// Rejects a change of a protected deployment that lacks its approval, and removes the approval from `record` if the change needs
/// one. `service_revision` is the revision that a new declaration pins.
pub(super) fn consume(
    draft: &mut Draft<'_>,
    record: &mut DeploymentRecord,
    change: &DeploymentChange,
    service_revision: Option<u64>,
) -> Result<(), PlanError> {
    if !change.needs_approval(record) {
        return Ok(());
    }
    let protection = protected_alias(draft, record)?;
    if let Some(alias) = &protection
        && let Some(problem) = approval_problem(draft, record, change, service_revision)
    {
        let state = format!("protected through alias `{alias}`, and {problem}");
        let hint = "one person approves the change by running its command with `--approve`, then another one makes it";
        return Err(wrong_state("deployment", &record.spec.name, state, hint).into());
    }
    let approval = record.approval.take();
    draft.approver = protection.and(approval).map(|it| it.by);
    Ok(())
}

/// Like [`consume`], for a rollout change. The driver's changes only carry out the declaration.
pub(super) fn consume_for_rollout(
    draft: &mut Draft<'_>,
    record: &mut DeploymentRecord,
    change: &RolloutChange,
) -> Result<(), PlanError> {
    let change = match change {
        RolloutChange::Aim { .. } | RolloutChange::Judge { .. } => return Ok(()),
        RolloutChange::Steer { order, .. } => DeploymentChange::Steer(*order),
        RolloutChange::Revert { to, .. } => DeploymentChange::RollBack(*to),
    };
    consume(draft, record, &change, None)
}

/// Why the pending approval does not allow the change; `None` if it does.
fn approval_problem(
    draft: &Draft<'_>,
    record: &DeploymentRecord,
    change: &DeploymentChange,
    service_revision: Option<u64>,
) -> Option<String> {
    let Some(approval) = record.pending_approval() else {
        return Some("no approval is pending".to_owned());
    };
    let by = &approval.by;
    if !approval.change.is_same_as(change) {
        Some(format!("`{by}` has approved a different change"))
    } else if approval.service_revision != service_revision {
        Some(format!("its feature service has changed since `{by}` approved"))
    } else if !draft.is_second_person(by, &approval.creators) {
        Some(format!(
            "`{}` and the approver `{by}` count as one person",
            draft.by
        ))
    } else {
        None
    }
}

/// The first protected alias that a deployment follows, as `MODEL@ALIAS`.
fn protected_alias(draft: &Draft<'_>, record: &DeploymentRecord) -> Result<Option<String>, Fault> {
    for (model, alias) in record.spec.aliases() {
        let key = Key::ProtectedAlias(model.to_owned(), alias.to_owned());
        if draft.view().get(&key)?.is_some() {
            return Ok(Some(format!("{model}@{alias}")));
        }
    }
    Ok(None)
}
