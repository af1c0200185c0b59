//! Drives backfills. See [`covey_state::catalog::backfill`].
//!
//! Each group's leader proposes its steps, in all its groups at once. The leader of the control group records how many groups have finished.
//!
//! Invariant: each group stores its own position, so a new leader resumes without repeating work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_runtime::metrics::Maintenance;
use covey_state::catalog::backfill::BackfillProgress;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::machine::output::CommandOutput;
use covey_state::{ClusterFeature, Command, GroupId, Key, ViewId};
use futures::future::{BoxFuture, join_all, try_join_all};
use tokio::time::Instant;

/// How long one view is backfilled before its progress is reported and the next view takes its turn. Also the retry interval.
const TURN: Duration = Duration::from_secs(1);
/// The size of a node's concurrent steps together, and the least size of one. A request that shares a CPU with them can wait until they
/// end, and each round of steps costs a log sync.
const ROUND_ROWS: u64 = 512;
const STEP_ROWS_MIN: u64 = 16;

/// For each view's ID and schema version, the groups that need no backfill.
type Finished = BTreeMap<(ViewId, u32), BTreeSet<GroupId>>;

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("backfill", TURN).delayed().on_change(&ctx.control);
    let driver = Driver {
        ctx,
        finished: Finished::new(),
    };
    task.run(driver, |driver| Box::pin(driver.pass()))
}

struct Driver {
    ctx: Context,
    finished: Finished,
}

impl Driver {
    /// Gives each unfinished view a turn.
    async fn pass(&mut self) -> Result<(), Failure> {
        let catalog = self.ctx.control.current();
        if catalog.version().lacks(ClusterFeature::Revisions) {
            return Ok(());
        }
        let maintained = maintained_groups(&self.ctx, &catalog);
        let views = catalog.views.values().filter(|view| view.phase == Phase::Active);
        let mut previous = std::mem::take(&mut self.finished);
        let mut by_span = BTreeMap::new();
        let mut due = Vec::new();
        for view in views {
            let own = by_span
                .entry(view.span.first)
                .or_insert_with(|| &BTreeSet::from_iter(catalog.slots.groups(view.span)) & &maintained);
            let id = (view.id, view.schema_version);
            let finished = previous.remove(&id).unwrap_or_default();
            let groups: Vec<GroupId> = own.difference(&finished).copied().collect();
            self.finished.insert(id, finished);
            if !groups.is_empty() || view.backfill().is_some() {
                due.push((view, groups));
            }
        }
        let mut result = Ok(());
        for (view, groups) in due {
            let outcome = self.take_turn(view, groups).await;
            if let Err(failure) = &outcome {
                tracing::warn!(view = %view.definition.name, %failure, "backfill interrupted; it will be resumed");
            }
            result = result.and(outcome);
        }
        result
    }

    /// A conversion, and a backfill after the retention was shortened, have no progress to report.
    async fn take_turn(&mut self, view: &InstalledView, groups: Vec<GroupId>) -> Result<(), Failure> {
        let ctx = &self.ctx;
        let end = Instant::now() + TURN;
        let step_rows = (ROUND_ROWS / groups.len().max(1) as u64).max(STEP_ROWS_MIN);
        let turns = groups
            .iter()
            .map(|group| run_steps(ctx, *group, view.id, step_rows, end));
        let mut rows = 0;
        let mut result = Ok(());
        for (group, turn) in groups.iter().zip(join_all(turns).await) {
            match turn {
                Ok(Turn {
                    read,
                    has_stepped,
                    is_finished,
                }) => {
                    rows += read;
                    if is_finished && has_stepped && view.backfill().is_none() {
                        tracing::info!(view = %view.definition.name, %group, "sealed history into column blocks");
                    }
                    if is_finished {
                        self.finished
                            .entry((view.id, view.schema_version))
                            .or_default()
                            .insert(*group);
                    }
                }
                Err(failure) => result = Err(failure),
            }
        }
        match view.backfill() {
            Some(progress) => result.and(report(ctx, view, progress, rows).await),
            None => result,
        }
    }
}

/// The groups whose steps this node proposes.
fn maintained_groups(ctx: &Context, catalog: &ControlState) -> BTreeSet<GroupId> {
    if catalog.version().supports(ClusterFeature::LeaderMaintenance) {
        ctx.groups.host().led_groups().into_iter().collect()
    } else if ctx.groups.leads(GroupId::CONTROL) {
        catalog.placements.keys().copied().collect()
    } else {
        BTreeSet::new()
    }
}

/// A group's work in one turn.
struct Turn {
    /// The number of rows.
    read: u64,
    has_stepped: bool,
    is_finished: bool,
}

/// Proposes one step at a time, until the group has finished or `end`.
async fn run_steps(
    ctx: &Context,
    group: GroupId,
    view: ViewId,
    step_rows: u64,
    end: Instant,
) -> Result<Turn, Failure> {
    let mut turn = Turn {
        read: 0,
        has_stepped: false,
        is_finished: has_finished(ctx, group, view).await?,
    };
    while !turn.is_finished && Instant::now() < end {
        turn.has_stepped = true;
        let step = Command::Lifecycle(LifecycleCommand::Backfill(view, step_rows));
        match ctx.groups.propose_unique(&caller(), group, step).await?.response {
            CommandOutput::Number(read) => {
                ctx.metrics
                    .maintenance
                    .of(Maintenance::Backfill)
                    .add_scanned(read);
                turn.read += read;
            }
            _ => turn.is_finished = true,
        }
    }
    if !turn.is_finished {
        turn.is_finished = has_finished(ctx, group, view).await?;
    }
    Ok(turn)
}

async fn has_finished(ctx: &Context, group: GroupId, view: ViewId) -> Result<bool, Failure> {
    let keys = vec![Key::Columnar(view), Key::Backfill(view)];
    let caller = &Caller::internal("backfill");
    let records = ctx
        .groups
        .get_many(caller, group, keys, Consistency::Linearizable)
        .await?;
    Ok(matches!(records.as_slice(), [Some(_), None]))
}

/// Whether a group and all its descendants have finished.
async fn has_family_finished(ctx: &Context, root: GroupId, view: ViewId) -> Result<bool, Failure> {
    let mut walk = GroupWalk::new(root);
    while let Some(group) = walk.current() {
        if !has_finished(ctx, group, view).await? {
            return Ok(false);
        }
        walk.advance(&ctx.groups, &Caller::internal("backfill")).await?;
    }
    Ok(true)
}

/// Runs a group's backfill of a view to its end.
pub async fn finish(ctx: &Context, group: GroupId, view: ViewId) -> Result<(), Failure> {
    while !run_steps(ctx, group, view, ROUND_ROWS, Instant::now() + TURN)
        .await?
        .is_finished
    {}
    Ok(())
}

/// Records the progress of a backfill for new aggregates. This node has read `rows` since its last report.
async fn report(
    ctx: &Context,
    view: &InstalledView,
    progress: &BackfillProgress,
    rows: u64,
) -> Result<(), Failure> {
    let name = &view.definition.name;
    let schema_version = view.schema_version;
    let is_shared = ctx
        .control
        .current()
        .version()
        .supports(ClusterFeature::LeaderMaintenance);
    if is_shared && rows > 0 {
        let count = LifecycleCommand::CountBackfill {
            view: name.clone(),
            schema_version,
            rows,
        };
        commit(ctx, count).await?;
    }
    if !ctx.groups.leads(GroupId::CONTROL) {
        return Ok(());
    }
    let families = view
        .span
        .roots()
        .map(|root| has_family_finished(ctx, root, view.id));
    let groups = try_join_all(families).await?.into_iter().filter(|it| *it).count() as u64;
    // Each report changes the catalog, which begins the next pass at once.
    if groups == progress.groups && (is_shared || rows == 0) {
        return Ok(());
    }
    let report = LifecycleCommand::ReportBackfill {
        view: name.clone(),
        schema_version,
        rows: progress.rows + rows,
        groups,
    };
    commit(ctx, report).await
}

/// Proposes a report, and waits until this node's catalog has it.
async fn commit(ctx: &Context, report: LifecycleCommand) -> Result<(), Failure> {
    let caller = Caller::internal("backfill");
    let command = Command::Lifecycle(report);
    let applied = ctx
        .groups
        .propose_unique(&caller, GroupId::CONTROL, command)
        .await?;
    let has_report = |catalog: &ControlState| catalog.index >= applied.position.index;
    ctx.control.wait_for(has_report, caller.deadline).await.map(drop)
}

fn caller() -> Caller {
    Caller::internal("backfill").for_maintenance(Maintenance::Backfill)
}
