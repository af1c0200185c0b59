//! The layout on disk: `[group u64][key]` in the column family of the key's table, and markers of groups in the default one as
//! `[kind u8][group u64]`.

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::key::Table;
use covey_state::{GroupId, Key, ViewId};
use rocksdb::{DB, Direction, IteratorMode, ReadOptions, WriteBatch};

use super::family;
use crate::checksum;
use crate::error::{DataLocation, Error};
use crate::key;

/// Every table, in the order in which a snapshot holds them.
pub(super) const TABLES: [Table; 4] = [Table::Records, Table::Latest, Table::History, Table::Tiles];

/// Sorts after the first byte of every key.
const KEYS_END: u8 = 0xff;

/// The length of a group's prefix.
pub(super) const PREFIX_BYTES: usize = 8;
/// Initial buffer capacity, enough for most keys.
const KEY_CAPACITY: usize = 64;

/// Per-group metadata. The numbers are on disk and never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// The position that was applied last, as the caller encodes it.
    Applied = 0,
    /// The manifest of the snapshot being installed.
    Installing = 1,
    /// The log index through which erased data has been compacted away.
    Compacted = 2,
    /// The group was erased here, and files may still hold its data.
    Erased = 3,
    /// The group's [`covey_state::machine::clock::Deleted::bytes`] when its files were last rewritten.
    Reclaimed = 4,
    /// The progress of the copy into the child of a split.
    Copying = 16,
    /// The progress of the purge after a split.
    Purging = 17,
    /// The log index through which the group's cuts have been handled on this node.
    Settled = 18,
}

impl Marker {
    const fn name(self) -> &'static str {
        match self {
            Self::Applied => "applied marker",
            Self::Installing => "installing marker",
            Self::Compacted => "compaction marker",
            Self::Erased => "erasure marker",
            Self::Reclaimed => "reclamation marker",
            Self::Copying => "copy marker",
            Self::Purging => "purge marker",
            Self::Settled => "settled marker",
        }
    }
}

/// The name of a table's column family.
pub(super) const fn table_name(table: Table) -> &'static str {
    match table {
        Table::Records => "records",
        Table::Latest => "latest",
        Table::History => "history",
        Table::Tiles => "tiles",
    }
}

/// The bytes under which a key of a group is stored.
pub(super) fn stored_key(group: GroupId, key: &Key) -> Vec<u8> {
    key::encode(group_prefix(group), key)
}

/// The cache key of an entity's window sums. It never collides with a stored key.
pub(super) fn window_sums_key(group: GroupId, of: (&EntityKey, ViewId)) -> Vec<u8> {
    key::history_start(group_prefix(group), of)
}

/// The start of every stored key of a group.
pub(super) fn group_prefix(group: GroupId) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(KEY_CAPACITY);
    prefix.extend_from_slice(&group.get().to_be_bytes());
    prefix
}

/// The group of a stored key.
pub(super) fn group_of(stored: &[u8]) -> Option<GroupId> {
    Some(GroupId::new(u64::from_be_bytes(*stored.first_chunk()?)))
}

/// Decodes a stored key. The error includes its location.
pub(super) fn parse_key(group: GroupId, table: Table, stored: &[u8]) -> Result<Key, Error> {
    key::decode(stored.get(PREFIX_BYTES..).unwrap_or_default()).map_err(|error| Error::Corrupt {
        location: locate(group, table, stored),
        reason: error.to_string(),
    })
}

/// Describes a stored key for error messages.
pub(super) fn locate(group: GroupId, table: Table, stored: &[u8]) -> DataLocation {
    let body = stored.get(PREFIX_BYTES..).unwrap_or_default();
    let key = key::decode(body).map_or_else(|_| format!("{body:02x?}"), |key| format!("{key:?}"));
    DataLocation::State {
        group,
        table: table_name(table),
        key,
    }
}

/// The first possible key of a group in a table, and the exclusive upper bound of all of them.
pub(super) fn group_bounds(group: GroupId) -> (Vec<u8>, Vec<u8>) {
    let start = group.get().to_be_bytes().to_vec();
    let mut end = start.clone();
    end.push(KEYS_END);
    (start, end)
}

/// Deletes a group's keys from all tables.
pub(super) fn remove_tables(db: &DB, group: GroupId, batch: &mut WriteBatch) {
    for table in TABLES {
        remove_table(db, group, table, batch);
    }
}

/// Deletes a group's keys from one table.
pub(super) fn remove_table(db: &DB, group: GroupId, table: Table, batch: &mut WriteBatch) {
    let (start, end) = group_bounds(group);
    batch.delete_range_cf(family(db, table), &start, &end);
}

/// Whether a group has anything in a table.
pub(super) fn has_any(db: &DB, group: GroupId, table: Table) -> Result<bool, Error> {
    let (start, end) = group_bounds(group);
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(end);
    let mut stored = db.raw_iterator_cf_opt(family(db, table), options);
    stored.seek(&start);
    stored
        .status()
        .map_err(|source| Error::from_read(|| locate(group, table, &start), source))?;
    Ok(stored.valid())
}

fn marker_key(group: GroupId, marker: Marker) -> Vec<u8> {
    let mut key = vec![marker as u8];
    key.extend_from_slice(&group.get().to_be_bytes());
    key
}

/// Sets a marker in `batch`.
pub(super) fn put_marker(group: GroupId, marker: Marker, payload: &[u8], batch: &mut WriteBatch) {
    let key = marker_key(group, marker);
    let value = checksum::seal(&key, payload.to_vec());
    batch.put(key, value);
}

/// Removes a marker in `batch`.
pub(super) fn remove_marker(group: GroupId, marker: Marker, batch: &mut WriteBatch) {
    batch.delete(marker_key(group, marker));
}

/// A group's applied marker, now or at the snapshot in `options`.
pub(super) fn applied(db: &DB, group: GroupId, options: &ReadOptions) -> Result<Option<Bytes>, Error> {
    read_marker(db, group, Marker::Applied, options)
}

/// A marker of a group, now or at the snapshot in `options`.
pub(super) fn read_marker(
    db: &DB,
    group: GroupId,
    marker: Marker,
    options: &ReadOptions,
) -> Result<Option<Bytes>, Error> {
    let key = marker_key(group, marker);
    let stored = db
        .get_pinned_opt(&key, options)
        .map_err(|source| Error::from_read(|| marker_location(group, marker), source))?;
    stored
        .map(|stored| open_marker(group, marker, &key, &stored))
        .transpose()
}

/// Lists the groups that have this marker, with its payload, in ascending order.
pub(super) fn markers(db: &DB, marker: Marker) -> Result<Vec<(GroupId, Bytes)>, Error> {
    let mut found = Vec::new();
    for item in db.iterator(IteratorMode::From(&[marker as u8], Direction::Forward)) {
        let location = || DataLocation::Database {
            path: db.path().to_owned(),
        };
        let (key, stored) = item.map_err(|source| Error::from_read(location, source))?;
        let Some(group) = key
            .strip_prefix(&[marker as u8])
            .and_then(|rest| rest.first_chunk())
        else {
            break;
        };
        let group = GroupId::new(u64::from_be_bytes(*group));
        found.push((group, open_marker(group, marker, &key, &stored)?));
    }
    Ok(found)
}

fn open_marker(group: GroupId, marker: Marker, key: &[u8], stored: &[u8]) -> Result<Bytes, Error> {
    match checksum::unseal(key, stored) {
        Ok(payload) => Ok(Bytes::copy_from_slice(payload)),
        Err(reason) => Err(Error::Corrupt {
            location: marker_location(group, marker),
            reason,
        }),
    }
}

fn marker_location(group: GroupId, marker: Marker) -> DataLocation {
    DataLocation::State {
        group,
        table: "markers",
        key: marker.name().to_owned(),
    }
}
