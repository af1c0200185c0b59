//! The schema installer runs on the leader of the control group. It installs accepted schemas in every data group of their
//! namespace, and then marks the views as active.
//!
//! Invariant: a view becomes active only after every group of its namespace has its schema in the log. All steps are idempotent.

use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::periodic::Periodic;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::{Command, GroupId};
use futures::future::BoxFuture;

/// How often to check for new schemas, in addition to each change of the catalog.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut task = ctx
            .periodic("schema installer", POLL_INTERVAL)
            .on_change(&ctx.control);
        loop {
            task.tick().await;
            if ctx.groups.leads(GroupId::CONTROL) {
                install_all(&ctx, &mut task).await;
            }
        }
    })
}

async fn install_all(ctx: &Context, task: &mut Periodic) {
    let catalog = ctx.control.current();
    for view in catalog
        .views
        .values()
        .filter(|view| view.phase == Phase::Installing)
    {
        let (name, version) = (&view.definition.name, view.schema_version);
        match install(ctx, view).await {
            Ok(()) => tracing::info!(view = %name, version, "schema is installed"),
            // The next check tries again.
            Err(failure) => {
                task.fail();
                tracing::warn!(view = %name, version, %failure, "schema is not installed yet");
            }
        }
    }
}

async fn install(ctx: &Context, view: &InstalledView) -> Result<(), Failure> {
    let caller = &Caller::internal("schema-installer");
    crate::suppression::replicate(ctx, caller, view.span.roots().collect()).await?;
    let command = Command::InstallSchema(view.clone());
    ctx.groups.broadcast(caller, view.span, &command).await?;
    let activate = Command::ActivateView {
        name: view.definition.name.clone(),
        schema_version: view.schema_version,
    };
    ctx.groups
        .propose_unique(caller, GroupId::CONTROL, activate)
        .await?;
    Ok(())
}
