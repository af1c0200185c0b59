//! Deletes the rows that bulk loads have replaced, and those of deleted views. Runs on the leader of the control group.
//!
//! Invariant: an id is dropped only after every group has closed it and been fully scanned. Progress is not persisted, so a new
//! leader restarts the scan and finds the remaining rows.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, same_kind};
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::lifecycle::LifecycleCommand;
use covey_state::load::{CLEAR_BATCH_MAX, LoadCommand};
use covey_state::window::{DAY, SECOND};
use covey_state::{Command, GroupId, Key, ViewId};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::{abandon, broadcast, commit_step, internal_caller};

/// How often to check for work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long replaced rows are retained for in-flight reads, in microseconds.
const GRACE_MICROS: i64 = 10 * SECOND;
/// How long a load may be open, in microseconds.
const OPEN_MICROS_MAX: i64 = DAY;

/// Runs until `stop` is cancelled.
pub fn run(ctx: Context, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let work = async {
            loop {
                tick.tick().await;
                let catalog = ctx.control.current();
                for (name, view) in catalog
                    .views
                    .iter()
                    .filter(|_| ctx.groups.leads(GroupId::CONTROL))
                {
                    if let Err(failure) = clean_up_view(&ctx, view).await {
                        tracing::warn!(view = %name, %failure, "cannot delete replaced rows yet");
                    }
                }
                for view in &catalog.deleted_views {
                    if !view.loads.is_empty()
                        && ctx.groups.leads(GroupId::CONTROL)
                        && let Err(failure) = purge(&ctx, view).await
                    {
                        tracing::warn!(view = %view.definition.name, %failure, "cannot purge a deleted view yet");
                    }
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = work => {}
        }
    })
}

async fn clean_up_view(ctx: &Context, view: &InstalledView) -> Result<(), Failure> {
    let (name, now) = (&view.definition.name, ctx.clock.now());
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
    broadcast(ctx, view, &Command::Load(LoadCommand::Close(id))).await?;
    broadcast(ctx, view, &Command::Load(LoadCommand::Clear(id, Vec::new()))).await?;
    let empty_key = || EntityKey(Vec::new());
    for root in view.span.roots() {
        let mut walk = GroupWalk::new(root);
        while let Some(group) = walk.current() {
            clear(ctx, (group, id), Key::Latest(empty_key(), id)).await?;
            // An entity whose events are all deleted has no current row.
            if !view.definition.event_key.is_empty() {
                clear(ctx, (group, id), Key::Event(empty_key(), id, empty_key())).await?;
            }
            walk.advance(&ctx.groups, &internal_caller()).await?;
        }
    }
    Ok(())
}

/// Deletes, page by page, the entities that have a key of the same kind as `from` under `id`.
async fn clear(ctx: &Context, (group, id): (GroupId, ViewId), mut from: Key) -> Result<(), Failure> {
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
        let entities = page.iter().filter_map(|(key, _)| match key {
            Key::Latest(entity, view) | Key::Event(entity, view, _) if *view == id => Some(entity.clone()),
            _ => None,
        });
        let entities: BTreeSet<EntityKey> = entities.collect();
        if !entities.is_empty() {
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
