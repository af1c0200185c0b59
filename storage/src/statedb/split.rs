//! The replica-local part of a split (`docs/internals/design/placement.md`): the copy into the child before the cut, and the purge of the parent after it.
//!
//! Both work in chunks, and write their cursor together with each chunk. A group's copy lock orders its chunks, its cut and, during
//! a copy, its commits. It is taken before the gate.
//!
//! Invariants: a child has keys without an applied marker only while a copy into it is registered; such a copy equals the parent up
//! to its cursor; a group that is claimed or has state is never the target of a copy.

pub(super) mod copy;
pub(super) mod purge;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_state::key::Table;
use covey_state::topology::split::{Shard, ShardState};
use covey_state::{GroupId, Key};
use parking_lot::RwLockReadGuard;
use rocksdb::{ReadOptions, WriteBatch};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::group_locks::GroupLockGuard;
use super::layout::{self, Marker, PREFIX_BYTES, TABLES};
use super::view::GroupView;
use super::{Gate, GroupState, Shared, StateDb};
use crate::error::{DataLocation, Error};

/// Maximum number of keys that one chunk reads.
const CHUNK_KEYS_MAX: usize = 1_024;
/// A chunk ends after this many bytes.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// The child of a copy, and its slots.
pub(super) type Target = (GroupId, Shard);

/// The splits in progress on this node. Part of the gate.
#[derive(Default)]
pub(super) struct Splits {
    /// The registered copies, by parent.
    pub(super) copies: BTreeMap<GroupId, Target>,
    /// The shard of each group that may still store entities outside it.
    pub(super) leftovers: BTreeMap<GroupId, Shard>,
    /// The groups that have a replica here.
    claimed: BTreeSet<GroupId>,
}

/// Where a pass over a group continues.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Cursor {
    /// The position in [`TABLES`], or their number at the end.
    table: usize,
    /// The next key, without the group's prefix.
    next: Vec<u8>,
}

impl GroupState {
    /// Performs one chunk of the copy for a pending split, or else of the purge after a cut. Returns the bytes that it read, or
    /// `None` if there is nothing to do.
    pub fn split_step(&self) -> Result<Option<u64>, Error> {
        let shared = &*self.shared;
        let group = self.id();
        let _turn = shared.copy_locks.acquire(group);
        let pending = self.shard_state()?.and_then(|state| state.pending_child());
        copy::retarget(shared, group, self.erasures, pending)?;
        match copy::step(shared, group)? {
            Some(bytes) => Ok(Some(bytes)),
            None => purge::step(shared, group),
        }
    }

    /// Deletes all entities that the group has given away, without pauses.
    pub fn finish_purge(&self) -> Result<(), Error> {
        loop {
            let _turn = self.shared.copy_locks.acquire(self.id());
            if purge::step(&self.shared, self.id())?.is_none() {
                return Ok(());
            }
        }
    }

    /// The group's shard record; `None` if it was never part of a split.
    pub fn shard_state(&self) -> Result<Option<ShardState>, Error> {
        let view = self.read();
        let record = view.read_one(&Key::Shard, &view.read_options())?;
        let state = record.map(ShardState::try_from).transpose();
        state.map_err(|error| corrupt(self.id(), "shard record", &error))
    }

    /// The child whose copy is complete, so that applying the cut takes no longer than any other entry.
    pub fn copied_child(&self) -> Result<Option<GroupId>, Error> {
        let progress = copy::progress(&self.shared, self.id())?;
        Ok(progress.and_then(|((child, _), cursor)| cursor.is_done().then_some(child)))
    }

    /// Whether the group's files may still hold data that it has given away, so that their size overstates the group's.
    pub fn has_leftovers(&self) -> Result<bool, Error> {
        if self.shared.read_gate().splits.leftovers.contains_key(&self.id()) {
            return Ok(true);
        }
        let options = ReadOptions::default();
        Ok(layout::read_marker(&self.shared.db, self.id(), Marker::Erased, &options)?.is_some())
    }

    /// Reserves the group for a replica until it is cleared: discards an unfinished copy into it, and prevents new ones.
    pub fn claim(&self) -> Result<(), Error> {
        self.shared.write_gate().splits.claimed.insert(self.id());
        discard_copy_into(&self.shared, self.id())
    }

    /// The log index through which this node must not start the children of the group's cuts, or 0.
    pub fn settled_through(&self) -> Result<u64, Error> {
        Ok(read_marker(&self.shared, self.id(), Marker::Settled)?.unwrap_or(0))
    }

    /// Durably sets [`Self::settled_through`], unless it has been set since the group was last cleared.
    pub fn init_settled(&self, index: u64) -> Result<(), Error> {
        if read_marker::<u64>(&self.shared, self.id(), Marker::Settled)?.is_some() {
            return Ok(());
        }
        self.settle_through(index)?;
        StateDb(Arc::clone(&self.shared)).flush()
    }

    /// Raises [`Self::settled_through`]. Like a batch, it is durable after the next flush.
    pub fn settle_through(&self, index: u64) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        let index = index.max(self.settled_through()?);
        put_marker(self.id(), Marker::Settled, &index, &mut batch);
        let gate = self.shared.read_gate();
        gate.check_not_erased(self.id(), self.erasures)?;
        write(&self.shared, batch)
    }
}

impl Cursor {
    const fn is_done(&self) -> bool {
        self.table >= TABLES.len()
    }

    /// Visits the next chunk of one table and moves past it. Returns the bytes read.
    fn advance(
        &mut self,
        view: &GroupView,
        mut visit: impl FnMut(Table, &[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let Some(table) = TABLES.get(self.table).copied() else {
            return Ok(0);
        };
        let mut start = layout::group_bounds(view.group()).0;
        start.extend_from_slice(&self.next);
        let mut keys = 0;
        let mut bytes = 0;
        let mut next = None;
        view.scan_stored(table, &start, |key, value| {
            if keys == CHUNK_KEYS_MAX || bytes >= CHUNK_BYTES_MAX {
                next = Some(key[PREFIX_BYTES..].to_vec());
                return Ok(ControlFlow::Break(()));
            }
            keys += 1;
            bytes += key.len() + value.len();
            visit(table, key, value).map(ControlFlow::Continue)
        })?;
        self.table += usize::from(next.is_none());
        self.next = next.unwrap_or_default();
        Ok(bytes as u64)
    }
}

/// Registers the copies and purges that were in progress when the database was closed.
pub(super) fn load(shared: &Shared) -> Result<(), Error> {
    for (group, _) in layout::markers(&shared.db, Marker::Copying)? {
        if let Some((target, _)) = copy::progress(shared, group)? {
            shared.write_gate().splits.copies.insert(group, target);
        }
    }
    for (group, _) in layout::markers(&shared.db, Marker::Purging)? {
        if let Some((shard, _)) = purge::progress(shared, group)? {
            shared.write_gate().splits.leftovers.insert(group, shard);
        }
    }
    Ok(())
}

/// Takes the locks for a commit. A copy cannot be registered while they are held.
pub(super) fn lock_for_commit(
    shared: &Shared,
    group: GroupId,
) -> (Option<GroupLockGuard<'_>>, RwLockReadGuard<'_, Gate>) {
    let gate = shared.read_gate();
    if !gate.splits.copies.contains_key(&group) {
        return (None, gate);
    }
    drop(gate);
    let turn = shared.copy_locks.acquire(group);
    (Some(turn), shared.read_gate())
}

/// Ends the copy and the purge of a group whose data is replaced by `batch`.
pub(super) fn on_replace(shared: &Shared, splits: &mut Splits, group: GroupId, batch: &mut WriteBatch) {
    copy::discard(shared, splits, group, batch);
    splits.leftovers.remove(&group);
    layout::remove_marker(group, Marker::Purging, batch);
}

/// Forgets everything about a group that is erased by `batch`.
pub(super) fn on_clear(shared: &Shared, splits: &mut Splits, group: GroupId, batch: &mut WriteBatch) {
    on_replace(shared, splits, group, batch);
    if let Some(parent) = splits.parent_of(group) {
        copy::discard(shared, splits, parent, batch);
    }
    splits.claimed.remove(&group);
    layout::remove_marker(group, Marker::Settled, batch);
}

/// Discards an unfinished copy into a group that gets its state in another way.
pub(super) fn discard_copy_into(shared: &Shared, child: GroupId) -> Result<(), Error> {
    let mut gate = shared.write_gate();
    let mut batch = WriteBatch::default();
    let Some(parent) = gate.splits.parent_of(child) else {
        return Ok(());
    };
    copy::discard(shared, &mut gate.splits, parent, &mut batch);
    write(shared, batch)
}

/// Carries a group's settled index over to a rewritten database.
pub(super) fn keep_settled(old: &Shared, new: &Shared, group: GroupId) -> Result<(), Error> {
    let mut batch = WriteBatch::default();
    if let Some(index) = read_marker::<u64>(old, group, Marker::Settled)? {
        put_marker(group, Marker::Settled, &index, &mut batch);
    }
    write(new, batch)
}

impl Splits {
    fn parent_of(&self, child: GroupId) -> Option<GroupId> {
        let mut copies = self.copies.iter();
        copies.find_map(|(parent, (target, _))| (*target == child).then_some(*parent))
    }
}

/// Requests a compaction of a group's files, to reclaim the space of deleted keys.
fn request_compaction(shared: &Shared, group: GroupId, batch: &mut WriteBatch) {
    let sequence = shared.db.latest_sequence_number().to_be_bytes();
    layout::put_marker(group, Marker::Erased, &sequence, batch);
}

fn put_marker(group: GroupId, marker: Marker, value: &impl Serialize, batch: &mut WriteBatch) {
    let payload = postcard::to_stdvec(value).expect("a marker holds only types that postcard can write");
    layout::put_marker(group, marker, &payload, batch);
}

fn read_marker<T: DeserializeOwned>(
    shared: &Shared,
    group: GroupId,
    marker: Marker,
) -> Result<Option<T>, Error> {
    let payload = layout::read_marker(&shared.db, group, marker, &ReadOptions::default())?;
    let value = payload.map(|payload| postcard::from_bytes(&payload)).transpose();
    value.map_err(|error| corrupt(group, "split marker", &error))
}

fn corrupt(group: GroupId, key: &str, error: &dyn std::error::Error) -> Error {
    Error::Corrupt {
        location: DataLocation::State {
            group,
            table: "markers",
            key: key.to_owned(),
        },
        reason: error.to_string(),
    }
}

fn write(shared: &Shared, batch: WriteBatch) -> Result<(), Error> {
    let written = shared.db.write(batch);
    written.map_err(|source| shared.write_failed(source))
}
