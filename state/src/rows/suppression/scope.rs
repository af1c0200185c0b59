//! The entries that apply to a project: its own, and snapshots of those of the projects that it was restored from.
//!
//! A hash does not reveal its project, so a restore cannot copy one project's entries. It takes a copy-on-write snapshot of the whole
//! list instead. For example, `risk` erases a card in March and is restored as `copy` in April, so `copy` reads that entry. If `risk` removes
//! the entry in May, the control group first saves it under its [`snapshot_hash`] for April, where `copy` still finds it.
//!
//! Invariant: a change to a project's entries does not affect the projects that were restored from it earlier.

use super::events::{is_tombstone, rehash_event};
use super::{HashKey, Suppression, SuppressionList};
use crate::access::project::ProjectOrigin;
use crate::id::{Digest, Timestamp};
use crate::key::Key;
use crate::machine::state_reader::Fault;
use crate::record::Record;
use crate::value::Value;

/// Maximum number of snapshots, one for each restore of a project.
pub const SNAPSHOTS_MAX: usize = 10_000;

/// Where an entry is saved for the snapshot at this time. Exported lists depend on it, so it must never change.
pub fn snapshot_hash(hash: &Digest, time: Timestamp) -> Digest {
    let saved = |bytes: &[u8]| Digest::of(&[bytes, &time.micros().to_be_bytes()].concat());
    if is_tombstone(hash) {
        rehash_event(hash, saved)
    } else {
        saved(hash.as_bytes().as_slice())
    }
}

/// Finds the entries that suppress a project's writes.
#[derive(Debug, Clone, Copy)]
pub struct SuppressionScope<'a> {
    project: &'a str,
    floor: Option<Timestamp>,
    origins: &'a [ProjectOrigin],
}

impl<'a> SuppressionScope<'a> {
    /// The scope of a project with this floor and these origins.
    pub const fn new(project: &'a str, floor: Option<Timestamp>, origins: &'a [ProjectOrigin]) -> Self {
        Self {
            project,
            floor,
            origins,
        }
    }

    /// The number of [`Self::entry_keys`] per entity.
    pub const fn key_count(self, list: &SuppressionList) -> usize {
        list.keys.len() * (1 + 2 * self.origins.len())
    }

    /// The keys of an entity's own entries, and then of the saved and the current entries of each origin.
    pub fn entry_keys(self, list: &SuppressionList, names: &[String], values: &[Value]) -> Vec<Key> {
        self.keys_with(list, &|key, project| key.hash(project, names, values))
    }

    /// Like [`Self::entry_keys`], for any hash of a key and a project.
    pub(super) fn keys_with(
        self,
        list: &SuppressionList,
        hash_in: &dyn Fn(&HashKey, &str) -> Digest,
    ) -> Vec<Key> {
        let own = list.keys.iter().map(|key| hash_in(key, self.project));
        let mut keys: Vec<Key> = own.map(Key::Suppression).collect();
        for origin in self.origins {
            for key in &list.keys {
                let hash = hash_in(key, &origin.project);
                keys.extend([snapshot_hash(&hash, origin.restored_at), hash].map(Key::Suppression));
            }
        }
        keys
    }

    /// Whether an entry under the project's name is its own. One that predates its restore under that name is the origin's.
    fn owns(self, entry: &Suppression) -> bool {
        let mut origins = self
            .origins
            .iter()
            .filter(|origin| origin.project == self.project);
        entry.is_after(self.floor) && !origins.any(|origin| entry.is_active() && predates(entry, origin))
    }

    /// The entries that suppress an entity's writes, given the records under its [`Self::entry_keys`]. A removed entry overrides
    /// those of all earlier origins.
    pub fn active_entries(self, records: &[Option<Record>]) -> Result<Vec<Suppression>, Fault> {
        let parse = |record: &Option<Record>| record.clone().map(Suppression::try_from).transpose();
        let hash_keys = records.len() / (1 + 2 * self.origins.len());
        let (own, inherited) = records.split_at(hash_keys);
        let mut found = Vec::new();
        for record in own {
            found.extend(parse(record)?.filter(|entry| self.owns(entry)));
        }
        for (origin, records) in self.origins.iter().zip(inherited.chunks((2 * hash_keys).max(1))) {
            if !found.iter().all(Suppression::is_active) {
                break;
            }
            for pair in records.chunks(2) {
                let current = parse(&pair[1])?.filter(|entry| predates(entry, origin));
                found.extend(
                    parse(&pair[0])?
                        .or(current)
                        .filter(|entry| belongs_to(entry, origin)),
                );
            }
        }
        found.retain(Suppression::is_active);
        Ok(found)
    }
}

/// Whether an entry that has not been saved is part of the origin's snapshot. An import may have added an earlier erasure since.
fn predates(entry: &Suppression, origin: &ProjectOrigin) -> bool {
    let changed_at = if entry.is_active() { entry.at } else { entry.revision };
    changed_at <= origin.restored_at
}

/// Whether an entry is the origin's, and not that of a deleted project with its name. An import changes revisions, so the erasure time
/// decides, except for an override, which has none.
fn belongs_to(entry: &Suppression, origin: &ProjectOrigin) -> bool {
    if entry.is_active() {
        Some(entry.at) > origin.floor
    } else {
        entry.is_after(origin.floor)
    }
}
