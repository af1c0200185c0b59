//! The push gateway: sends rows of a view, or events for all views of a stream, to the groups of their entities.
//!
//! Invariants: a request that is rejected as a whole changes nothing, and an error after a partial write reports how many rows
//! were written. Retries with the same id are idempotent. The response counts every row exactly once per view: as accepted,
//! rejected, already present, skipped or suppressed.

mod batches;
mod columns;
mod commands;
mod completion;
mod deferral;
mod fanout;
mod fragments;
mod limit;
mod mapping;
mod packing;
mod partial;
mod routing;
mod suppression;
mod trace;
mod validation;
mod view_write;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use covey_files::BadCell;
use covey_state::catalog::{InstalledView, stream};
use covey_state::producer::{PROJECT_PREFIX, SOURCE_PREFIX};
use covey_state::rows::marks::Upload;
use covey_state::{GroupId, RequestId, ViewId};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

pub use batches::push_all;
pub use columns::with_created_times;
pub use columns::{NamedColumns, cell_errors, timed_rows};
pub use commands::ViewRows;
pub use completion::run_to_completion;
pub use fanout::skipped_rows;
pub use limit::admit as admit_within_quotas;
pub use mapping::CREATED_TIME;
pub use mapping::EVENT_TIME;
pub(crate) use routing::COMMAND_BYTES_MAX;
pub use routing::entity_key;
pub use trace::{SourceTrace, Trace};
pub use view_write::ViewWrite;

use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Purpose};
use covey_runtime::rows::TableRows;

use crate::load;
use crate::schema::{self, Destination};
use warnings::{AffectedRows, Warnings};

/// The maximum number of rows in a request.
pub const PUSH_ROWS_MAX: usize = 100_000;

/// The purpose of the reserved memory, for error messages.
const PUSHING: Purpose = Purpose {
    what: "writing these rows",
    hint: "push fewer rows at a time",
};
/// The memory for a row and for each of its values while they are sent to their group. The encoded commands wait in queues with
/// their own limits.
const ROW_BYTES: u64 = 96;
const VALUE_BYTES: u64 = 24;

/// The idempotency key of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushId {
    /// A random id for this request.
    Unique(u128),
    /// The name of a producer and its sequence number.
    Producer(String, u64),
}

impl fmt::Display for PushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unique(id) => write!(f, "request_id {id:032x}"),
            Self::Producer(producer, sequence) => write!(f, "producer `{producer}` and sequence {sequence}"),
        }
    }
}

impl PushId {
    /// The request id of one part. It must never change, so that a retry is recognized after an upgrade.
    fn part(&self, view: &InstalledView, number: u32) -> RequestId {
        match self {
            Self::Unique(id) => RequestId::Unique(*id, number),
            Self::Producer(producer, sequence) => {
                // A source's producer name has the source's id already. No project's name begins with `#`.
                let name = match view.first_id {
                    Some(id) if !producer.starts_with(SOURCE_PREFIX) => {
                        format!("{PROJECT_PREFIX}#{}:{producer}", id.get())
                    }
                    _ => producer.clone(),
                };
                RequestId::Producer(name, *sequence, number)
            }
        }
    }
}

/// Rows of a view or stream that have not been checked yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Push {
    /// The name of the view or stream.
    pub view: String,
    pub rows: TableRows,
    /// For each row its number among all equal rows that the client sends; only missing rows are then written. Empty if all rows
    /// should be written.
    pub copies: Vec<u32>,
    /// For a stream, `copies` by view: rows are equal if the columns of that view are.
    pub view_copies: BTreeMap<String, Vec<u32>>,
    /// The open load that the rows belong to; `None` for rows of the view itself.
    pub load: Option<ViewId>,
    /// The idempotency key.
    pub id: PushId,
    /// Whether to group the rows by entity and write them in larger commands. All attempts with one id must agree on it.
    pub bulk: bool,
    /// Whether omitted columns [keep their values](covey_state::partial).
    pub partial: bool,
    /// See [`timed_rows`]. Empty if no row is marked.
    pub timed: Vec<bool>,
    /// Whether a prediction records the rows.
    pub is_recorded: bool,
    /// The upload that the rows belong to, if it may have other requests.
    pub upload: Option<Upload>,
    /// The values that could not be converted. Their placeholders in `rows` are rejected, and the response has these reasons.
    pub bad_cells: Vec<BadCell>,
    /// The choices that the conversion made, which become warnings.
    pub notes: Vec<String>,
}

impl Push {
    /// A push that writes every row.
    pub const fn new(view: String, rows: TableRows, id: PushId) -> Self {
        Self {
            view,
            rows,
            copies: Vec::new(),
            view_copies: BTreeMap::new(),
            load: None,
            id,
            bulk: false,
            partial: false,
            timed: Vec::new(),
            is_recorded: false,
            upload: None,
            bad_cells: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// The memory that is needed while the rows are written, in addition to the push itself.
    fn memory_bytes(&self, ctx: &Context) -> u64 {
        let catalog = ctx.control.current();
        let views = match catalog.views.get(&self.view) {
            Some(view) if !view.definition.stores_stream() => 1,
            Some(_) | None => stream::members(catalog.views_fed_by(&self.view), &self.view).count(),
        };
        memory_bytes(&self.rows) * views as u64
    }
}

/// A push that passed the checks of all its views, and has not been written.
pub struct Prepared {
    id: PushId,
    writes: Vec<ViewWrite>,
    /// For a stream, the warnings about the request as a whole.
    stream: Option<Warnings>,
}

/// What one view of a stream did with the rows of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ViewCounts {
    /// The number of written rows.
    pub accepted: u64,
    /// The number of rows that it already had.
    pub present: u64,
    /// The number of rows that became its dead letters.
    pub rejected: u64,
    /// The number of rows without its join key.
    pub skipped: u64,
}

/// The result of a push. For a stream, a row counts once for each view.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PushSummary {
    /// The number of written rows.
    pub accepted: u64,
    /// The number of rows that the view already had.
    pub present: u64,
    /// Whether the rows were compared with existing ones.
    pub compared: bool,
    /// Whether every node of the cluster honors [`Push::bulk`].
    pub supports_bulk: bool,
    /// Whether every node of the cluster honors [`Push::partial`].
    pub supports_partial: bool,
    /// Whether every node of the cluster honors [`Push::timed`].
    pub supports_created_times: bool,
    /// For a view of a stream, the rows whose event it already had, each with whether it corrects or deletes the event.
    pub known: BTreeMap<u64, bool>,
    /// The deletions that wait for the rest of their upload. They count as present.
    deferred: BTreeSet<u64>,
    /// The pushes that the caller must write at the end of the upload; see [`Push::conclusion`].
    pub conclusions: Vec<Push>,
    /// The rows that became dead letters, each with the reason, in the order of the request.
    pub rejected: Vec<(u64, String)>,
    /// Likely mistakes in the rows that were not rejected.
    pub warnings: Warnings,
    /// Every log entry that has rows of one view.
    entries: Vec<(GroupId, u64)>,
    /// The log positions of the rows.
    pub positions: BTreeMap<GroupId, u64>,
    /// The counts of each view of a stream; empty for a push to a view.
    pub views: BTreeMap<String, ViewCounts>,
}

/// Writes rows. When this returns, they are durable on a quorum of every group involved.
pub fn push<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    push: Push,
) -> BoxFuture<'a, Result<PushSummary, Failure>> {
    Box::pin(async move {
        caller.reserve(&ctx.memory.requests, PUSHING, push.memory_bytes(ctx))?;
        deferral::write(ctx, caller, push).await
    })
}

/// Like [`push`], for replayed dead letters of a view. It needs cluster version 3.
pub async fn push_traced(
    ctx: &Context,
    caller: &Caller,
    push: Push,
    trace: Trace<'_>,
) -> Result<PushSummary, Failure> {
    reserve(ctx, caller, &push.rows)?;
    let view = schema::usable(ctx, caller, &push.view).await?;
    let write = ViewWrite::for_push(ctx, view, &push, ViewRows::of(&push), Some(trace))?;
    limit::admit(ctx, caller, &push.id, std::slice::from_ref(&write)).await?;
    write.record_usage(ctx, &push.rows);
    let (summary, failure) = write.commit(ctx, caller, &push.id).await;
    outcome(summary, failure, &push.id)
}

/// Reserves the memory for writing rows to one view.
pub fn reserve(ctx: &Context, caller: &Caller, rows: &TableRows) -> Result<(), Failure> {
    caller.reserve(&ctx.memory.requests, PUSHING, memory_bytes(rows))
}

/// Checks a push against each of its views and the quotas, and writes nothing.
pub fn prepare<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    push: &'a Push,
) -> BoxFuture<'a, Result<Prepared, Failure>> {
    Box::pin(async move {
        caller.reserve(&ctx.memory.requests, PUSHING, push.memory_bytes(ctx))?;
        prepare_reserved(ctx, caller, push).await
    })
}

async fn prepare_reserved(ctx: &Context, caller: &Caller, push: &Push) -> Result<Prepared, Failure> {
    if push.rows.len() > PUSH_ROWS_MAX {
        let reason = format!(
            "{} rows in one request, the limit is {PUSH_ROWS_MAX}",
            push.rows.len()
        );
        return Err(Failure::invalid("rows", reason));
    }
    let Destination { schema, members } = match push.load {
        Some(load) => Destination::view(load::schema(ctx, caller, &push.view, load).await?),
        None => schema::destination(ctx, caller, &push.view).await?,
    };
    if push.partial {
        let views = if members.is_empty() {
            std::slice::from_ref(&schema)
        } else {
            members.as_slice()
        };
        partial::check(
            push,
            views.iter().map(|view| &**view),
            ctx.control.current().version(),
        )?;
    }
    let stream = (!members.is_empty()).then(|| fanout::ignored_columns(&schema, &push.rows));
    let mut writes = match (&stream, push.view_copies.is_empty()) {
        (Some(_), _) => ViewWrite::for_stream(ctx, members, push)?,
        (None, true) => vec![ViewWrite::for_push(ctx, schema, push, ViewRows::of(push), None)?],
        (None, false) => {
            let reason = format!("`{}` is a view, not a stream; use `copies`", push.view);
            return Err(Failure::invalid("view_copies", reason));
        }
    };
    if stream.is_some() && push.deferred_token().is_some() {
        // The other views have stored these rows already.
        writes.retain(|write| !write.view.definition.event_key.is_empty());
    }
    if let Some(first) = writes.first_mut() {
        first.add_notes(push);
    }
    for write in &mut writes {
        write.add_reasons(&push.bad_cells);
    }
    limit::admit(ctx, caller, &push.id, &writes).await?;
    for write in &writes {
        write.record_usage(ctx, &push.rows);
    }
    let id = push.id.clone();
    Ok(Prepared { id, writes, stream })
}

/// Writes a prepared push. The views of a stream are written concurrently, and that continues if the caller stops waiting.
pub fn commit<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    prepared: Prepared,
) -> BoxFuture<'a, Result<PushSummary, Failure>> {
    Box::pin(async move {
        let Prepared {
            id,
            mut writes,
            stream,
        } = prepared;
        let Some(warnings) = stream else {
            let write = writes.pop().expect("a push to a view has one write");
            let (summary, failure) = write.commit(ctx, caller, &id).await;
            return outcome(summary, failure, &id);
        };
        let ctx = ctx.clone();
        let mut writer = caller.clone();
        let deadline = caller.deadline;
        // A short client deadline must not stop the write between two views.
        writer.deadline = deadline.max(Instant::now() + DEADLINE_DEFAULT);
        let written = run_to_completion(async move {
            let (summaries, failure) = commit_each(&ctx, &writer, &id, writes).await;
            let mut totals = PushSummary {
                warnings,
                ..PushSummary::default()
            };
            for summary in summaries {
                totals.add(summary, 0);
            }
            totals.rejected.sort_unstable();
            outcome(totals, failure, &id)
        });
        timeout_at(deadline, written).await.unwrap_or_else(|_| {
            let what = "writing to the views of a stream".to_owned();
            Err(Failure::DeadlineExceeded { what })
        })
    })
}

/// Writes to several views at once, so that their entries share Raft batches and a disk sync. Returns the result of each, and the
/// first failure. A failure does not stop the other views.
pub async fn commit_each(
    ctx: &Context,
    caller: &Caller,
    id: &PushId,
    writes: Vec<ViewWrite>,
) -> (Vec<PushSummary>, Option<Failure>) {
    let mut commits = Vec::with_capacity(writes.len());
    let mut lacks_key = Vec::with_capacity(writes.len());
    for mut write in writes {
        lacks_key.push(write.lacks_key.take());
        commits.push(write.commit(ctx, caller, id));
    }
    let mut summaries = Vec::with_capacity(commits.len());
    let mut first_error = None;
    for (summary, failure) in join_all(commits).await {
        summaries.push(summary);
        first_error = first_error.or(failure);
    }
    if first_error.is_none() {
        fanout::warn_about_missed_corrections(&mut summaries, &lacks_key);
    }
    (summaries, first_error)
}

fn outcome(summary: PushSummary, failure: Option<Failure>, id: &PushId) -> Result<PushSummary, Failure> {
    match failure {
        None => Ok(summary),
        Some(failure) if summary.is_empty() => Err(failure),
        Some(failure) => Err(failure.partial(summary.accepted, format!("repeat the request with {id}"))),
    }
}

/// The memory that is needed while rows are written to one view, in addition to the rows themselves.
fn memory_bytes(rows: &TableRows) -> u64 {
    let columns = rows.columns();
    let row = ROW_BYTES + VALUE_BYTES * columns.len() as u64;
    rows.len() as u64 * row + memory::string_bytes(columns.iter().flatten())
}

impl PushSummary {
    /// How many of the present rows were skipped because a later version of their event remains in effect.
    pub fn superseded(&self) -> u64 {
        let messages = [warnings::SUPERSEDED, warnings::TIED].into_iter();
        messages
            .filter_map(|message| self.warnings.get(message))
            .map(|rows| rows.count)
            .sum()
    }

    /// The number of rows that were dropped because their entity is on the suppression list.
    pub fn suppressed(&self) -> u64 {
        self.warnings
            .get(warnings::SUPPRESSED)
            .map_or(0, |rows| rows.count)
    }

    /// Whether no group has acknowledged any row.
    fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Adds the result for other rows, whose numbers begin at `start`.
    fn add(&mut self, other: Self, start: u64) {
        self.accepted += other.accepted;
        self.present += other.present;
        self.compared |= other.compared;
        self.supports_bulk |= other.supports_bulk;
        self.supports_partial |= other.supports_partial;
        self.supports_created_times |= other.supports_created_times;
        self.known.extend(
            other
                .known
                .into_iter()
                .map(|(row, corrects)| (start + row, corrects)),
        );
        self.rejected.extend(
            other
                .rejected
                .into_iter()
                .map(|(row, reason)| (start + row, reason)),
        );
        for (message, rows) in other.warnings {
            let first = start + rows.first;
            let total = self
                .warnings
                .entry(message)
                .or_insert(AffectedRows { count: 0, first });
            total.count += rows.count;
            total.first = total.first.min(first);
        }
        self.deferred
            .extend(other.deferred.into_iter().map(|row| start + row));
        self.conclusions.extend(other.conclusions);
        self.entries.extend(other.entries);
        for (group, index) in other.positions {
            let newest = self.positions.entry(group).or_default();
            *newest = index.max(*newest);
        }
        for (view, counts) in other.views {
            let total = self.views.entry(view).or_default();
            total.accepted += counts.accepted;
            total.present += counts.present;
            total.rejected += counts.rejected;
            total.skipped += counts.skipped;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_merge_with_row_numbers_spanning_batches() {
        let result = |accepted, index| PushSummary {
            accepted,
            rejected: vec![(1, "late".to_owned())],
            positions: BTreeMap::from([(GroupId::new(1), index)]),
            ..PushSummary::default()
        };
        let mut totals = PushSummary::default();
        totals.add(result(3, 9), 0);
        totals.add(result(4, 8), 10);
        assert_eq!(totals.accepted, 7);
        assert_eq!(totals.rejected, [(1, "late".to_owned()), (11, "late".to_owned())]);
        assert_eq!(totals.positions, BTreeMap::from([(GroupId::new(1), 9)]));
    }
}
