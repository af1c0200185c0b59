//! Decides where a read with a cursor starts. Pure.
//!
//! A row commits within the overlap after its cursor value is assigned. So once a value has been seen, a read that starts an overlap
//! later has all rows up to that value, and they are never read again.

use std::mem::discriminant;

use covey_files::{FileReadError, format_timestamp, is_local_time, parse_timestamp};
use covey_state::time_span::HOUR;
use covey_state::{Timestamp, Value};
use serde::{Deserialize, Serialize};

use super::zone::Offsets;

/// How long a date is assigned, in microseconds. A day can have 25 hours.
const DATE_MICROS: i64 = 25 * HOUR;
/// A result with more rows is read again once, at the end of its overlap, instead of at every poll.
const REREAD_ROWS_MAX: u64 = 100_000;
/// The length of `YYYY-MM-DD`.
const DATE_BYTES: usize = 10;

/// A cursor value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Position {
    Integer(i64),
    Time(Timestamp),
    /// A timestamp in SQLite, which compares it as a string. A `T` separates its date and time.
    Text(String),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    /// All rows up to this value are in the view.
    settled: Option<Position>,
    /// The next value to settle, and when it was seen.
    pending: Option<(Timestamp, Position)>,
    /// Where reads start until then, after a large result.
    skip_to: Option<Position>,
}

/// The cursor values of one result.
#[derive(Debug, Default)]
pub(super) struct CursorValues {
    /// Times before and after the database took its snapshot.
    pub(super) started: Timestamp,
    pub(super) finished: Timestamp,
    /// The value after which the result begins.
    pub(super) start: Option<Position>,
    /// The largest value that is not in the future.
    pub(super) largest: Option<Position>,
    /// Whether the table no longer reaches `start`, so that its sequence may have restarted.
    pub(super) has_regressed: bool,
    pub(super) rows: u64,
    pub(super) has_nulls: bool,
    /// The latest time among the values, in the zone that makes it earliest.
    pub(super) latest_time: Option<Timestamp>,
    /// The zone of the values that have none.
    pub(super) offsets: Offsets,
    /// Whether typed timestamps have no zone. A string shows that itself.
    pub(super) is_local: bool,
    pub(super) has_dates: bool,
}

impl Watermark {
    /// The value after which a read at `now` starts.
    pub(super) fn start(&self, now: Timestamp, overlap_micros: i64) -> Option<Position> {
        if self.is_skipping(now, overlap_micros) {
            self.skip_to.clone()
        } else {
            self.settled.clone()
        }
    }

    /// Whether that read leaves out rows that a later one repeats.
    pub(super) fn is_skipping(&self, now: Timestamp, overlap_micros: i64) -> bool {
        self.skip_to.is_some()
            && self
                .pending
                .as_ref()
                .is_some_and(|(at, _)| now < at.plus_micros(overlap_micros))
    }

    /// Records a result whose rows are stored.
    pub(super) fn advance(&mut self, seen: &CursorValues, overlap_micros: i64) {
        let largest = seen.largest.clone();
        if seen.has_regressed {
            *self = Self::default();
            return;
        }
        if self.is_skipping(seen.started, overlap_micros) {
            self.skip_to = self.skip_to.take().max(largest);
            return;
        }
        let due = self
            .pending
            .take_if(|(at, _)| at.plus_micros(overlap_micros) <= seen.started);
        let resolution = if seen.has_dates { DATE_MICROS } else { 0 };
        self.skip_to = if due.is_none() && seen.rows > REREAD_ROWS_MAX && !seen.has_dates {
            largest.clone()
        } else {
            None
        };
        // A timestamp itself shows that an overlap has passed since older ones.
        let before =
            |at: Timestamp| Some(at.plus_micros(-overlap_micros - resolution)).filter(|it| it.micros() > 0);
        let older = match &largest {
            Some(Position::Time(at)) => before(*at).map(Position::Time),
            Some(Position::Text(date)) if seen.has_dates => {
                let at = parse_timestamp(date).ok().and_then(before);
                at.map(|at| Position::Text(format_timestamp(at.micros())[..DATE_BYTES].to_owned()))
            }
            _ => None,
        };
        self.settled = self.settled.take().max(due.map(|(_, value)| value)).max(older);
        if self.pending.is_none() && largest > self.settled {
            self.pending = largest.map(|value| (seen.finished.plus_micros(resolution), value));
        }
    }
}

impl CursorValues {
    pub(super) fn add(&mut self, value: Value) -> Result<(), FileReadError> {
        let invalid = || {
            FileReadError::new(
                "the cursor's values must be all integers or all timestamps",
                "correct them, or choose another `cursor`",
            )
        };
        self.rows += 1;
        let mut is_local = self.is_local;
        if let Value::String(text) = &value {
            is_local = self.offsets != Offsets::default() && is_local_time(text);
            self.has_dates |= text.len() == DATE_BYTES;
        }
        let (time, position) = match value {
            Value::Null => {
                self.has_nulls = true;
                return Ok(());
            }
            Value::Int64(number) => (None, Position::Integer(number)),
            Value::Timestamp(at) => (Some(at), Position::Time(at)),
            // Only strings that begin with the year sort by time.
            Value::String(text) if text.as_bytes().get(4) == Some(&b'-') => (
                Some(parse_timestamp(&text).map_err(|_| invalid())?),
                Position::Text(match text.split_once(' ') {
                    Some((date, time)) if date.len() == DATE_BYTES => format!("{date}T{time}"),
                    _ => text,
                }),
            ),
            _ => return Err(invalid()),
        };
        let known = self.largest.as_ref().or(self.start.as_ref());
        if known.is_some_and(|it| discriminant(it) != discriminant(&position)) {
            return Err(invalid());
        }
        let offsets = if is_local { self.offsets } else { Offsets::default() };
        self.latest_time = self.latest_time.max(time.map(|at| at.plus_micros(-offsets.max)));
        if time.is_none_or(|at| at.plus_micros(-offsets.min) <= self.started) {
            self.largest = self.largest.take().max(Some(position));
        }
        Ok(())
    }

    pub(super) fn warnings(&self, overlap_micros: i64) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        if self.has_nulls {
            warnings.push("rows whose cursor is null or infinite are read at every poll");
        }
        if self.latest_time > Some(self.finished.plus_micros(overlap_micros)) {
            warnings.push("rows whose cursor is in the future are read at every poll");
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVERLAP: i64 = 10;

    /// Reads these values at a time, and returns where that read started.
    fn poll(
        watermark: &mut Watermark,
        micros: i64,
        values: impl IntoIterator<Item = Value>,
    ) -> Option<Position> {
        let now = Timestamp::from_micros(micros);
        let mut seen = CursorValues {
            started: now,
            finished: now,
            start: watermark.start(now, OVERLAP),
            ..CursorValues::default()
        };
        for value in values {
            seen.add(value).unwrap();
        }
        watermark.advance(&seen, OVERLAP);
        seen.start
    }

    #[test]
    fn value_settles_only_after_a_read_that_starts_an_overlap_later() {
        let mut watermark = Watermark::default();
        assert_eq!(poll(&mut watermark, 100, [5].map(Value::Int64)), None);
        assert_eq!(poll(&mut watermark, 109, [5, 7].map(Value::Int64)), None);
        assert_eq!(poll(&mut watermark, 500, [4, 5, 7].map(Value::Int64)), None);
        assert_eq!(
            poll(&mut watermark, 510, [6, 7].map(Value::Int64)),
            Some(Position::Integer(5))
        );
        assert_eq!(poll(&mut watermark, 511, []), Some(Position::Integer(7)));
    }

    #[test]
    fn timestamp_in_the_future_does_not_move_the_watermark() {
        let mut watermark = Watermark::default();
        let at = Timestamp::from_micros;
        let values = || [95, 9_999].map(at).map(Value::Timestamp);
        poll(&mut watermark, 100, values());
        assert_eq!(poll(&mut watermark, 200, values()), Some(Position::Time(at(85))));
        assert_eq!(poll(&mut watermark, 300, []), Some(Position::Time(at(95))));
    }

    #[test]
    fn large_result_is_read_again_once() {
        let mut watermark = Watermark::default();
        let values = || (1..=200_000).map(Value::Int64);
        let last = Some(Position::Integer(200_000));
        poll(&mut watermark, 100, values());
        assert_eq!(poll(&mut watermark, 101, []), last);
        assert_eq!(poll(&mut watermark, 110, values()), None);
        assert_eq!(poll(&mut watermark, 111, []), last);
    }
}
