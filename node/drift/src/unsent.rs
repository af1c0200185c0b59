//! Predictions, with their keys and features, that a node has served and not yet sent through the log.
//!
//! Invariants: the rows and bytes that are held, and those of one flush, are bounded; a flush covers only a few days of event
//! time, so that the state can delete its records as quickly as it has added them.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::plan::{SERVED_DAYS_MAX, TEXT_BYTES_MAX};
use covey_state::registry::VersionId;
use covey_state::served::{ServedColumn, ServedRows};
use covey_state::value::Content;
use covey_state::window::DAY;
use covey_state::{Timestamp, Value};

/// The maximum number of predictions per flush. The rest wait for the next.
const ROWS_PER_FLUSH_MAX: usize = 2_000;
/// The maximum in-memory size of a flush. A larger prediction is dropped.
const BYTES_PER_FLUSH_MAX: usize = 4 << 20;
/// The maximum number of buffered predictions. Further ones are dropped.
const ROWS_HELD_MAX: usize = 50_000;
/// The maximum size of the buffered predictions.
const BYTES_HELD_MAX: usize = 64 << 20;

/// The keys and features behind a request's predictions, one row for each.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Ingredients {
    /// Columns of the request that are not features.
    pub keys: Vec<ServedColumn>,
    /// The features as they were scored.
    pub features: Vec<ServedColumn>,
}

/// One prediction under an id.
#[derive(Debug, Clone, Copy)]
pub(super) struct Made<'a> {
    pub(super) version: &'a VersionId,
    pub(super) id: &'a str,
    pub(super) at: Timestamp,
    pub(super) score: f64,
    /// The keys and features of its request, and its row in them.
    pub(super) of: (&'a Ingredients, usize),
}

/// The predictions of one deployment that wait for a flush.
#[derive(Debug, Default)]
pub(super) struct Unsent {
    /// By day of event time and version; rows with different columns are kept apart.
    days: BTreeMap<(Timestamp, VersionId), Vec<ServedRows>>,
    rows: usize,
    bytes: usize,
}

impl Unsent {
    /// Adds a prediction. False if the buffer is full, or if its id is too long for a label.
    pub(super) fn add(&mut self, made: &Made<'_>) -> bool {
        let (of, row) = made.of;
        let bytes = weight(&of.keys, row) + weight(&of.features, row) + made.id.len();
        let is_full = self.rows >= ROWS_HELD_MAX || self.bytes + bytes > BYTES_HELD_MAX;
        if is_full || bytes > BYTES_PER_FLUSH_MAX || made.id.len() > TEXT_BYTES_MAX {
            return false;
        }
        self.rows += 1;
        self.bytes += bytes;
        let day = (made.at.floor_to(DAY), made.version.clone());
        let tables = self.days.entry(day).or_default();
        let fitting = tables
            .iter()
            .rposition(|rows| is_like(&rows.keys, &of.keys) && is_like(&rows.features, &of.features));
        let position = fitting.unwrap_or_else(|| {
            tables.push(ServedRows::like(made.version.clone(), &of.keys, &of.features));
            tables.len() - 1
        });
        let rows = &mut tables[position];
        rows.ids.push(made.id.to_owned());
        rows.at.push(made.at);
        rows.scores.push(made.score);
        for (column, from) in rows.keys.iter_mut().zip(&of.keys) {
            column.values.push(from.values[row].clone());
        }
        for (column, from) in rows.features.iter_mut().zip(&of.features) {
            column.values.push(from.values[row].clone());
        }
        true
    }

    /// Whether there is enough for a flush.
    pub(super) const fn is_enough(&self) -> bool {
        self.rows >= ROWS_PER_FLUSH_MAX || self.bytes >= BYTES_PER_FLUSH_MAX
    }

    /// Whether the buffer is empty.
    pub(super) const fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Removes one flush's worth of predictions, oldest days first.
    pub(super) fn take(&mut self) -> Vec<ServedRows> {
        let (mut taken, mut rows_left, mut bytes_left) =
            (Vec::new(), ROWS_PER_FLUSH_MAX, BYTES_PER_FLUSH_MAX);
        let mut days = BTreeSet::new();
        while let Some(mut first) = self.days.first_entry() {
            days.insert(first.key().0);
            if days.len() > SERVED_DAYS_MAX {
                break;
            }
            let Some(rows) = first.get_mut().last_mut() else {
                first.remove();
                continue;
            };
            let (count, bytes) = fitting(rows, rows_left, bytes_left);
            if count == 0 {
                break;
            }
            taken.push(rows.take_first(count));
            if rows.is_empty() {
                first.get_mut().pop();
            }
            (rows_left, bytes_left) = (rows_left - count, bytes_left - bytes);
            (self.rows, self.bytes) = (self.rows - count, self.bytes - bytes);
        }
        taken
    }
}

/// How many of the first rows fit, and their bytes.
fn fitting(rows: &ServedRows, count_max: usize, bytes_max: usize) -> (usize, usize) {
    let (mut count, mut bytes) = (0, 0);
    while count < rows.len().min(count_max) {
        let row = weight(&rows.keys, count) + weight(&rows.features, count) + rows.ids[count].len();
        if bytes + row > bytes_max {
            break;
        }
        (count, bytes) = (count + 1, bytes + row);
    }
    (count, bytes)
}

/// Bytes of one row.
fn weight(columns: &[ServedColumn], row: usize) -> usize {
    let value = |column: &ServedColumn| match column.values[row].content() {
        Content::Text(text) => size_of::<Value>() + text.len(),
        Content::Bytes(bytes) => size_of::<Value>() + bytes.len(),
        Content::Nothing | Content::Bits(_) => size_of::<Value>(),
    };
    columns.iter().map(value).sum()
}

/// Whether two lists of columns have the same names and types.
fn is_like(columns: &[ServedColumn], others: &[ServedColumn]) -> bool {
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

    fn amount(text: &str) -> Ingredients {
        let column = ServedColumn {
            name: "note".to_owned(),
            data_type: DataType::String,
            values: vec![Value::String(text.to_owned())],
        };
        Ingredients {
            keys: Vec::new(),
            features: vec![column],
        }
    }

    fn add(unsent: &mut Unsent, number: usize, day: i64, of: &Ingredients) -> bool {
        unsent.add(&Made {
            version: &VersionId::default(),
            id: &number.to_string(),
            at: Timestamp::from_micros(day * DAY + 5),
            score: 0.5,
            of: (of, 0),
        })
    }

    #[test]
    fn a_flush_is_bounded_in_rows_bytes_and_days_and_nothing_is_left_behind() {
        let mut unsent = Unsent::default();
        let (short, long) = (amount("x"), amount(&"x".repeat(100_000)));
        for number in 0..3_000 {
            assert!(add(
                &mut unsent,
                number,
                i64::try_from(number % 7).unwrap(),
                &short
            ));
        }
        for number in 3_000..3_100 {
            assert!(add(&mut unsent, number, 9, &long));
        }
        assert!(unsent.is_enough());
        let mut found = 0;
        while !unsent.is_empty() {
            let flush = unsent.take();
            let days: BTreeSet<_> = flush.iter().map(ServedRows::day).collect();
            let rows: usize = flush.iter().map(ServedRows::len).sum();
            let texts = flush
                .iter()
                .flat_map(|rows| (0..rows.len()).map(|row| weight(&rows.features, row)));
            assert!(texts.sum::<usize>() <= BYTES_PER_FLUSH_MAX);
            assert!((1..=SERVED_DAYS_MAX).contains(&days.len()) && (1..=ROWS_PER_FLUSH_MAX).contains(&rows));
            assert!(flush.iter().all(ServedRows::is_whole));
            found += rows;
        }
        assert_eq!((found, unsent.bytes), (3_100, 0));
        assert!(unsent.take().is_empty());
    }

    #[test]
    fn what_waits_takes_no_more_memory_than_it_may() {
        let mut unsent = Unsent::default();
        let large = amount(&"x".repeat(1 << 20));
        let taken = (0..100).take_while(|number| add(&mut unsent, *number, 1, &large));
        assert_eq!(taken.count(), 63);
        assert!(!add(
            &mut Unsent::default(),
            1,
            1,
            &amount(&"x".repeat(BYTES_PER_FLUSH_MAX))
        ));
    }
}
