//! Turns the messages of a partition into rows of a view.
//!
//! Invariants: every message becomes rows, becomes a bad row with a reason, or is counted as skipped; the same messages, schemas
//! and clock give the same rows.

mod changes;

use std::collections::BTreeSet;

use covey_files::{BadRow, ColumnSelection, FormatOptions, RowDecoder, RowLocation};
use covey_sources::kafka::{ChangeClock, DecodedRows, DecoderConfig};
use covey_state::dead_letter::RawMessage;
use covey_state::source::{Counts, Envelope};
use covey_state::{DataType, Timestamp};
use serde_json::{Map, Value as Json};

use self::changes::{Entry, RowKind};
use super::debezium::{self, Change, Row};
use super::logical::{self, TimeUnit};
use super::payload::{self, Payload, PayloadDecoder, unframe};
use super::registry::Schemas;

/// The fields that give `rename` access to a message's metadata.
const METADATA: [&str; 5] = ["$key", "$headers", "$timestamp", "$partition", "$offset"];
/// An integer with a larger magnitude is not a date in days since 1970, which would be after the year 9999.
const DAYS_MAX: u64 = 2_932_896;

/// The messages of one batch, in ascending order.
#[derive(Debug, Clone, Copy)]
pub(super) struct MessageBatch<'a> {
    /// Their partition.
    pub(super) partition: i32,
    /// The messages.
    pub(super) messages: &'a [RawMessage],
    /// The schemas with the [IDs that they need](schema_ids); `None` without a registry.
    pub(super) schemas: Option<&'a Schemas>,
    /// The latest created time that the view accepts now.
    pub(super) latest: Timestamp,
}

/// The rows of a batch so far. Until they are finished, [`RowLocation::row`] is the index of their entry.
struct RowBuilder<'a> {
    config: &'a DecoderConfig,
    batch: MessageBatch<'a>,
    payloads: PayloadDecoder<'a>,
    /// The selected [`METADATA`] fields.
    metadata: Vec<&'static str>,
    /// The fields that are read into date columns.
    date_fields: Vec<&'a str>,
    rows: RowDecoder,
    entries: Vec<Entry>,
    counts: Counts,
}

/// The selected metadata of a message, by field name.
type Metadata = Vec<(&'static str, Json)>;

/// The IDs of the schemas that decoding these messages needs.
pub(super) fn schema_ids(config: &DecoderConfig, messages: &[RawMessage]) -> BTreeSet<u32> {
    let needs_keys = config.selection.renames_from("$key") || !config.identity.is_empty();
    let values = messages.iter().map(|message| &message.value);
    let keys = messages.iter().filter(|_| needs_keys).map(|message| &message.key);
    let ids = values.chain(keys).flatten().filter_map(|bytes| unframe(bytes));
    ids.map(|(id, _)| id).collect()
}

/// The offset of the first message whose value cannot be read without a registry, unless the source declares a format.
pub(super) fn first_framed(config: &DecoderConfig, messages: &[RawMessage]) -> Option<i64> {
    let is_framed = |message: &&RawMessage| message.value.as_deref().and_then(unframe).is_some();
    let first = messages
        .iter()
        .find(is_framed)
        .filter(|_| config.format.is_none());
    first.map(|message| message.offset)
}

/// Decodes a batch, and advances the partition's clock. Takes CPU time in proportion to the batch.
pub(super) fn decode(
    config: &DecoderConfig,
    batch: MessageBatch<'_>,
    clock: &mut ChangeClock,
) -> DecodedRows {
    let is_date = |column: &str| config.selection.types.get(column) == Some(&DataType::Date);
    let renamed = config
        .selection
        .renames
        .iter()
        .filter(|(_, column)| is_date(column));
    let named = config.selection.types.keys().filter(|column| is_date(column));
    let mut builder = RowBuilder {
        config,
        batch,
        payloads: PayloadDecoder::new(config.format, batch.schemas),
        metadata: METADATA
            .into_iter()
            .filter(|name| config.selection.renames_from(name))
            .collect(),
        date_fields: renamed
            .map(|(field, _)| field)
            .chain(named)
            .map(String::as_str)
            .collect(),
        rows: RowDecoder::new(config.selection.clone(), &FormatOptions::default()),
        entries: Vec::with_capacity(batch.messages.len()),
        counts: Counts::default(),
    };
    let mut rejected = Vec::new();
    for index in 0..batch.messages.len() {
        if let Err(reason) = builder.add(index) {
            let (location, raw) = (builder.begin(index, RowKind::Plain, None), String::new());
            rejected.push(BadRow {
                location,
                reason,
                raw,
            });
        }
    }
    let mut rows = builder.rows.finish();
    rows.bad_rows.append(&mut rejected);
    let mut decoded = DecodedRows {
        batch: rows,
        counts: builder.counts,
        updates: BTreeSet::new(),
    };
    changes::finish(config, (&builder.entries, batch.latest), clock, &mut decoded);
    decoded
}

impl RowBuilder<'_> {
    /// Adds the rows of a message, or returns why it has none.
    fn add(&mut self, index: usize) -> Result<(), String> {
        let message = &self.batch.messages[index];
        let payload = match &message.value {
            Some(bytes) => self.payloads.value(bytes)?,
            None => Payload::Value(Json::Null),
        };
        match (payload, self.config.envelope) {
            (Payload::Value(Json::Null), _) => self.add_tombstone(index),
            (payload, Some(Envelope::Debezium)) => self.add_change(index, payload.into_value()?),
            (payload, None) => {
                let metadata = self.metadata(message)?;
                let location = self.begin(index, RowKind::Plain, None);
                match payload {
                    Payload::Text(text) => self.rows.push_bytes(location, text, &borrow(&metadata)),
                    Payload::Value(value) => self.rows.push_value(location, &value, &borrow(&metadata)),
                }
                Ok(())
            }
        }
    }

    /// A tombstone's row consists of its metadata and the fields of its key.
    fn add_tombstone(&mut self, index: usize) -> Result<(), String> {
        if self.config.identity.is_empty() {
            self.counts.skip("tombstone", 1);
            return Ok(());
        }
        let message = &self.batch.messages[index];
        let (metadata, fields) = match (self.metadata(message), self.key(message)) {
            (Ok(metadata), Ok(Json::Object(fields))) => (metadata, fields),
            (metadata, _) => (metadata?, Map::new()),
        };
        let location = self.begin(index, RowKind::Tombstone, None);
        self.rows.push_object(location, &fields, &borrow(&metadata));
        Ok(())
    }

    fn add_change(&mut self, index: usize, event: Json) -> Result<(), String> {
        let message = &self.batch.messages[index];
        let metadata = self.metadata(message)?;
        let (change, at) = debezium::parse(event, || self.key(message).unwrap_or_default())?;
        let rows = match change {
            Change::Insert(row) => vec![(RowKind::Insert, row)],
            Change::Update { before, after } => {
                let before = before.map(|row| (RowKind::BeforeUpdate, row));
                before.into_iter().chain([(RowKind::Update, after)]).collect()
            }
            Change::Delete(row) => vec![(RowKind::Delete, row)],
            Change::Truncate => {
                let (offset, partition) = (message.offset, self.batch.partition);
                self.counts.unapplied += 1;
                self.counts.last_unapplied = format!(
                    "the table was truncated at offset {offset} of partition {partition}, but the view keeps its rows; replace them with a bulk load"
                );
                return Err(
                    "a truncation is not applied; replace the view's rows with a bulk load".to_owned(),
                );
            }
        };
        for (kind, mut row) in rows {
            self.decode_dates(&mut row);
            let location = self.begin(index, kind, at);
            self.rows.push_object(location, &row, &borrow(&metadata));
        }
        Ok(())
    }

    /// Debezium writes dates as days since 1970. Without a schema, only the column's type shows that.
    fn decode_dates(&self, row: &mut Row) {
        for (name, value) in row {
            if let Some(days) = value.as_i64().filter(|days| days.unsigned_abs() <= DAYS_MAX)
                && self
                    .date_fields
                    .iter()
                    .any(|field| field.eq_ignore_ascii_case(name))
            {
                *value = TimeUnit::Days.to_json(days);
            }
        }
    }

    /// Registers the next row. Its time defaults to the message's.
    fn begin(&mut self, message: usize, kind: RowKind, at: Option<Timestamp>) -> RowLocation {
        let (row, at) = (self.entries.len() as u64, at.or(self.batch.messages[message].at));
        self.entries.push(Entry { message, kind, at });
        RowLocation { row, line: 0 }
    }

    fn key(&self, message: &RawMessage) -> Result<Json, String> {
        let key = message.key.as_deref();
        key.map_or(Ok(Json::Null), |key| self.payloads.key(key))
    }

    fn metadata(&self, message: &RawMessage) -> Result<Metadata, String> {
        let mut metadata = Vec::with_capacity(self.metadata.len());
        for name in &self.metadata {
            let value = match *name {
                "$key" if self.is_bytes(name) => message.key.as_deref().map_or(Json::Null, logical::bytes),
                "$key" => self.key(message)?,
                "$headers" => self.headers(message)?,
                "$timestamp" => message
                    .at
                    .map_or(Json::Null, |at| TimeUnit::Micros.to_json(at.micros())),
                "$partition" => self.batch.partition.into(),
                _ => message.offset.into(),
            };
            metadata.push((*name, value));
        }
        Ok(metadata)
    }

    /// The headers as an object. Of several with one name, the last counts.
    fn headers(&self, message: &RawMessage) -> Result<Json, String> {
        let mut object = Map::new();
        for (name, bytes) in &message.headers {
            let field = format!("$headers.{name}");
            let value = match bytes.as_deref() {
                None => Json::Null,
                Some(bytes) if self.is_bytes(&field) => logical::bytes(bytes),
                Some(bytes) if self.config.selection.renames_from(&field) => payload::text(bytes)
                    .ok_or_else(|| format!("header `{name}` is binary; read it into a bytes column"))?,
                Some(bytes) => payload::text(bytes).unwrap_or_else(|| logical::bytes(bytes)),
            };
            object.insert(name.clone(), value);
        }
        Ok(Json::Object(object))
    }

    /// Whether a field is read into a bytes column.
    fn is_bytes(&self, field: &str) -> bool {
        let ColumnSelection { renames, types, .. } = &self.config.selection;
        let mut columns = renames.iter().filter(|(from, _)| from == field);
        columns.any(|(_, column)| types.get(column) == Some(&DataType::Bytes))
    }
}

fn borrow<'a>(metadata: &'a [(&'static str, Json)]) -> Vec<(&'a str, &'a Json)> {
    metadata.iter().map(|(name, value)| (*name, value)).collect()
}

#[cfg(test)]
mod tests;
