//! Replays events that Debezium 3.6 wrote for PostgreSQL 15, and compares the result with the rows that PostgreSQL had afterward.
//! `python/tests/support/capture/record.py` writes the recording.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_files::{Batch, FormatOptions, to_json};
use covey_state::Value;
use covey_state::entity::KeyPart;
use covey_state::row::{DELETED, RowVersion};
use covey_state::rows::event::{Event, EventVersion};

use super::tests::PlainJson;
use super::*;

type Values = Arc<BTreeMap<String, Value>>;

struct Table {
    name: String,
    config: DecoderConfig,
    /// Whether its events and the view's rows determine every change.
    is_exact: bool,
    messages: Vec<RawMessage>,
    rows: Vec<Json>,
}

/// A view that keeps every version of its events.
#[derive(Default)]
struct View {
    events: BTreeMap<Vec<KeyPart>, Event>,
    /// By [`RowVersion::log_index`].
    rows: Vec<Values>,
    /// The `id` in the key of each dead letter.
    lettered: BTreeSet<i64>,
}

fn tables() -> Vec<Table> {
    let mut tables: Vec<Table> = Vec::new();
    for line in include_str!("recording.jsonl").lines() {
        let line: Json = serde_json::from_str(line).unwrap();
        match (line["table"].as_str(), tables.last_mut()) {
            (None, Some(table)) if line["row"].is_object() => table.rows.push(line["row"].clone()),
            (None, Some(table)) => table.messages.push(message(&line)),
            (name, _) => tables.push(Table {
                name: name.unwrap().to_owned(),
                config: config(&line["columns"]),
                is_exact: line["is_exact"] == true,
                messages: Vec::new(),
                rows: Vec::new(),
            }),
        }
    }
    tables
}

fn message(line: &Json) -> RawMessage {
    let bytes = |part: &Json| (!part.is_null()).then(|| part.to_string().into_bytes());
    let header = |(name, text): (&String, &Json)| (name.clone(), text.as_str().map(Vec::from));
    RawMessage {
        key: bytes(&line["key"]),
        value: bytes(&line["value"]),
        headers: line["headers"].as_object().unwrap().iter().map(header).collect(),
        ..RawMessage::default()
    }
}

fn config(columns: &Json) -> DecoderConfig {
    let identity = ["customer_id", "id"].map(str::to_owned);
    let column = |(name, kind): (&String, &Json)| (name.clone(), kind.as_str().unwrap().parse().unwrap());
    let columns = columns.as_object().unwrap().iter().map(column);
    DecoderConfig {
        derived: covey_files::EventColumns::default(),
        selection: ColumnSelection::declared(
            columns
                .chain(identity.clone().map(|name| (name, DataType::Int64)))
                .collect(),
            Vec::new(),
        ),
        options: FormatOptions::default(),
        units: crate::kafka::InferredUnits::default(),
        format: None,
        envelope: Some(Envelope::Debezium),
        identity: identity.into(),
    }
}

impl View {
    /// Reads a table's messages in batches of this size, and decodes each batch once more after it is stored.
    fn follow(table: &Table, batch_size: usize) -> Self {
        let mut view = Self::default();
        let mut state = PartitionState::default();
        for messages in table.messages.chunks(batch_size) {
            let rows = view.decode(table, messages, &state);
            view.store(&table.config, &rows.batch);
            assert_eq!(
                view.decode(table, messages, &state).batch,
                rows.batch,
                "a retry differs"
            );
            state = rows.state;
            for message in rows.batch.bad_rows.iter().map(|row| row.location.row) {
                rows.gaps
                    .get(&message)
                    .into_iter()
                    .for_each(|gap| state.capture.add_gap(*gap));
                let key = PlainJson.key(messages[message as usize].key.as_ref().unwrap());
                view.lettered.extend(key.unwrap()["id"].as_i64());
            }
        }
        view
    }

    fn decode(&self, table: &Table, messages: &[RawMessage], state: &PartitionState) -> DecodedRows {
        let draft = Draft::new(&table.config, &PlainJson, 0, messages);
        let find = |lookup: Lookup| {
            let version = lookup.select(self.events.get(&lookup.identity)?.versions())?;
            let values = lookup
                .needs_values
                .then(|| Arc::clone(&self.rows[version.log_index as usize]));
            Some((
                lookup.row,
                StoredVersion {
                    created: version.created_time,
                    values,
                },
            ))
        };
        let stored = StoredVersions {
            found: draft.lookups(state).into_iter().filter_map(find).collect(),
            copied_bytes_max: usize::MAX,
        };
        draft.finish(state.clone(), &stored, Timestamp::MAX).unwrap()
    }

    fn store(&mut self, config: &DecoderConfig, batch: &Batch) {
        assert_eq!(batch.bad_cells, []);
        for row in 0..batch.rows() {
            let cell = |name: &str| {
                batch
                    .column(name)
                    .map_or(Value::Null, |values| values[row].clone())
            };
            let Value::Timestamp(created_time) = cell("created_time") else {
                panic!("a change has no created time");
            };
            let version = RowVersion {
                created_time,
                log_index: self.rows.len() as u64,
                ..RowVersion::OLDEST
            };
            let identity = config.identity.iter().map(|name| cell(name).key_part().unwrap());
            let deleted = cell(DELETED) == Value::Bool(true);
            let event = self.events.entry(identity.collect()).or_default();
            event.insert(EventVersion {
                row: version,
                deleted,
            });
            let values = config
                .selection
                .types
                .keys()
                .map(|name| (name.clone(), cell(name)));
            self.rows.push(Arc::new(values.collect()));
        }
    }

    /// The current rows, as JSON.
    fn current(&self) -> Vec<Json> {
        let versions = self.events.values().filter_map(Event::current);
        let row = |version: &EventVersion| {
            let values = self.rows[version.row.log_index as usize].iter();
            Json::Object(
                values
                    .map(|(name, value)| (name.clone(), to_json(value)))
                    .collect(),
            )
        };
        versions.filter(|version| !version.deleted).map(row).collect()
    }
}

/// Makes 1 and 1.0 equal.
fn normalized(json: &Json) -> Json {
    match json {
        Json::Number(number) => number.as_f64().into(),
        Json::Array(items) => items.iter().map(normalized).collect(),
        Json::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), normalized(value)))
            .collect(),
        other => other.clone(),
    }
}

#[test]
fn view_equals_its_table_or_has_a_dead_letter_for_each_difference_whatever_the_batches() {
    let tables = tables();
    assert_eq!(tables.len(), 3);
    for table in &tables {
        for batch_size in [1, 2, 3, 7, table.messages.len()] {
            let view = View::follow(table, batch_size);
            let context = format!("table {} in batches of {batch_size}", table.name);
            assert_eq!(view.lettered.is_empty(), table.is_exact, "{context}");
            let settled = |rows: &[Json]| {
                let rows = rows
                    .iter()
                    .filter(|row| !view.lettered.contains(&row["id"].as_i64().unwrap()));
                let mut rows: Vec<Json> = rows.map(normalized).collect();
                rows.sort_by_key(|row| row["id"].to_string());
                rows
            };
            assert_eq!(settled(&view.current()), settled(&table.rows), "{context}");
            assert!(!settled(&table.rows).is_empty(), "{context}");
            let values = view.rows.iter().flat_map(|row| row.values());
            let texts: String = values.map(|value| to_json(value).to_string()).collect();
            for placeholder in [
                "__debezium",
                "X19kZWJl",
                "b68a35a7",
                "[95,95,",
                "\"1970-04-06\",\"1970-04-06\"",
            ] {
                assert!(!texts.contains(placeholder), "{context} has {placeholder}");
            }
        }
    }
}
