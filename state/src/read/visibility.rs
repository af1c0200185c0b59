//! Record visibility for point-in-time reads, and the range of read times with the same visibility.
//!
//! Invariant: a read gives the same result at two times if no record it examined became known between them.

use std::cell::Cell;

use crate::id::Timestamp;
use crate::read::{AsOf, ReadTime};

/// A range of read times that see the same records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValidityRange {
    /// When the newest visible record became known.
    after: Timestamp,
    /// When the oldest invisible record became known.
    until: Timestamp,
}

impl ValidityRange {
    /// Whether `read_time` is in the range.
    pub(super) fn contains(self, read_time: ReadTime) -> bool {
        read_time.knows(self.after) && !read_time.knows(self.until)
    }

    /// Whether the read skipped no record that a later one will see.
    pub(super) fn is_unbounded(self) -> bool {
        self.until == Timestamp::MAX
    }
}

/// Decides which records a read sees, and tracks the range of read times for which those decisions hold.
pub(crate) struct RowVisibility {
    as_of: AsOf,
    validity: Cell<ValidityRange>,
}

impl RowVisibility {
    /// The state of a read that has not looked at any record yet.
    pub(super) const fn new(as_of: AsOf) -> Self {
        Self {
            as_of,
            validity: Cell::new(ValidityRange {
                after: Timestamp::MIN,
                until: Timestamp::MAX,
            }),
        }
    }

    /// Whether the read sees a record that was created at `created` and stored by the log entry at `log_index`.
    pub(crate) fn is_visible(&self, created: Timestamp, log_index: u64) -> bool {
        if self.as_of.through.is_some_and(|through| log_index > through) {
            return false;
        }
        let ValidityRange { after, until } = self.validity.get();
        let is_visible = self.as_of.read_time.knows(created);
        self.validity.set(match is_visible {
            true => ValidityRange {
                after: after.max(created),
                until,
            },
            false => ValidityRange {
                after,
                until: until.min(created),
            },
        });
        is_visible
    }

    /// The range of read times for which all decisions so far hold.
    pub(super) const fn validity(&self) -> ValidityRange {
        self.validity.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn before(at: i64) -> ReadTime {
        ReadTime::Before(Timestamp::from_micros(at))
    }

    #[test]
    fn read_is_valid_between_the_surrounding_changes() {
        let through = Some(7);
        let visibility = RowVisibility::new(AsOf {
            read_time: before(10),
            through,
        });
        let has = |created, log_index| visibility.is_visible(Timestamp::from_micros(created), log_index);
        assert!(has(3, 1) && has(5, 2) && !has(10, 3) && !has(14, 4));
        assert!(!has(6, 8), "beyond the log index");
        let validity = visibility.validity();
        let valid_times: Vec<i64> = (0..20).filter(|at| validity.contains(before(*at))).collect();
        assert_eq!(valid_times, [6, 7, 8, 9, 10]);
    }
}
