//! Transfers objects to another owner.
//!
//! Invariant: of two transfers that start from the same owner, at most one succeeds.

use covey_state::access::{OwnerCommand, WorkKind, WorkOwner};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, conflict, wrong_state};
use covey_state::record::Record;

use crate::access;
use crate::draft::{Draft, PlanResult};

/// Handles a change of ownership.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &OwnerCommand) -> PlanResult {
    match command {
        OwnerCommand::Transfer { kind, name, from, to } => transfer(draft, *kind, name, from.as_ref(), to),
        OwnerCommand::TransferTokens(job, to) => {
            for mut token in access::tokens(draft)? {
                if token.spec.job.as_ref() == Some(job) && token.ended(draft.now).is_none() {
                    token.owner = Some(to.clone());
                    draft.put(Key::Token(token.spec.name.clone()), token);
                }
            }
            Ok(CommandOutput::Done)
        }
    }
}

fn transfer(
    draft: &mut Draft<'_>,
    kind: WorkKind,
    name: &str,
    from: Option<&WorkOwner>,
    to: &WorkOwner,
) -> PlanResult {
    let missing = || Rejection::NotFound {
        kind: kind.to_string(),
        name: abbreviate(name),
    };
    let key = kind.key(name);
    let mut record = draft.view().get(&key)?.ok_or_else(missing)?;
    let owner = match &mut record {
        Record::Pipeline(pipeline) => pipeline.owner_mut(),
        Record::Cluster(cluster) => &mut cluster.backup_schedules.get_mut(name).ok_or_else(missing)?.owner,
        Record::Source(source) => &mut source.owner,
        Record::Job(job) => {
            if job.state.is_final() {
                return Err(wrong_state(
                    "job",
                    name,
                    "finished",
                    "only an unfinished job can be transferred",
                )
                .into());
            }
            &mut job.owner
        }
        Record::Deployment(deployment) => {
            deployment.revision += 1;
            &mut deployment.owner
        }
        _ => return Err(missing().into()),
    };
    if owner.as_ref() == Some(to) {
        return Ok(CommandOutput::Done);
    }
    if owner.as_ref() != from {
        return Err(conflict(kind.name(), name, describe(from), describe(owner.as_ref())).into());
    }
    *owner = Some(to.clone());
    draft.put(key, record);
    Ok(CommandOutput::Done)
}

fn describe(owner: Option<&WorkOwner>) -> String {
    owner.map_or_else(|| "no owner".to_owned(), |owner| format!("owner `{owner}`"))
}
