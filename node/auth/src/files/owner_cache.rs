//! Remembers one owner for each file, so that most downloads read one record instead of scanning all of them.
//!
//! Invariant: an entry is only a hint. The record is read again and authorized on every use.

use std::collections::BTreeMap;

use covey_state::registry::Artifact;
use covey_state::{Digest, Key};
use parking_lot::{Mutex, MutexGuard};

/// The maximum number of cached files. Each takes about 250 bytes.
const FILES_MAX: usize = 50_000;

/// The key of an owning record, by the first chunk of the file.
#[derive(Default)]
pub(crate) struct OwnerCache {
    by_first_chunk: Mutex<BTreeMap<Digest, Key>>,
    /// The owner of the last file of which only a range was requested. A scan requests many ranges, with different first chunks.
    last_scanned: Mutex<Option<Key>>,
}

impl OwnerCache {
    pub(super) fn get(&self, file: &Artifact) -> Option<Key> {
        let known = self.entries().get(file.chunks.first()?).cloned();
        known.or_else(|| self.last_scanned.lock().clone())
    }

    /// Notes that a range of this owner's file was requested.
    pub(super) fn expect_ranges(&self, owner: &Key) {
        *self.last_scanned.lock() = Some(owner.clone());
    }

    /// Adds an entry. A full cache evicts the next one in hash order, which is a random one.
    pub(super) fn insert(&self, file: &Artifact, owner: &Key) {
        let Some(first) = file.chunks.first() else { return };
        let mut entries = self.entries();
        if entries.len() >= FILES_MAX {
            let next = entries
                .range(first..)
                .next()
                .or_else(|| entries.first_key_value());
            if let Some((&evicted, _)) = next {
                entries.remove(&evicted);
            }
        }
        entries.insert(*first, owner.clone());
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries().len() >= FILES_MAX
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Digest, Key>> {
        self.by_first_chunk.lock()
    }
}
