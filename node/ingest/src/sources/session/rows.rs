//! Writes the rows that a reader decoded. Each becomes a row or a dead letter of the view, or of each view of a stream.

use std::collections::BTreeSet;

use covey_features::push::{
    self, CREATED_TIME, Conclusion, EVENT_TIME, NamedColumns, Push, PushId, PushSummary, Redelivery,
    SourceBatch, SourceRows, SourceTrace,
};
use covey_features::schema;
use covey_files::{Batch, ColumnSelection, DuplicateCounter, EventColumns, RowLocation};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::producer::SOURCE_PREFIX;
use covey_state::row::DELETED;
use covey_state::rows::dead_letter::{Raw, RawContent, RawMessage, SourceUnit};
use covey_state::rows::marks::Upload;
use covey_state::rows::source::Counts;
use covey_state::{ClusterFeature, Value};
use uuid::Uuid;

use super::IngestSession;
use super::stream::{ViewBatch, divide};
use crate::dead_letters;
use crate::sources::READER;
use crate::sources::topic::Seat;

/// How the warnings about superseded rows and omitted columns begin. Their advice is for pushes, so they are only logged.
const PUSH_ADVICE: [&str; 2] = ["already stored", "the rows omit"];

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
    /// By its id. Every attempt must have the same rows. With a seat, the batch is proposed together with those of its round.
    Once(PushId, Option<Seat>),
    /// By comparing its rows with the stored ones. The counter numbers equal rows across batches.
    Missing(&'a mut DuplicateCounter),
    /// By comparing the rows of the whole upload with the stored versions of their events.
    Events(Upload),
    /// Like [`Self::Events`], for rows of distinct events, which may be written in any order.
    Distinct,
}

/// The outcome of a batch. For a stream, a row counts once for each view.
#[derive(Debug, Default)]
pub(in crate::sources) struct Written {
    /// The stored, dead-lettered and deleted rows.
    pub(in crate::sources) counts: Counts,
    /// The stored rows that are new.
    pub(in crate::sources) accepted: u64,
    /// The stored rows that the view already had.
    pub(in crate::sources) present: u64,
    /// The present rows that a later version of their event has replaced.
    pub(in crate::sources) superseded: u64,
    /// The rows that the suppression list dropped.
    pub(in crate::sources) suppressed: u64,
    /// The rows that became dead letters.
    pub(in crate::sources) rejected: Vec<RowLocation>,
    /// For [`Delivery::Events`], the pushes for [`IngestSession::conclude`].
    pub(in crate::sources) conclusions: Vec<Conclusion>,
}

/// What is needed to interpret the response of one view.
struct SentRows {
    locations: Vec<RowLocation>,
    /// The rows that delete their event.
    deletions: BTreeSet<u64>,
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

    /// The columns that follow from those that are read.
    pub(in crate::sources) fn derived_columns(&self) -> EventColumns {
        self.roles
            .as_ref()
            .map(|it| it.columns.clone())
            .unwrap_or_default()
    }

    /// Whether the groups can store the batches of several partitions as one.
    pub(in crate::sources) fn merges_partitions(&self) -> bool {
        let views = if self.is_stream() { &self.members } else { std::slice::from_ref(&self.view) };
        self.version.supports(ClusterFeature::CombinedRequests)
            && views.iter().any(|view| push::merges_partitions(view))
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
        mut delivery: Delivery<'_>,
    ) -> Result<Written, Failure> {
        self.check_owner()?;
        self.heartbeat().await?;
        // A message's own timestamp may have become its event time.
        self.derived_columns()
            .complete(&mut batch.names, &mut batch.columns);
        let has_times = has_times(&batch);
        let unreadable = self.note_unreadable(origin, &batch, &has_times);
        let mut written = Written::default();
        // These rows cannot become dead letters before cluster version 3.
        if !self.has_details() {
            batch.bad_rows.clear();
            batch.retain(|row| has_times[row]);
            written.rejected = unreadable;
        }
        let caller = Caller::internal(READER);
        let mut tables = Vec::new();
        let mut sent = Vec::new();
        for mut part in self.view_batches(&caller, batch).await? {
            // With an event key, leaving a message out would let an earlier one win, and a replay cannot duplicate it.
            if let (Origin::Partition { messages, .. }, Delivery::Missing(_)) = (origin, &delivery)
                && self.has_details()
                && part.view.definition.event_key.is_empty()
            {
                let removed = self.remove_lettered(&part.view, self.unit(origin), messages, &mut part.batch);
                written.rejected.extend(removed.await?);
            }
            if let Some((table, rows)) = self.table(origin, part, &mut delivery)? {
                tables.push(table);
                sent.push(rows);
            }
        }
        let (id, seat) = match delivery {
            Delivery::Once(id, seat) => (id, seat),
            Delivery::Missing(_) | Delivery::Events(_) | Delivery::Distinct => {
                (PushId::Unique(Uuid::new_v4().as_u128()), None)
            }
        };
        let prepared =
            push::prepare(&self.context, &caller, Push::Source(SourceBatch { id, tables })).await?;
        if let Some(seat) = seat {
            seat.wait().await;
        }
        let summaries = push::commit(&self.context, &caller, prepared).await?;
        for (summary, rows) in summaries.into_iter().zip(sent) {
            self.count(&summary, rows, &mut written);
            written.conclusions.extend(summary.conclusions);
        }
        written.counts.stored = written.accepted + written.present;
        written.counts.dead_lettered = written.rejected.len() as u64;
        Ok(written)
    }

    /// Ends an upload, and returns the number of deferred deletions that applied. They were counted as present.
    pub(in crate::sources) async fn conclude(&self, conclusions: Vec<Conclusion>) -> Result<u64, Failure> {
        let mut applied = 0;
        for conclusion in conclusions {
            self.check_owner()?;
            self.heartbeat().await?;
            applied += push::push(&self.context, &Caller::internal(READER), conclusion.push)
                .await?
                .accepted;
        }
        Ok(applied)
    }

    /// What each view takes from a batch, with the view's current schema.
    async fn view_batches(&self, caller: &Caller, batch: Batch) -> Result<Vec<ViewBatch>, Failure> {
        if !self.is_stream() {
            let view = schema::usable(&self.context, caller, &self.record.source.view).await?;
            let skipped = None;
            return Ok(vec![ViewBatch { view, batch, skipped }]);
        }
        self.check_members()?;
        let mut parts = divide(&self.members, &batch);
        for part in &mut parts {
            part.view = schema::usable(&self.context, caller, &part.view.definition.name).await?;
        }
        Ok(parts)
    }

    /// The rows to push to one view; `None` if there are none.
    fn table<'a>(
        &self,
        origin: Origin<'a>,
        ViewBatch {
            view,
            mut batch,
            skipped,
        }: ViewBatch,
        delivery: &mut Delivery<'_>,
    ) -> Result<Option<(SourceRows<'a>, SentRows)>, Failure> {
        let inputs = interleave(&batch);
        if inputs.is_empty() {
            return Ok(None);
        }
        let locations: Vec<RowLocation> = inputs.iter().map(|input| input.location(&batch)).collect();
        let flags = |skipped: BTreeSet<u64>| -> Vec<bool> {
            locations.iter().map(|it| skipped.contains(&it.row)).collect()
        };
        let skipped = skipped.map(flags);
        // Only for batches that have a new id in every attempt, and may therefore be split in any way.
        let bulk = matches!(origin, Origin::File { .. }) && self.has_details();
        let redelivery = match delivery {
            // The cluster version is a part of the batch's description, so all attempts agree on it.
            Delivery::Once(..) => Redelivery::SameId {
                bulk: matches!(origin, Origin::Partition { .. })
                    && self.version.supports(ClusterFeature::ColumnarSources),
            },
            Delivery::Missing(counter) => {
                let copies = number_copies(counter, &view.definition.name, origin, &inputs, &batch);
                Redelivery::Copies { copies, bulk }
            }
            Delivery::Events(upload) => Redelivery::Upload(*upload),
            Delivery::Distinct => Redelivery::DistinctEvents { bulk },
        };
        let columns = to_columns(&view, skipped.as_deref(), origin, &inputs, &mut batch);
        let timed = columns.timed_rows();
        let rows = columns.into_table()?;
        let has_events = !view.definition.event_key.is_empty();
        let is_deletion = |(row, value): (u64, &Value)| {
            let is_skipped = skipped.as_ref().is_some_and(|skipped| skipped[row as usize]);
            (matches!(value, Value::Bool(true)) && !is_skipped).then_some(row)
        };
        let deleted = if has_events { rows.column(DELETED).unwrap_or_default() } else { &[] };
        let deletions: BTreeSet<u64> = (0..).zip(deleted).filter_map(is_deletion).collect();
        let trace = self
            .has_details()
            .then(|| trace(self.unit(origin), origin, inputs, batch));
        let table = SourceRows {
            masked: crate::sources::masked_columns(&self.context, &self.record, &view),
            view,
            rows,
            timed,
            skipped,
            redelivery,
            trace,
        };
        Ok(Some((table, SentRows { locations, deletions })))
    }

    /// Adds the response of one view.
    fn count(&self, summary: &PushSummary, mut sent: SentRows, written: &mut Written) {
        for warning in summary.warnings.keys() {
            if PUSH_ADVICE.iter().any(|start| warning.starts_with(start)) {
                self.warnings.log(warning);
            } else {
                self.warnings.add(warning);
            }
        }
        for (row, _) in &summary.rejected {
            sent.deletions.remove(row);
            written.rejected.push(sent.locations[*row as usize]);
        }
        written.accepted += summary.accepted;
        written.present += summary.present;
        written.superseded += summary.superseded();
        written.counts.deleted += sent.deletions.len() as u64;
        let skipped = summary.views.values().map(|counts| counts.skipped).sum();
        written.counts.skip("null key", skipped);
        written.counts.skip("suppressed", summary.suppressed());
        written.suppressed += summary.suppressed();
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
                Origin::File { .. } if self.record.source.options.sql.is_some() => {
                    format!("the row with hash {position}")
                }
                Origin::File { path, .. } => format!("line {position} of {directory}/{path}"),
            };
        }
        found
    }

    /// Removes the messages that became dead letters in an earlier attempt. If a fix made them valid meanwhile, storing them
    /// here and by a replay would duplicate them.
    async fn remove_lettered(
        &self,
        view: &InstalledView,
        unit: SourceUnit,
        messages: &[RawMessage],
        batch: &mut Batch,
    ) -> Result<Vec<RowLocation>, Failure> {
        let context = &self.context;
        let caller = Caller::internal(READER);
        if dead_letters::counts(context, &caller, view).await?.is_none() {
            return Ok(Vec::new());
        }
        let id = |message: &RawMessage| {
            let raw = Raw::new(RawContent::Message(message.clone()));
            unit.letter_id(view.id, message.offset.unsigned_abs(), Some(&raw))
        };
        let ids: Vec<_> = messages.iter().map(id).collect();
        let receipts = dead_letters::receipts(context, &caller, view, &ids).await?;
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

/// The columns to push. `skipped` flags the rows that a view of a stream skips.
fn to_columns(
    view: &InstalledView,
    skipped: Option<&[bool]>,
    origin: Origin<'_>,
    inputs: &[Input],
    batch: &mut Batch,
) -> NamedColumns {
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
        columns: if is_partition && batch.bad_rows.is_empty() {
            std::mem::take(&mut batch.columns)
        } else {
            batch.columns.iter().map(spread).collect()
        },
        rows: inputs.len(),
    };
    // The events of a stream may all lack an entity, and with it the columns of its view.
    let lacks_entity = skipped.is_some_and(|skipped| skipped.contains(&true))
        && view.join_keys.iter().any(|key| !batch.names.contains(&key.name));
    // A file that lacks a required column fails as a whole, and is read again after the fix.
    if is_partition || batch.rows() == 0 || lacks_entity {
        columns.add_required(view);
    }
    columns
}

/// Whether each row's event time and created time could be read.
fn has_times(batch: &Batch) -> Vec<bool> {
    let event_times = batch.column(EVENT_TIME);
    let created_times = batch.column(CREATED_TIME);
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

/// Each row's rank among a view's equal rows. A file's unreadable lines are compared by their text; unreadable messages are all distinct.
fn number_copies(
    counter: &mut DuplicateCounter,
    view: &str,
    origin: Origin<'_>,
    inputs: &[Input],
    batch: &Batch,
) -> Vec<u32> {
    let rows = counter.number_for(view, &batch.names, batch).copies;
    let mut lines = Vec::new();
    if matches!(origin, Origin::File { .. }) && !batch.bad_rows.is_empty() {
        let unreadable = batch.bad_rows.iter();
        let mut texts = Batch::default();
        texts.names.push(String::new());
        texts.locations.extend(unreadable.clone().map(|row| row.location));
        texts
            .columns
            .push(unreadable.map(|row| Value::String(row.raw.clone())).collect());
        lines = counter.number_for(view, &texts.names, &texts).copies;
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

fn trace(unit: SourceUnit, origin: Origin<'_>, inputs: Vec<Input>, batch: Batch) -> SourceTrace<'_> {
    let locations = inputs.iter().map(|input| input.location(&batch));
    let message_sizes = match origin {
        Origin::Partition { messages, .. } => {
            let size = |location: RowLocation| messages[location.row as usize].size();
            locations.clone().map(size).collect()
        }
        Origin::File { .. } => Vec::new(),
    };
    let mut errors = push::cell_errors(&batch);
    let reason = |(number, input): (usize, &Input)| match input {
        Input::Row(row) => Some((number, errors.remove(row)?)),
        Input::Unreadable(row) => Some((number, batch.bad_rows[*row].reason.clone())),
    };
    SourceTrace {
        unit,
        positions: locations.map(|location| origin.position(location)).collect(),
        message_sizes,
        reasons: inputs.iter().enumerate().filter_map(reason).collect(),
        raw: Box::new(move |row| raw_content(origin, &batch, inputs[row])),
    }
}
