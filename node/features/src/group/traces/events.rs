//! Finds the events of a stored stream that refer to some entities.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::row::{Row, RowVersion};
use covey_state::value::Value;
use covey_state::{Fault, Key, Record, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use super::key_text;

/// The numbers of records that a reply scans, and of those that it returns.
pub(super) const SCANNED_MAX: usize = 200_000;
const FOUND_MAX: usize = 1_000;

/// A page of a search in the current or in the replaced rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventScan {
    pub stream: ViewId,
    /// Where its events have the join keys.
    pub fields: Vec<Field>,
    /// The join keys of the entities as strings, each with the last event time to find.
    pub keys: BTreeMap<Vec<String>, Timestamp>,
    /// The key at which the page begins.
    pub from: Key,
}

/// The result of an [`EventScan`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EventMatches {
    /// The rows, each with the ID of its event.
    pub found: Vec<(EntityKey, Row)>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<Key>,
}

/// The values of these fields as strings; `None` if one cannot be a join key.
pub(super) fn texts(fields: &[Field], id: &[Value], values: &[Value]) -> Option<Vec<String>> {
    fields
        .iter()
        .map(|field| key_text(field.value(id, values)))
        .collect()
}

impl EventScan {
    /// The first key of the current rows, and that of the replaced ones.
    pub fn start_keys() -> [Key; 2] {
        let first = || EntityKey(Vec::new());
        let view = ViewId::new(0);
        let newest = Reverse(RowVersion::newest_at(Timestamp::MAX));
        [Key::Latest(first(), view), Key::Replaced(first(), view, newest)]
    }

    /// Whether a row of the stream refers to one of the entities.
    pub(super) fn matches(&self, id: &EntityKey, row: &Row) -> bool {
        let id: Vec<Value> = id.0.iter().map(Value::from).collect();
        let until = texts(&self.fields, &id, &row.values).and_then(|it| self.keys.get(&it));
        until.is_some_and(|until| row.event_time <= *until)
    }

    pub(super) fn run(&self, group: &dyn StateReader) -> Result<EventMatches, Fault> {
        let mut found = Vec::new();
        let mut next = None;
        let mut scanned = 0;
        group.scan_borrowed(&self.from, &mut |key, record| {
            if discriminant(key) != discriminant(&self.from) {
                return ControlFlow::Break(());
            }
            if scanned == SCANNED_MAX || found.len() == FOUND_MAX {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            scanned += 1;
            if let (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) = (key, record)
                && *view == self.stream
                && self.matches(id, row)
            {
                found.push((id.clone(), row.clone()));
            }
            ControlFlow::Continue(())
        })?;
        Ok(EventMatches { found, next })
    }
}
