//! The first step of a push: checks it against its views and the quotas, and cuts it into parts. Nothing is written.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Purpose};
use covey_runtime::rows::TableRows;
use covey_state::catalog::stream;
use covey_state::rows::event_rules::Writer;
use covey_state::rows::marks::Deferral;
use futures::future::BoxFuture;

use super::commands::ViewRows;
use super::deferral::Deferrable;
use super::sequence::SequenceUse;
use super::trace::Trace;
use super::view_write::ViewWrite;
use super::warnings::Warnings;
use super::{
    ClientPush, Copies, PUSH_ROWS_MAX, Push, PushId, RecordedEvents, Redelivery, ReplayedLetters,
    SourceBatch, WriteMode, fanout, limit, partial, rules,
};
use crate::load;
use crate::schema::{self, Destination};

/// The purpose of the reserved memory, for error messages.
pub(super) const PUSHING: Purpose = Purpose {
    what: "writing these rows",
    hint: "push fewer rows at a time",
};
/// The memory for a row and for each of its values while they are sent to their group. The encoded commands wait in queues with
/// their own limits.
const ROW_BYTES: u64 = 96;
const VALUE_BYTES: u64 = 24;

/// A push that passed the checks of all its views, and has not been written.
pub struct Prepared {
    pub(super) id: PushId,
    /// One for each view.
    pub(super) writes: Vec<ViewWrite>,
    pub(super) layout: Layout,
    /// For each table of the push, its rows if a group may defer some of them.
    pub(super) deferrable: Vec<Option<Deferrable>>,
    /// The producer's sequence number, if it must be checked for an earlier use.
    pub(super) sequence: Option<SequenceUse>,
}

/// How the tables of a push correspond to its views.
pub(super) enum Layout {
    /// One table for one view.
    View,
    /// One table for all views of a stream, with the warnings about the table as a whole.
    Stream(Warnings),
    /// One table for each view of a source.
    Source,
}

/// Reserves the memory for a push, and checks it against each of its views and the quotas.
pub fn prepare<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    push: Push<'a>,
) -> BoxFuture<'a, Result<Prepared, Failure>> {
    Box::pin(async move {
        let bytes = match &push {
            Push::Client(push) => fanned_out_bytes(ctx, &push.destination, &push.rows),
            Push::Recorded(events) => fanned_out_bytes(ctx, &events.destination, &events.rows),
            Push::Replay(replay) => memory_bytes(&replay.rows),
            Push::Source(batch) => batch.tables.iter().map(|it| memory_bytes(&it.rows)).sum(),
        };
        caller.reserve(&ctx.memory.requests, PUSHING, bytes)?;
        prepare_reserved(ctx, caller, push).await
    })
}

/// Reserves the memory for writing rows to one view.
pub fn reserve(ctx: &Context, caller: &Caller, rows: &TableRows) -> Result<(), Failure> {
    caller.reserve(&ctx.memory.requests, PUSHING, memory_bytes(rows))
}

/// [`prepare`] for a caller that has reserved the memory.
pub(super) async fn prepare_reserved(
    ctx: &Context,
    caller: &Caller,
    push: Push<'_>,
) -> Result<Prepared, Failure> {
    let is_replay = matches!(push, Push::Replay(_));
    let prepared = match push {
        Push::Client(push) => from_client(ctx, caller, push).await?,
        Push::Recorded(events) => from_recording(ctx, caller, events).await?,
        Push::Replay(replay) => from_replay(ctx, caller, replay).await?,
        Push::Source(batch) => from_source(ctx, batch)?,
    };
    for write in &prepared.writes {
        let needs_current = write.metadata.partial || !write.metadata.deleted.is_empty();
        if (needs_current || is_replay) && write.view.definition.stores_stream() {
            Box::pin(write.wait_for_recovery(ctx, caller)).await?;
        }
    }
    limit::admit(ctx, caller, &prepared.id, &prepared.writes).await?;
    for write in &prepared.writes {
        write.record_usage(ctx);
    }
    Ok(prepared)
}

async fn from_client(ctx: &Context, caller: &Caller, mut push: ClientPush) -> Result<Prepared, Failure> {
    check_size(&push.rows)?;
    let name = &push.destination;
    let destination = match push.mode {
        WriteMode::Load(load) => Destination::view(load::schema(ctx, caller, name, load).await?),
        WriteMode::Complete | WriteMode::Partial | WriteMode::Merge | WriteMode::MergeRestoring => {
            schema::destination(ctx, caller, name).await?
        }
    };
    let catalog = ctx.control.current();
    let version = catalog.version();
    let is_complete = matches!(push.mode, WriteMode::Complete);
    push.rows = rules::with_derived_columns(&catalog, &destination.schema, push.rows, is_complete)?;
    let writer = push.mode.writer();
    let input = ViewRows {
        bulk: push.bulk,
        partial: push.mode == WriteMode::Partial || writer.merges(),
        writer,
        masked: &push.masked,
        timed: &push.timed,
        upload: push.upload,
        ..ViewRows::new(&push.rows)
    };
    if input.partial {
        partial::check(&destination, &push.rows, version)?;
    }
    let sequence = SequenceUse::of(&push, &destination, version);
    let (mut writes, layout) = to_destination(ctx, destination, input, &push.copies)?;
    let deferral = push.upload.and_then(|upload| upload.deferral);
    if matches!(layout, Layout::Stream(_)) && matches!(deferral, Some(Deferral::Conclude(_))) {
        // Only a view with an event key defers rows. The others stored them when they were first pushed.
        writes.retain(|write| !write.view.definition.event_key.is_empty());
    }
    if let Some(first) = writes.first_mut() {
        first.add_notes(&push.conversion.notes, push.rows.len());
    }
    for write in &mut writes {
        write.add_reasons(&push.conversion.bad_cells);
    }
    Ok(Prepared {
        id: push.id,
        writes,
        layout,
        deferrable: vec![Deferrable::new(
            push.destination,
            push.rows,
            push.mode,
            push.upload,
        )],
        sequence,
    })
}

async fn from_recording(
    ctx: &Context,
    caller: &Caller,
    mut events: RecordedEvents,
) -> Result<Prepared, Failure> {
    check_size(&events.rows)?;
    let destination = schema::destination(ctx, caller, &events.destination).await?;
    events.rows =
        rules::with_derived_columns(&ctx.control.current(), &destination.schema, events.rows, true)?;
    let input = ViewRows {
        is_recorded: true,
        ..ViewRows::new(&events.rows)
    };
    let (writes, layout) = to_destination(ctx, destination, input, &Copies::Unnumbered)?;
    Ok(Prepared::new(PushId::Unique(events.id), writes, layout))
}

async fn from_replay(ctx: &Context, caller: &Caller, replay: ReplayedLetters) -> Result<Prepared, Failure> {
    let view = schema::usable(ctx, caller, &replay.view).await?;
    let input = ViewRows {
        copies: &replay.copies,
        partial: replay.partial,
        writer: replay.writer,
        masked: &replay.masked,
        ..ViewRows::new(&replay.rows)
    };
    let write = ViewWrite::new(ctx, view, input, Some(Trace::Replay(replay.letters)))?;
    Ok(Prepared::new(
        PushId::Unique(replay.id),
        vec![write],
        Layout::View,
    ))
}

fn from_source(ctx: &Context, batch: SourceBatch<'_>) -> Result<Prepared, Failure> {
    let mut prepared = Prepared::new(batch.id, Vec::new(), Layout::Source);
    for table in batch.tables {
        let mut input = ViewRows {
            timed: &table.timed,
            skipped: table.skipped.as_deref(),
            writer: Writer::Source,
            masked: &table.masked,
            ..ViewRows::new(&table.rows)
        };
        match &table.redelivery {
            Redelivery::Copies { copies, bulk } => {
                input.copies = copies;
                input.bulk = *bulk;
            }
            Redelivery::Upload(upload) => input.upload = Some(*upload),
            Redelivery::SameId { bulk } | Redelivery::DistinctEvents { bulk } => input.bulk = *bulk,
        }
        let upload = input.upload;
        let trace = table.trace.map(|trace| Trace::Source(Box::new(trace)));
        let write = ViewWrite::new(ctx, Arc::clone(&table.view), input, trace)?;
        prepared.writes.push(write);
        let name = table.view.definition.name.clone();
        let deferrable = Deferrable::new(name, table.rows, WriteMode::Complete, upload);
        prepared.deferrable.push(deferrable);
    }
    Ok(prepared)
}

/// Cuts one table into the parts of a view, or of each view of a stream.
fn to_destination(
    ctx: &Context,
    destination: Destination,
    input: ViewRows<'_>,
    copies: &Copies,
) -> Result<(Vec<ViewWrite>, Layout), Failure> {
    if !destination.members.is_empty() {
        let warnings = fanout::ignored_columns(&destination.schema, input.rows);
        let writes = ViewWrite::for_stream(ctx, destination, input, copies)?;
        return Ok((writes, Layout::Stream(warnings)));
    }
    let view = destination.schema;
    let copies = match copies {
        Copies::Unnumbered => &[],
        Copies::Rows(copies) => copies.as_slice(),
        Copies::ByView(_) => {
            let reason = format!("`{}` is a view, not a stream; use `copies`", view.definition.name);
            return Err(Failure::invalid("view_copies", reason));
        }
    };
    let write = ViewWrite::new(ctx, view, ViewRows { copies, ..input }, None)?;
    Ok((vec![write], Layout::View))
}

impl Prepared {
    /// A push that defers no rows, and has no sequence number to check.
    const fn new(id: PushId, writes: Vec<ViewWrite>, layout: Layout) -> Self {
        Self {
            id,
            writes,
            layout,
            deferrable: Vec::new(),
            sequence: None,
        }
    }
}

fn check_size(rows: &TableRows) -> Result<(), Failure> {
    if rows.len() > PUSH_ROWS_MAX {
        let reason = format!("{} rows in one request, the limit is {PUSH_ROWS_MAX}", rows.len());
        return Err(Failure::invalid("rows", reason));
    }
    Ok(())
}

/// The [`memory_bytes`] for a view, or for all views of a stream.
pub(super) fn fanned_out_bytes(ctx: &Context, destination: &str, rows: &TableRows) -> u64 {
    let catalog = ctx.control.current();
    let views = match catalog.views.get(destination) {
        Some(view) if !view.definition.stores_stream() => 1,
        Some(_) | None => stream::members(catalog.views_fed_by(destination), destination).count(),
    };
    memory_bytes(rows) * views as u64
}

/// The memory that is needed while rows are written to one view, in addition to the rows themselves.
fn memory_bytes(rows: &TableRows) -> u64 {
    let columns = rows.columns();
    let row = ROW_BYTES + VALUE_BYTES * columns.len() as u64;
    rows.len() as u64 * row + memory::string_bytes(columns.iter().flatten())
}
