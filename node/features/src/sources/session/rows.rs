//! Writes the rows that a reader decoded. Each becomes a row of the view or a dead letter.

use std::collections::BTreeSet;

use covey_files::{Batch, ColumnSelection, DuplicateCounter, RowLocation};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::Value;
use covey_state::dead_letter::{Raw, RawContent, RawMessage, SourceUnit};
use covey_state::event::DELETED;
use covey_state::producer::SOURCE_PREFIX;
use covey_state::source::Counts;
use uuid::Uuid;

use super::IngestSession;
use crate::dead_letters;
use crate::push::{self, CREATED_TIME, EVENT_TIME, NamedColumns, Push, PushId, SourceTrace, Trace};
use crate::sources::READER;

/// The input of a batch.
#[derive(Clone, Copy)]
pub(in crate::sources) enum Origin<'a> {
    /// Messages, which [`RowLocation::row`] indexes.
    Partition { number: i32, messages: &'a [RawMessage] },
    /// A file, in which [`RowLocation::line`] is a row's position.
    File { path: &'a str, version: &'a str },
}

/// How a batch that is written again is recognized.
pub(in crate::sources) enum Delivery<'a> {
    /// By its id. Every attempt must have the same rows.
    Once(PushId),
    /// By comparing its rows with the stored ones. The counter numbers equal rows across batches.
    Missing(&'a mut DuplicateCounter),
}

/// The outcome of a batch.
#[derive(Debug, Default)]
pub(in crate::sources) struct Written {
    /// The stored, dead-lettered and deleted rows.
    pub(in crate::sources) counts: Counts,
    /// The stored rows that are new.
    pub(in crate::sources) accepted: u64,
    /// The stored rows that the view already had.
    pub(in crate::sources) present: u64,
    /// The rows that were not stored.
    pub(in crate::sources) rejected: Vec<RowLocation>,
}

/// A row of a push, by its position among the batch's rows or its unreadable rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Input {
    Row(usize),
    Unreadable(usize),
}

impl IngestSession {
    /// The columns that are read.
    pub(in crate::sources) fn columns(&self) -> ColumnSelection {
        crate::sources::columns(&self.record.source, &self.view)
    }

    /// The producer name for a partition.
    pub(in crate::sources) fn producer(&self, unit: &str) -> String {
        let record = &self.record;
        format!("{SOURCE_PREFIX}{}/{}/{unit}", record.source.name, record.id)
    }

    /// Writes all rows of a batch, including its invalid and unreadable ones.
    pub(in crate::sources) async fn write(
        &self,
        origin: Origin<'_>,
        mut batch: Batch,
        delivery: Delivery<'_>,
    ) -> Result<Written, Failure> {
        self.heartbeat().await?;
        let has_times = has_times(&batch);
        let unreadable = self.note_unreadable(origin, &batch, &has_times);
        let rejected = match (self.has_details(), origin, &delivery) {
            // These rows cannot become dead letters before cluster version 3.
            (false, ..) => {
                batch.bad_rows.clear();
                batch.retain(|row| has_times[row]);
                unreadable
            }
            // With an event key, leaving a message out would let an earlier one win, and a replay cannot duplicate it.
            (true, Origin::Partition { messages, .. }, Delivery::Missing(_))
                if self.view.definition.event_key.is_empty() =>
            {
                self.remove_lettered(self.unit(origin), messages, &mut batch)
                    .await?
            }
            (true, ..) => Vec::new(),
        };
        let mut written = Written {
            rejected,
            ..Written::default()
        };
        let inputs = interleave(&batch);
        if !inputs.is_empty() {
            let push = self.to_push((origin, &inputs), &mut batch, delivery)?;
            self.push(push, (origin, &inputs), &batch, &mut written).await?;
        }
        written.counts.stored = written.accepted + written.present;
        written.counts.dead_lettered = written.rejected.len() as u64;
        Ok(written)
    }

    fn to_push(
        &self,
        (origin, inputs): (Origin<'_>, &[Input]),
        batch: &mut Batch,
        delivery: Delivery<'_>,
    ) -> Result<Push, Failure> {
        // Such a batch has a new id in every attempt, so it may be split in any way.
        let bulk =
            matches!((origin, &delivery), (Origin::File { .. }, Delivery::Missing(_))) && self.has_details();
        let (id, copies) = match delivery {
            Delivery::Once(id) => (id, Vec::new()),
            Delivery::Missing(counter) => {
                let id = PushId::Unique(Uuid::new_v4().as_u128());
                (id, number_copies(counter, (origin, inputs), batch))
            }
        };
        let is_partition = matches!(origin, Origin::Partition { .. });
        let spread = |column: &Vec<Value>| -> Vec<Value> {
            let value = |input: &Input| match input {
                Input::Row(row) => column[*row].clone(),
                Input::Unreadable(_) => Value::Null,
            };
            inputs.iter().map(value).collect()
        };
        let mut columns = NamedColumns {
            names: batch.names.clone(),
            // A file's batch keeps its columns, because the raw content of a row may be built from them.
            columns: match is_partition && batch.bad_rows.is_empty() {
                true => std::mem::take(&mut batch.columns),
                false => batch.columns.iter().map(spread).collect(),
            },
            rows: inputs.len(),
        };
        // A file that lacks a required column fails as a whole, and is read again after the fix.
        if is_partition || batch.rows() == 0 {
            columns.add_required(&self.view);
        }
        Ok(Push {
            view: self.record.source.view.clone(),
            rows: columns.into_table()?,
            copies,
            load: None,
            id,
            bulk,
        })
    }

    async fn push(
        &self,
        push: Push,
        (origin, inputs): (Origin<'_>, &[Input]),
        batch: &Batch,
        written: &mut Written,
    ) -> Result<(), Failure> {
        let is_deletion = |(row, value): (u64, &Value)| matches!(value, Value::Bool(true)).then_some(row);
        let has_events = !self.view.definition.event_key.is_empty();
        let flags = push
            .rows
            .column(DELETED)
            .filter(|_| has_events)
            .unwrap_or_default();
        let mut deletions: BTreeSet<u64> = (0..).zip(flags).filter_map(is_deletion).collect();
        let raw = |row: usize| raw_content(origin, batch, inputs[row]);
        let caller = Caller::internal(READER);
        let summary = if self.has_details() {
            let trace = trace(self.unit(origin), (origin, inputs), batch, &raw);
            push::push_traced(&self.context, &caller, push, trace).await?
        } else {
            push::push(&self.context, &caller, push).await?
        };
        if let Some(warning) = summary.warnings.keys().next() {
            self.warned
                .call_once(|| tracing::warn!(view = %self.record.source.view, "{warning}"));
        }
        for (row, _) in &summary.rejected {
            deletions.remove(row);
            written.rejected.push(inputs[*row as usize].location(batch));
        }
        (written.accepted, written.present) = (summary.accepted, summary.present);
        written.counts.deleted = deletions.len() as u64;
        Ok(())
    }

    fn unit(&self, origin: Origin<'_>) -> SourceUnit {
        let (name, file_version) = match origin {
            Origin::Partition { number, .. } => (number.to_string(), None),
            Origin::File { path, version } => (path.to_owned(), Some(version.to_owned())),
        };
        SourceUnit {
            source: self.record.source.name.clone(),
            source_id: self.record.id,
            name,
            file_version,
        }
    }

    /// Returns the rows that are malformed or lack a valid time, and notes the position of the last one for the next report.
    fn note_unreadable(&self, origin: Origin<'_>, batch: &Batch, has_times: &[bool]) -> Vec<RowLocation> {
        let mut found: Vec<RowLocation> = batch.bad_rows.iter().map(|row| row.location).collect();
        let rows = batch.locations.iter().zip(has_times);
        found.extend(
            rows.filter(|(_, has_times)| !**has_times)
                .map(|(location, _)| *location),
        );
        if let Some(position) = found.iter().map(|location| origin.position(*location)).max() {
            let directory = self.record.source.from.trim_end_matches('/');
            self.health().unreadable = match origin {
                Origin::Partition { number, .. } => format!("offset {position} of partition {number}"),
                Origin::File { path, .. } => format!("line {position} of {directory}/{path}"),
            };
        }
        found
    }

    /// Removes the messages that became dead letters in an earlier attempt. If a fix made them valid meanwhile, storing them
    /// here and by a replay would duplicate them.
    async fn remove_lettered(
        &self,
        unit: SourceUnit,
        messages: &[RawMessage],
        batch: &mut Batch,
    ) -> Result<Vec<RowLocation>, Failure> {
        let (context, caller) = (&self.context, Caller::internal(READER));
        if dead_letters::counts(context, &caller, &self.view)
            .await?
            .is_none()
        {
            return Ok(Vec::new());
        }
        let id = |message: &RawMessage| {
            let raw = Raw::new(RawContent::Message(message.clone()));
            unit.letter_id(message.offset.unsigned_abs(), Some(&raw))
        };
        let ids: Vec<_> = messages.iter().map(id).collect();
        let receipts = dead_letters::receipts(context, &caller, &self.view, &ids).await?;
        let lettered = receipts.iter().filter(|(_, receipt)| receipt.has_letter);
        let lettered: BTreeSet<u64> = lettered.map(|(message, _)| *message as u64).collect();
        let is_lettered = |location: &RowLocation| lettered.contains(&location.row);
        let locations = batch.locations.clone();
        let unreadable = batch.bad_rows.iter().map(|row| row.location);
        let removed = locations
            .iter()
            .copied()
            .chain(unreadable)
            .filter(is_lettered)
            .collect();
        batch.bad_rows.retain(|row| !is_lettered(&row.location));
        batch.retain(|row| !is_lettered(&locations[row]));
        Ok(removed)
    }
}

impl Origin<'_> {
    /// The line or offset of a row.
    fn position(self, location: RowLocation) -> u64 {
        match self {
            Self::Partition { messages, .. } => messages[location.row as usize].offset.unsigned_abs(),
            Self::File { .. } => location.line,
        }
    }
}

impl Input {
    fn location(self, batch: &Batch) -> RowLocation {
        match self {
            Self::Row(row) => batch.locations[row],
            Self::Unreadable(row) => batch.bad_rows[row].location,
        }
    }
}

/// Whether each row's event time and created time could be read.
fn has_times(batch: &Batch) -> Vec<bool> {
    let (event_times, created_times) = (batch.column(EVENT_TIME), batch.column(CREATED_TIME));
    let has_times = |row: usize| {
        event_times.is_none_or(|times| matches!(times[row], Value::Timestamp(_)))
            && created_times.is_none_or(|times| matches!(times[row], Value::Timestamp(_) | Value::Null))
    };
    (0..batch.rows()).map(has_times).collect()
}

/// The batch's rows, with the unreadable ones at their places in the input.
fn interleave(batch: &Batch) -> Vec<Input> {
    let mut unreadable = batch.bad_rows.iter().enumerate().peekable();
    let mut inputs = Vec::with_capacity(batch.rows() + batch.bad_rows.len());
    for (row, location) in batch.locations.iter().enumerate() {
        while let Some((earlier, _)) = unreadable.next_if(|(_, bad)| bad.location.row < location.row) {
            inputs.push(Input::Unreadable(earlier));
        }
        inputs.push(Input::Row(row));
    }
    inputs.extend(unreadable.map(|(later, _)| Input::Unreadable(later)));
    inputs
}

/// Each row's rank among equal rows. A file's unreadable lines are compared by their text; unreadable messages are all distinct.
fn number_copies(
    counter: &mut DuplicateCounter,
    (origin, inputs): (Origin<'_>, &[Input]),
    batch: &Batch,
) -> Vec<u32> {
    let rows = counter.number(batch).copies;
    let mut lines = Vec::new();
    if matches!(origin, Origin::File { .. }) && !batch.bad_rows.is_empty() {
        let (unreadable, mut texts) = (batch.bad_rows.iter(), Batch::default());
        texts.names.push(String::new());
        texts.locations.extend(unreadable.clone().map(|row| row.location));
        texts
            .columns
            .push(unreadable.map(|row| Value::String(row.raw.clone())).collect());
        lines = counter.number(&texts).copies;
    }
    let copy = |input: &Input| match input {
        Input::Row(row) => rows[*row],
        Input::Unreadable(row) => lines.get(*row).copied().unwrap_or(0),
    };
    inputs.iter().map(copy).collect()
}

fn raw_content(origin: Origin<'_>, batch: &Batch, input: Input) -> RawContent {
    match (origin, input) {
        (Origin::Partition { messages, .. }, _) => {
            RawContent::Message(messages[input.location(batch).row as usize].clone())
        }
        (Origin::File { .. }, Input::Row(row)) => RawContent::Row(batch.raw(row)),
        (Origin::File { .. }, Input::Unreadable(row)) => RawContent::Row(batch.bad_rows[row].raw.clone()),
    }
}

fn trace<'a>(
    unit: SourceUnit,
    (origin, inputs): (Origin<'_>, &[Input]),
    batch: &Batch,
    raw: &'a (dyn Fn(usize) -> RawContent + Sync),
) -> Trace<'a> {
    let locations = inputs.iter().map(|input| input.location(batch));
    let message_sizes = match origin {
        Origin::Partition { messages, .. } => {
            let size = |location: RowLocation| messages[location.row as usize].size();
            locations.clone().map(size).collect()
        }
        Origin::File { .. } => Vec::new(),
    };
    let mut errors = push::cell_errors(batch);
    let reason = |(number, input): (usize, &Input)| match input {
        Input::Row(row) => Some((number, errors.remove(row)?)),
        Input::Unreadable(row) => Some((number, batch.bad_rows[*row].reason.clone())),
    };
    Trace::Source(Box::new(SourceTrace {
        unit,
        positions: locations.map(|location| origin.position(location)).collect(),
        message_sizes,
        reasons: inputs.iter().enumerate().filter_map(reason).collect(),
        raw,
    }))
}
