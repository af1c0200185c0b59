//! Finds the events of a stored stream that refer to some entities.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::ControlFlow;

use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::history::HistoryEntry;
use covey_state::value::Value;
use covey_state::{Fault, Key, Record, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use super::key_text;

/// The numbers of records that a reply scans, and of those that it returns.
pub(super) const SCANNED_MAX: usize = 200_000;
const FOUND_MAX: usize = 1_000;

/// A page of a search in the current rows, the replaced rows or the expired events.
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

    /// The first key of the history, which has the expired events until a compaction. Needs cluster version 5.
    pub fn expired_start_key() -> Key {
        Key::history_from(EntityKey(Vec::new()), ViewId::new(0), Timestamp::MAX)
    }

    /// Whether it finds the last versions of events.
    pub const fn finds_current(&self) -> bool {
        !matches!(self.from, Key::Replaced(..))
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
            if let Key::Latest(id, view) | Key::Replaced(id, view, _) | Key::History(id, view, _) = key
                && let Record::Row(row) = record
                && *view == self.stream
                && self.matches(id, row)
            {
                found.push((id.clone(), row.clone()));
            }
            ControlFlow::Continue(())
        })?;
        if matches!(self.from, Key::History(..)) {
            found = self.without_current(group, found)?;
        }
        Ok(EventMatches { found, next })
    }

    /// Searches the history of a derived view, and returns the newest match of each entry.
    pub(super) fn run_in_blocks(&self, group: &dyn StateReader) -> Result<EventMatches, Fault> {
        let mut found = Vec::new();
        let mut next = None;
        let mut scanned = 0;
        let mut fault = None;
        group.scan_borrowed(&self.from, &mut |key, record| {
            let Key::History(entity, view, oldest) = key else {
                return ControlFlow::Break(());
            };
            if scanned == SCANNED_MAX || found.len() == FOUND_MAX {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            scanned += 1;
            if *view != self.stream || self.keys.values().all(|until| *until < oldest.0.event_time) {
                return ControlFlow::Continue(());
            }
            match HistoryEntry::of(record).and_then(|it| it.rows()) {
                Ok(rows) => {
                    let matching = rows.into_iter().filter(|row| self.matches(entity, row));
                    found.extend(
                        matching
                            .max_by_key(|row| row.event_time)
                            .map(|row| (entity.clone(), row)),
                    );
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    fault = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        fault.map_or(Ok(EventMatches { found, next }), Err)
    }

    /// Leaves out the events that still have a current row.
    fn without_current(
        &self,
        group: &dyn StateReader,
        rows: Vec<(EntityKey, Row)>,
    ) -> Result<Vec<(EntityKey, Row)>, Fault> {
        let key = |(id, _): &(EntityKey, Row)| Key::Latest(id.clone(), self.stream);
        let current = group.get_many(&rows.iter().map(key).collect::<Vec<_>>())?;
        let expired = rows.into_iter().zip(current).filter(|(_, it)| it.is_none());
        Ok(expired.map(|(row, _)| row).collect())
    }
}
