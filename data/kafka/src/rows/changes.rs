//! Completes decoded rows: their times, and the corrections and deletions that change events and tombstones stand for.

use covey_files::{BadRow, Batch, EVENT_TIME};
use covey_sources::kafka::{ChangeClock, DecodedRows, DecoderConfig};
use covey_state::event::DELETED;
use covey_state::{Timestamp, Value};

use crate::debezium::UNAVAILABLE;

const CREATED_TIME: &str = "created_time";

/// What a row stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowKind {
    /// A message without an envelope.
    Plain,
    /// The key of a message without a value.
    Tombstone,
    Insert,
    /// The row before the update that follows. It becomes a deletion if the update changes the row's identity.
    BeforeUpdate,
    Update,
    Delete,
}

/// The origin of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    /// The index of its message.
    pub(super) message: usize,
    pub(super) kind: RowKind,
    /// The time of the change, or else of the message.
    pub(super) at: Option<Timestamp>,
}

/// What becomes of a row.
enum Verdict {
    Keep,
    /// It is not needed.
    Drop,
    Skip(&'static str),
    Reject(String),
}

impl RowKind {
    const fn is_deletion(self) -> bool {
        matches!(self, Self::Tombstone | Self::BeforeUpdate | Self::Delete)
    }
}

/// Completes rows whose locations are indexes into `entries`, and replaces these with the indexes of their messages.
pub(super) fn finish(
    config: &DecoderConfig,
    (entries, latest): (&[Entry], Timestamp),
    clock: &mut ChangeClock,
    decoded: &mut DecodedRows,
) {
    let batch = &mut decoded.batch;
    let mut keep = vec![true; batch.rows()];
    for (row, keep) in keep.iter_mut().enumerate() {
        let (location, raw) = (batch.locations[row], String::new());
        match verdict(config, entries, batch, row) {
            Verdict::Keep => continue,
            Verdict::Drop => {}
            Verdict::Skip(reason) => decoded.counts.skip(reason, 1),
            Verdict::Reject(reason) => batch.bad_rows.push(BadRow {
                location,
                reason,
                raw,
            }),
        }
        *keep = false;
    }
    batch.retain(|row| keep[row]);
    let row_entries: Vec<Entry> = batch
        .locations
        .iter()
        .map(|location| entries[location.row as usize])
        .collect();
    set_times(
        batch,
        &row_entries,
        (!config.identity.is_empty()).then_some((clock, latest)),
    );
    mark_deletions(batch, &row_entries);
    let updates = row_entries.iter().filter(|entry| entry.kind == RowKind::Update);
    decoded.updates = updates.map(|entry| entry.message as u64).collect();
    batch.raw_rows.clear();
    let bad_locations = batch.bad_rows.iter_mut().map(|row| &mut row.location);
    for location in batch.locations.iter_mut().chain(bad_locations) {
        location.row = entries[location.row as usize].message as u64;
    }
    batch.bad_rows.sort_by_key(|row| row.location.row);
    batch.bad_rows.dedup_by_key(|row| row.location.row);
}

fn verdict(config: &DecoderConfig, entries: &[Entry], batch: &Batch, row: usize) -> Verdict {
    let cell = |column: &str, row: usize| {
        batch
            .column(column)
            .map(|values| &values[row])
            .filter(|value| !value.is_null())
    };
    let missing = || config.identity.iter().find(|column| cell(column, row).is_none());
    let entry = batch.locations[row].row;
    match entries[entry as usize].kind {
        RowKind::Plain | RowKind::Insert => Verdict::Keep,
        RowKind::Tombstone => match missing() {
            None => Verdict::Keep,
            // Debezium sends the deletion itself before the tombstone.
            Some(_) if config.envelope.is_some() => Verdict::Skip("tombstone"),
            Some(column) => Verdict::Reject(format!(
                "the tombstone's key has no `{column}`, so the event is unknown; add it to the key, or map it in `rename`"
            )),
        },
        RowKind::Delete => missing().map_or(Verdict::Keep, |column| {
            Verdict::Reject(format!(
                "the deleted row has no `{column}`, so the event is unknown; log whole rows, in PostgreSQL with REPLICA IDENTITY FULL"
            ))
        }),
        RowKind::BeforeUpdate => {
            let has_update = batch.locations.get(row + 1).is_some_and(|next| next.row == entry + 1);
            let has_changed = |column: &String| cell(column, row) != cell(column, row + 1);
            match has_update && missing().is_none() && config.identity.iter().any(has_changed) {
                true => Verdict::Keep,
                false => Verdict::Drop,
            }
        }
        RowKind::Update => {
            let is_unavailable = |values: &[Value]| matches!(&values[row], Value::String(text) if text == UNAVAILABLE);
            let unavailable = batch.names.iter().zip(&batch.columns).find(|(_, values)| is_unavailable(values));
            unavailable.map_or(Verdict::Keep, |(column, _)| {
                Verdict::Reject(format!(
                    "the update omits the unchanged value of `{column}`; log whole rows, in PostgreSQL with REPLICA IDENTITY FULL"
                ))
            })
        }
    }
}

/// Fills in event times, and in a view with an event key created times. `clock` comes with the latest time that the view accepts.
fn set_times(batch: &mut Batch, entries: &[Entry], clock: Option<(&mut ChangeClock, Timestamp)>) {
    let mut event_times = take_or_nulls(batch, EVENT_TIME);
    for (event_time, entry) in event_times.iter_mut().zip(entries) {
        if event_time.is_null() {
            *event_time = entry.at.map_or(Value::Null, Value::Timestamp);
        }
    }
    if let Some((clock, latest)) = clock {
        let mut created_times = take_or_nulls(batch, CREATED_TIME);
        for ((event_time, created_time), entry) in event_times.iter_mut().zip(&mut created_times).zip(entries)
        {
            clock.is_running |= entry.kind != RowKind::Plain;
            if entry.kind != RowKind::Plain || clock.is_running && created_time.is_null() {
                stamp(event_time, created_time, entry.kind, clock.next(entry.at));
            }
            let effective = if created_time.is_null() {
                &*event_time
            } else {
                &*created_time
            };
            if let Value::Timestamp(created) = effective {
                clock.observe(*created, latest);
            }
        }
        // The clock has replaced these cells.
        batch.bad_cells.retain(|cell| match entries[cell.row].kind {
            RowKind::Plain => true,
            RowKind::Insert | RowKind::Update => cell.column != CREATED_TIME,
            RowKind::Tombstone | RowKind::BeforeUpdate | RowKind::Delete => false,
        });
        if !created_times.iter().all(Value::is_null) {
            append(batch, CREATED_TIME, created_times);
        }
    }
    append(batch, EVENT_TIME, event_times);
}

/// Sets a change's created time. It must differ from the event time, or it would count as absent.
fn stamp(event_time: &mut Value, created_time: &mut Value, kind: RowKind, created: Option<Timestamp>) {
    let Some(mut created) = created else {
        *created_time = Value::Null;
        return;
    };
    if kind.is_deletion() {
        *event_time = Value::Timestamp(created.plus_micros(-1));
    } else if *event_time == Value::Timestamp(created) {
        created = created.plus_micros(1);
    }
    *created_time = Value::Timestamp(created);
}

fn mark_deletions(batch: &mut Batch, entries: &[Entry]) {
    if !entries.iter().any(|entry| entry.kind.is_deletion()) {
        return;
    }
    let mut flags = take_or_nulls(batch, DELETED);
    for (flag, _) in flags
        .iter_mut()
        .zip(entries)
        .filter(|(_, entry)| entry.kind.is_deletion())
    {
        *flag = Value::Bool(true);
    }
    append(batch, DELETED, flags);
}

fn take_or_nulls(batch: &mut Batch, name: &str) -> Vec<Value> {
    batch
        .take(name)
        .unwrap_or_else(|| vec![Value::Null; batch.rows()])
}

fn append(batch: &mut Batch, name: &str, values: Vec<Value>) {
    batch.names.push(name.to_owned());
    batch.columns.push(values);
}
