//! The interface between this crate and the state machine that it replicates.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage as storage;

/// The state machine that the host replicates.
pub trait StateMachine: Send + Sync + 'static {
    /// Executes one committed entry, stages its effect in `batch` and returns the response for the proposer.
    ///
    /// It must be deterministic: every replica calls it with the same entries in the same order, and after a restart some entries
    /// are applied again, to the state from before them. Rejecting the entry is a normal response; an error is a fault
    /// of the store, and it stops this group on this node.
    ///
    /// # Errors
    /// Only when the store cannot be read or written.
    fn apply(
        &self,
        position: LogPosition,
        entry: &[u8],
        batch: &mut storage::GroupBatch,
    ) -> Result<Bytes, storage::Error>;

    /// Runs in place of [`Self::apply`] for an entry that an operator has skipped. It stores a record under
    /// [`covey_state::Key::Skipped`], by which a replica that was down learns of the skip. The default supports no skips.
    ///
    /// # Errors
    /// As [`Self::apply`].
    fn skip(
        &self,
        position: LogPosition,
        _entry: &[u8],
        _batch: &mut storage::GroupBatch,
    ) -> Result<Bytes, storage::Error> {
        let LogPosition { group, index, .. } = position;
        Err(storage::Error::Newer {
            location: storage::DataLocation::LogEntry { group, index },
            reason: "this state machine cannot skip entries".to_owned(),
        })
    }

    /// Checks whether the leader accepts the entry into the log. It is called before anything is replicated, and only the
    /// leader's decision counts, so it may read a clock, which [`Self::apply`] must not.
    ///
    /// # Errors
    /// When the timestamp of the entry is too far ahead of the leader's clock.
    fn admit(&self, _entry: &[u8]) -> Result<(), ClockAhead> {
        Ok(())
    }
}

/// The timestamp of an entry is further ahead of the leader's clock than the limit allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockAhead {
    /// How far it is ahead.
    pub by: Duration,
    /// How far it may be ahead.
    pub limit: Duration,
}

impl fmt::Display for ClockAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = self.by.as_secs_f64();
        let limit = self.limit.as_secs_f64();
        write!(f, "{by:.1} s ahead, and the limit is {limit:.1} s")
    }
}

/// The position of an entry in the log of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub group: GroupId,
    /// The term in which it was proposed.
    pub term: u64,
    /// Its index in the group's log, counted from zero.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}.{}", self.group, self.term, self.index)
    }
}

/// A proposal that was committed and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The position of the entry.
    pub position: LogPosition,
    /// The state machine's response.
    pub response: Bytes,
}
