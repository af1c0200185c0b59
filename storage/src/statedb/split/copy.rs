//! Copies the records that a child inherits under its prefix. Every function here needs the parent's copy lock, except
//! [`progress`] and [`discard`].

use covey_state::key::Table;
use covey_state::{GroupId, Key};
use rocksdb::{ReadOptions, WriteBatch};

use super::{Cursor, Splits, Target, put_marker, read_marker, request_compaction, write};
use crate::checksum;
use crate::error::Error;
use crate::planted::{Bug, is_planted};
use crate::statedb::layout::{self, Marker, PREFIX_BYTES};
use crate::statedb::{Shared, family};

/// The target and the cursor of a group's copy.
pub(super) fn progress(shared: &Shared, parent: GroupId) -> Result<Option<(Target, Cursor)>, Error> {
    read_marker(shared, parent, Marker::Copying)
}

/// Makes `wanted` the group's copy, and discards any other. No copy is registered if the child exists here already.
pub(in crate::statedb) fn retarget(
    shared: &Shared,
    parent: GroupId,
    erasures: u64,
    wanted: Option<Target>,
) -> Result<(), Error> {
    if shared.read_gate().splits.copies.get(&parent).copied() == wanted {
        return Ok(());
    }
    let applied = |(child, _): Target| layout::applied(&shared.db, child, &ReadOptions::default());
    let has_state = wanted.map(applied).transpose()?.flatten().is_some();
    let mut gate = shared.write_gate();
    let mut batch = WriteBatch::default();
    gate.check(parent, erasures)?;
    discard(shared, &mut gate.splits, parent, &mut batch);
    if let Some(target) = wanted
        && !has_state
        && !gate.splits.claimed.contains(&target.0)
        && !gate.unfinished.contains(&target.0)
    {
        put_marker(parent, Marker::Copying, &(target, Cursor::default()), &mut batch);
        gate.splits.copies.insert(parent, target);
    }
    write(shared, batch)
}

/// Copies one chunk and returns the bytes read; `None` if the group has no unfinished copy.
pub(in crate::statedb) fn step(shared: &Shared, parent: GroupId) -> Result<Option<u64>, Error> {
    let unfinished = progress(shared, parent)?.filter(|(_, cursor)| !cursor.is_done());
    let Some((target, mut cursor)) = unfinished else {
        return Ok(None);
    };
    let mut batch = WriteBatch::default();
    let bytes = cursor.advance(&shared.view(parent), |table, key, value| {
        mirror(shared, parent, target, (table, key), Some(value), &mut batch)
    })?;
    put_marker(parent, Marker::Copying, &(target, cursor), &mut batch);
    // An install, an erasure or a claim may have discarded the copy in the meantime.
    let gate = shared.read_gate();
    if gate.splits.copies.get(&parent) == Some(&target) {
        write(shared, batch)?;
    }
    Ok(Some(bytes))
}

/// Repeats a write to the parent in the child, if the child inherits the key. A value of `None` is a deletion.
pub(in crate::statedb) fn mirror(
    shared: &Shared,
    parent: GroupId,
    (child, shard): Target,
    (table, key): (Table, &[u8]),
    value: Option<&[u8]>,
    batch: &mut WriteBatch,
) -> Result<(), Error> {
    let parsed = layout::parse_key(parent, table, key)?;
    let is_omitted = is_planted(Bug::SplitWithoutDedup)
        && matches!(parsed, Key::Request(_) | Key::RequestAge(..) | Key::Response(..));
    if is_omitted || !shard.inherits(&parsed) {
        return Ok(());
    }
    let family = family(&shared.db, table);
    let moved = moved_key(child, key);
    let Some(value) = value else {
        batch.delete_cf(family, moved);
        return Ok(());
    };
    // A value's checksum covers its key.
    let payload = checksum::unseal(key, value).map_err(|reason| Error::Corrupt {
        location: layout::locate(parent, table, key),
        reason,
    })?;
    batch.put_cf(family, &moved, checksum::seal(&moved, payload.to_vec()));
    Ok(())
}

/// A stored key under the prefix of another group.
pub(in crate::statedb) fn moved_key(group: GroupId, key: &[u8]) -> Vec<u8> {
    [group.get().to_be_bytes().as_slice(), &key[PREFIX_BYTES..]].concat()
}

/// Unregisters a group's copy, if it has one, and deletes the copied keys in `batch`.
pub(super) fn discard(shared: &Shared, splits: &mut Splits, parent: GroupId, batch: &mut WriteBatch) {
    if let Some((child, _)) = splits.copies.remove(&parent) {
        layout::remove_marker(parent, Marker::Copying, batch);
        layout::remove_tables(&shared.db, child, batch);
        request_compaction(shared, child, batch);
    }
}
