//! Reads the rows of a view in one group page by page, as examples for a training set or for browsing.
//!
//! By default, a corrected fact (the same entity and event time again) is one example with the last correction. In a view with an event key,
//! every event is one example.

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};

use covey_runtime::memory;
use covey_state::catalog::InstalledView;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::read::{self, AsOf, KeptValues, Scan};
use covey_state::{Fault, Key, Record, Row, StateReader, Timestamp, Value, ViewId};
use serde::{Deserialize, Serialize};

/// The maximum number of rows per page.
pub(crate) const PAGE_ROWS_MAX: usize = 20_000;
/// Limit for the size of a page's rows, according to [`SpineRow::bytes`]; the last row may exceed it.
pub(super) const PAGE_BYTES_MAX: usize = 8 << 20;

/// A request for a page of a view's history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpinePage {
    pub view: ViewId,
    /// The position of the column with an example's time; `None` for the event time.
    pub timestamp: Option<usize>,
    /// The earliest time of an example.
    pub from: Timestamp,
    /// The exclusive end of the time range.
    pub until: Timestamp,
    /// The positions of the requested columns, in output order.
    pub columns: Vec<usize>,
    /// The last key of the previous page; `None` for the first page.
    pub after: Option<Key>,
    /// Whether to return all rows that share an entity and event time, instead of only the last.
    #[serde(skip)]
    pub keep_ties: bool,
}

impl SpinePage {
    /// The event times of the rows that may be examples.
    pub(super) fn event_times(&self) -> Range<Timestamp> {
        match self.timestamp {
            None => self.from..self.until,
            Some(_) => Timestamp::MIN..Timestamp::MAX,
        }
    }

    /// A row's time as an example, if it is within the requested range.
    fn time_of(&self, row: &Row) -> Option<Timestamp> {
        let at = match self.timestamp {
            None => row.event_time,
            Some(position) => match row.values.get(position) {
                Some(Value::Timestamp(at)) => *at,
                // A row without this time cannot be an example yet.
                _ => return None,
            },
        };
        (self.from..self.until).contains(&at).then_some(at)
    }
}

/// An example.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpineRow {
    /// The time as of which its features are read.
    pub at: Timestamp,
    pub entity: EntityKey,
    pub event_time: Timestamp,
    /// The values of the requested columns.
    pub values: Vec<Value>,
}

impl SpineRow {
    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        let key = |part: &KeyPart| match part {
            KeyPart::String(text) => size_of::<KeyPart>() + text.len(),
            KeyPart::Int64(_) => size_of::<KeyPart>(),
        };
        let key: usize = self.entity.0.iter().map(key).sum();
        let string_bytes = usize::try_from(memory::string_bytes(&self.values)).unwrap_or(usize::MAX);
        size_of::<Self>() + key + self.values.len() * size_of::<Value>() + string_bytes
    }
}

/// The examples of a page, in the order of their keys.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SpineRows {
    /// The examples.
    pub rows: Vec<SpineRow>,
    /// The key after which the next page begins; `None` on the last page.
    pub next: Option<Key>,
    /// The number of rows that were skipped in favor of a later one with the same entity and event time.
    #[serde(skip)]
    pub skipped_ties: u64,
}

/// Reads a page. Rows after the log index `through` are not visible.
pub(super) fn read_page(
    group: &dyn StateReader,
    page: &SpinePage,
    through: Option<u64>,
) -> Result<SpineRows, Fault> {
    let Some(schema) = newest_schema(group, page.view)? else {
        return Ok(SpineRows::default());
    };
    let keeps_ties = page.keep_ties || !schema.definition.event_key.is_empty();
    let as_of = AsOf {
        through,
        ..AsOf::EVERYTHING
    };
    let after = match &page.after {
        Some(Key::History(entity, _, version)) => Some((entity, version.0)),
        _ => None,
    };
    let start = (&EntityKey(Vec::new()), RowVersion::newest_at(Timestamp::MAX));
    let columns: Vec<usize> = page.columns.iter().copied().chain(page.timestamp).collect();
    let scan = Scan {
        installed: &schema,
        as_of,
        times: page.event_times(),
        columns: Columns::Only(&columns),
    };
    let mut result = SpineRows::default();
    let mut bytes = 0;
    // The fact of the previous row. Further rows with the same fact are older versions, which have been corrected.
    let mut fact: Option<(EntityKey, Timestamp)> = None;
    completed_rows(group, &scan, after.unwrap_or(start), &mut |entity, row| {
        let is_same = |(previous, at): &(EntityKey, Timestamp)| previous == entity && *at == row.event_time;
        let same = !keeps_ties && fact.as_ref().is_some_and(is_same);
        result.skipped_ties += u64::from(same && page.time_of(row).is_some());
        if same || after == Some((entity, row.version())) {
            fact = Some((entity.clone(), row.event_time));
            return ControlFlow::Continue(());
        }
        fact = Some((entity.clone(), row.event_time));
        if let Some(example) = example(page, entity, row) {
            bytes += example.bytes();
            result.rows.push(example);
        }
        if result.rows.len() < PAGE_ROWS_MAX && bytes < PAGE_BYTES_MAX {
            return ControlFlow::Continue(());
        }
        result.next = Some(Key::History(entity.clone(), page.view, Reverse(row.version())));
        ControlFlow::Break(())
    })?;
    Ok(result)
}

/// Like [`read::rows`], with the values that partial rows keep.
fn completed_rows(
    group: &dyn StateReader,
    scan: &Scan<'_>,
    from: (&EntityKey, RowVersion),
    visit: &mut dyn FnMut(&EntityKey, &Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let width = scan.installed.stored().columns.len();
    let columns: Vec<usize> = (0..width).filter(|it| scan.columns.contains(*it)).collect();
    let mut kept = KeptValues::new(group, scan.installed, &columns, scan.as_of.through);
    let mut outcome = Ok(());
    read::rows(
        group,
        scan,
        from,
        &mut |entity, row| match kept.for_scan(entity, row) {
            Ok(row) => visit(entity, &row),
            Err(fault) => {
                outcome = Err(fault);
                ControlFlow::Break(())
            }
        },
    )?;
    outcome
}

/// Reads a page of the newest row of each entity.
pub(super) fn read_newest(group: &dyn StateReader, page: &SpinePage) -> Result<SpineRows, Fault> {
    let start = Key::Latest(EntityKey(Vec::new()), ViewId::new(0));
    let mut result = SpineRows::default();
    let mut bytes = 0;
    let mut scanned = 0;
    group.scan_borrowed(page.after.as_ref().unwrap_or(&start), &mut |key, record| {
        let (Key::Latest(entity, view), Record::Row(row)) = (key, record) else {
            return ControlFlow::Break(());
        };
        let is_match = *view == page.view && page.after.as_ref() != Some(key);
        if is_match && let Some(example) = example(page, entity, row) {
            bytes += example.bytes();
            result.rows.push(example);
        }
        // Rows of other views also count, which bounds the time per page.
        scanned += 1;
        if scanned < PAGE_ROWS_MAX && bytes < PAGE_BYTES_MAX {
            return ControlFlow::Continue(());
        }
        result.next = Some(key.clone());
        ControlFlow::Break(())
    })?;
    Ok(result)
}

/// The newest schema of a view that the group has.
pub(super) fn newest_schema(group: &dyn StateReader, view: ViewId) -> Result<Option<InstalledView>, Fault> {
    let Some(Record::Number(head)) = group.get(&Key::SchemaHead(view))? else {
        return Ok(None);
    };
    let schema = Key::Schema(view, u32::try_from(head).unwrap_or(u32::MAX));
    match group.get(&schema)? {
        Some(Record::View(schema)) => Ok(Some(*schema)),
        _ => Ok(None),
    }
}

/// The value of a requested column.
fn value_at(row: &Row, position: usize) -> Value {
    match position {
        crate::scan::CREATED_TIME_POSITION => Value::Timestamp(row.created_time),
        position => row.values.get(position).cloned().unwrap_or(Value::Null),
    }
}

/// The row as an example, if its time is within the requested range.
fn example(page: &SpinePage, entity: &EntityKey, row: &Row) -> Option<SpineRow> {
    let at = page.time_of(row)?;
    let value = |position: &usize| value_at(row, *position);
    Some(SpineRow {
        at,
        entity: entity.clone(),
        event_time: row.event_time,
        values: page.columns.iter().map(value).collect(),
    })
}

#[cfg(test)]
mod tests {
    use covey_state::Change;
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    fn page(from: i64, until: i64) -> SpinePage {
        let from = Timestamp::from_micros(from);
        let until = Timestamp::from_micros(until);
        SpinePage {
            view: ViewId::new(1),
            timestamp: None,
            from,
            until,
            columns: vec![0],
            keep_ties: false,
            after: None,
        }
    }

    fn wind(result: &SpineRows) -> Vec<(i64, Value)> {
        result
            .rows
            .iter()
            .map(|row| (row.at.micros(), row.values[0].clone()))
            .collect()
    }

    #[test]
    fn corrected_fact_yields_one_example_with_latest_correction() {
        let mut replay = TestGroup::new(sample::weather());
        let jfk = || Value::String("JFK".to_owned());
        let values = |number| vec![Value::Float64(number), Value::Null];
        let first = replay.push(jfk(), 10, values(1.0));
        replay.push(jfk(), 10, values(2.0));
        replay.push(jfk(), 20, values(3.0));
        let result = |through| wind(&read_page(&replay.group, &page(0, 20), through).unwrap());
        assert_eq!(result(None), [(10, Value::Float64(2.0))]);
        assert_eq!(result(Some(first)), [(10, Value::Float64(1.0))]);
    }

    #[test]
    fn page_of_long_strings_is_limited_by_bytes() {
        let mut replay = TestGroup::new(sample::weather());
        let long = |number: i64| Value::String(format!("{number:01000}"));
        for number in 0..10_000 {
            replay.push(long(number), 10, vec![Value::Float64(1.0), Value::Null]);
        }
        let result = read_page(&replay.group, &page(0, 20), None).unwrap();
        assert!(
            result.next.is_some() && result.rows.len() > 1_000,
            "{}",
            result.rows.len()
        );
        let bytes: usize = result.rows.iter().map(SpineRow::bytes).sum();
        assert!(bytes < PAGE_BYTES_MAX + 2_000, "{bytes}");
    }

    #[test]
    fn pagination_neither_skips_nor_repeats_rows() {
        let mut group = TestGroup::new(sample::weather()).group;
        let rows = 2 * PAGE_ROWS_MAX + 1;
        for number in 0..i64::try_from(rows).unwrap() {
            let event_time = Timestamp::from_micros(number / 2);
            let row = Row {
                schema_version: 1,
                event_time,
                created_time: event_time,
                log_index: 1,
                ordinal: 0,
                producer: None,
                partial: None,
                values: vec![Value::Int64(number)],
            };
            let version = RowVersion {
                event_time,
                created_time: event_time,
                log_index: 1,
                ordinal: 0,
            };
            let key = Key::History(EntityKey::integer(number % 2), ViewId::new(1), Reverse(version));
            group.apply(Change::Put(key, Record::Row(row)));
        }
        let mut request = page(0, i64::MAX);
        let mut seen = Vec::new();
        loop {
            let result = read_page(&group, &request, None).unwrap();
            seen.extend(
                result
                    .rows
                    .iter()
                    .map(|row| row.values[0].as_number().unwrap() as usize),
            );
            match result.next {
                None => break,
                after => request.after = after,
            }
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..rows).collect::<Vec<_>>());
    }
}
