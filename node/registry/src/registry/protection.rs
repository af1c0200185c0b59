//! Protected aliases, and their copy in the control group.
//!
//! The model's group is the source of truth. The copy is updated after it, and again before every deployment change that depends on
//! it, which covers interrupted requests, restores, and aliases that were protected before cluster version 3.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::{ProtectionCommand, ProtectionStep};
use covey_state::serving::approval::ApprovalCommand;
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Rejection};

use super::AliasChange;

/// Protects an alias, unprotects it, or approves a move of it.
pub async fn protect(context: &Context, caller: &Caller, command: ProtectionCommand) -> Result<(), Failure> {
    if let ProtectionStep::Approve(Some(number)) = command.step {
        // The user who moves the alias needs the columns; the approver does not.
        let internal = Caller::internal("approval").with_deadline(caller.deadline);
        crate::readers::check_alias_move(context, &internal, &command.model, &command.alias, number).await?;
    }
    let group = context.groups.group_of_name(&command.model);
    let proposed = Command::Protect(command.clone());
    context.groups.propose_unique(caller, group, proposed).await?;
    match command.step {
        ProtectionStep::Approve(_) => Ok(()),
        ProtectionStep::Protect | ProtectionStep::Unprotect => {
            publish_protection(context, caller, &command.model, &command.alias).await
        }
    }
}

/// Brings the control group's copy of an alias's protection up to date.
pub async fn publish_protection(
    context: &Context,
    caller: &Caller,
    model: &str,
    alias: &str,
) -> Result<(), Failure> {
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::Approvals)
    {
        return Ok(());
    }
    // A retry of the caller's request may skip this command, so it must not take one of its part numbers.
    let caller = &Caller::internal("protection").with_deadline(caller.deadline);
    let groups = &context.groups;
    let key = Key::ProtectedAlias(model.to_owned(), alias.to_owned());
    let copy = groups
        .get(caller, GroupId::CONTROL, key, Consistency::Linearizable)
        .await?;
    let is_protected = is_protected(context, caller, model, alias).await?;
    if copy.is_some() != is_protected {
        let command = Command::Approval(ApprovalCommand::Publish {
            model: model.to_owned(),
            alias: alias.to_owned(),
            is_protected,
        });
        groups.propose_unique(caller, GroupId::CONTROL, command).await?;
    }
    Ok(())
}

/// Rejects the move of an unprotected alias if a deployment combines it with a protected one, because one person would change what
/// that deployment serves.
pub(super) async fn check_move(
    context: &Context,
    caller: &Caller,
    change: &AliasChange,
) -> Result<(), Failure> {
    let model = change.model.as_str();
    let alias = change.alias.as_str();
    let Some((deployment, protected)) = protected_follower(context, caller, model, alias).await? else {
        return Ok(());
    };
    if is_protected(context, caller, model, alias).await?
        || super::alias(context, caller, model, alias).await? == change.version
    {
        return Ok(());
    }
    let failure = Failure::Rejected(Rejection::WrongState {
        kind: "alias".to_owned(),
        name: format!("{model}@{alias}"),
        state: format!("served by deployment `{deployment}`, which is protected through alias `{protected}`"),
        hint: "protect this alias too and approve its move, or approve a change of the deployment".to_owned(),
    });
    Err(caller.note_failure(failure, None))
}

/// A deployment that follows this alias and another one that is protected, and that alias as `MODEL@ALIAS`.
async fn protected_follower(
    context: &Context,
    caller: &Caller,
    model: &str,
    alias: &str,
) -> Result<Option<(String, String)>, Failure> {
    let catalog = context.control.current();
    if catalog.version().lacks(ClusterFeature::Approvals) {
        return Ok(None);
    }
    for record in catalog.deployments.values() {
        if !record.spec.follows(model, alias) {
            continue;
        }
        for (other_model, other_alias) in record.spec.aliases() {
            if (other_model, other_alias) != (model, alias)
                && is_protected(context, caller, other_model, other_alias).await?
            {
                return Ok(Some((
                    record.spec.name.clone(),
                    format!("{other_model}@{other_alias}"),
                )));
            }
        }
    }
    Ok(None)
}

async fn is_protected(context: &Context, caller: &Caller, model: &str, alias: &str) -> Result<bool, Failure> {
    let found = super::get(context, caller, model, Key::Model(model.to_owned())).await?;
    Ok(matches!(found, Some(Record::Model(model)) if model.protected.contains_key(alias)))
}
