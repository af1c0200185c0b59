//! Runs the protocol of stored streams, [`covey_streams`], on this node: its background tasks, and its entry points for requests.

mod node_groups;

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Maintenance;
use covey_state::catalog::InstalledView;
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::{GroupId, Position, Timestamp, ViewId};
use covey_streams::backfill::{self, Backfill};
pub use covey_streams::erased::copies::{GroupFilter, ViewErasure};
pub use covey_streams::erased::found::{Departures, Events, Found, OwnCopy};
use covey_streams::expiry::{self, Expiry};
use covey_streams::outbox::{self, OutboxId, Written};
use covey_streams::{Error, erased};
pub use covey_streams::{Projection, StreamEvent, source_of, stored};
use futures::future::BoxFuture;

use self::node_groups::NodeGroups;

/// A backfill holds IDs and events, each up to the memory of a job divided by this.
const BACKFILL_MEMORY_DIVISOR: u64 = 6;

/// See [`covey_streams::read_some`].
pub async fn read_some(
    ctx: &Context,
    caller: &Caller,
    stream: &InstalledView,
    pending: &mut Vec<EntityKey>,
) -> Result<Vec<StreamEvent>, Failure> {
    let groups = NodeGroups::new(ctx, caller.clone());
    Ok(covey_streams::read_some(&groups, stream, pending).await?)
}

/// See [`covey_streams::joins::kept_values`].
pub async fn kept_values(
    ctx: &Context,
    caller: &Caller,
    stream: &InstalledView,
    ids: BTreeSet<EntityKey>,
) -> Result<BTreeMap<EntityKey, JoinedValues>, Failure> {
    let groups = NodeGroups::new(ctx, caller.clone());
    Ok(covey_streams::joins::kept_values(&groups, stream, ids).await?)
}

/// See [`outbox::drain`].
pub async fn drain(ctx: &Context, stream: ViewId, group: GroupId) -> Result<(), Failure> {
    let groups = NodeGroups::internal(ctx);
    Ok(outbox::drain(&groups, OutboxId { stream, group }).await?)
}

/// See [`erased::erase_lost_versions`].
pub async fn erase_lost_versions(
    ctx: &Context,
    catalog: &ControlState,
    stream: &InstalledView,
) -> Result<Vec<Position>, Failure> {
    Ok(erased::erase_lost_versions(&for_erasure(ctx), catalog, stream).await?)
}

/// See [`erased::copies::plan`].
pub async fn plan_erasure(
    ctx: &Context,
    views: (&InstalledView, &InstalledView),
    found: &Found,
    is_available: GroupFilter<'_>,
) -> Result<ViewErasure, Failure> {
    Ok(erased::copies::plan(&for_erasure(ctx), views, found, is_available).await?)
}

/// See [`erased::copies::erase_outdated`].
pub async fn erase_outdated_copies(
    ctx: &Context,
    views: (&InstalledView, &InstalledView),
    found: &Found,
    is_recovered: GroupFilter<'_>,
) -> Result<Vec<Position>, Failure> {
    Ok(erased::copies::erase_outdated(&for_erasure(ctx), views, found, is_recovered).await?)
}

/// See [`backfill::return_copies`].
pub async fn return_copies(ctx: &Context, stream: ViewId, ids: &BTreeSet<EntityKey>) -> Result<(), Failure> {
    Ok(backfill::return_copies(&for_erasure(ctx), stream, ids).await?)
}

/// See [`erased::erase_tombstoned`].
pub async fn erase_tombstoned(
    ctx: &Context,
    catalog: &ControlState,
    view: &InstalledView,
    group: GroupId,
    since: Timestamp,
) -> Result<(), Failure> {
    Ok(erased::erase_tombstoned(&for_erasure(ctx), catalog, view, group, since).await?)
}

fn for_erasure(ctx: &Context) -> NodeGroups {
    NodeGroups::for_maintenance(ctx, Maintenance::Erasure)
}

/// See [`Written::derive`]. Only the deadline is the caller's, because derived rows are neither audited nor charged to it.
pub(crate) async fn derive_written(
    ctx: &Context,
    caller: &Caller,
    written: Written,
    ids: &[EntityKey],
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    let groups = NodeGroups::internal(ctx).until(caller.deadline);
    Ok(written.derive(&groups, ids).await?)
}

/// Runs the [`outbox`] as long as the node does.
pub fn run_outboxes(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("stream outboxes", outbox::INTERVAL);
    let driver = outbox::Driver::new(Box::new(NodeGroups::internal(&ctx)), ctx.outbox.clone());
    task.run(driver, |driver| {
        Box::pin(async { driver.run_interval().await.map_err(|error| restated(&error)) })
    })
}

/// Runs the [`backfill`] as long as the node does.
pub fn run_backfill(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx
        .periodic("stream backfill", backfill::TURN)
        .on_change(&ctx.control);
    let bytes_max = ctx.memory.jobs.caller_limit() / BACKFILL_MEMORY_DIVISOR;
    let backfill = Backfill::new(usize::try_from(bytes_max).unwrap_or(usize::MAX));
    task.run((ctx, backfill), |(ctx, backfill)| {
        Box::pin(async {
            let groups = NodeGroups::for_maintenance(ctx, Maintenance::StreamBackfill);
            let result = backfill.take_turns(&groups).await;
            *ctx.fills.lock() = backfill.progress();
            Ok(result?)
        })
    })
}

/// Runs the [`expiry`] as long as the node does.
pub fn run_expiry(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("stream expiry", expiry::INTERVAL);
    task.run((ctx, Expiry::default()), |(ctx, expiry)| {
        Box::pin(async {
            let groups = NodeGroups::for_maintenance(ctx, Maintenance::Expiry);
            Ok(expiry.pass(&groups, ctx.clock.now()).await?)
        })
    })
}

/// A copy of a failure that the outbox keeps until a retry succeeds.
fn restated(error: &Error) -> Failure {
    const WHAT: &str = "emptying a stream's outbox";
    match error {
        Error::Io(source) if let Some(failure) = source.downcast_ref::<Failure>() => failure.restated(WHAT),
        Error::Rejected(rejection) => rejection.clone().into(),
        Error::ViewChanging => Failure::from(Error::ViewChanging),
        Error::Io(_) | Error::TooLarge { .. } | Error::MissingField { .. } => {
            Failure::internal(WHAT, error.to_string())
        }
    }
}
