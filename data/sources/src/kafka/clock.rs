//! Orders the changes of a partition by giving each a distinct `created_time`.
//!
//! The versions of an event are ranked by created time, and then by arrival.
//! Timestamps in messages cannot serve: they repeat within a transaction, and may go backward.

use covey_state::Timestamp;

/// The state of one partition. It is part of the checkpoint, so a retry gives every change the same time again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeClock {
    /// The latest created time of any row so far.
    pub last: Option<Timestamp>,
    /// Whether rows without a created time get one from this clock. For plain messages, that begins with the first tombstone.
    pub is_running: bool,
}

impl ChangeClock {
    /// The created time of the next change: `at`, unless that is not after all earlier ones.
    pub fn next(self, at: Option<Timestamp>) -> Option<Timestamp> {
        at.max(self.last.map(|last| last.plus_micros(1)))
    }

    /// Notes a row's created time. One after `latest` is rejected with its row, and must not delay the following rows.
    pub fn observe(&mut self, created: Timestamp, latest: Timestamp) {
        if created <= latest {
            self.last = self.last.max(Some(created));
        }
    }
}
