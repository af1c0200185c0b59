//! Selects the rows of a file to send to a node. Rows without an event time are rejected here, with a reason. The node validates
//! everything else and stores rejected rows as dead letters.

use covey_values::entity::JoinKey;
use covey_values::{DataType, Timestamp, Value};

use crate::batch::{BadRow, Batch};
use crate::readers::selection::{ColumnSelection, ColumnTypes, UndeclaredColumns};

/// The event time column.
pub const EVENT_TIME: &str = "event_time";
/// The creation time column.
pub(crate) const CREATED_TIME: &str = "created_time";

impl ColumnSelection {
    /// Selects exactly the columns that a view accepts, given its join keys and its other columns.
    pub fn for_view(
        keys: &[JoinKey],
        columns: Vec<(&str, DataType)>,
        renames: Vec<(String, String)>,
    ) -> Self {
        let key_names = keys.iter().map(|key| key.name.clone()).collect();
        let keys = keys.iter().map(|key| (key.name.as_str(), key.data_type));
        let times = [EVENT_TIME, CREATED_TIME].map(|name| (name, DataType::Timestamp));
        let all = columns.into_iter().chain(keys).chain(times);
        Self {
            types: all
                .map(|(name, data_type)| (name.to_owned(), data_type))
                .collect(),
            renames,
            undeclared: UndeclaredColumns::Ignore,
            keys: key_names,
            evidence: ColumnTypes::new(),
        }
    }
}

/// Filters the rows of a file, batch by batch.
pub struct IngestFilter {
    keys: Vec<String>,
    /// The event time of all rows, for a file without the column.
    event_time: Option<Timestamp>,
    /// How many rows have neither a key nor an event time, and the line of the first of them.
    skipped: (u64, u64),
    /// Whether such rows are skipped instead of rejected.
    skips_keyless: bool,
}

/// The rows to send, and the rejected ones with their reasons.
#[derive(Default)]
pub struct FilteredBatch {
    /// The rows to send.
    pub batch: Batch,
    pub rejected: Vec<BadRow>,
}

impl IngestFilter {
    /// A filter for rows of a view with these join keys.
    pub fn new(keys: Vec<String>, event_time: Option<Timestamp>) -> Self {
        Self {
            keys,
            event_time,
            skipped: (0, 0),
            skips_keyless: true,
        }
    }

    /// Rejects rows with neither a key nor an event time, instead of skipping them.
    #[must_use]
    pub fn rejecting_keyless(mut self) -> Self {
        self.skips_keyless = false;
        self
    }

    /// Splits a batch into accepted and rejected rows.
    pub fn apply(&mut self, mut batch: Batch) -> FilteredBatch {
        let rows = batch.rows();
        let has_event_time = batch.column(EVENT_TIME).is_some();
        if let (false, Some(at)) = (has_event_time, self.event_time) {
            batch.names.push(EVENT_TIME.to_owned());
            batch.columns.push(vec![Value::Timestamp(at); rows]);
        }
        let mut rejected = std::mem::take(&mut batch.bad_rows);
        let mut keep = vec![true; rows];
        let event_times = batch.column(EVENT_TIME);
        let created_times = batch.column(CREATED_TIME);
        let has_valid_times = |row: usize| {
            event_times.is_some_and(|times| matches!(times[row], Value::Timestamp(_)))
                && created_times.is_none_or(|times| matches!(times[row], Value::Timestamp(_) | Value::Null))
        };
        for (row, keep) in keep
            .iter_mut()
            .enumerate()
            .filter(|(row, _)| !has_valid_times(*row))
        {
            let location = batch.locations[row];
            if has_event_time && self.skips_keyless && self.lacks_key_and_time(&batch, row) {
                let (count, first) = self.skipped;
                self.skipped = (count + 1, if count == 0 { location.line } else { first });
                *keep = false;
            } else if let Some(reason) = Self::rejection_reason(&batch, row) {
                let raw = batch.raw(row);
                rejected.push(BadRow {
                    location,
                    reason,
                    raw,
                });
                *keep = false;
            }
        }
        batch.retain(|row| keep[row]);
        FilteredBatch { batch, rejected }
    }

    /// A note about the skipped rows, if there are any.
    pub fn skipped_note(&self) -> Option<String> {
        let (count, first) = self.skipped;
        (count > 0).then(|| {
            format!("rows with neither a key nor a time skipped: {count}, the first in line {first}")
        })
    }

    /// Whether the row has neither a key nor an event time, such as a line of totals below the table.
    fn lacks_key_and_time(&self, batch: &Batch, row: usize) -> bool {
        let is_missing = |name: &str| batch.column(name).is_none_or(|column| column[row].is_null());
        is_missing(EVENT_TIME) && self.keys.iter().all(|key| is_missing(key))
    }

    /// Why the row cannot be sent; `None` if it can.
    fn rejection_reason(batch: &Batch, row: usize) -> Option<String> {
        for name in [EVENT_TIME, CREATED_TIME] {
            match batch.column(name).map(|column| &column[row]) {
                Some(Value::Null) if name == EVENT_TIME => {
                    return Some(format!("column `{name}` is empty; provide the event time"));
                }
                None | Some(Value::Timestamp(_) | Value::Null) => {}
                Some(_) => return batch.row_error(row),
            }
        }
        None
    }
}

impl Batch {
    /// Whether the batch has created times, but not in every row.
    pub fn lacks_created_times(&self) -> bool {
        self.column(CREATED_TIME)
            .is_some_and(|times| times.iter().any(Value::is_null))
    }

    /// Fills missing created times with the event time.
    pub fn fill_created_times(&mut self) {
        let (Some(created), Some(event)) = (self.take(CREATED_TIME), self.column(EVENT_TIME)) else {
            return;
        };
        let fill =
            |(created, event): (Value, &Value)| if created.is_null() { event.clone() } else { created };
        let filled = created.into_iter().zip(event).map(fill).collect();
        self.names.push(CREATED_TIME.to_owned());
        self.columns.push(filled);
    }
}
