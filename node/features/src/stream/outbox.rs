//! Empties the outboxes of stored streams.
//!
//! The node that writes events derives them at once, and acknowledges their entries in batches. If an entry remains for too long, the
//! group's leader derives all of them.
//!
//! Invariant: an entry is acknowledged only after every view has its events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::entity::EntityKey;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::{OutboxEntry, StreamCommand};
use covey_state::{GroupId, Key, ViewId};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{Work, derive, internal_caller, propose, stored};

/// How often entries are acknowledged, and outboxes checked.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an entry is left to the node that wrote it.
const GRACE: Duration = Duration::from_secs(10);
/// The number of entries that are derived at once.
const PAGE_ENTRIES: usize = 32;

/// When this node first saw the oldest entry of each outbox that it leads, by stream, group and log index.
type Oldest = BTreeMap<(ViewId, GroupId, u64), Instant>;

/// Derives the events that this node has written in these log entries. Returns the log positions of the views' rows.
pub(crate) async fn derive_written(
    ctx: &Context,
    caller: &Caller,
    stream: ViewId,
    ids: &[EntityKey],
    entries: &[(GroupId, u64)],
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    let caller = &internal_caller().restart(caller.deadline);
    let derived = derive(
        ctx,
        caller,
        &Work {
            stream,
            ids,
            dropped: &[],
            view: None,
        },
    )
    .await?;
    ctx.derived_entries.add(stream, derived.catalog, entries);
    Ok(derived.positions)
}

/// Runs as long as the node does.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("stream outboxes", INTERVAL);
    let outboxes = Outboxes {
        ctx,
        oldest: Oldest::new(),
    };
    task.run(outboxes, |outboxes| Box::pin(outboxes.pass()))
}

struct Outboxes {
    ctx: Context,
    oldest: Oldest,
}

impl Outboxes {
    async fn pass(&mut self) -> Result<(), Failure> {
        let ctx = &self.ctx;
        let oldest = &mut self.oldest;
        let (acknowledged, abandoned) = futures::join!(acknowledge(ctx), derive_abandoned(ctx, oldest));
        acknowledged.and(abandoned)
    }
}

/// Derives the entries that a group's outbox has now.
pub async fn drain(ctx: &Context, stream: ViewId, group: GroupId) -> Result<(), Failure> {
    let clock = ctx
        .groups
        .get(&internal_caller(), group, Key::Clock, Consistency::Linearizable)
        .await?;
    let until = clock
        .and_then(|it| GroupClock::try_from(it).ok())
        .map(|it| it.now)
        .unwrap_or_default();
    let mut from = 0;
    loop {
        let caller = &internal_caller();
        let page = ctx
            .groups
            .scan(
                caller,
                group,
                Key::Outbox(stream, from),
                same_stream,
                PAGE_ENTRIES,
                Consistency::Linearizable,
            )
            .await?;
        let mut entries = BTreeSet::new();
        let mut ids = BTreeSet::new();
        let mut dropped = Vec::new();
        for (key, record) in page {
            if let (Key::Outbox(_, index), Ok(entry)) = (key, OutboxEntry::try_from(record))
                && entry.at <= until
            {
                entries.insert(index);
                ids.extend(entry.events);
                dropped.extend(entry.dropped);
            }
        }
        let Some(last) = entries.last() else { return Ok(()) };
        from = last + 1;
        // An acknowledgment needs a catalog that has every view.
        ctx.groups.sync_catalog(caller).await?;
        let work = Work {
            stream,
            ids: &Vec::from_iter(ids),
            dropped: &dropped,
            view: None,
        };
        let catalog = derive(ctx, caller, &work).await?.catalog;
        propose(
            ctx,
            caller,
            group,
            StreamCommand::Acknowledge {
                stream,
                entries,
                catalog,
                covers_dropped: true,
            },
        )
        .await?;
    }
}

/// After a failure, the leaders derive the entries again.
async fn acknowledge(ctx: &Context) -> Result<(), Failure> {
    let finished = ctx.derived_entries.take();
    let caller = &internal_caller();
    let mut proposals = Vec::new();
    for ((stream, group, catalog), entries) in finished {
        for entries in entries.chunks(ROWS_MAX).map(|it| it.iter().copied().collect()) {
            proposals.push(propose(
                ctx,
                caller,
                group,
                StreamCommand::Acknowledge {
                    stream,
                    entries,
                    catalog,
                    covers_dropped: false,
                },
            ));
        }
    }
    futures::future::join_all(proposals)
        .await
        .into_iter()
        .try_for_each(|it| it.map(drop))
}

/// The wait is measured on this node, because a group's clock may be ahead of it for a long time.
async fn derive_abandoned(ctx: &Context, oldest: &mut Oldest) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    let previous = std::mem::take(oldest);
    if catalog.is_fenced {
        return Ok(());
    }
    let mut result = Ok(());
    for stream in stored(&catalog) {
        for group in catalog
            .slots
            .groups(stream.span)
            .into_iter()
            .filter(|it| ctx.groups.leads(*it))
        {
            let caller = &internal_caller();
            let from = Key::Outbox(stream.id, 0);
            let scan = ctx
                .groups
                .scan(caller, group, from, same_stream, 1, Consistency::Local);
            let mut page = match scan.await {
                Ok(page) => page,
                Err(failure) => {
                    result = result.and(Err(failure));
                    continue;
                }
            };
            let Some((Key::Outbox(_, index), _)) = page.pop() else {
                continue;
            };
            let since = previous
                .get(&(stream.id, group, index))
                .copied()
                .unwrap_or_else(Instant::now);
            oldest.insert((stream.id, group, index), since);
            if since.elapsed() >= GRACE {
                result = result.and(drain(ctx, stream.id, group).await);
            }
        }
    }
    result
}

fn same_stream(from: &Key, key: &Key) -> bool {
    matches!((from, key), (Key::Outbox(one, _), Key::Outbox(other, _)) if one == other)
}
