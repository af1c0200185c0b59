//! Predictions, with their keys and features, that a node has served and not yet sent through the log.
//!
//! Invariants: the rows and bytes of one flush are bounded; a flush covers only a few days of event time, so that the state can
//! delete its records as quickly as it has added them.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::machine::validation::{FLUSH_DAYS_MAX, TEXT_BYTES_MAX};
use covey_state::monitoring::prediction_log::{ServedColumn, ServedRows};
use covey_state::registry::VersionId;
use covey_state::time_span::DAY;
use covey_state::value::Content;
use covey_state::{Timestamp, Value};

/// The maximum number of predictions per flush. The rest wait for the next.
const ROWS_PER_FLUSH_MAX: usize = 2_000;
/// The maximum in-memory size of a flush. A larger prediction is dropped.
const BYTES_PER_FLUSH_MAX: usize = 4 << 20;
/// The maximum number of buffered predictions while the log cannot be written. New requests wait from half of it.
const BUFFERED_ROWS_MAX: usize = 50_000;
/// The same limit for the size of the buffered predictions.
const BUFFERED_BYTES_MAX: usize = 64 << 20;

/// The keys and features behind a request's predictions, one row for each.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LoggedColumns {
    /// Columns of the request that are not features.
    pub keys: Vec<ServedColumn>,
    /// The features as they were scored.
    pub features: Vec<ServedColumn>,
}

/// One prediction under an id.
#[derive(Debug, Clone, Copy)]
pub(super) struct PredictionEntry<'a> {
    pub(super) version: &'a VersionId,
    pub(super) id: &'a str,
    pub(super) at: Timestamp,
    pub(super) score: f64,
    /// The keys and features of its request, and its row in them.
    pub(super) source: (&'a LoggedColumns, usize),
}

/// The predictions of one deployment that wait for a flush.
#[derive(Debug, Default)]
pub(super) struct PredictionBuffer {
    /// By day of event time and version; rows with different columns are kept apart.
    days: BTreeMap<(Timestamp, VersionId), Vec<ServedRows>>,
    rows: usize,
    bytes: usize,
}

impl PredictionBuffer {
    /// Adds a prediction. False if it is too large for a flush, or if its id is too long for a label.
    pub(super) fn add(&mut self, entry: &PredictionEntry<'_>) -> bool {
        let (source, row) = entry.source;
        let bytes = row_bytes(&source.keys, row) + row_bytes(&source.features, row) + entry.id.len();
        if bytes > BYTES_PER_FLUSH_MAX || entry.id.len() > TEXT_BYTES_MAX {
            return false;
        }
        self.rows += 1;
        self.bytes += bytes;
        let day = (entry.at.floor_to(DAY), entry.version.clone());
        let tables = self.days.entry(day).or_default();
        let fitting = tables.iter().rposition(|rows| {
            same_schema(&rows.keys, &source.keys) && same_schema(&rows.features, &source.features)
        });
        let position = fitting.unwrap_or_else(|| {
            tables.push(ServedRows::empty_like(
                entry.version.clone(),
                &source.keys,
                &source.features,
            ));
            tables.len() - 1
        });
        let rows = &mut tables[position];
        rows.ids.push(entry.id.to_owned());
        rows.at.push(entry.at);
        rows.scores.push(entry.score);
        for (column, from) in rows.keys.iter_mut().zip(&source.keys) {
            column.values.push(from.values[row].clone());
        }
        for (column, from) in rows.features.iter_mut().zip(&source.features) {
            column.values.push(from.values[row].clone());
        }
        true
    }

    /// Whether there is enough for a flush.
    pub(super) const fn should_flush(&self) -> bool {
        self.rows >= ROWS_PER_FLUSH_MAX || self.bytes >= BYTES_PER_FLUSH_MAX
    }

    /// Whether new requests must wait for a flush.
    pub(super) const fn is_congested(&self) -> bool {
        self.rows >= BUFFERED_ROWS_MAX / 2 || self.bytes >= BUFFERED_BYTES_MAX / 2
    }

    /// Whether the buffer has reached its limit.
    pub(super) const fn is_full(&self) -> bool {
        self.rows >= BUFFERED_ROWS_MAX || self.bytes >= BUFFERED_BYTES_MAX
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Removes one flush's worth of predictions, oldest days first.
    pub(super) fn take(&mut self) -> Vec<ServedRows> {
        let mut taken = Vec::new();
        let mut rows_left = ROWS_PER_FLUSH_MAX;
        let mut bytes_left = BYTES_PER_FLUSH_MAX;
        let mut days = BTreeSet::new();
        while let Some(mut first) = self.days.first_entry() {
            days.insert(first.key().0);
            if days.len() > FLUSH_DAYS_MAX {
                break;
            }
            let Some(rows) = first.get_mut().last_mut() else {
                first.remove();
                continue;
            };
            let (count, bytes) = fitting_prefix(rows, rows_left, bytes_left);
            if count == 0 {
                break;
            }
            taken.push(rows.take_first(count));
            if rows.is_empty() {
                first.get_mut().pop();
            }
            rows_left -= count;
            bytes_left -= bytes;
            (self.rows, self.bytes) = (self.rows - count, self.bytes - bytes);
        }
        taken
    }
}

/// How many of the first rows fit, and their bytes.
fn fitting_prefix(rows: &ServedRows, count_max: usize, bytes_max: usize) -> (usize, usize) {
    let mut count = 0;
    let mut bytes = 0;
    while count < rows.len().min(count_max) {
        let row = row_bytes(&rows.keys, count) + row_bytes(&rows.features, count) + rows.ids[count].len();
        if bytes + row > bytes_max {
            break;
        }
        count += 1;
        bytes += row;
    }
    (count, bytes)
}

fn row_bytes(columns: &[ServedColumn], row: usize) -> usize {
    let value = |column: &ServedColumn| match column.values[row].content() {
        Content::Text(text) => size_of::<Value>() + text.len(),
        Content::Bytes(bytes) => size_of::<Value>() + bytes.len(),
        Content::Null | Content::Bits(_) => size_of::<Value>(),
    };
    columns.iter().map(value).sum()
}

/// Whether two lists of columns have the same names and types.
fn same_schema(columns: &[ServedColumn], others: &[ServedColumn]) -> bool {
    let pairs = columns.iter().zip(others);
    columns.len() == others.len()
        && pairs
            .into_iter()
            .all(|(column, other)| column.data_type == other.data_type && column.name == other.name)
}

#[cfg(test)]
mod tests {
    use covey_state::DataType;

    use super::*;

    fn amount(text: &str) -> LoggedColumns {
        let column = ServedColumn {
            name: "note".to_owned(),
            data_type: DataType::String,
            values: vec![Value::String(text.to_owned())],
        };
        LoggedColumns {
            keys: Vec::new(),
            features: vec![column],
        }
    }

    fn add(buffer: &mut PredictionBuffer, number: usize, day: i64, source: &LoggedColumns) -> bool {
        buffer.add(&PredictionEntry {
            version: &VersionId::default(),
            id: &number.to_string(),
            at: Timestamp::from_micros(day * DAY + 5),
            score: 0.5,
            source: (source, 0),
        })
    }

    #[test]
    fn flushes_are_bounded_and_drain_the_buffer() {
        let mut buffer = PredictionBuffer::default();
        let short = amount("x");
        let long = amount(&"x".repeat(100_000));
        for number in 0..3_000 {
            assert!(add(
                &mut buffer,
                number,
                i64::try_from(number % 7).unwrap(),
                &short
            ));
        }
        for number in 3_000..3_100 {
            assert!(add(&mut buffer, number, 9, &long));
        }
        assert!(buffer.should_flush());
        let mut found = 0;
        while !buffer.is_empty() {
            let flush = buffer.take();
            let days: BTreeSet<_> = flush.iter().map(ServedRows::day).collect();
            let rows: usize = flush.iter().map(ServedRows::len).sum();
            let sizes = flush
                .iter()
                .flat_map(|rows| (0..rows.len()).map(|row| row_bytes(&rows.features, row)));
            assert!(sizes.sum::<usize>() <= BYTES_PER_FLUSH_MAX);
            assert!((1..=FLUSH_DAYS_MAX).contains(&days.len()) && (1..=ROWS_PER_FLUSH_MAX).contains(&rows));
            assert!(flush.iter().all(ServedRows::is_consistent));
            found += rows;
        }
        assert_eq!((found, buffer.bytes), (3_100, 0));
        assert!(buffer.take().is_empty());
    }

    #[test]
    fn buffer_reports_when_its_memory_limits_are_reached() {
        let mut buffer = PredictionBuffer::default();
        let large = amount(&"x".repeat(1 << 20));
        for number in 1..=64 {
            assert!(add(&mut buffer, number, 1, &large));
            assert_eq!(
                (buffer.is_congested(), buffer.is_full()),
                (number >= 32, number == 64)
            );
        }
        assert!(!add(
            &mut PredictionBuffer::default(),
            1,
            1,
            &amount(&"x".repeat(BYTES_PER_FLUSH_MAX))
        ));
    }
}
