//! What the value index holds, by which an erasure finds records without a scan.
//!
//! For example, the field "column `card` of stream 7" gives each payment one *term*, a hash of its card. A replica that indexes this field
//! lists the payment's key under that term. The index is local to a replica, so no command reads it.
//!
//! Invariants: terms depend only on the key and the record; equal terms do not imply equal values, so a search checks each record.

use serde::{Deserialize, Serialize};

use crate::catalog::stream::Field;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::output::CommandOutput;
use crate::monitoring::prediction_log::{ServedColumn, ServedRows};
use crate::record::Record;
use crate::rows::history::HistoryEntry;
use crate::serving::outputs::parse_logged_name;
use crate::serving::retrieval::POSITION_COLUMN;
use crate::time_span::MINUTE;
use crate::value::Value;

/// The hash of an indexed value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub u32);

/// A part of some records that the index can cover. Replicas store it, so variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexedField {
    /// A field of a stored stream's current and replaced rows.
    Event(ViewId, Field),
    /// The IDs, join keys and recorded events of logged predictions.
    LoggedKeys,
    /// A column of logged predictions, and the outputs that read it.
    LoggedColumn(String),
    /// The prediction IDs of labels.
    Outcomes,
    /// The entities of the results that are kept for retries.
    Receipts,
    /// The minute in which each entry of the suppression list last changed.
    SuppressionChanges,
    /// A field of the history of a stored stream with a retention, or of one of its views. An expired event stays there until a compaction.
    EventHistory(ViewId, Field),
}

impl Term {
    /// The term of a value in the form of [`key_text`] or [`value_texts`].
    pub fn of_text(text: &str) -> Self {
        Self(crc32c::crc32c(text.as_bytes()))
    }

    /// The term of a [key digest](crate::serving::receipt::key_digest).
    pub fn of_digest(digest: u64) -> Self {
        Self(crc32c::crc32c(&digest.to_be_bytes()))
    }

    /// The term of a time's minute.
    pub fn of_minute(time: Timestamp) -> Self {
        Self::of_digest(time.floor_to(MINUTE).micros().cast_unsigned())
    }
}

impl IndexedField {
    /// Whether the record under a key can have terms.
    pub fn covers(&self, key: &Key) -> bool {
        match self {
            Self::Event(stream, _) => {
                matches!(key, Key::Latest(_, view) | Key::Replaced(_, view, _) if view == stream)
            }
            Self::EventHistory(stream, _) => matches!(key, Key::History(_, view, _) if view == stream),
            Self::LoggedKeys | Self::LoggedColumn(_) => matches!(key, Key::Served(..)),
            Self::Outcomes => matches!(key, Key::Outcome(..)),
            Self::Receipts => matches!(key, Key::Response(..)),
            Self::SuppressionChanges => matches!(key, Key::Suppression(_)),
        }
    }

    /// The distinct terms of a record that it [covers](Self::covers), in ascending order.
    pub fn terms(&self, key: &Key, record: &Record) -> Vec<Term> {
        let mut terms = Vec::new();
        match (self, key, record) {
            (
                Self::Event(_, field) | Self::EventHistory(_, field),
                Key::Latest(id, _) | Key::Replaced(id, ..) | Key::History(id, ..),
                Record::Row(row),
            ) => {
                let id: Vec<Value> = id.0.iter().map(Value::from).collect();
                add_value(field.value(&id, &row.values), &mut terms);
            }
            (Self::EventHistory(_, field), Key::History(entity, ..), Record::Block(_)) => {
                let entity: Vec<Value> = entity.0.iter().map(Value::from).collect();
                // The readers of a malformed block report it.
                let rows = HistoryEntry::of(record).and_then(|it| it.rows());
                for row in rows.unwrap_or_default() {
                    add_value(field.value(&entity, &row.values), &mut terms);
                }
            }
            (Self::LoggedKeys, _, Record::Served(rows)) => add_logged_keys(rows, &mut terms),
            (Self::LoggedColumn(name), _, Record::Served(rows)) => {
                let columns = rows.keys.iter().chain(&rows.features);
                for column in columns.filter(|it| is_or_reads(it, name)) {
                    column.values.iter().for_each(|it| add_value(it, &mut terms));
                }
            }
            (Self::Outcomes, Key::Outcome(_, _, id), _) => terms.push(Term::of_text(id)),
            (Self::Receipts, _, Record::CachedResponse(cached)) => {
                if let Ok(CommandOutput::Receipt(receipt)) = &cached.outcome {
                    terms.extend(receipt.key_digests.iter().copied().map(Term::of_digest));
                }
            }
            (Self::SuppressionChanges, _, Record::Suppression(entry)) => {
                terms.push(Term::of_minute(entry.revision));
            }
            _ => {}
        }
        terms.sort_unstable();
        terms.dedup();
        terms
    }
}

fn is_or_reads(column: &ServedColumn, name: &str) -> bool {
    column.name == name
        || parse_logged_name(&column.name).is_some_and(|(_, mut inputs)| inputs.any(|it| it == name))
}

fn add_logged_keys(rows: &ServedRows, terms: &mut Vec<Term>) {
    for (row, id) in rows.ids.iter().enumerate() {
        terms.push(Term::of_text(id));
        terms.extend(rows.event_digest(row).map(Term::of_digest));
    }
    // Every recommendation has the same few positions.
    for column in rows.keys.iter().filter(|it| it.name != POSITION_COLUMN) {
        column.values.iter().for_each(|it| add_value(it, terms));
    }
}

/// Adds a value in every form in which a search may compare it.
fn add_value(value: &Value, terms: &mut Vec<Term>) {
    if let Value::String(text) = value {
        return terms.push(Term::of_text(text));
    }
    for text in key_text(value).into_iter().chain(value_texts(value)) {
        terms.push(Term::of_text(&text));
    }
}

/// The string form in which a join key value is compared.
pub fn key_to_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Like [`key_to_string`] for a value that need not have the key's type; `None` if it cannot be a join key.
pub fn key_text(value: &Value) -> Option<String> {
    match value {
        // Clients may send integers as floats, and models read them as such.
        Value::Float64(number) => (number.fract() == 0.0).then(|| format!("{number:.0}")),
        Value::Null => None,
        other => Some(key_to_string(other)),
    }
}

/// The forms in which a value, or the elements of a list, are compared with their copies. A window may change a number's type.
pub fn value_texts(value: &Value) -> Vec<String> {
    match value {
        Value::List(list) => list.values().flat_map(|it| value_texts(&it)).collect(),
        Value::Float32(number) => value_texts(&Value::Float64(f64::from(*number))),
        Value::Float64(number) => vec![key_text(value).unwrap_or_else(|| number.to_string())],
        Value::Int64(_) => {
            // Windows such as `max` return the nearest float.
            let rounded = value.as_number().and_then(|it| key_text(&Value::Float64(it)));
            let mut texts: Vec<String> = key_text(value).into_iter().chain(rounded).collect();
            texts.dedup();
            texts
        }
        // A flag identifies nobody.
        Value::Bool(_) => Vec::new(),
        other => Vec::from_iter(key_text(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_no_key_and_a_whole_float_is_an_integer() {
        assert_eq!(key_text(&Value::Null), None);
        assert_eq!(key_text(&Value::Float64(7.5)), None);
        assert_eq!(key_text(&Value::Float64(7.0)), key_text(&Value::Int64(7)));
    }

    #[test]
    fn a_number_has_one_text_in_all_types() {
        assert_eq!(value_texts(&Value::Int32(7)), ["7"]);
        assert_eq!(value_texts(&Value::Float64(7.0)), ["7"]);
        assert_eq!(value_texts(&Value::Float32(0.1)), ["0.10000000149011612"]);
        assert_eq!(value_texts(&Value::Int64(7)), ["7"]);
        let texts = value_texts(&Value::Int64((1 << 53) + 1));
        assert_eq!(texts, ["9007199254740993", "9007199254740992"]);
        assert_eq!(value_texts(&Value::Null), [""; 0]);
    }

    #[test]
    fn terms_never_change_because_replicas_store_them() {
        // The check value of CRC-32C.
        assert_eq!(Term::of_text("123456789"), Term(0xe306_9283));
    }
}
