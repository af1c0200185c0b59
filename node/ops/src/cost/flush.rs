//! Adds this node's usage counters to the stored ones, so that they outlast the node.
//!
//! Invariants: a flush is repeated under its request id until it is applied, so usage counts once; only the groups of objects that
//! were used since the last flush get an entry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::project::ProjectCommand;
use covey_state::access::usage::{Counters, FLUSHED_OBJECTS_MAX, UsageFlush, UsedObject};
use covey_state::{ClusterFeature, Command, GroupId, RequestId, ViewId};
use futures::future::{BoxFuture, join_all};
use tokio::time::timeout;
use uuid::Uuid;

/// The interval between flushes. A crash loses the usage since the last one.
const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of a flush, and that at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A flush with its group and request id.
type Addressed = (GroupId, RequestId, UsageFlush);

/// Flushes periodically until the node stops.
pub fn run_flusher(context: Context) -> BoxFuture<'static, ()> {
    // Each pass batches a minute of usage into one log entry per group.
    let task = context.periodic("usage", FLUSH_INTERVAL).delayed();
    task.run(context, |context| {
        Box::pin(async move { flush(context).await.map(drop) })
    })
}

/// Flushes the remaining usage of a node that is stopping.
pub fn flush_before_stop(context: &Context) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        if timeout(SHUTDOWN_FLUSH_TIMEOUT, send_all(context)).await.is_err() {
            tracing::info!("the latest usage counters were not flushed in time; cost reports omit them");
        }
    })
}

/// Returns whether all usage so far is stored.
pub(super) async fn flush(context: &Context) -> Result<bool, Failure> {
    let sent = timeout(FLUSH_TIMEOUT, send_all(context)).await;
    sent.map_err(|_| Failure::DeadlineExceeded {
        what: "flushing usage counters".to_owned(),
    })?
}

/// May be cancelled at any point, because a flush stays in the queue until it has a response.
async fn send_all(context: &Context) -> Result<bool, Failure> {
    let catalog = context.control.current();
    if catalog.version().lacks(ClusterFeature::Projects) || catalog.is_fenced {
        return Ok(false);
    }
    let mut queue = context.metrics.usage.unconfirmed.lock().await;
    // Usage for a group with an unconfirmed flush stays in the accounts, which bounds the queue.
    let behind: BTreeSet<GroupId> = queue.iter().map(|(group, ..)| *group).collect();
    queue.extend(take_usage(context, &behind));
    let mut sending = Vec::new();
    for addressed in queue.iter() {
        sending.push(send(context, addressed.clone()));
    }
    let results = join_all(sending).await;
    let mut result = Ok(());
    for (addressed, sent) in std::mem::take(&mut *queue).into_iter().zip(results) {
        let Err(failure) = sent else { continue };
        // A rejected flush would be rejected again.
        if !matches!(failure, Failure::Rejected(_)) {
            queue.push(addressed);
        }
        result = result.and(Err(failure));
    }
    result?;
    Ok(behind.is_empty())
}

/// An unavailable group fails before the whole flush times out.
async fn send(context: &Context, (group, id, flush): Addressed) -> Result<(), Failure> {
    let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT / 2;
    let caller = Caller::internal("cost").with_deadline(deadline);
    let command = Command::Project(ProjectCommand::RecordUsage(flush));
    let Err(failure) = context.groups.propose(&caller, group, id, command).await else {
        return Ok(());
    };
    tracing::debug!(%group, reason = chain(&failure), "failed to flush usage counters");
    Err(failure)
}

/// Takes the new usage from the accounts, except that for the `skipped` groups.
fn take_usage(context: &Context, skipped: &BTreeSet<GroupId>) -> Vec<Addressed> {
    let usage = &context.metrics.usage;
    let mut by_group: BTreeMap<GroupId, Vec<(UsedObject, Counters)>> = BTreeMap::new();
    if !skipped.contains(&GroupId::CONTROL) {
        for accounts in [&usage.reads, &usage.pushes] {
            for (view, id, counters) in accounts.take(|_| true) {
                let object = UsedObject::View(view, ViewId::new(id as u32));
                by_group
                    .entry(GroupId::CONTROL)
                    .or_default()
                    .push((object, counters));
            }
        }
    }
    let group_of = |model: &str| context.groups.group_of_name(model);
    for (model, version, counters) in usage.models.take(|model| !skipped.contains(&group_of(model))) {
        let objects = by_group.entry(group_of(&model)).or_default();
        objects.push((UsedObject::Model(model, version), counters));
    }
    let uptime_micros = i64::try_from(usage.since.elapsed().as_micros()).unwrap_or(i64::MAX);
    let since = context.clock.now().plus_micros(-uptime_micros);
    let mut flushes = Vec::new();
    for (group, objects) in by_group {
        for objects in objects.chunks(FLUSHED_OBJECTS_MAX) {
            let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
            let objects = objects.to_vec();
            flushes.push((group, id, UsageFlush { since, objects }));
        }
    }
    flushes
}
