//! Keeps an erased event of a stored stream from returning through a row that lacks the erased key, such as a late label.
//!
//! An erasure gives each event a *tombstone*: a copy of its entity's entry, under a hash of the event's ID. Tombstones are part
//! of the list, so exports and restores carry them. They erase nothing and are never pending.
//!
//! While a stream may lack writes, an erasure also gives a tombstone to each *version* that only the entity's own views link to it. That
//! keeps the version out of the [copies](crate::rows::last_copies) that other views return.
//!
//! Invariant: a tombstone has no effect on an event that is stored, or that a row with a listed key stores again.

use std::collections::{BTreeMap, BTreeSet};

use super::{HashKey, Suppression, SuppressionLevel, SuppressionList, scope_of};
use crate::access::project::local_name;
use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::{Digest, Timestamp};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::row::IncomingRow;
use crate::value::Value;

/// How the hash of every tombstone begins.
const PREFIX: [u8; 8] = [0xff; 8];
/// The length of the prefix and of the bytes that identify the stream.
const HEADER_BYTES: usize = 16;

/// Whether the entry with this hash is a tombstone.
pub fn is_tombstone(hash: &Digest) -> bool {
    hash.as_bytes().starts_with(&PREFIX)
}

/// Turns a hash into that of a tombstone.
fn with_prefix(hash: Digest) -> Digest {
    let mut bytes = *hash.as_bytes();
    bytes[..PREFIX.len()].copy_from_slice(&PREFIX);
    Digest::new(bytes)
}

/// The hash of the tombstone of an event that was erased by the join keys with these names. Exported
/// lists depend on it, so it must never change.
pub fn tombstone_hash(
    key: &HashKey,
    project: &str,
    stream: &InstalledView,
    names: &[String],
    id: &[Value],
) -> Digest {
    let mut names = names.to_vec();
    names.sort();
    let scope = format!(
        "{project}/{}/{}",
        local_name(&stream.definition.entity),
        names.join("/")
    );
    let parts: Vec<String> = stream.join_keys.iter().map(|it| it.name.clone()).collect();
    for_stream(with_prefix(key.hash(&scope, &parts, id)), &stream.definition.name)
}

/// The hash of the tombstone of one version, given that of its event. Exported lists depend on it, so it must never change.
pub fn version_hash(tombstone: &Digest, created_time: Timestamp) -> Digest {
    let time = created_time.micros().to_be_bytes();
    rehash_event(tombstone, |event| {
        Digest::of(&[b"version", event, &time].concat())
    })
}

/// The same event's tombstone in the stream with this name. Streams that share an entity can use one ID for different events. The
/// name has its own bytes of the hash, so that a restore under another name can copy tombstones without knowing their IDs.
pub fn for_stream(tombstone: Digest, stream: &str) -> Digest {
    let mut bytes = *tombstone.as_bytes();
    let name = Digest::of(local_name(stream).as_bytes());
    bytes[PREFIX.len()..HEADER_BYTES].copy_from_slice(&name.as_bytes()[..8]);
    Digest::new(bytes)
}

/// Replaces the bytes that identify a tombstone's event with their hash. It commutes with [`for_stream`].
pub(super) fn rehash_event(tombstone: &Digest, hash: impl Fn(&[u8]) -> Digest) -> Digest {
    let mut bytes = *tombstone.as_bytes();
    let event = hash(&bytes[HEADER_BYTES..]);
    bytes[HEADER_BYTES..].copy_from_slice(&event.as_bytes()[HEADER_BYTES..]);
    Digest::new(bytes)
}

/// A write to a stored stream.
#[derive(Debug)]
pub struct StreamWrite<'a> {
    pub stream: &'a InstalledView,
    /// The rows that would be stored, with their positions.
    pub rows: Vec<(u32, &'a IncomingRow)>,
    /// The lowest level that suppresses it.
    pub level: SuppressionLevel,
    pub is_partial: bool,
    /// See [`crate::rows::marks::RowMarks::entity_keys`].
    pub entity_keys: &'a [Vec<String>],
}

impl StreamWrite<'_> {
    /// The positions of the rows that tombstones suppress. A row without a value for the erased key always is. One with another
    /// value is if the entity's entry would have suppressed it.
    pub fn erased_rows(&self, group: &dyn StateReader) -> Result<BTreeSet<u32>, Fault> {
        let mut erased = BTreeSet::new();
        for (id, ordinals) in self.tombstoned(group, &|_| true)? {
            if group.get(&Key::Latest(id, self.stream.id))?.is_none() {
                erased.extend(ordinals);
            }
        }
        Ok(erased)
    }

    /// The positions of the rows whose versions have a tombstone that `applies` selects.
    pub fn tombstoned_versions(
        &self,
        group: &dyn StateReader,
        applies: &dyn Fn(&Suppression) -> bool,
    ) -> Result<BTreeSet<u32>, Fault> {
        let list = SuppressionList::read(group)?.unwrap_or_default();
        let scope = scope_of(self.stream);
        let mut found = BTreeSet::new();
        for names in self.entity_keys {
            for &(ordinal, row) in &self.rows {
                let hash = |key: &HashKey, project: &str| {
                    let event = tombstone_hash(key, project, self.stream, names, &row.key);
                    version_hash(&event, row.created_time)
                };
                let records = group.get_many(&scope.keys_with(&list, &hash))?;
                if scope.active_entries(&records)?.iter().any(applies) {
                    found.insert(ordinal);
                }
            }
        }
        Ok(found)
    }

    /// By event, the rows that the tombstones that `applies` selects would suppress, even if the stream has the event.
    pub fn tombstoned(
        &self,
        group: &dyn StateReader,
        applies: &dyn Fn(&Suppression) -> bool,
    ) -> Result<Vec<(EntityKey, Vec<u32>)>, Fault> {
        let list = SuppressionList::read(group)?.unwrap_or_default();
        let own: Vec<String> = self.stream.join_keys.iter().map(|key| key.name.clone()).collect();
        let mut key_names: Vec<&Vec<String>> = self.entity_keys.iter().collect();
        if self.is_partial {
            key_names.push(&own);
        }
        let mut erased = Vec::new();
        for names in key_names {
            erased.extend(self.erased_by(group, &list, names, *names == own, applies)?);
        }
        Ok(erased)
    }

    /// By event, the rows that the tombstones for these join keys apply to. `is_id` if they are the stream's own.
    fn erased_by(
        &self,
        group: &dyn StateReader,
        list: &SuppressionList,
        names: &[String],
        is_id: bool,
        applies: &dyn Fn(&Suppression) -> bool,
    ) -> Result<BTreeMap<EntityKey, Vec<u32>>, Fault> {
        let mut found: BTreeMap<EntityKey, Vec<u32>> = BTreeMap::new();
        if list.keys.is_empty() {
            return Ok(found);
        }
        let Some(fields) = self.stream.key_fields(names) else {
            return Ok(found);
        };
        let lacks_key =
            |row: &IncomingRow| is_id || fields.iter().any(|it| it.value(&row.key, &row.values).is_null());
        let newest = if self.level == SuppressionLevel::Pushes {
            list.newest_for_pushes
        } else {
            list.newest
        };
        let scope = scope_of(self.stream);
        let mut keys = Vec::new();
        let mut candidates = Vec::new();
        for &(ordinal, row) in &self.rows {
            if lacks_key(row) || Some(row.event_time) <= newest {
                let hash =
                    |key: &HashKey, project: &str| tombstone_hash(key, project, self.stream, names, &row.key);
                keys.extend(scope.keys_with(list, &hash));
                candidates.push((ordinal, row));
            }
        }
        let records = group.get_many(&keys)?;
        for ((ordinal, row), records) in candidates.into_iter().zip(records.chunks(scope.key_count(list))) {
            let entries = scope.active_entries(records)?;
            if entries
                .iter()
                .filter(|it| applies(it))
                .any(|it| lacks_key(row) || (it.level >= self.level && row.event_time <= it.at))
                && let Some(id) = id_of(row)
            {
                found.entry(id).or_default().push(ordinal);
            }
        }
        for &(_, row) in &self.rows {
            if !found.is_empty()
                && !lacks_key(row)
                && let Some(id) = id_of(row).filter(|id| found.contains_key(id))
            {
                let values: Vec<Value> = fields
                    .iter()
                    .map(|it| it.value(&row.key, &row.values).clone())
                    .collect();
                let entries = group.get_many(&scope.entry_keys(list, names, &values))?;
                if entries.iter().any(Option::is_some) {
                    found.remove(&id);
                }
            }
        }
        Ok(found)
    }
}

fn id_of(row: &IncomingRow) -> Option<EntityKey> {
    row.key
        .iter()
        .map(Value::key_part)
        .collect::<Option<_>>()
        .map(EntityKey)
}
