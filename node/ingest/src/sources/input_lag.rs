//! Measures how far views are behind their sources and stored streams; see [`covey_runtime::context::InputLags`].

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_features::stream::source_of;
use covey_runtime::caller::Caller;
use covey_runtime::context::{Context, InputLag, MEASURE_INTERVAL};
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::project::local_name;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::rows::source::SourceRecord;
use covey_state::{GroupId, Key, Record, Timestamp, ViewId};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::Instant;

use super::health::Health;
use super::share::lane_count;
use super::{READER, status};

/// A replica that is cut off must fail the measurement, instead of repeating its last state.
const CONSISTENCY: Consistency = Consistency::Bounded(Duration::from_secs(2));
/// How long one measurement may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most outbox entries from before a view's fill that are skipped in each group.
const SKIPPED_ENTRIES_MAX: usize = 64;

/// Measures the wanted views for as long as the node runs.
pub fn measure_input_lags(context: Context) -> BoxFuture<'static, ()> {
    let task = context
        .periodic("input lag", MEASURE_INTERVAL)
        .on_wakeup(context.input_lags.on_newly_wanted());
    task.run(context, |context| Box::pin(measure(context)))
}

async fn measure(context: &Context) -> Result<(), Failure> {
    let wanted = context.input_lags.wanted();
    if wanted.is_empty() {
        return Ok(());
    }
    let began = Instant::now();
    let caller = Caller::internal(READER).with_deadline(began + TIMEOUT);
    let sources = status::records(context, &caller, CONSISTENCY).await?;
    let catalog = context.control.current();
    let mut outboxes: BTreeMap<ViewId, Option<Timestamp>> = BTreeMap::new();
    for name in wanted {
        let Some(view) = catalog.views.get(&name) else {
            continue;
        };
        let feeding = sources
            .iter()
            .filter(|it| view.definition.is_fed_by(&it.source.view));
        let mut lag = feeding.map(|it| of_source(context, it)).max().unwrap_or_default();
        if let Some(stream) = source_of(&*catalog, view) {
            let mut oldest = match outboxes.get(&stream.id) {
                Some(known) => *known,
                None => oldest_write(context, &caller, stream, Timestamp::MIN).await?,
            };
            outboxes.insert(stream.id, oldest);
            // The view's fill has covered the earlier writes, although their entries wait for a drain.
            if view.phase == Phase::Active && oldest.is_some_and(|at| at < view.changed_at) {
                oldest = oldest_write(context, &caller, stream, view.changed_at).await?;
            }
            lag = lag.max(of_stream(context, stream, oldest));
        }
        context.input_lags.record(&name, began, lag);
    }
    Ok(())
}

/// The cause does not name the source, because a reader of a shared view may not see it.
fn of_source(context: &Context, record: &SourceRecord) -> InputLag {
    let source = &record.source;
    let groups = context.groups.home(&source.name).roots().count();
    let lanes = lane_count(source, context.control.current().version(), groups);
    let subject = format!("a source of `{}`", local_name(&source.view));
    match status::health(context, record).unread_age(record, lanes, context.clock.now()) {
        Some(lag) => InputLag {
            lag,
            cause: format!("{subject} is behind"),
        },
        None => InputLag::unknown(format!(
            "{subject} has just begun reading, or has failed (see `covey doctor`)"
        )),
    }
}

fn of_stream(context: &Context, stream: &InstalledView, oldest: Option<Timestamp>) -> InputLag {
    let name = local_name(&stream.definition.name);
    InputLag {
        lag: oldest.map_or(Duration::ZERO, |at| Health::age(at, context.clock.now())),
        cause: format!("the views of stream `{name}` are behind"),
    }
}

/// The time of the oldest write from `since` on that the stream's views have not acknowledged.
async fn oldest_write(
    context: &Context,
    caller: &Caller,
    stream: &InstalledView,
    since: Timestamp,
) -> Result<Option<Timestamp>, Failure> {
    let groups = context.control.current().slots.groups(stream.span);
    let reads = groups
        .into_iter()
        .map(|group| oldest_in_group(context, caller, stream.id, group, since));
    Ok(try_join_all(reads).await?.into_iter().flatten().min())
}

/// If more entries precede `since` than one scan reads, the result is earlier than that.
async fn oldest_in_group(
    context: &Context,
    caller: &Caller,
    stream: ViewId,
    group: GroupId,
    since: Timestamp,
) -> Result<Option<Timestamp>, Failure> {
    let limit = if since == Timestamp::MIN { 1 } else { SKIPPED_ENTRIES_MAX };
    let from = Key::Outbox(stream, 0);
    let scan = context
        .groups
        .scan(caller, group, from, same_kind, limit, CONSISTENCY);
    let mut times = Vec::new();
    for found in scan.await? {
        if let (Key::Outbox(id, _), Record::Outbox(entry)) = found
            && id == stream
        {
            times.push(entry.at);
        }
    }
    let last = if times.len() == limit { times.last().copied() } else { None };
    Ok(times.into_iter().find(|at| *at >= since).or(last))
}
