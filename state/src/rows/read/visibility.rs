//! Record visibility for point-in-time reads.

use std::cell::Cell;

use crate::id::Timestamp;
use crate::row::RowVersion;
use crate::rows::read::AsOf;
use crate::rows::tie_rank::entry_index;

/// Decides which records a read sees, and tracks whether it skipped one that a later read will see.
pub(crate) struct RowVisibility {
    as_of: AsOf,
    has_skipped: Cell<bool>,
}

impl RowVisibility {
    /// The state of a read that has not looked at any record yet.
    pub(super) const fn new(as_of: AsOf) -> Self {
        Self {
            as_of,
            has_skipped: Cell::new(false),
        }
    }

    /// Whether the read sees a row.
    #[inline]
    pub(crate) fn is_visible(&self, row: RowVersion) -> bool {
        self.sees(row.created_time, entry_index(row))
    }

    /// Whether the read sees a record that was created at `created` and stored by the log entry at `index`.
    #[inline]
    pub(super) fn sees(&self, created: Timestamp, index: u64) -> bool {
        if self.as_of.through.is_some_and(|through| index > through) {
            return false;
        }
        let is_known = self.as_of.read_time.knows(created);
        if !is_known {
            self.has_skipped.set(true);
        }
        is_known
    }

    /// Whether a record up to the log index was not known yet at the read time.
    pub(super) const fn has_skipped(&self) -> bool {
        self.has_skipped.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::read::ReadTime;

    #[test]
    fn only_records_that_become_known_later_count_as_skipped() {
        let visibility = RowVisibility::new(AsOf {
            read_time: ReadTime::Before(Timestamp::from_micros(10)),
            through: Some(7),
        });
        let has = |created, log_index| visibility.sees(Timestamp::from_micros(created), log_index);
        assert!(has(9, 7) && !has(6, 8) && !visibility.has_skipped());
        assert!(!has(10, 3) && visibility.has_skipped());
    }
}
