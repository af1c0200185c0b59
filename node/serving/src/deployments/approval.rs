//! Two-person approval of deployment changes. The control group enforces it; see [`covey_state::serving::approval`].

use covey_proto::v1;
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Command;
use covey_state::serving::approval::{ApprovalCommand, DeploymentChange};

use crate::deployments::rollback::previous_version;
use crate::request::pinned::resolve;

/// Approves one change of a protected deployment, for another user to make.
pub async fn approve(
    context: &Context,
    caller: &Caller,
    request: v1::ApproveDeploymentRequest,
) -> Result<(), Failure> {
    let mut change = DeploymentChange::try_from(request.change.unwrap_or_default())?;
    let catalog = context.control.current();
    let name = request.name;
    let record = catalog.deployments.get(&name);
    let record = record.ok_or_else(|| context.control.missing("deployment", &name))?;
    // The user who makes the change needs its PII columns; the approver does not.
    let internal = Caller::internal("approval").with_deadline(caller.deadline);
    if let DeploymentChange::Apply(spec) = &change
        && spec.name == name
    {
        readers::check_declaration(context, &internal, &catalog, spec).await?;
    }
    if let DeploymentChange::RollBack(version) = &mut change {
        if *version == 0 {
            let target = resolve(context, caller, &record.spec.primary()).await?.number;
            *version = previous_version(context, caller, record, target).await?;
        }
        let version = registry::version(context, caller, &record.spec.model, *version).await?;
        readers::check_version(context, &internal, record, &version).await?;
    }
    refresh_protection(context, caller, &name, &change).await?;
    let command = if request.replay.is_empty() {
        ApprovalCommand::Approve(name, change)
    } else {
        ApprovalCommand::ApproveReplayed(name, change, request.replay)
    };
    catalog_sync::commit(context, caller, Command::Approval(command)).await
}

/// Makes sure that the control group knows which of a deployment's aliases are protected, if this change depends on that.
pub(crate) async fn refresh_protection(
    context: &Context,
    caller: &Caller,
    name: &str,
    change: &DeploymentChange,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    let Some(record) = catalog
        .deployments
        .get(name)
        .filter(|it| change.needs_approval(it))
    else {
        return Ok(());
    };
    for (model, alias) in record.spec.aliases() {
        registry::publish_protection(context, caller, model, alias).await?;
    }
    Ok(())
}
