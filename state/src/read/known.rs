//! Which records were known as of a read, and for which other moments the same ones were.
//!
//! Invariant: a read finds the same as of two moments if nothing that it has looked at became known between them.

use std::cell::Cell;

use crate::id::Timestamp;
use crate::read::{AsOf, Moment};

/// A range of moments as of which a read sees the same records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Steady {
    /// When the newest record became known that the read sees.
    after: Timestamp,
    /// When the oldest record became known that the read does not see.
    until: Timestamp,
}

impl Steady {
    /// Whether `moment` is in the range.
    pub(super) fn holds(self, moment: Moment) -> bool {
        moment.knows(self.after) && !moment.knows(self.until)
    }

    /// Whether the read has passed no record that a later one will see.
    pub(super) fn has_no_end(self) -> bool {
        self.until == Timestamp::MAX
    }
}

/// Tells a read which records it sees, and narrows the range of moments for which all these answers hold.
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

    /// Whether the read sees a record that was made at `created` and stored by the log entry at `log_index`.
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

    /// The range of moments for which all answers so far hold.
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
        assert!(!has(6, 8), "the log did not hold it");
        let steady = known.steady();
        let held: Vec<i64> = (0..20).filter(|at| steady.holds(before(*at))).collect();
        assert_eq!(held, [6, 7, 8, 9, 10]);
    }
}
