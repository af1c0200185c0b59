//! Parses Debezium change events.

use covey_state::Timestamp;
use serde_json::{Map, Value as Json};

/// What Debezium writes instead of a large value that an update did not change.
pub(super) const UNAVAILABLE: &str = "__debezium_unavailable_value";
/// The same in a binary column.
const UNAVAILABLE_BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";

/// A database row.
pub(super) type Row = Map<String, Json>;

/// A change to a database table.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Change {
    /// An insert, or a row of a snapshot.
    Insert(Row),
    /// An update. Not every database logs the previous row.
    Update { before: Option<Row>, after: Row },
    /// A deletion, with as much of the row as the database logs.
    Delete(Row),
    /// The removal of all rows.
    Truncate,
}

/// Parses an event, and returns it with the time of the change in the database, if it has one. `key` gives the message's key.
pub(super) fn parse(event: Json, key: impl FnOnce() -> Json) -> Result<(Change, Option<Timestamp>), String> {
    let at = change_time(&event);
    let Json::Object(mut event) = event else {
        return Err("it is not a Debezium change event, because it is not an object".to_owned());
    };
    let mut row = |name: &str| match event.get_mut(name).map(Json::take) {
        Some(Json::Object(row)) => Some(row),
        Some(_) | None => None,
    };
    let (before, after) = (row("before"), row("after"));
    let missing = || "the change event has no object in `after`".to_owned();
    let change = match event.get("op").and_then(Json::as_str) {
        Some("c" | "r") => Change::Insert(after.ok_or_else(missing)?),
        Some("u") => {
            let mut after = after.ok_or_else(missing)?;
            for (name, value) in &mut after {
                if value == UNAVAILABLE || value == UNAVAILABLE_BASE64 {
                    let known = before.as_ref().and_then(|before| before.get(name));
                    let known = known.filter(|known| !known.is_null() && **known != UNAVAILABLE_BASE64);
                    *value = known.cloned().unwrap_or_else(|| UNAVAILABLE.into());
                }
            }
            Change::Update { before, after }
        }
        Some("d") => Change::Delete(deleted_row(before.unwrap_or_default(), key())),
        Some("t") => Change::Truncate,
        Some(other) => {
            return Err(format!(
                "the change event's `op` is `{other}`, not c, r, u, d or t"
            ));
        }
        None => return Err("it is not a Debezium change event, because it has no `op`".to_owned()),
    };
    Ok((change, at))
}

/// When the database made the change, or else when Debezium read it.
fn change_time(event: &Json) -> Option<Timestamp> {
    let of = |object: &Json| {
        let from_millis = object["ts_ms"]
            .as_i64()
            .and_then(|millis| millis.checked_mul(1_000));
        object["ts_us"]
            .as_i64()
            .or(from_millis)
            .filter(|micros| *micros > 0)
    };
    of(&event["source"])
        .or_else(|| of(event))
        .map(Timestamp::from_micros)
}

/// The known fields of a deleted row. If the database logs only the primary key, Debezium fills the other required fields with
/// zero values, which must not be taken for an entity key.
fn deleted_row(mut before: Row, key: Json) -> Row {
    let Json::Object(key) = key else {
        return before;
    };
    if before
        .iter()
        .all(|(name, value)| key.contains_key(name) || is_zero(value))
    {
        before.retain(|name, _| key.contains_key(name));
    }
    for (name, value) in key {
        before.entry(name).or_insert(value);
    }
    before
}

fn is_zero(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(flag) => !flag,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => {
            text.starts_with("1970-01-01")
                || text == "AA=="
                || text == "{}"
                || text.chars().all(|it| "0.-".contains(it))
        }
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.values().all(is_zero),
    }
}
