//! Tests for the order and times of changes. End-to-end tests cover the formats.

use covey_files::FormatOptions;
use covey_state::Value;
use serde_json::json;

use super::*;

const LATEST: i64 = 9_000_000;

/// JSON without a schema.
pub(super) struct PlainJson;

impl Payloads for PlainJson {
    fn value<'a>(&self, bytes: &'a [u8]) -> Result<Payload<'a>, String> {
        Ok(Payload::Text(bytes))
    }

    fn key(&self, bytes: &[u8]) -> Result<Json, String> {
        Payload::Text(bytes).into_value()
    }
}

fn config(envelope: Option<Envelope>) -> DecoderConfig {
    let types = [
        ("card", DataType::String),
        ("id", DataType::Int64),
        ("shop", DataType::String),
        ("event_time", DataType::Timestamp),
        ("created_time", DataType::Timestamp),
        ("deleted", DataType::Bool),
    ];
    DecoderConfig {
        derived: covey_files::EventColumns::default(),
        selection: ColumnSelection::declared(
            types.map(|(name, data_type)| (name.to_owned(), data_type)).into(),
            Vec::new(),
        ),
        options: FormatOptions::default(),
        units: crate::kafka::InferredUnits::default(),
        format: None,
        envelope,
        identity: vec!["card".to_owned(), "id".to_owned()],
    }
}

/// A message at one second after the epoch. A null value makes it a tombstone.
fn message(key: &Json, value: &Json) -> RawMessage {
    RawMessage {
        at: Some(Timestamp::from_micros(1_000_000)),
        key: Some(key.to_string().into_bytes()),
        value: (!value.is_null()).then(|| value.to_string().into_bytes()),
        ..RawMessage::default()
    }
}

fn change(op: &str, before: &Json, after: &Json, millis: i64) -> RawMessage {
    let event = json!({"op": op, "before": before, "after": after, "source": {"ts_ms": millis}});
    message(&json!({"id": 1}), &event)
}

/// Decodes messages for an empty view.
fn decode(config: &DecoderConfig, messages: &[RawMessage], state: &mut PartitionState) -> DecodedRows {
    let stored = StoredVersions {
        copied_bytes_max: usize::MAX,
        ..StoredVersions::default()
    };
    let draft = Draft::new(config, &PlainJson, 0, messages);
    let rows = draft
        .finish(state.clone(), &stored, Timestamp::from_micros(LATEST))
        .unwrap();
    *state = rows.state.clone();
    rows
}

fn created_times(rows: &DecodedRows) -> Vec<Option<i64>> {
    let micros = |value: &Value| match value {
        Value::Timestamp(at) => Some(at.micros()),
        _ => None,
    };
    let column = rows.batch.column("created_time");
    column.map_or(vec![None; rows.batch.rows()], |values| {
        values.iter().map(micros).collect()
    })
}

#[test]
fn created_times_increase_regardless_of_batch_boundaries_and_of_a_time_in_the_future() {
    let config = config(Some(Envelope::Debezium));
    let row = json!({"card": "a", "id": 1});
    let messages = [5, 5, 4, 99_000, 6].map(|millis| change("u", &row, &row, millis));
    let expected = [5_001, 5_002, 5_003, 99_000_001, 6_001].map(Some);
    for cut in 0..=messages.len() {
        let mut state = PartitionState::default();
        let mut times = created_times(&decode(&config, &messages[..cut], &mut state));
        times.extend(created_times(&decode(&config, &messages[cut..], &mut state)));
        assert_eq!(times, expected, "cut at {cut}");
    }
}

#[test]
fn a_snapshot_keeps_the_tables_created_time_only_for_a_new_event() {
    let row = |id: i64| json!({"card": "a", "id": id, "created_time": "1970-01-01T00:00:00.001Z"});
    let events = [("r", 1), ("r", 2), ("c", 3), ("r", 3), ("r", 4)];
    let messages = events.map(|(op, id)| change(op, &Json::Null, &row(id), 5));
    let draft = Draft::new(&config(Some(Envelope::Debezium)), &PlainJson, 0, &messages);
    let known = StoredVersion {
        created: Timestamp::from_micros(2_000),
        values: None,
    };
    let stored = StoredVersions {
        found: [(1, known)].into(),
        copied_bytes_max: usize::MAX,
    };
    let rows = draft
        .finish(PartitionState::default(), &stored, Timestamp::from_micros(LATEST))
        .unwrap();
    assert_eq!(
        created_times(&rows),
        [1_000, 5_002, 5_003, 5_004, 1_000].map(Some)
    );
    assert_eq!(rows.state.clock.last, Some(Timestamp::from_micros(5_005)));
}

#[test]
fn update_of_the_entity_key_deletes_the_former_event() {
    let before = json!({"card": "a", "id": 1});
    let after = json!({"card": "b", "id": 1});
    let messages = [
        change("u", &before, &after, 5),
        change("u", &Json::Null, &after, 6),
    ];
    let rows = decode(
        &config(Some(Envelope::Debezium)),
        &messages,
        &mut PartitionState::default(),
    );
    let cards = ["a", "b", "b"].map(|card| Value::String(card.to_owned()));
    assert_eq!(rows.batch.column("card").unwrap(), cards);
    assert_eq!(
        rows.batch.column("deleted").unwrap(),
        [Value::Bool(true), Value::Null, Value::Null]
    );
    assert!(
        rows.batch
            .locations
            .iter()
            .map(|location| location.row)
            .eq([0, 0, 1])
    );
}

#[test]
fn change_that_lacks_values_is_rejected() {
    let unavailable = json!({"card": "a", "id": 1, "shop": "__debezium_unavailable_value"});
    let messages = [
        change("d", &json!({"card": "", "id": 1, "shop": null}), &Json::Null, 5),
        change("u", &Json::Null, &unavailable, 5),
        change("u", &json!({"card": "a", "id": 1, "shop": "s"}), &unavailable, 5),
        message(&json!({"id": 1}), &Json::Null),
    ];
    let rows = decode(
        &config(Some(Envelope::Debezium)),
        &messages,
        &mut PartitionState::default(),
    );
    let reasons: Vec<_> = rows
        .batch
        .bad_rows
        .iter()
        .map(|row| (row.location.row, row.reason.as_str()))
        .collect();
    assert!(
        matches!(reasons[..], [(0, card), (1, shop)] if card.contains("`card`") && shop.contains("`shop`")),
        "{reasons:?}"
    );
    assert_eq!(
        rows.batch.column("shop").unwrap(),
        [Value::String("s".to_owned())]
    );
    assert_eq!(rows.counts.skipped["tombstone"], 1);
}

#[test]
fn plain_rows_get_created_times_only_after_a_tombstone() {
    let key = json!({"card": "a", "id": 1});
    let row = json!({"card": "a", "id": 1, "event_time": "1970-01-01T00:00:02Z"});
    let messages = [
        message(&key, &row),
        message(&key, &Json::Null),
        message(&key, &row),
    ];
    let rows = decode(&config(None), &messages, &mut PartitionState::default());
    assert_eq!(created_times(&rows), [None, Some(2_000_001), Some(2_000_002)]);
}
