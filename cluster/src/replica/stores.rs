//! Opens a replica's state and snapshots, and checks them against the log.

use std::sync::Arc;

use covey_state::GroupId;
use covey_storage::GroupLog;

use crate::blocking::blocking;
use crate::codec;
use crate::consensus::LogId;
use crate::error::Error;
use crate::host::Inner;
use crate::snapshot::SnapshotStore;
use crate::stores::corruption::CorruptionTracker;
use crate::stores::split_watch::SplitWatch;
use crate::stores::state_store::{StateParts, StateStore};

/// Rejects a state that ends before the log begins: the entries in between would be missing from it.
pub(super) fn check_no_gap(
    log: &GroupLog,
    applied: Option<LogId>,
    corruption: &CorruptionTracker,
) -> Result<(), Error> {
    let group = log.id();
    let bounds = log
        .bounds()
        .inspect_err(|error| corruption.record(error))
        .map_err(Error::storage("read the bounds of the log", group))?;
    let purged = bounds.purged.as_ref().map(codec::load_log_id).transpose()?;
    if applied >= purged {
        return Ok(());
    }
    let state_end = applied.map_or_else(
        || "is empty".to_owned(),
        |id| format!("ends at entry {}", id.index),
    );
    let first_index = bounds.first_index;
    let reason = format!("the state of group {group} {state_end}, and its log begins at entry {first_index}");
    corruption.record_reason(&reason);
    Err(Error::Corrupt { group, reason })
}

/// Opens the state and the snapshots on a blocking thread.
pub(super) async fn open_state(
    inner: &Inner,
    group: GroupId,
    corruption: &CorruptionTracker,
) -> Result<(Arc<SnapshotStore>, StateStore), Error> {
    let snapshot_dir = inner.stores.snapshot_dir.clone();
    let state = inner.stores.statedb.group(group);
    let log = inner.stores.raftdb.group(group);
    let machine = Arc::clone(&inner.machine);
    let config = Arc::clone(&inner.config);
    let metrics = inner.metrics.clone();
    let flush = inner.flush.clone();
    let applies = inner.applies.clone();
    let pinned = Arc::clone(&inner.pinned);
    let corruption = corruption.clone();
    let encryption = inner.stores.statedb.encryption().clone();
    let node = inner.identity.node;
    let activity = inner.activity.clone();
    let stops = inner.stops.clone();
    stops.clear(group);
    let shard_changes = Arc::clone(&inner.shard_changes);
    let opening = blocking(move || {
        let splits = SplitWatch::open(state.clone(), log.clone(), shard_changes)
            .inspect_err(|error| corruption.record(error))
            .map_err(Error::storage("claim the state", group))?;
        let snapshots = Arc::new(SnapshotStore::open(
            &snapshot_dir,
            log,
            corruption.clone(),
            &encryption,
        )?);
        let store = StateStore::open(StateParts {
            splits,
            node,
            state,
            machine,
            snapshots: Arc::clone(&snapshots),
            flush,
            applies,
            activity,
            stops,
            pinned,
            corruption,
            config,
            metrics,
        })?;
        snapshots.discard_outdated(store.last_applied());
        Ok((snapshots, store))
    });
    opening.await.map_err(|panic| Error::Stopped {
        group,
        reason: panic.to_string(),
    })?
}
