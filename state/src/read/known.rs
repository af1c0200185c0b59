//! Record visibility for point-in-time reads, and the range of read times with the same visibility.
//!
//! Invariant: a read gives the same result at two times if no record it examined became known between them.

use std::cell::Cell;

use crate::id::Timestamp;
use crate::read::{AsOf, Moment};

/// A range of read times that see the same records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Steady {
    /// When the newest visible record became known.
    after: Timestamp,
    /// When the oldest invisible record became known.
    until: Timestamp,
}

impl Steady {
    /// Whether `moment` is in the range.
    pub(super) fn holds(self, moment: Moment) -> bool {
        moment.knows(self.after) && !moment.knows(self.until)
    }

    /// Whether the read skipped no record that a later one will see.
    pub(super) fn has_no_end(self) -> bool {
        self.until == Timestamp::MAX
    }
}

/// Decides which records a read sees, and tracks the range of read times for which those decisions hold.
pub(crate) struct Known {
    as_of: AsOf,
    steady: Cell<Steady>,
}

impl Known {
    /// The state of a read that has not looked at any record yet.
    pub(super) const fn new(as_of: AsOf) -> Self {
        Self {
            as_of,
            steady: Cell::new(Steady {
                after: Timestamp::MIN,
                until: Timestamp::MAX,
            }),
        }
    }

    /// Whether the read sees a record that was created at `created` and stored by the log entry at `log_index`.
    pub(crate) fn has(&self, created: Timestamp, log_index: u64) -> bool {
        if self.as_of.through.is_some_and(|through| log_index > through) {
            return false;
        }
        let Steady { after, until } = self.steady.get();
        let knew = self.as_of.moment.knows(created);
        self.steady.set(match knew {
            true => Steady {
                after: after.max(created),
                until,
            },
            false => Steady {
                after,
                until: until.min(created),
            },
        });
        knew
    }

    /// The range of read times for which all decisions so far hold.
    pub(super) const fn steady(&self) -> Steady {
        self.steady.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn before(at: i64) -> Moment {
        Moment::Before(Timestamp::from_micros(at))
    }

    #[test]
    fn the_answers_of_a_read_are_right_between_the_changes_around_it() {
        let through = Some(7);
        let known = Known::new(AsOf {
            moment: before(10),
            through,
        });
        let has = |created, log_index| known.has(Timestamp::from_micros(created), log_index);
        assert!(has(3, 1) && has(5, 2) && !has(10, 3) && !has(14, 4));
        assert!(!has(6, 8), "beyond the log index");
        let steady = known.steady();
        let held: Vec<i64> = (0..20).filter(|at| steady.holds(before(*at))).collect();
        assert_eq!(held, [6, 7, 8, 9, 10]);
    }
}
