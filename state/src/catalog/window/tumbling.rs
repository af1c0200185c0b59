//! Windows over periods of a calendar, such as the month to date or the previous week. Since cluster version 5.

use minicbor::{Decode, Encode};

use super::Span;
use crate::catalog::calendar::Calendar;
use crate::id::Timestamp;

/// Consecutive periods, relative to the one that contains the read time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Tumbling {
    #[n(0)]
    pub calendar: Calendar,
    /// Their number; at least 1.
    #[n(1)]
    pub periods: u32,
    /// By how many periods the last of them precedes the current one. With 0, the window ends at the read time.
    #[n(2)]
    pub lag: u32,
}

impl Tumbling {
    /// Its part of a feature's name, such as `1mo_to_date` or `3x1mo_lag1`.
    pub(super) fn name(&self) -> String {
        let length = match self.periods {
            1 => self.calendar.length().to_string(),
            periods => format!("{periods}x{}", self.calendar.length()),
        };
        match self.lag {
            0 => format!("{length}_to_date"),
            lag => format!("{length}_lag{lag}"),
        }
    }

    pub(super) fn span(&self, at: Timestamp) -> Span {
        let periods = self.calendar.periods();
        let next = periods.number(at) - i64::from(self.lag) + 1;
        Span {
            tail: periods.start(next - i64::from(self.periods)),
            end: (self.lag > 0).then(|| periods.start(next)),
        }
    }

    /// See [`super::Aggregate::latest_read`].
    pub(super) fn latest_read(&self, end: Timestamp) -> Timestamp {
        if self.lag == 0 {
            return end;
        }
        let periods = self.calendar.periods();
        periods
            .start(periods.number(end) + i64::from(self.lag))
            .plus_micros(-1)
    }
}
