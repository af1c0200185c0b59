//! Turns the messages of a partition into rows of a view. Pure.
//!
//! A [`Draft`] needs only the messages. It is finished in the partition's order, with the stored versions that it looks up.
//!
//! Invariants: every message becomes rows, becomes a bad row with a reason, or is counted as skipped; the same messages, schemas,
//! state and stored versions give the same rows.

mod changes;
mod draft;
mod events;
mod lookup;
mod resolve;

use covey_files::{BadRow, Batch, ColumnSelection, RowDecoder, RowLocation};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{Counts, Envelope};
use covey_state::{DataType, Timestamp};
use serde_json::{Map, Value as Json};

pub use self::draft::{DecodedRows, Draft, PartitionState};
use self::draft::{Entry, RowKind};
use self::events::{EventFacts, Omissions};
pub use self::lookup::{Lookup, Oversized, StoredVersion, StoredVersions};
use super::debezium::{self, Row};
use super::payload::{Payload, Payloads, bytes_to_json, text_to_json};
use super::{DecoderConfig, TimeUnit};

/// The fields that give `rename` access to a message's metadata.
const METADATA: [&str; 5] = ["$key", "$headers", "$timestamp", "$partition", "$offset"];

/// The rows of a batch so far. [`RowLocation::row`] is the index of their entry.
struct RowBuilder<'a> {
    config: &'a DecoderConfig,
    partition: i32,
    messages: &'a [RawMessage],
    payloads: &'a dyn Payloads,
    /// The selected [`METADATA`] fields.
    metadata: Vec<&'static str>,
    /// See [`events::time_columns`].
    time_columns: Vec<(&'a str, bool)>,
    rows: RowDecoder,
    entries: Vec<Entry>,
    /// See [`Draft::events`].
    events: Vec<EventFacts>,
    /// The hash and the fields of the previous change event's key, if it was a deletion.
    last_deletion: Option<(u64, Row)>,
    counts: Counts,
}

/// The selected metadata of a message, by field name.
type Metadata = Vec<(&'static str, Json)>;

impl Draft {
    /// Decodes messages, which are in ascending order. Takes CPU time in proportion to them.
    pub fn new(
        config: &DecoderConfig,
        payloads: &dyn Payloads,
        partition: i32,
        messages: &[RawMessage],
    ) -> Self {
        let selection = &config.selection;
        let event = |message: &RawMessage| EventFacts {
            key: debezium::hash(message.key.as_deref().unwrap_or_default()),
            offset: message.offset,
            ..EventFacts::default()
        };
        let mut builder = RowBuilder {
            config,
            partition,
            messages,
            payloads,
            metadata: METADATA
                .into_iter()
                .filter(|name| selection.renames_from(name))
                .collect(),
            time_columns: events::time_columns(selection, &config.options),
            rows: RowDecoder::new(selection.clone(), &config.options).with_units(&config.units.get()),
            entries: Vec::with_capacity(messages.len()),
            events: match config.envelope {
                Some(_) => messages.iter().map(event).collect(),
                None => Vec::new(),
            },
            last_deletion: None,
            counts: Counts::default(),
        };
        let mut rejected = Vec::new();
        for index in 0..messages.len() {
            if let Err(reason) = builder.add(index) {
                let location = builder.begin(index, RowKind::Plain, None);
                let raw = String::new();
                rejected.push(BadRow {
                    location,
                    reason,
                    raw,
                });
            }
        }
        let mut batch = builder.rows.finish();
        if !config.units.agree(builder.rows.inferred_units()) {
            return Self::new(config, payloads, partition, messages);
        }
        config.derived.complete(&mut batch.names, &mut batch.columns);
        let warnings = builder.warnings(&batch);
        batch.bad_rows.append(&mut rejected);
        Self {
            batch,
            entries: builder.entries,
            events: builder.events,
            counts: builder.counts,
            warnings,
            identity: config.identity.clone(),
        }
    }
}

impl RowBuilder<'_> {
    /// The warnings about renames and inferred conventions in the finished batch.
    fn warnings(&self, batch: &Batch) -> Vec<String> {
        // A deletion may have only its key.
        let has_fields = |location: &RowLocation| {
            let kind = self.entries[location.row as usize].kind;
            matches!(kind, RowKind::Plain | RowKind::Insert | RowKind::Update)
        };
        let mut warnings = if batch.locations.iter().any(has_fields) {
            self.rows.rename_warnings()
        } else {
            Vec::new()
        };
        warnings.extend(self.rows.choices());
        warnings
    }

    /// Adds the rows of a message, or returns why it has none.
    fn add(&mut self, index: usize) -> Result<(), String> {
        let message = &self.messages[index];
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
        let message = &self.messages[index];
        let (metadata, fields) = match (self.metadata(message), self.key(message)) {
            (Ok(metadata), Ok(Json::Object(fields))) => (metadata, fields),
            (metadata, _) => (metadata?, Map::new()),
        };
        let location = self.begin(index, RowKind::Tombstone, None);
        self.rows.push_object(location, &fields, &borrow(&metadata));
        Ok(())
    }

    /// Registers the next row. Its time defaults to the message's.
    fn begin(&mut self, message: usize, kind: RowKind, at: Option<Timestamp>) -> RowLocation {
        let row = self.entries.len() as u64;
        let at = at.or(self.messages[message].at);
        self.entries.push(Entry {
            message,
            kind,
            at,
            omissions: Omissions::default(),
        });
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
                "$key" if self.is_bytes(name) => message.key.as_deref().map_or(Json::Null, bytes_to_json),
                "$key" => self.key(message)?,
                "$headers" => self.headers(message)?,
                "$timestamp" => message
                    .at
                    .map_or(Json::Null, |at| TimeUnit::Micros.to_json(at.micros())),
                "$partition" => self.partition.into(),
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
                Some(bytes) if self.is_bytes(&field) => bytes_to_json(bytes),
                Some(bytes) if self.config.selection.renames_from(&field) => text_to_json(bytes)
                    .ok_or_else(|| format!("header `{name}` is binary; read it into a bytes column"))?,
                Some(bytes) => text_to_json(bytes).unwrap_or_else(|| bytes_to_json(bytes)),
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
mod recorded;
#[cfg(test)]
mod tests;
