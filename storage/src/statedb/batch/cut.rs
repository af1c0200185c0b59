//! The commits of a group that is being split: dual writes during the copy, and the cut.
//!
//! Invariant: the parent's smaller shard, the child's complete state and both applied markers are one write.

use std::ops::Range;

use covey_state::topology::split::{Cut, ShardState};
use covey_state::{ClusterVersion, Key};
use rocksdb::WriteBatch;

use super::GroupBatch;
use crate::error::Error;
use crate::record;
use crate::statedb::family;
use crate::statedb::layout::{self, Marker};
use crate::statedb::split::{Target, copy, purge};
use crate::statedb::value_index::{self, Fields};

impl GroupBatch {
    /// Whether the batch begins or cuts a split.
    pub const fn changes_shard(&self) -> bool {
        self.shard.is_some()
    }

    /// The cut that the last entry has staged, if any. The batch must then be committed before the next entry is applied. That
    /// creates the child's state with the same applied marker, unless the child exists here already.
    pub fn cut(&self) -> Option<Cut> {
        let state = self.shard.as_ref().filter(|state| state.pending.is_none())?;
        state.children.last().copied()
    }

    /// Makes the commit of a cut discard the child's data, on a node that must not start the child.
    pub const fn skip_child(&mut self) {
        self.skips_child = true;
    }

    /// Repeats the staged changes in the child of a copy.
    pub(super) fn mirror(&self, target: Target, batch: &mut WriteBatch) -> Result<(), Error> {
        for Range { start, end } in &self.cleared {
            let from = copy::moved_key(target.0, &start.1);
            let to = copy::moved_key(target.0, &end.1);
            batch.delete_range_cf(family(&self.shared.db, start.0), from, to);
        }
        for ((table, key), staged) in &self.staged {
            let key = (*table, key.as_slice());
            let value = staged.value.as_deref();
            copy::mirror(&self.shared, self.group, target, key, value, batch)?;
        }
        Ok(())
    }

    /// Commits a batch that ends with `cut`, and leaves the group with `state`. Finishes the copy first, if necessary.
    pub(super) fn commit_cut(
        &self,
        state: &ShardState,
        cut: Cut,
        applied: &[u8],
        indexed: &mut Option<Fields>,
    ) -> Result<(), Error> {
        let shared = &*self.shared;
        let parent = self.group;
        let _turn = shared.copy_locks.acquire(parent);
        let target = (!self.skips_child).then_some((cut.child, cut.shard));
        copy::retarget(shared, parent, self.erasures, target)?;
        while copy::step(shared, parent)?.is_some() {}
        let mut batch = self.to_write_batch(applied)?;
        // The index lists the records that move, which an erasure in the child would leave there.
        value_index::remove(shared, parent, indexed, &mut batch);
        let mut gate = shared.write_gate();
        gate.check(parent, self.erasures)?;
        let _parent_write = shared.hot.begin_write_all(parent);
        let copied = gate.splits.copies.get(&parent).copied();
        let _child_write = copied.map(|(child, _)| shared.hot.begin_write_all(child));
        if let Some(target) = copied {
            self.mirror(target, &mut batch)?;
            let key = layout::stored_key(cut.child, &Key::Shard);
            let version = self.version.unwrap_or(ClusterVersion::V3);
            let value = record::encode(&key, &state.of_child(cut).into(), version);
            batch.put_cf(family(&shared.db, Key::Shard.table()), key, value);
            layout::put_marker(cut.child, Marker::Applied, applied, &mut batch);
            layout::remove_marker(parent, Marker::Copying, &mut batch);
            gate.splits.copies.remove(&parent);
            shared.reset_scan_hints(cut.child);
        }
        purge::begin(&mut gate.splits, parent, state.shard, &mut batch);
        let write = || self.write(batch);
        shared.row_feeds.split(cut, copied.is_some(), write)?;
        drop(gate);
        self.feed_rows(Some(cut));
        Ok(())
    }
}
