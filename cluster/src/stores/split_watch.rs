//! Connects a group's state store to the host's split tasks (`docs/internals/design/placement.md`).
//!
//! Invariant: a node starts the child of a cut only if the cut is past the parent's [`horizon`]. An earlier cut may have given the
//! node a replica that has voted and been erased since.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::planted::{Bug, is_planted};
use covey_storage::{Error as StorageError, GroupBatch, GroupLog, GroupState};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::recovery::probation::Probation;

/// Groups that wait for one task, each at most once.
#[derive(Default)]
pub(crate) struct GroupQueue {
    groups: Mutex<VecDeque<GroupId>>,
    added: Notify,
}

/// A state store's part in splits.
#[derive(Clone)]
pub(crate) struct SplitWatch {
    state: GroupState,
    log: GroupLog,
    changed: Arc<GroupQueue>,
}

impl GroupQueue {
    pub(crate) fn push(&self, group: GroupId) {
        let mut groups = self.lock();
        if !groups.contains(&group) {
            groups.push_back(group);
            self.added.notify_one();
        }
    }

    /// Waits for the next group.
    pub(crate) async fn pop(&self) -> GroupId {
        loop {
            let next = self.lock().pop_front();
            match next {
                Some(group) => return group,
                None => self.added.notified().await,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<GroupId>> {
        self.groups.lock()
    }
}

impl SplitWatch {
    /// Claims the state for a replica that is being opened. Blocks on disk I/O.
    pub(crate) fn open(
        state: GroupState,
        log: GroupLog,
        changed: Arc<GroupQueue>,
    ) -> Result<Self, StorageError> {
        state.claim()?;
        // A new replica stores its settled index before its first entry, so the index survives a power loss. A log without that
        // index has lost its state, and any cut in it may have been handled. Opening the stores reports any read error.
        if matches!(state.applied(), Ok(None))
            && let Ok(bounds) = log.bounds()
        {
            let purged = bounds.first_index.saturating_sub(1);
            state.init_settled(bounds.last.map_or(purged, |last| last.index))?;
        }
        let watch = Self { state, log, changed };
        watch.notify();
        Ok(watch)
    }

    /// Reports that the group's shard record may have changed.
    pub(crate) fn notify(&self) {
        self.changed.push(self.state.id());
    }

    /// Commits a batch. `is_member` says whether this node is in the membership after its last entry.
    pub(crate) fn commit(
        &self,
        mut batch: GroupBatch,
        applied: Bytes,
        is_member: bool,
    ) -> Result<(), StorageError> {
        if let Some(cut) = batch.cut()
            && (!is_member || cut.index <= horizon(&self.state, &self.log)?)
        {
            batch.skip_child();
        }
        let changes_shard = batch.changes_shard();
        let is_cut = batch.cut().is_some();
        batch.commit(applied)?;
        if is_cut {
            crash_point!("split::cut_applied");
        }
        if changes_shard {
            self.notify();
        }
        Ok(())
    }
}

/// The log index through which a group's cuts have been handled here, or predate this replica.
pub(crate) fn horizon(state: &GroupState, log: &GroupLog) -> Result<u64, StorageError> {
    if is_planted(Bug::StartChildAgain) {
        return Ok(0);
    }
    let admitted_at = |stored: Bytes| Probation::load(&stored).map_or(u64::MAX, |probation| probation.index);
    Ok(state
        .settled_through()?
        .max(log.probation()?.map_or(0, admitted_at)))
}
