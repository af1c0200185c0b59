//! Drives backfills, on the leader of the control group. See [`covey_state::backfill`].
//!
//! Invariant: each group stores its own position, so a new leader resumes without repeating work.

use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::backfill::BackfillProgress;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::lifecycle::LifecycleCommand;
use covey_state::output::CommandOutput;
use covey_state::{Command, GroupId};
use tokio::time::{Instant, timeout};

/// How long one view is backfilled before its progress is reported and the next view takes its turn. Also the retry interval.
const TURN: Duration = Duration::from_secs(1);
/// The size of a step. A request that shares a CPU with a step can wait until it ends, and each step costs a log sync.
const STEP_ROWS: u64 = 160;

/// Runs as long as the node does.
pub async fn run(ctx: Context) {
    let mut changes = ctx.control.changes();
    while !matches!(timeout(TURN, changes.changed()).await, Ok(Err(_))) {
        let catalog = ctx.control.current();
        for (name, view) in &catalog.views {
            if let Some(progress) = view.backfill()
                && view.phase == Phase::Active
                && ctx.groups.leads(GroupId::CONTROL)
                && let Err(failure) = take_turn(&ctx, view, progress).await
            {
                tracing::warn!(view = %name, %failure, "backfill interrupted; it will be resumed");
            }
        }
    }
}

/// Proposes one step at a time, which leaves the other groups and CPUs to requests.
async fn take_turn(ctx: &Context, view: &InstalledView, progress: &BackfillProgress) -> Result<(), Failure> {
    let (mut rows, mut groups, end) = (progress.rows, progress.groups, Instant::now() + TURN);
    while groups < view.span.groups && Instant::now() < end {
        let (group, step) = (
            GroupId::new(view.span.first + groups),
            Command::Lifecycle(LifecycleCommand::Backfill(view.id, STEP_ROWS)),
        );
        match ctx
            .groups
            .propose_unique(&Caller::internal("backfill"), group, step)
            .await?
            .response
        {
            CommandOutput::Number(read) => rows += read,
            _ => groups += 1,
        }
    }
    let report = LifecycleCommand::ReportBackfill {
        view: view.definition.name.clone(),
        schema_version: view.schema_version,
        rows,
        groups,
    };
    let caller = Caller::internal("backfill");
    let applied = ctx
        .groups
        .propose_unique(&caller, GroupId::CONTROL, Command::Lifecycle(report))
        .await?;
    ctx.control
        .wait_for(|catalog| catalog.index >= applied.position.index, caller.deadline)
        .await
        .map(drop)
}
