//! Detects rows whose IDs now name other events than the stored ones.
//!
//! For example, a notebook numbers the rows of a table, and stores them. It then drops some and numbers the rest again. Storing those would
//! attach each label to another event. Such a row has both another time and other values, whereas a correction changes one or the other.
//! Where many events share a time, it is recognized by being a copy of the stored event with another ID.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::rows::event_rules::value_hash;
use covey_state::{DataType, Timestamp, Value};
use covey_streams::events::StoredVersion;

use super::{Events, Shared, current};
use crate::push::EVENT_TIME;

/// Rows are other events, and not single corrections, from this number on, if they are also more than this share of the stored IDs.
const OTHERS_MIN: u64 = 5;
const OTHERS_PERCENT: u64 = 1;

/// A row with fewer changed columns may equal another event by chance.
const COPY_CHANGES_MIN: usize = 2;

/// How the rows so far relate to the stored events.
#[derive(Debug, Default)]
pub struct Overlap {
    /// The number of rows whose ID is stored.
    pub found: u64,
    /// How many of them have another time and other values, or are a copy of another event.
    pub others: u64,
    /// The ID of the first of those.
    pub example: Option<Value>,
}

/// Which stored values a caller may compare its own with.
pub enum Readable<'a> {
    /// All, except the columns for which this is true.
    Except(&'a (dyn Fn(&str) -> bool + Sync)),
    /// None. Any event with another time then counts as another event.
    Nothing,
}

impl Overlap {
    /// Whether the IDs seem to have been assigned again.
    pub const fn has_other_events(&self) -> bool {
        self.others >= OTHERS_MIN && self.others * 100 > OTHERS_PERCENT * self.found
    }

    /// Compares the next rows with the events of a stream.
    pub async fn add(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        stream: &str,
        rows: TableRows,
        readable: Readable<'_>,
    ) -> Result<(), Failure> {
        let events = Events::open(ctx, caller, stream).await?;
        let rows = events.completed(rows)?;
        let ids = events.ids(&rows)?;
        let times = rows.column(EVENT_TIME).unwrap_or_default();
        let compared = match readable {
            Readable::Except(is_hidden) => Some(compared(&events, &rows, is_hidden)),
            Readable::Nothing => None,
        };
        let mut others = Vec::new();
        let mut found = 0;
        // The rows that have their event's time but several other values, by their content.
        let mut suspects: BTreeMap<Content, Vec<usize>> = BTreeMap::new();
        events
            .visit(ctx, caller, &ids, &mut |row, versions| {
                found += 1;
                let stored_time = versions.last().map(|(version, _)| version.row.event_time);
                let is_moved =
                    matches!(times.get(row), Some(Value::Timestamp(at)) if Some(*at) != stored_time);
                let stored = current(versions).unwrap_or_default();
                let differs = |columns: &Vec<Shared<'_>>| columns.iter().any(|it| it.differs(row, stored));
                if is_moved && compared.as_ref().is_none_or(differs) {
                    others.push(row);
                } else if let Some((columns, time)) = compared.as_ref().zip(stored_time)
                    && columns.iter().filter(|it| it.differs(row, stored)).count() >= COPY_CHANGES_MIN
                {
                    let given = content(time, columns, |it| Some(&it.values[row]));
                    suspects.entry(given).or_default().push(row);
                }
            })
            .await?;
        if let Some(columns) = &compared
            && !suspects.is_empty()
        {
            let mut stored = BTreeSet::new();
            let mut add = |_, versions: &[StoredVersion]| {
                if let Some((version, Some(values))) = versions.last() {
                    stored.insert(content(version.row.event_time, columns, |it| {
                        values.get(it.position)
                    }));
                }
            };
            events.visit(ctx, caller, &ids, &mut add).await?;
            suspects.retain(|content, rows| rows.len() == 1 && stored.contains(content));
            others.extend(suspects.into_values().flatten());
        }
        self.found += found;
        self.others += others.len() as u64;
        if let (None, Some(first)) = (&self.example, others.into_iter().min()) {
            let id = rows.column(&events.roles.columns.key);
            self.example = id.map(|column| column[first].clone());
        }
        Ok(())
    }
}

/// An event's time, and the hashes of its compared values.
type Content = (Timestamp, Vec<u64>);

fn content<'v, 'a>(
    time: Timestamp,
    columns: &'v [Shared<'a>],
    value_of: impl Fn(&'v Shared<'a>) -> Option<&'v Value>,
) -> Content {
    let hash = |column| value_hash(value_of(column).unwrap_or(&Value::Null));
    (time, columns.iter().map(hash).collect())
}

/// The columns that tell events apart. A time that is corrected for all events, as by a time zone, is corrected in the other times too.
fn compared<'a>(
    events: &'a Events,
    rows: &'a TableRows,
    is_hidden: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Shared<'a>> {
    let roles = &events.roles;
    let mut columns = events.shared(rows);
    columns.retain(|it| it.data_type != DataType::Timestamp);
    columns.retain(|it| !roles.late.contains_key(it.name));
    columns.retain(|it| !is_hidden(it.name));
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_corrections_are_not_other_events() {
        let has_other_events = |found, others| {
            let overlap = Overlap {
                found,
                others,
                example: None,
            };
            overlap.has_other_events()
        };
        assert!(!has_other_events(4, 4));
        assert!(has_other_events(5, 5));
        assert!(!has_other_events(1_000, 10));
        assert!(has_other_events(1_000, 11));
    }
}
