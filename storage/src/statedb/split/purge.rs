//! Deletes the entities that a group has given to a child. Views hide them until then, so no reader notices the purge.

use covey_state::GroupId;
use covey_state::key::Table;
use covey_state::topology::split::Shard;
use rocksdb::WriteBatch;

use super::{Cursor, Splits, put_marker, read_marker, request_compaction, write};
use crate::error::Error;
use crate::key;
use crate::planted::{Bug, is_planted};
use crate::statedb::layout::{self, Marker, PREFIX_BYTES};
use crate::statedb::{Shared, family};

/// Whether a stored key belongs to an entity outside `shard`. A corrupt key does not, so that its reader reports it.
pub(in crate::statedb) fn is_leftover(shard: Shard, table: Table, stored_key: &[u8]) -> bool {
    if is_planted(Bug::KeepMovedEntities) {
        return false;
    }
    let body = stored_key.get(PREFIX_BYTES..).unwrap_or_default();
    table != Table::Records && key::decode(body).is_ok_and(|key| shard.excludes(&key))
}

/// Starts or restarts the purge of a group whose shard shrinks with `batch`.
pub(in crate::statedb) fn begin(splits: &mut Splits, group: GroupId, shard: Shard, batch: &mut WriteBatch) {
    // The first table holds no entity data.
    let cursor = Cursor {
        table: 1,
        next: Vec::new(),
    };
    put_marker(group, Marker::Purging, &(shard, cursor), batch);
    splits.leftovers.insert(group, shard);
}

/// The shard and the cursor of a group's purge.
pub(super) fn progress(shared: &Shared, group: GroupId) -> Result<Option<(Shard, Cursor)>, Error> {
    read_marker(shared, group, Marker::Purging)
}

/// Purges one chunk and returns the bytes read; `None` if the group has no leftovers. It needs the group's copy lock.
pub(super) fn step(shared: &Shared, group: GroupId) -> Result<Option<u64>, Error> {
    let Some((shard, mut cursor)) = progress(shared, group)? else {
        return Ok(None);
    };
    let mut batch = WriteBatch::default();
    if cursor.is_done() {
        layout::remove_marker(group, Marker::Purging, &mut batch);
        request_compaction(shared, group, &mut batch);
        let mut gate = shared.write_gate();
        gate.splits.leftovers.remove(&group);
        return write(shared, batch).map(|()| Some(0));
    }
    let bytes = cursor.advance(&shared.view(group).restricted_to(None), |table, key, _| {
        if is_leftover(shard, table, key) {
            batch.delete_cf(family(&shared.db, table), key);
        }
        Ok(())
    })?;
    put_marker(group, Marker::Purging, &(shard, cursor), &mut batch);
    // An install or an erasure may have replaced the data in the meantime.
    let gate = shared.read_gate();
    if gate.splits.leftovers.contains_key(&group) {
        write(shared, batch)?;
    }
    Ok(Some(bytes))
}
