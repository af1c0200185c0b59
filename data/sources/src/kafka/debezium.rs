//! Parses Debezium change events.
//!
//! Unless PostgreSQL logs whole rows, an event lacks values without saying so. `before` has only the primary key, and each other
//! field is its column's default, or else null or zero. In `after`, a large unchanged value is a placeholder, or for some types null.

mod placeholder;

use covey_state::{Digest, Timestamp};
use serde_json::{Map, Value as Json};

pub(super) use self::placeholder::is_zero_text;
use self::placeholder::{is_unavailable, is_zero};

/// The header with the former key, on the insert that follows a deletion when an update changes the primary key.
pub(super) const OLD_KEY_HEADER: &str = "__debezium.oldkey";

/// A database row.
pub(super) type Row = Map<String, Json>;

/// A parsed event.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ChangeEvent {
    pub(super) change: Change,
    /// The time of the change in the database.
    pub(super) at: Option<Timestamp>,
    pub(super) evidence: Evidence,
}

/// A change to a database table.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Change {
    /// An insert, or a row of a snapshot.
    Insert(Row),
    /// An update. Not every database logs the previous row.
    Update { before: Option<Row>, after: Row },
    /// A deletion, with `before` and the fields of the key.
    Delete(Row),
    /// The removal of all rows.
    Truncate,
}

/// What one event shows about whether the database logs whole rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Evidence {
    /// Nothing.
    #[default]
    None,
    /// The database is not PostgreSQL, so the values in `before` are real.
    OtherDatabase,
    /// An update has a `before` with real values.
    Whole,
    /// An update has no `before`.
    Partial,
    /// A deletion, with hashes of the names and of the values of the fields outside the key. Substitutes are the same in every row.
    Sample(u32, u32),
}

/// Parses an event, given the fields of its message's key.
pub(super) fn parse(event: Json, key: &Row) -> Result<ChangeEvent, String> {
    let at = change_time(&event);
    let is_postgres = event["source"]["connector"]
        .as_str()
        .is_none_or(|name| name.contains("postgres") || name.contains("yugabyte"));
    let Json::Object(mut event) = event else {
        return Err("it is not a Debezium change event, because it is not an object".to_owned());
    };
    let mut row = |name: &str| match event.get_mut(name).map(Json::take) {
        Some(Json::Object(row)) => Some(row),
        Some(_) | None => None,
    };
    let before = row("before");
    let after = row("after");
    let missing = || "the change event has no object in `after`".to_owned();
    let (change, evidence) = match event.get("op").and_then(Json::as_str) {
        Some("c" | "r") => (Change::Insert(after.ok_or_else(missing)?), Evidence::None),
        Some("u") => {
            let after = after.ok_or_else(missing)?;
            let evidence = before
                .as_ref()
                .map_or(Evidence::Partial, |before| compare(before, &after, key));
            (Change::Update { before, after }, evidence)
        }
        Some("d") => {
            let mut before = before.unwrap_or_default();
            let evidence = sample(&before, key);
            for (name, value) in key {
                if before
                    .get(name)
                    .is_none_or(|it| it.is_null() || is_unavailable(it))
                {
                    before.insert(name.clone(), value.clone());
                }
            }
            (Change::Delete(before), evidence)
        }
        Some("t") => (Change::Truncate, Evidence::None),
        Some(other) => {
            return Err(format!(
                "the change event's `op` is `{other}`, not c, r, u, d or t"
            ));
        }
        None => return Err("it is not a Debezium change event, because it has no `op`".to_owned()),
    };
    let evidence = if is_postgres { evidence } else { Evidence::OtherDatabase };
    Ok(ChangeEvent { change, at, evidence })
}

/// Replaces the placeholders in a row with null, and returns the names of their fields.
pub(super) fn take_placeholders(row: &mut Row) -> Vec<String> {
    let unavailable = row.iter_mut().filter(|(_, value)| is_unavailable(value));
    let take = |(name, value): (&String, &mut Json)| {
        *value = Json::Null;
        name.clone()
    };
    unavailable.map(take).collect()
}

/// A hash of some bytes. It is stored in checkpoints, so it never changes.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    let digest = Digest::of(bytes);
    u64::from_be_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes"))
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

/// Determines whether an update's `before` has real values. A partial one is rare, because it takes a change of the replica
/// identity's columns; it has zeros where `after` has values, and few other values in common with it.
fn compare(before: &Row, after: &Row, key: &Row) -> Evidence {
    let mut kept = 0;
    let mut filled = 0;
    let mut real = 0;
    for (name, old) in before.iter().filter(|(name, _)| !key.contains_key(*name)) {
        match (is_zero(old), after.get(name).unwrap_or(&Json::Null)) {
            (true, new) => filled += usize::from(!is_zero(new)),
            (false, new) => (kept, real) = (kept + usize::from(old == new), real + 1),
        }
    }
    if kept > filled || filled == 0 && real > 0 {
        Evidence::Whole
    } else {
        Evidence::None
    }
}

fn sample(before: &Row, key: &Row) -> Evidence {
    let fields = || before.iter().filter(|(name, _)| !key.contains_key(*name));
    let names: Vec<&String> = fields().map(|(name, _)| name).collect();
    let values: Vec<&Json> = fields().map(|(_, value)| value).collect();
    let short_hash = |text: serde_json::Result<Vec<u8>>| (hash(&text.unwrap_or_default()) >> 32) as u32;
    Evidence::Sample(
        short_hash(serde_json::to_vec(&names)),
        short_hash(serde_json::to_vec(&values)),
    )
}
