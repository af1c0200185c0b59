//! Lists the changed records of the control group, so that the in-memory catalog can follow without reading all of it.
//!
//! Invariant: a writer holds the lock while it changes the group, so a view that is taken under the lock differs from the previous
//! one only in the listed keys. The lock is taken before any other lock of the database.

use std::collections::BTreeSet;

use covey_state::key::Table;
use covey_state::{GroupId, Key};
use parking_lot::{Mutex, MutexGuard};

use super::{GroupView, StateDb, layout};

/// Maximum number of listed keys. Beyond it, the consumer reads the whole group.
const KEYS_MAX: usize = 16_384;

/// The stored keys that changed since the consumer's last view; `None` if any record may have changed.
#[derive(Default)]
pub(super) struct ControlFeed(Mutex<Option<BTreeSet<Vec<u8>>>>);

/// Excludes the consumer during a write to the control group.
pub(super) struct ControlWrite<'a> {
    _guard: MutexGuard<'a, Option<BTreeSet<Vec<u8>>>>,
}

impl ControlFeed {
    /// Begins a write of these stored keys, or of unknown ones. Does nothing for a data group.
    pub(super) fn begin_write<'k>(
        &self,
        group: GroupId,
        keys: Option<impl Iterator<Item = &'k [u8]>>,
    ) -> Option<ControlWrite<'_>> {
        if group != GroupId::CONTROL {
            return None;
        }
        let mut guard = self.lock();
        *guard = guard.take().zip(keys).and_then(|(mut listed, keys)| {
            listed.extend(keys.map(<[u8]>::to_vec));
            (listed.len() <= KEYS_MAX).then_some(listed)
        });
        Some(ControlWrite { _guard: guard })
    }

    /// Begins a write that may change any record of the group.
    pub(super) fn begin_write_all(&self, group: GroupId) -> Option<ControlWrite<'_>> {
        self.begin_write(group, None::<std::iter::Empty<&[u8]>>)
    }

    fn lock(&self) -> MutexGuard<'_, Option<BTreeSet<Vec<u8>>>> {
        self.0.lock()
    }
}

impl StateDb {
    /// A view of the control group, and the keys of the records that changed since the previous call; `None` if any may have.
    /// Supports one consumer per database. Blocks while the control group is written.
    pub fn control_changes(&self) -> (GroupView, Option<Vec<Key>>) {
        let mut guard = self.0.control_feed.lock();
        let view = self.0.view(GroupId::CONTROL);
        let listed = guard.replace(BTreeSet::new());
        drop(guard);
        let parse = |stored: Vec<u8>| layout::parse_key(GroupId::CONTROL, Table::Records, &stored).ok();
        (
            view,
            listed.and_then(|listed| listed.into_iter().map(parse).collect()),
        )
    }
}
