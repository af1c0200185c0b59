//! The push gateway: sends rows of a view to the groups of their entities.
//!
//! Invariants: a request that is rejected as a whole changes nothing, and an error after a partial write reports how many rows
//! were written. Retries with the same id are idempotent. The response counts every row exactly once: as accepted, rejected, or
//! already present.

mod columns;
mod commands;
mod limit;
mod mapping;
mod packing;
mod routing;
mod trace;
mod warnings;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;

use covey_state::access::{Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::output::CommandOutput;
use covey_state::{ClusterVersion, GroupId, RequestId, ViewId};
use futures::stream::{self, Stream, StreamExt};

pub(crate) use columns::{NamedColumns, cell_errors};
pub(crate) use mapping::CREATED_TIME;
pub use mapping::EVENT_TIME;
pub use routing::entity_key;
pub(crate) use trace::{SourceTrace, Trace};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, LeaseOwner, Purpose};
use covey_runtime::rows::TableRows;

use crate::{load, schema};
use commands::{RowMetadata, command, split_into_parts};
use routing::Part;
use warnings::{AffectedRows, Warnings};

/// The maximum number of rows in a request.
pub const PUSH_ROWS_MAX: usize = 100_000;
/// The maximum number of in-flight commands per request.
const PARTS_IN_FLIGHT_MAX: usize = 16;
/// The maximum number of in-flight batches per stream.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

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
    fn part(&self, number: u32) -> RequestId {
        match self {
            Self::Unique(id) => RequestId::Unique(*id, number),
            Self::Producer(producer, sequence) => RequestId::Producer(producer.clone(), *sequence, number),
        }
    }
}

/// Rows of one view that have not been checked yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Push {
    /// The view's name.
    pub view: String,
    /// The rows.
    pub rows: TableRows,
    /// For each row its number among all equal rows that the client sends; only missing rows are then written. Empty if all rows
    /// should be written.
    pub copies: Vec<u32>,
    /// The open load that the rows belong to; `None` for rows of the view itself.
    pub load: Option<ViewId>,
    /// The idempotency key.
    pub id: PushId,
    /// Whether to group the rows by entity and write them in larger commands. All attempts with one id must agree on it.
    pub bulk: bool,
}

impl Push {
    /// The memory that is needed while the rows are written, in addition to the push itself.
    fn memory_bytes(&self) -> u64 {
        let columns = self.rows.columns();
        let row = ROW_BYTES + VALUE_BYTES * columns.len() as u64;
        self.rows.len() as u64 * row + memory::string_bytes(columns.iter().flatten())
    }
}

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PushSummary {
    /// The number of written rows.
    pub accepted: u64,
    /// The number of rows that the view already had.
    pub present: u64,
    /// Whether the rows were compared with existing ones.
    pub compared: bool,
    /// Whether every node of the cluster honors [`Push::bulk`].
    pub supports_bulk: bool,
    /// The rows that became dead letters, each with the reason, in the order of the request.
    pub rejected: Vec<(u64, String)>,
    /// Likely mistakes in the rows that were not rejected.
    pub warnings: Warnings,
    /// The log positions of the rows.
    pub positions: BTreeMap<GroupId, u64>,
}

/// Writes rows. When this returns, they are durable on a quorum of every group involved.
pub async fn push(ctx: &Context, caller: &Caller, push: Push) -> Result<PushSummary, Failure> {
    caller.reserve(&ctx.memory.requests, PUSHING, push.memory_bytes())?;
    write(ctx, caller, push, None).await
}

/// Like [`push`], for the rows of a source or of replayed dead letters. It needs cluster version 3.
pub(crate) async fn push_traced(
    ctx: &Context,
    caller: &Caller,
    push: Push,
    trace: Trace<'_>,
) -> Result<PushSummary, Failure> {
    caller.reserve(&ctx.memory.requests, PUSHING, push.memory_bytes())?;
    write(ctx, caller, push, Some(trace)).await
}

async fn write(
    ctx: &Context,
    caller: &Caller,
    push: Push,
    trace: Option<Trace<'_>>,
) -> Result<PushSummary, Failure> {
    if push.rows.len() > PUSH_ROWS_MAX {
        let reason = format!(
            "{} rows in one request, the limit is {PUSH_ROWS_MAX}",
            push.rows.len()
        );
        return Err(Failure::invalid("rows", reason));
    }
    if !push.copies.is_empty() && push.copies.len() != push.rows.len() {
        let reason = format!("{} numbers for {} rows", push.copies.len(), push.rows.len());
        return Err(Failure::invalid("copies", reason));
    }
    let caller = &caller.for_object(Object::named(ObjectKind::View, push.view.clone()));
    let view = match push.load {
        Some(load) => load::schema(ctx, caller, &push.view, load).await?,
        None => schema::usable(ctx, caller, &push.view).await?,
    };
    let version = ctx.control.current().version();
    let (parts, metadata) = split_into_parts((version, ctx.clock.now()), &view, &push, trace)?;
    limit::admit(ctx, caller, &push.id, &parts).await?;
    let account = ctx.metrics.usage.pushes.get_or_create(&push.view);
    account.record_request();
    account.record_values(push.rows.columns().iter().flatten());
    let (id, view, metadata) = (&push.id, &*view, &metadata);
    // Of two equal rows, the second counts as missing only if fewer than two exist, so the first must be written before it. Of
    // two versions of an event, the later one wins. An entity's rows are cheapest to write in order.
    let is_ordered =
        push.bulk || metadata.copies.iter().any(|copy| *copy > 1) || !view.definition.event_key.is_empty();
    let mut results = pin!(
        stream::iter(routing::sequences(parts, is_ordered))
            .map(|parts| propose_in_order(ctx, caller, (view, metadata), (id, parts)))
            .buffer_unordered(PARTS_IN_FLIGHT_MAX)
    );
    let mut summary = PushSummary {
        compared: !metadata.copies.is_empty(),
        supports_bulk: version >= ClusterVersion::V3,
        ..PushSummary::default()
    };
    let mut first_error = None;
    while let Some((written, failure)) = results.next().await {
        summary.add(written, 0);
        first_error = first_error.or(failure);
    }
    summary.rejected.sort_unstable();
    summary.warnings.extend(warnings::padded_keys(
        &view.join_keys,
        &push.rows,
        &summary.rejected,
    ));
    match first_error {
        None => Ok(summary),
        Some(failure) if summary.is_empty() => Err(failure),
        Some(failure) => Err(failure.partial(summary.accepted, format!("repeat the request with {id}"))),
    }
}

/// Writes many batches, a limited number of them at a time. Each one begins when there is free memory for it. The row numbers in
/// the response span all batches.
pub async fn push_all(
    ctx: &Context,
    caller: &Caller,
    batches: impl Stream<Item = Result<Push, Failure>>,
) -> Result<PushSummary, Failure> {
    let mut offset = 0;
    let numbered = batches.map(|batch| {
        let start = offset;
        offset += batch.as_ref().map_or(0, |batch| batch.rows.len() as u64);
        batch.map(|batch| (start, batch))
    });
    let mut results = pin!(
        numbered
            .map(|batch| async move {
                let (start, batch) = batch?;
                // Each batch is a separate request, and waits for memory as such.
                let (holder, deadline) = (LeaseOwner::unique(&caller.by), caller.deadline);
                let budget = &ctx.memory.requests;
                let _memory = budget
                    .reserve_or_wait(holder, PUSHING, batch.memory_bytes(), deadline)
                    .await?;
                Ok::<_, Failure>((start, write(ctx, caller, batch, None).await?))
            })
            .buffered(BATCHES_IN_FLIGHT_MAX)
    );
    let mut totals = PushSummary::default();
    while let Some(result) = results.next().await {
        match result {
            Ok((start, summary)) => totals.add(summary, start),
            Err(failure) if totals.is_empty() => return Err(failure),
            Err(failure) => {
                let next = "resend the unacknowledged batches with their original ids";
                return Err(failure.partial(totals.accepted, next.to_owned()));
            }
        }
    }
    Ok(totals)
}

/// Writes parts one at a time, up to the first failure.
async fn propose_in_order(
    ctx: &Context,
    caller: &Caller,
    target: (&InstalledView, &RowMetadata),
    (id, parts): (&PushId, Vec<Part>),
) -> (PushSummary, Option<Failure>) {
    let mut summary = PushSummary::default();
    for part in parts {
        match propose_part(ctx, caller, target, (id.part(part.number), part)).await {
            Ok(written) => summary.add(written, 0),
            Err(failure) => return (summary, Some(failure)),
        }
    }
    (summary, None)
}

async fn propose_part(
    ctx: &Context,
    caller: &Caller,
    (view, metadata): (&InstalledView, &RowMetadata),
    (id, mut part): (RequestId, Part),
) -> Result<PushSummary, Failure> {
    let command = command((view, metadata), &mut part);
    let applied = ctx.groups.propose(caller, part.group, id, command).await?;
    let CommandOutput::Rows {
        accepted,
        refused,
        present,
        warnings,
    } = applied.response
    else {
        let source = format!("unexpected response to a push: {:?}", applied.response);
        return Err(Failure::internal("pushing rows", source));
    };
    let origin = |ordinal: u32| {
        part.origins
            .get(ordinal as usize)
            .map_or(u64::from(ordinal), |row| *row as u64)
    };
    Ok(PushSummary {
        accepted: u64::from(accepted),
        present: u64::from(present),
        compared: !metadata.copies.is_empty(),
        supports_bulk: metadata.version >= ClusterVersion::V3,
        rejected: refused
            .into_iter()
            .map(|row| (origin(row.ordinal), row.reason))
            .collect(),
        warnings: warnings
            .into_iter()
            .map(|(warning, (count, first))| {
                (
                    warnings::message(warning, &view.definition).to_owned(),
                    AffectedRows {
                        count: count.into(),
                        first: origin(first),
                    },
                )
            })
            .collect(),
        positions: BTreeMap::from([(applied.position.group, applied.position.index)]),
    })
}

impl PushSummary {
    /// How many of the present rows were skipped because a later version of their event remains in effect.
    pub(crate) fn superseded(&self) -> u64 {
        let messages = [warnings::SUPERSEDED, warnings::TIED].into_iter();
        messages
            .filter_map(|message| self.warnings.get(message))
            .map(|rows| rows.count)
            .sum()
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
        for (group, index) in other.positions {
            let newest = self.positions.entry(group).or_default();
            *newest = index.max(*newest);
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
