//! The schema installer runs on the leader of the control group. It installs accepted schemas in every data group of their
//! namespace, and then marks the views as active.
//!
//! Invariant: a view becomes active only after every group of its namespace has its schema in the log. All steps are idempotent.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::periodic::Periodic;
use covey_state::ViewId;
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
        let mut backfilling = BTreeSet::new();
        loop {
            task.tick().await;
            if ctx.groups.leads(GroupId::CONTROL) {
                install_all(&ctx, &mut task, &mut backfilling).await;
            }
        }
    })
}

/// `backfilling` has the derived views whose schemas are in their groups. Their [backfill](crate::stream::backfill) activates them.
async fn install_all(ctx: &Context, task: &mut Periodic, backfilling: &mut BTreeSet<(ViewId, u32)>) {
    let views = installing(ctx);
    let previous = std::mem::take(backfilling);
    for view in &views {
        let id = (view.id, view.schema_version);
        let mut result = if previous.contains(&id) { Ok(()) } else { install_schema(ctx, view).await };
        if result.is_ok() && view.is_derived() {
            backfilling.insert(id);
        } else if result.is_ok() {
            result = activate(ctx, view).await;
        }
        // The next check tries again.
        if let Err(failure) = result {
            task.fail();
            tracing::warn!(view = %view.definition.name, version = view.schema_version, %failure, "schema is not installed yet");
        }
    }
}

fn installing(ctx: &Context) -> Vec<InstalledView> {
    let catalog = ctx.control.current();
    let views = catalog
        .views
        .values()
        .filter(|view| view.phase == Phase::Installing);
    views.cloned().collect()
}

/// Proposes a view's schema to its groups.
pub(crate) async fn install_schema(ctx: &Context, view: &InstalledView) -> Result<(), Failure> {
    let caller = &Caller::internal("schema-installer");
    crate::suppression::replicate(ctx, caller, view.span.roots().collect()).await?;
    ctx.groups
        .broadcast(caller, view.span, &Command::InstallSchema(view.clone()))
        .await
}

/// Marks an installed schema as active.
pub(crate) async fn activate(ctx: &Context, view: &InstalledView) -> Result<(), Failure> {
    let name = &view.definition.name;
    let version = view.schema_version;
    let command = Command::ActivateView {
        name: name.clone(),
        schema_version: version,
    };
    ctx.groups
        .propose_unique(&Caller::internal("schema-installer"), GroupId::CONTROL, command)
        .await?;
    tracing::info!(view = %name, version, "schema is installed");
    Ok(())
}
