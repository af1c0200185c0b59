//! The schema installer runs on the leader of the control group. It installs accepted schemas in every data group of their
//! namespace, and then marks the views as active.
//!
//! Invariant: a view becomes active only after every group of its namespace has its schema in the log. All steps are idempotent.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::ViewId;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::{Command, GroupId};
use futures::future::BoxFuture;

/// How often to check for new schemas, in addition to each change of the catalog.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx
        .periodic("schema installer", POLL_INTERVAL)
        .on_change(&ctx.control);
    let installer = Installer {
        ctx,
        backfilling: BTreeSet::new(),
    };
    task.run(installer, |installer| Box::pin(installer.pass()))
}

struct Installer {
    ctx: Context,
    /// The derived views whose schemas are in their groups. Their [backfill](covey_streams::backfill) activates them.
    backfilling: BTreeSet<(ViewId, u32)>,
}

impl Installer {
    async fn pass(&mut self) -> Result<(), Failure> {
        let ctx = &self.ctx;
        if !ctx.groups.leads(GroupId::CONTROL) {
            return Ok(());
        }
        let views = installing(ctx);
        let previous = std::mem::take(&mut self.backfilling);
        let mut result = Ok(());
        for view in &views {
            let id = (view.id, view.schema_version);
            let mut outcome = if previous.contains(&id) { Ok(()) } else { install_schema(ctx, view).await };
            if outcome.is_ok() && view.is_derived() {
                self.backfilling.insert(id);
            } else if outcome.is_ok() {
                outcome = activate(ctx, view).await;
            }
            if let Err(failure) = &outcome {
                tracing::warn!(view = %view.definition.name, version = view.schema_version, %failure, "schema is not installed yet");
            }
            result = result.and(outcome);
        }
        result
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
