//! Selects the rows of a file to send to a node. Rows without an event time are rejected here, with a reason. The node validates
//! everything else and stores rejected rows as dead letters.

use covey_state::catalog::{FeatureView, JoinKey};
use covey_state::event::DELETED;
use covey_state::{DataType, Timestamp, Value};

use crate::batch::{Batch, Place};
use crate::heading::{Others, Wanted};

/// The event time column.
pub const EVENT_TIME: &str = "event_time";
/// The creation time column.
pub(crate) const CREATED_TIME: &str = "created_time";

impl Wanted {
    /// Selects exactly the columns that a view accepts.
    pub fn for_view((keys, view): (&[JoinKey], &FeatureView), renames: Vec<(String, String)>) -> Self {
        let keys = keys.iter().map(|key| (key.name.as_str(), key.data_type));
        let columns = view
            .columns
            .iter()
            .map(|column| (column.name.as_str(), column.data_type));
        let times = [EVENT_TIME, CREATED_TIME].map(|name| (name, DataType::Timestamp));
        let deleted = (!view.event_key.is_empty()).then_some((DELETED, DataType::Bool));
        let all = keys.chain(columns).chain(times).chain(deleted);
        Self {
            types: all
                .map(|(name, data_type)| (name.to_owned(), data_type))
                .collect(),
            renames,
            others: Others::LeaveOut,
        }
    }
}

/// Filters the rows of a file, batch by batch.
pub struct Sieve {
    keys: Vec<String>,
    /// The event time of all rows, for a file without the column.
    event_time: Option<Timestamp>,
    /// How many rows have neither a key nor an event time, and the line of the first of them.
    passed_over: (u64, u64),
}

/// The rows to send, and the rejected ones with their reasons.
#[derive(Default)]
pub struct Sifted {
    /// The rows to send.
    pub batch: Batch,
    /// The location of each rejected row, and the reason.
    pub refused: Vec<(Place, String)>,
}

impl Sieve {
    /// A filter for rows of a view with these join keys.
    pub fn new(keys: Vec<String>, event_time: Option<Timestamp>) -> Self {
        Self {
            keys,
            event_time,
            passed_over: (0, 0),
        }
    }

    /// Splits a batch into accepted and rejected rows.
    pub fn sift(&mut self, mut batch: Batch) -> Sifted {
        let rows = batch.rows();
        let given = batch.column(EVENT_TIME).is_some();
        if let (false, Some(at)) = (given, self.event_time) {
            batch.names.push(EVENT_TIME.to_owned());
            batch.columns.push(vec![Value::Timestamp(at); rows]);
        }
        let mut refused: Vec<(Place, String)> = batch
            .bad_rows
            .drain(..)
            .map(|row| (row.place, row.reason))
            .collect();
        let mut stays = vec![true; rows];
        for (row, stays) in stays.iter_mut().enumerate() {
            let place = batch.places[row];
            if given && self.is_nobodys(&batch, row) {
                let (count, first) = self.passed_over;
                self.passed_over = (count + 1, if count == 0 { place.line } else { first });
                *stays = false;
            } else if let Some(reason) = Self::fault(&batch, row) {
                refused.push((place, reason));
                *stays = false;
            }
        }
        batch.retain(|row| stays[row]);
        made_when_true(&mut batch);
        Sifted { batch, refused }
    }

    /// A note about the skipped rows, if there are any.
    pub fn remark(&self) -> Option<String> {
        let (count, first) = self.passed_over;
        (count > 0).then(|| {
            format!("rows with neither a key nor a time skipped: {count}, the first in line {first}")
        })
    }

    /// Whether the row has neither a key nor an event time, such as a line of totals below the table.
    fn is_nobodys(&self, batch: &Batch, row: usize) -> bool {
        let is_missing = |name: &str| batch.column(name).is_none_or(|column| column[row].is_null());
        is_missing(EVENT_TIME) && self.keys.iter().all(|key| is_missing(key))
    }

    /// Why the row cannot be sent; `None` if it can.
    fn fault(batch: &Batch, row: usize) -> Option<String> {
        for name in [EVENT_TIME, CREATED_TIME] {
            match batch.column(name).map(|column| &column[row]) {
                Some(Value::Null) if name == EVENT_TIME => {
                    return Some(format!("column `{name}` is empty; provide the event time"));
                }
                None | Some(Value::Timestamp(_) | Value::Null) => {}
                Some(_) => return batch.trouble(row),
            }
        }
        None
    }
}

/// Fills missing creation times with the event time.
fn made_when_true(batch: &mut Batch) {
    let (Some(made), Some(when)) = (batch.take(CREATED_TIME), batch.column(EVENT_TIME)) else {
        return;
    };
    let filled = made
        .into_iter()
        .zip(when)
        .map(|(made, when)| if made.is_null() { when.clone() } else { made });
    let filled = filled.collect();
    batch.names.push(CREATED_TIME.to_owned());
    batch.columns.push(filled);
}
