//! Derives views from stored streams; see [`covey_state::rows::derivation`].
//!
//! A push, the [`outbox`] and a [`backfill`] all do the same: they read events from the stream's groups, and send their versions to the
//! groups of each view. What they send depends only on what they read, so they need no coordination.

pub mod backfill;
pub mod expiry;
pub mod outbox;
mod projection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::retry::RetryPolicy;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::catalog::{InstalledView, stream};
use covey_state::entity::EntityKey;
use covey_state::machine::rejection::Rejection;
use covey_state::rows::derivation::{LogTime, StreamCommand};
use covey_state::value::Value;
use covey_state::{Command, GroupId, Timestamp, ViewId};
use futures::stream::{StreamExt as _, TryStreamExt as _};

pub use self::projection::Projection;
use crate::group::{Bounds, Query, Reply, StoredVersion, run_queries};

/// The maximum number of events in a query to one group.
const QUERY_EVENTS_MAX: usize = 25_000;
/// The maximum number of commands in flight for one derivation.
const COMMANDS_IN_FLIGHT_MAX: usize = 16;
/// The retries while a schema reaches the groups.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(5), Duration::from_millis(250));

/// An event, as its stream had it at one time.
#[derive(Debug, Clone)]
pub struct StreamEvent {
    pub id: EntityKey,
    id_values: Vec<Value>,
    /// The clock of its group.
    time: Timestamp,
    /// Oldest first; empty if the stream lacks the event.
    pub versions: Vec<StoredVersion>,
}

/// What to derive.
struct Work<'a> {
    stream: ViewId,
    ids: &'a [EntityKey],
    /// See [`covey_state::rows::derivation::OutboxEntry::dropped`].
    dropped: &'a [(EntityKey, Vec<Value>)],
    /// The view to write to; `None` for all.
    view: Option<ViewId>,
}

/// A finished derivation.
struct Derived {
    /// The catalog whose views have the events.
    catalog: LogTime,
    /// The last log index that it wrote in each group.
    positions: BTreeMap<GroupId, u64>,
}

/// The stored streams of a catalog.
pub fn stored(catalog: &ControlState) -> impl Iterator<Item = &InstalledView> {
    catalog
        .views
        .values()
        .filter(|view| view.definition.stores_stream())
}

/// The stored stream that a view is derived from.
pub fn source_of<'a>(catalog: &'a ControlState, view: &InstalledView) -> Option<&'a InstalledView> {
    if !view.is_derived() {
        return None;
    }
    catalog.views.get(view.definition.stream.as_ref()?)
}

/// Reads some of the `pending` events, a limited size from each group, and leaves the others there.
pub async fn read_some(
    ctx: &Context,
    caller: &Caller,
    stream: &InstalledView,
    pending: &mut Vec<EntityKey>,
) -> Result<Vec<StreamEvent>, Failure> {
    let catalog = ctx.control.current();
    let mut by_group = BTreeMap::<GroupId, Vec<EntityKey>>::new();
    for id in pending.drain(..) {
        by_group
            .entry(catalog.slots.group_of_entity(stream.span, &id))
            .or_default()
            .push(id);
    }
    let queries = by_group.iter().map(|(group, ids)| {
        let first = ids.iter().take(QUERY_EVENTS_MAX).cloned().collect();
        (
            *group,
            Bounds::fresh(Consistency::Linearizable),
            Query::Events(stream.id, first),
        )
    });
    let replies = run_queries(ctx, &caller.attempt(), queries.collect()).await;
    let mut replies = ctx
        .groups
        .unless_moved(caller, &catalog.slots, replies)
        .await?
        .unwrap_or_default()
        .into_iter();
    let mut events = Vec::new();
    for mut ids in by_group.into_values().map(Vec::into_iter) {
        match replies.next() {
            Some((Reply::Events(reply), _)) => {
                let read = reply.events.into_iter().zip(&mut ids);
                events.extend(read.map(|(versions, id)| StreamEvent {
                    id_values: id.0.iter().map(Value::from).collect(),
                    id,
                    time: reply.time,
                    versions,
                }));
            }
            Some(_) => {
                return Err(Failure::internal(
                    "reading events",
                    "unexpected reply type from a group",
                ));
            }
            None => {}
        }
        pending.extend(ids);
    }
    Ok(events)
}

/// Gives views the versions that events have in the stream now.
async fn derive(ctx: &Context, caller: &Caller, work: &Work<'_>) -> Result<Derived, Failure> {
    let mut catalog = ctx.control.current();
    let mut backoff = RETRY.backoff();
    loop {
        let delay = backoff.next_delay();
        match derive_with(ctx, caller, &catalog, work).await {
            Err(Failure::Rejected(
                Rejection::NotFound { .. } | Rejection::Conflict { .. } | Rejection::WrongState { .. },
            )) => {
                if caller.remaining() <= delay {
                    return Err(Failure::unavailable(
                        "a view of the stream, which is being changed,",
                    ));
                }
            }
            result => return result,
        }
        // sleep: a group sends no event when it installs a schema.
        tokio::time::sleep(delay).await;
        catalog = ctx.groups.sync_catalog(caller).await?;
    }
}

async fn derive_with(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    work: &Work<'_>,
) -> Result<Derived, Failure> {
    let mut derived = Derived {
        catalog: catalog.log_time(),
        positions: BTreeMap::new(),
    };
    let Some(stream) = catalog
        .view_by_id(work.stream)
        .filter(|it| it.definition.stores_stream())
    else {
        return Ok(derived);
    };
    let views = stream::derived(
        catalog.views_fed_by(&stream.definition.name),
        &stream.definition.name,
    )
    .filter(|it| work.view.is_none_or(|id| id == it.id));
    let projections: Vec<Projection<'_>> = views
        .map(|view| Projection::new(stream, view))
        .collect::<Result<_, _>>()?;
    let mut pending = if projections.is_empty() { Vec::new() } else { work.ids.to_vec() };
    while !pending.is_empty() {
        let events = read_some(ctx, caller, stream, &mut pending).await?;
        send(
            ctx,
            caller,
            catalog,
            &projections,
            &events,
            work.dropped,
            &mut derived,
        )
        .await?;
    }
    Ok(derived)
}

/// Sends events to the groups of the views. After a split, only the rejected rows are sent again, because starting over could fail
/// for as long as any group splits.
async fn send(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    projections: &[Projection<'_>],
    events: &[StreamEvent],
    dropped: &[(EntityKey, Vec<Value>)],
    derived: &mut Derived,
) -> Result<(), Failure> {
    // The groups that rejected rows in the last round, and the catalog that routed those rows.
    let mut rejected: Option<(BTreeSet<GroupId>, Arc<ControlState>)> = None;
    loop {
        let routing = ctx.control.current();
        let route = |view: &InstalledView, entity: &EntityKey| {
            let group_in = |catalog: &ControlState| catalog.slots.group_of_entity(view.span, entity);
            let is_due = rejected
                .as_ref()
                .is_none_or(|(groups, earlier)| groups.contains(&group_in(earlier)));
            is_due.then(|| group_in(&routing))
        };
        let mut commands = Vec::new();
        for projection in projections {
            commands.extend(projection.commands(catalog, route, events, dropped)?);
        }
        // Adjacent proposals to a group share a replication round, and so a sync.
        for concurrent in commands.chunks_mut(COMMANDS_IN_FLIGHT_MAX) {
            concurrent.sort_by_key(|(group, _)| *group);
        }
        let slots = &routing.slots;
        let mut proposals = Vec::new();
        for (group, rows) in commands {
            proposals.push(async move {
                let result = propose(ctx, caller, group, StreamCommand::Derive(Box::new(rows))).await;
                Ok::<_, Failure>((group, ctx.groups.unless_moved(caller, slots, result).await?))
            });
        }
        let mut results = futures::stream::iter(proposals).buffer_unordered(COMMANDS_IN_FLIGHT_MAX);
        let mut moved = BTreeSet::new();
        while let Some((addressed, position)) = results.try_next().await? {
            let Some((group, index)) = position else {
                moved.insert(addressed);
                continue;
            };
            let newest = derived.positions.entry(group).or_default();
            *newest = index.max(*newest);
        }
        if moved.is_empty() {
            return Ok(());
        }
        rejected = Some((moved, Arc::clone(&routing)));
    }
}

async fn propose(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    command: StreamCommand,
) -> Result<(GroupId, u64), Failure> {
    let applied = ctx
        .groups
        .propose_unique(caller, group, Command::Stream(command))
        .await?;
    Ok((applied.position.group, applied.position.index))
}

fn internal_caller() -> Caller {
    Caller::internal("streams")
}
