//! Completes decoded rows: their times, and the corrections and deletions that change events and tombstones stand for. Pure.

use std::collections::{BTreeMap, BTreeSet};

use covey_files::{BadRow, Batch, EVENT_TIME, RowLocation};
use covey_state::row::DELETED;
use covey_state::rows::source::Counts;
use covey_state::{Timestamp, Value};

use super::changes::Changes;
use super::events::{EventFacts, Omissions};
use super::lookup::{Lookup, Oversized, StoredVersions};
use super::resolve::{Resolution, Verdict, resolve};
use crate::kafka::{CaptureState, ChangeClock, Gap};

pub(super) const CREATED_TIME: &str = "created_time";

/// The rows of some messages, as far as they depend on nothing but those messages.
#[derive(Debug)]
pub struct Draft {
    /// [`RowLocation::row`] is the index of a row's entry.
    pub(super) batch: Batch,
    pub(super) entries: Vec<Entry>,
    /// One for each message, if the source reads change events.
    pub(super) events: Vec<EventFacts>,
    pub(super) counts: Counts,
    pub(super) warnings: Vec<String>,
    /// See [`crate::kafka::DecoderConfig::identity`].
    pub(super) identity: Vec<String>,
}

/// What the earlier messages of a partition determine about the next ones.
#[derive(Debug, Clone, Default)]
pub struct PartitionState {
    /// The source of created times.
    pub clock: ChangeClock,
    /// What is known about the captured table.
    pub capture: CaptureState,
    /// Whether the messages are dead letters, between which other messages have been stored.
    pub is_replay: bool,
}

/// The rows of a batch.
#[derive(Debug, Default)]
pub struct DecodedRows {
    /// The rows and bad rows. [`RowLocation::row`] is the index of their message, which may have both.
    pub batch: Batch,
    /// The messages that are skipped or not applied.
    pub counts: Counts,
    /// The indexes of the messages that are updates.
    pub updates: BTreeSet<u64>,
    /// Warnings about the batch as a whole, which quote no values.
    pub warnings: Vec<String>,
    /// By index of a message, what to [add](CaptureState::add_gap) to the state if it becomes a dead letter.
    pub gaps: BTreeMap<u64, Gap>,
    /// The size of the previous values that were copied into rows.
    pub copied_bytes: usize,
    /// The partition's state after the batch.
    pub state: PartitionState,
}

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
    /// The identity that the next row had before its primary key changed. It is never stored.
    Former,
    /// An insert that results from a change of the primary key.
    Rekeyed,
    Delete,
}

/// The origin of a row.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    /// The index of its message.
    pub(super) message: usize,
    pub(super) kind: RowKind,
    /// The time of the change, or else of the message.
    pub(super) at: Option<Timestamp>,
    pub(super) omissions: Omissions,
}

/// A change event that may leave a [`Gap`].
#[derive(Debug, Clone, Copy, Default)]
struct Outdating {
    at: Option<Timestamp>,
    is_stored: bool,
}

impl RowKind {
    pub(super) const fn is_deletion(self) -> bool {
        matches!(self, Self::Tombstone | Self::BeforeUpdate | Self::Delete)
    }
}

impl Draft {
    /// The stored versions that [`Self::finish`] needs, in the order of their messages.
    pub fn lookups(&self, state: &PartitionState) -> Vec<Lookup> {
        if self.events.is_empty() {
            Vec::new()
        } else {
            Changes::new(self, state).lookups()
        }
    }

    /// Completes the rows. `latest` is the latest created time that the view accepts now. Takes CPU time in proportion to the batch.
    ///
    /// # Errors
    /// If more values would be copied than `stored` allows. Fewer messages must be decoded then.
    pub fn finish(
        mut self,
        mut state: PartitionState,
        stored: &StoredVersions,
        latest: Timestamp,
    ) -> Result<DecodedRows, Oversized> {
        let changes = Changes::new(&self, &state);
        let resolution = resolve(&changes, stored)?;
        let snapshot_times = changes.snapshot_times(stored);
        state.capture.images = resolution.images;
        let unchanged = self.entries.iter().flat_map(|entry| &entry.omissions.unchanged);
        for column in unchanged.collect::<BTreeSet<_>>() {
            state.capture.mark(column);
        }
        let copied_bytes = resolution.copied_bytes;
        let outdating = self.outdating_messages(&resolution.verdicts);
        self.apply(resolution);
        let Self {
            mut batch,
            entries,
            events,
            counts,
            warnings,
            identity,
            ..
        } = self;
        let entry = |location: &RowLocation| &entries[location.row as usize];
        let row_entries: Vec<&Entry> = batch.locations.iter().map(entry).collect();
        let start = state.clock;
        set_times(
            &mut batch,
            &row_entries,
            (!identity.is_empty()).then_some((&mut state.clock, latest)),
        );
        mark_deletions(&mut batch, &row_entries);
        let updates = row_entries.iter().filter(|entry| entry.kind == RowKind::Update);
        let updates = updates.map(|entry| entry.message as u64).collect();
        batch.raw_rows.clear();
        let bad_locations = batch.bad_rows.iter_mut().map(|row| &mut row.location);
        for location in batch.locations.iter_mut().chain(bad_locations) {
            location.row = entries[location.row as usize].message as u64;
        }
        batch.bad_rows.sort_by_key(|row| row.location.row);
        batch.bad_rows.dedup_by_key(|row| row.location.row);
        let gaps = gaps(&batch, &events, outdating, start, latest);
        backdate(&mut batch, &snapshot_times);
        Ok(DecodedRows {
            gaps,
            batch,
            counts,
            updates,
            warnings,
            copied_bytes,
            state,
        })
    }

    pub(super) fn entry(&self, row: usize) -> &Entry {
        &self.entries[self.batch.locations[row].row as usize]
    }

    /// The change events that outdate a stored row if they become dead letters, by index.
    fn outdating_messages(&self, verdicts: &[Verdict]) -> BTreeMap<usize, Outdating> {
        let mut messages = BTreeMap::new();
        if self.events.is_empty() {
            return messages;
        }
        for row in &self.batch.bad_rows {
            messages.insert(
                self.entries[row.location.row as usize].message,
                Outdating::default(),
            );
        }
        for (row, verdict) in verdicts.iter().enumerate() {
            let Entry {
                message, kind, at, ..
            } = self.entry(row);
            if !kind.is_deletion() && !matches!(verdict, Verdict::Drop | Verdict::RejectUnknown(_)) {
                let is_stored = matches!(verdict, Verdict::KeepUnplaced(_) | Verdict::KeepUncertain(_));
                messages.insert(*message, Outdating { at: *at, is_stored });
            }
        }
        messages
    }

    /// Copies the omitted values into their rows, and removes the rows that are not stored.
    fn apply(&mut self, Resolution { verdicts, copied, .. }: Resolution) {
        let batch = &mut self.batch;
        for (row, values) in copied {
            for (column, value) in values {
                let position = batch.names.iter().position(|name| *name == column);
                let position = position.unwrap_or_else(|| {
                    append(batch, &column, vec![Value::Null; batch.rows()]);
                    batch.names.len() - 1
                });
                batch.columns[position][row] = value;
            }
        }
        let mut keep = Vec::with_capacity(verdicts.len());
        for (verdict, location) in verdicts.into_iter().zip(&batch.locations) {
            let (is_kept, reason) = match verdict {
                Verdict::Keep => (true, None),
                Verdict::Drop => (false, None),
                Verdict::Skip(reason) => {
                    self.counts.skip(reason, 1);
                    (false, None)
                }
                Verdict::Reject(reason) | Verdict::RejectUnknown(reason) => (false, Some(reason)),
                Verdict::KeepUnplaced(reason) | Verdict::KeepUncertain(reason) => (true, Some(reason)),
            };
            let location = *location;
            let raw = String::new();
            batch.bad_rows.extend(reason.map(|reason| BadRow {
                location,
                reason,
                raw,
            }));
            keep.push(is_kept);
        }
        batch.retain(|row| keep[row]);
    }
}

/// The gaps of some messages, given the clock before the batch and the latest time that the view accepts.
fn gaps(
    batch: &Batch,
    events: &[EventFacts],
    outdating: BTreeMap<usize, Outdating>,
    mut clock: ChangeClock,
    latest: Timestamp,
) -> BTreeMap<u64, Gap> {
    let created_times = batch.column(CREATED_TIME).unwrap_or_default();
    let mut rows = batch.locations.iter().zip(created_times).peekable();
    let mut gaps = BTreeMap::new();
    for (message, Outdating { at, is_stored }) in outdating {
        while let Some((_, created)) = rows.next_if(|(location, _)| location.row < message as u64) {
            if let Value::Timestamp(created) = created {
                clock.observe(*created, latest);
            }
        }
        let EventFacts { key, offset, .. } = events[message];
        let at = clock.next(at.filter(|at| *at <= latest));
        gaps.extend(at.map(|at| {
            (
                message as u64,
                Gap {
                    key,
                    offset,
                    at,
                    is_stored,
                },
            )
        }));
    }
    gaps
}

/// Fills in event times, and in a view with an event key created times. `clock` comes with the latest time that the view accepts.
fn set_times(batch: &mut Batch, entries: &[&Entry], clock: Option<(&mut ChangeClock, Timestamp)>) {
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
            let effective = if created_time.is_null() { &*event_time } else { &*created_time };
            if let Value::Timestamp(created) = effective {
                clock.observe(*created, latest);
            }
        }
        // The clock has replaced these cells.
        batch.bad_cells.retain(|cell| match entries[cell.row].kind {
            RowKind::Plain => true,
            RowKind::Insert | RowKind::Update | RowKind::Rekeyed => cell.column != CREATED_TIME,
            RowKind::Tombstone | RowKind::BeforeUpdate | RowKind::Former | RowKind::Delete => false,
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

/// Gives the rows of these messages an earlier created time. The clock has advanced as without it, so it is the same in a retry.
fn backdate(batch: &mut Batch, times: &BTreeMap<u64, Timestamp>) {
    let Some(position) = batch.names.iter().position(|name| name == CREATED_TIME) else {
        return;
    };
    for (value, location) in batch.columns[position].iter_mut().zip(&batch.locations) {
        if let (Value::Timestamp(created), Some(own)) = (value, times.get(&location.row)) {
            *created = (*created).min(*own);
        }
    }
}

fn mark_deletions(batch: &mut Batch, entries: &[&Entry]) {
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
