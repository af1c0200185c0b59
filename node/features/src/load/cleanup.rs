//! Deletes the rows that bulk loads have replaced, and those of deleted views. Runs on the leader of the control group.
//!
//! Each group drops an id with one entry, and its replicas' compactions remove the rows. Before cluster version 5, the groups are
//! scanned for them instead.
//!
//! Invariant: the catalog forgets an id only after every group has dropped it, or has closed it and been fully scanned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_runtime::metrics::Maintenance;
use covey_state::catalog::InstalledView;
use covey_state::catalog::load::{CLEAR_BATCH_MAX, LoadCommand};
use covey_state::entity::EntityKey;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::time_span::{DAY, SECOND};
use covey_state::{ClusterFeature, Command, GroupId, Key, ViewId};
use futures::future::BoxFuture;

use super::{abandon, commit_step};

/// How often to check for work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long replaced rows are retained for in-flight reads, in microseconds.
const GRACE_MICROS: i64 = 10 * SECOND;
/// How long a load may be open, in microseconds.
const OPEN_MICROS_MAX: i64 = DAY;

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("replaced rows", POLL_INTERVAL);
    task.run(ctx, |ctx| Box::pin(clean_up(ctx)))
}

async fn clean_up(ctx: &Context) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    let mut result = Ok(());
    for (name, view) in &catalog.views {
        if view.loads.is_empty() || !ctx.groups.leads(GroupId::CONTROL) {
            continue;
        }
        if let Err(failure) = clean_up_view(ctx, view).await {
            tracing::warn!(view = %name, %failure, "cannot delete replaced rows yet");
            result = result.and(Err(failure));
        }
    }
    for view in &catalog.deleted_views {
        if view.loads.is_empty() || !ctx.groups.leads(GroupId::CONTROL) {
            continue;
        }
        if let Err(failure) = purge(ctx, view).await {
            tracing::warn!(view = %view.definition.name, %failure, "cannot purge a deleted view yet");
            result = result.and(Err(failure));
        }
    }
    result
}

async fn clean_up_view(ctx: &Context, view: &InstalledView) -> Result<(), Failure> {
    let name = &view.definition.name;
    let now = ctx.clock.now();
    if let Some((load, _)) = view
        .loads
        .open
        .filter(|(_, started)| started.plus_micros(OPEN_MICROS_MAX) < now)
    {
        abandon(ctx, &internal_caller(), name, load).await?;
    }
    let due = view
        .loads
        .retired
        .iter()
        .filter(|(_, since)| since.plus_micros(GRACE_MICROS) < now);
    for (&id, _) in due {
        clear_id(ctx, view, id).await?;
        commit_step(ctx, &internal_caller(), LoadCommand::Forget(name.clone(), id)).await?;
        tracing::info!(view = %name, "deleted replaced rows");
    }
    Ok(())
}

async fn purge(ctx: &Context, deleted: &InstalledView) -> Result<(), Failure> {
    for id in deleted.loads.retired.keys() {
        clear_id(ctx, deleted, *id).await?;
    }
    let command = Command::Lifecycle(LifecycleCommand::Purged(deleted.id));
    ctx.groups
        .propose_unique(&internal_caller(), GroupId::CONTROL, command)
        .await
        .map(drop)
}

/// Deletes all rows under one of a view's ids.
async fn clear_id(ctx: &Context, view: &InstalledView, id: ViewId) -> Result<(), Failure> {
    broadcast(ctx, view, LoadCommand::Close(id)).await?;
    if drops_rows(ctx) {
        return broadcast(ctx, view, LoadCommand::Drop(id)).await;
    }
    broadcast(ctx, view, LoadCommand::Clear(id, Vec::new())).await?;
    for root in view.span.roots() {
        let mut walk = GroupWalk::new(root);
        while let Some(group) = walk.current() {
            clear_rows(
                ctx,
                (group, &BTreeSet::from([id])),
                !view.definition.event_key.is_empty(),
            )
            .await?;
            walk.advance(&ctx.groups, &internal_caller()).await?;
        }
    }
    Ok(())
}

async fn broadcast(ctx: &Context, view: &InstalledView, step: LoadCommand) -> Result<(), Failure> {
    let command = Command::Load(step);
    ctx.groups
        .broadcast(&internal_caller(), view.span, &command)
        .await
}

fn internal_caller() -> Caller {
    super::internal_caller().for_maintenance(Maintenance::Cleanup)
}

fn drops_rows(ctx: &Context) -> bool {
    ctx.control
        .current()
        .version()
        .supports(ClusterFeature::DroppedRows)
}

/// Deletes a recovered group's rows under the ids that the catalog no longer has.
pub async fn clear_unknown_ids(ctx: &Context, group: GroupId) -> Result<(), Failure> {
    let caller = &internal_caller();
    let first = Key::SchemaHead(ViewId::new(0));
    let heads = ctx
        .groups
        .scan_all(caller, group, first, same_kind, Consistency::Linearizable)
        .await?;
    // Read afterwards, so that it has every id that the group had.
    let catalog = ctx.groups.sync_catalog(caller).await?;
    let known: BTreeSet<ViewId> = catalog.views.values().flat_map(InstalledView::ids).collect();
    let mut unknown = BTreeSet::new();
    for (key, _) in heads {
        if let Key::SchemaHead(id) = key
            && !known.contains(&id)
        {
            if drops_rows(ctx) {
                let command = Command::Load(LoadCommand::Drop(id));
                ctx.groups
                    .propose_unique(&internal_caller(), group, command)
                    .await?;
                continue;
            }
            for step in [LoadCommand::Close(id), LoadCommand::Clear(id, Vec::new())] {
                ctx.groups
                    .propose_unique(&internal_caller(), group, Command::Load(step))
                    .await?;
            }
            unknown.insert(id);
        }
    }
    if unknown.is_empty() {
        Ok(())
    } else {
        clear_rows(ctx, (group, &unknown), true).await
    }
}

/// Deletes a group's rows under closed ids.
async fn clear_rows(
    ctx: &Context,
    scope: (GroupId, &BTreeSet<ViewId>),
    has_events: bool,
) -> Result<(), Failure> {
    let empty_key = || EntityKey(Vec::new());
    let first = ViewId::new(0);
    clear(ctx, scope, Key::Latest(empty_key(), first)).await?;
    // An entity whose events are all deleted has no current row.
    if has_events {
        clear(ctx, scope, Key::Event(empty_key(), first, empty_key())).await?;
    }
    Ok(())
}

/// Deletes, page by page, the entities that have a key of the same kind as `from` under one of the ids.
async fn clear(
    ctx: &Context,
    (group, ids): (GroupId, &BTreeSet<ViewId>),
    mut from: Key,
) -> Result<(), Failure> {
    loop {
        let caller = &internal_caller();
        let page = ctx.groups.scan(
            caller,
            group,
            from,
            same_kind,
            CLEAR_BATCH_MAX,
            Consistency::Linearizable,
        );
        let mut page = page.await?;
        let is_last = page.len() < CLEAR_BATCH_MAX;
        let mut found: BTreeMap<ViewId, BTreeSet<EntityKey>> = BTreeMap::new();
        for (key, _) in &page {
            if let Key::Latest(entity, id) | Key::Event(entity, id, _) = key
                && ids.contains(id)
            {
                found.entry(*id).or_default().insert(entity.clone());
            }
        }
        for (id, entities) in found {
            let clear = LoadCommand::Clear(id, entities.into_iter().collect());
            ctx.groups
                .propose_unique(caller, group, Command::Load(clear))
                .await?;
        }
        match page.pop() {
            Some((last, _)) if !is_last => from = last,
            _ => return Ok(()),
        }
    }
}
