//! Tracks the log entries at which this node's replicas have stopped.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use covey_state::GroupId;
use covey_state::topology::skip::skip_command;
use parking_lot::Mutex;

/// Why a replica cannot get past an entry.
#[derive(Debug)]
pub(crate) enum StopCause {
    /// Applying it has panicked, with this message.
    Panic(String),
    /// It is held for a skip.
    Held,
}

/// The index of the entry at which each stopped replica has stopped. Its state ends just before it. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct EntryStops(Arc<Mutex<BTreeMap<GroupId, u64>>>);

impl EntryStops {
    /// Records a stop, and returns the error for the consensus library.
    pub(crate) fn record(&self, group: GroupId, index: u64, cause: &StopCause) -> io::Error {
        self.0.lock().insert(group, index);
        let command = skip_command(group, index);
        io::Error::other(match cause {
            StopCause::Panic(message) => format!(
                "applying log entry {index} of group {group} panicked: {message}; if no replica can apply it, see `{command}`"
            ),
            StopCause::Held => format!(
                "log entry {index} of group {group} is being skipped; if the group stays stopped, see `{command}`"
            ),
        })
    }

    /// Forgets the stop of a replica that is closed or opened again.
    pub(crate) fn clear(&self, group: GroupId) {
        self.0.lock().remove(&group);
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<u64> {
        self.0.lock().get(&group).copied()
    }

    pub(crate) fn all(&self) -> BTreeMap<GroupId, u64> {
        self.0.lock().clone()
    }
}
