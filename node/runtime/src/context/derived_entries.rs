//! The outbox entries of stored streams that this node has derived and not acknowledged yet.

use std::collections::BTreeMap;

use covey_state::rows::derivation::LogTime;
use covey_state::{GroupId, ViewId};
use parking_lot::Mutex;

/// Log indexes by stream, group and catalog.
type Entries = BTreeMap<(ViewId, GroupId, LogTime), Vec<u64>>;

/// Pushes add entries, and a background task acknowledges them in batches.
#[derive(Default)]
pub struct DerivedEntries(Mutex<Entries>);

impl DerivedEntries {
    /// Adds the entries at these log positions, whose events are in every view of `catalog`.
    pub fn add(&self, stream: ViewId, catalog: LogTime, positions: &[(GroupId, u64)]) {
        let mut entries = self.0.lock();
        for (group, index) in positions {
            entries.entry((stream, *group, catalog)).or_default().push(*index);
        }
    }

    /// Removes all entries, and returns their log indexes by stream, group and catalog.
    pub fn take(&self) -> Entries {
        std::mem::take(&mut *self.0.lock())
    }
}
