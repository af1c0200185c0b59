//! Drives backfills, on the leader of the control group. See [`covey_state::catalog::backfill`].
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
use covey_state::catalog::backfill::BackfillProgress;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::machine::output::CommandOutput;
use covey_state::{ClusterFeature, Command, GroupId, Key, ViewId};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How long one view is backfilled before its progress is reported and the next view takes its turn. Also the retry interval.
const TURN: Duration = Duration::from_secs(1);
/// The size of a step. A request that shares a CPU with a step can wait until it ends, and each step costs a log sync.
const STEP_ROWS: u64 = 512;

/// For each view ID, the schema version that was checked and the number of the span's groups that, with their descendants, need no
/// backfill for it.
type Checked = BTreeMap<ViewId, (u32, u64)>;

/// The walks by view ID, schema version and group of the span, so that a turn continues where the previous one ended.
type Walks = BTreeMap<(ViewId, u32, GroupId), GroupWalk>;

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("backfill", TURN).delayed().on_change(&ctx.control);
    let driver = Driver {
        ctx,
        checked: Checked::new(),
        backfills: Walks::new(),
        conversions: Walks::new(),
    };
    task.run(driver, |driver| Box::pin(driver.pass()))
}

struct Driver {
    ctx: Context,
    checked: Checked,
    backfills: Walks,
    conversions: Walks,
}

impl Driver {
    /// Gives each unfinished view a turn.
    async fn pass(&mut self) -> Result<(), Failure> {
        let ctx = &self.ctx;
        let catalog = ctx.control.current();
        if catalog.version().lacks(ClusterFeature::Revisions) || !ctx.groups.leads(GroupId::CONTROL) {
            return Ok(());
        }
        let views = unfinished(&catalog, &self.checked);
        if self.checked.len() > catalog.views.len() {
            let existing: BTreeSet<ViewId> = catalog.views.values().map(|view| view.id).collect();
            self.checked.retain(|id, _| existing.contains(id));
        }
        drop(catalog);
        let versions: BTreeSet<_> = views.iter().map(|view| (view.id, view.schema_version)).collect();
        for walks in [&mut self.backfills, &mut self.conversions] {
            walks.retain(|(id, version, _), _| versions.contains(&(*id, *version)));
        }
        let mut result = Ok(());
        for view in &views {
            if !ctx.groups.leads(GroupId::CONTROL) {
                break;
            }
            let outcome = match view.backfill() {
                Some(progress) => take_turn(ctx, view, progress, &mut self.backfills).await,
                None => reorganize(ctx, view, &mut self.checked, &mut self.conversions).await,
            };
            if let Err(failure) = &outcome {
                tracing::warn!(view = %view.definition.name, %failure, "backfill interrupted; it will be resumed");
            }
            result = result.and(outcome);
        }
        result
    }
}

/// The active views that have a backfill, or groups that have not been checked.
fn unfinished(catalog: &ControlState, checked: &Checked) -> Vec<InstalledView> {
    let has_work = |view: &&InstalledView| {
        let is_checked = checked.get(&view.id) == Some(&(view.schema_version, view.span.groups));
        view.phase == Phase::Active && (view.backfill().is_some() || !is_checked)
    };
    catalog.views.values().filter(has_work).cloned().collect()
}

/// Takes a turn of a backfill that no feature waits for: a conversion, or one after the retention was shortened.
async fn reorganize(
    ctx: &Context,
    view: &InstalledView,
    checked: &mut Checked,
    walks: &mut Walks,
) -> Result<(), Failure> {
    let (version, groups) = checked.entry(view.id).or_default();
    if std::mem::replace(version, view.schema_version) != view.schema_version {
        *groups = 0;
    }
    let end = Instant::now() + TURN;
    while *groups < view.span.groups && Instant::now() < end {
        let walk = walk_of(walks, view, *groups);
        let caller = Caller::internal("backfill");
        let Some(group) = walk.current() else {
            *groups += 1;
            continue;
        };
        let keys = vec![Key::Columnar(view.id), Key::Backfill(view.id)];
        let records = ctx
            .groups
            .get_many(&caller, group, keys, Consistency::Linearizable)
            .await?;
        if !matches!(records.as_slice(), [Some(_), None]) {
            if !run_steps(ctx, group, view.id, end, &mut 0).await? {
                break;
            }
            tracing::info!(view = %view.definition.name, %group, "sealed history into column blocks");
        }
        walk.advance(&ctx.groups, &caller).await?;
    }
    Ok(())
}

/// The walk over the span's group at this position and its descendants.
fn walk_of<'a>(walks: &'a mut Walks, view: &InstalledView, position: u64) -> &'a mut GroupWalk {
    let root = GroupId::new(view.span.first + position);
    let walk = walks.entry((view.id, view.schema_version, root));
    walk.or_insert_with(|| GroupWalk::new(root))
}

/// Proposes one step at a time, which leaves the other groups and CPUs to requests. Adds to `rows`, and returns whether the group
/// finished before `end`.
async fn run_steps(
    ctx: &Context,
    group: GroupId,
    view: ViewId,
    end: Instant,
    rows: &mut u64,
) -> Result<bool, Failure> {
    while Instant::now() < end {
        let step = Command::Lifecycle(LifecycleCommand::Backfill(view, STEP_ROWS));
        match ctx
            .groups
            .propose_unique(&Caller::internal("backfill"), group, step)
            .await?
            .response
        {
            CommandOutput::Number(read) => *rows += read,
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// Runs a group's backfill of a view to its end.
pub async fn finish(ctx: &Context, group: GroupId, view: ViewId) -> Result<(), Failure> {
    while !run_steps(ctx, group, view, Instant::now() + TURN, &mut 0).await? {}
    Ok(())
}

/// Takes a turn of a backfill for new aggregates, and reports its progress.
async fn take_turn(
    ctx: &Context,
    view: &InstalledView,
    progress: &BackfillProgress,
    walks: &mut Walks,
) -> Result<(), Failure> {
    let mut rows = progress.rows;
    let mut groups = progress.groups;
    let end = Instant::now() + TURN;
    while groups < view.span.groups {
        let walk = walk_of(walks, view, groups);
        let Some(group) = walk.current() else {
            groups += 1;
            continue;
        };
        if !run_steps(ctx, group, view.id, end, &mut rows).await? {
            break;
        }
        walk.advance(&ctx.groups, &Caller::internal("backfill")).await?;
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
