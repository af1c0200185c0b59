//! Opens and closes replicas.
//!
//! Invariant: the log of a group is erased before its state, so a state without a log is left over from an interrupted erasure,
//! and the next start removes it. The exception is the child of a split, whose state comes first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_state::GroupId;
use futures::{StreamExt as _, TryStreamExt as _};
use openraft::errors::{InitializeError, RaftError};
use parking_lot::MutexGuard;
use tokio::sync::oneshot;

use super::{Inner, Stores, split};
use crate::blocking::blocking;
use crate::consensus::Address;
use crate::error::{Error, chain};
use crate::identity::Peer;
use crate::recovery::probation::Probation;
use crate::replica::{Replica, save_probation};
use crate::snapshot::SnapshotStore;
use crate::status::{GroupStatus, Role};

/// What happens to a replica's data when it is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wipe {
    /// It stays on disk, and the next start opens it again.
    Keep,
    /// Log, state and snapshots are erased.
    Erase,
}

/// A group on this node.
pub(super) enum Slot {
    /// The replica is running, or has stopped after a fault reported in its metrics.
    Running(Arc<Replica>),
    /// The replica could not be opened, for this reason.
    Failed(String),
    /// The replica's store is corrupt and no longer in use.
    Corrupt(String),
}

/// Why a group's replica was marked for a rebuild since startup.
#[derive(Debug, Clone, Copy)]
pub(super) enum RebuildCause {
    /// A replica was erased because of corruption, which may still be on disk.
    Corrupt,
    /// The replica will be erased because it differs from the others. Its files are intact.
    Diverged,
}

/// Opens every group that has anything on disk, except the `unprepared` children of splits, which it leaves untouched.
pub(super) async fn reopen(inner: &Arc<Inner>, unprepared: &BTreeSet<GroupId>) -> Result<(), Error> {
    let mut with_log = inner
        .stores
        .raftdb
        .groups()
        .map_err(Error::storage("list the logs", GroupId::CONTROL))?;
    let statedb = inner.stores.statedb.clone();
    let with_state = blocking(move || statedb.groups()).await;
    let with_state = with_state
        .map_err(|panic| Error::Stopped {
            group: GroupId::CONTROL,
            reason: panic.to_string(),
        })?
        .map_err(Error::storage("list the states", GroupId::CONTROL))?;
    let directory = inner.stores.snapshot_dir.clone();
    let known = with_log.clone();
    let swept = blocking(move || sweep_snapshots(&directory, &known)).await;
    swept.map_err(|panic| Error::Stopped {
        group: GroupId::CONTROL,
        reason: panic.to_string(),
    })??;
    for group in with_state
        .into_iter()
        .filter(|group| with_log.binary_search(group).is_err() && !unprepared.contains(group))
    {
        tracing::warn!(%group, "removing leftover state of an erased group");
        erase_state(inner, group).await?;
    }
    with_log.retain(|group| !unprepared.contains(group));
    futures::stream::iter(with_log)
        .map(|group| async move { (group, Replica::open(inner, group).await) })
        .buffer_unordered(inner.config.open_parallel)
        .map(Ok)
        .try_for_each(|(group, opened)| async move {
            put(inner, group, opened);
            Ok(())
        })
        .await
}

/// Removes the snapshots of groups that have no log here, left over from interrupted transfers and erasures.
fn sweep_snapshots(directory: &Path, with_log: &[GroupId]) -> Result<(), Error> {
    let known: BTreeSet<PathBuf> = with_log
        .iter()
        .map(|group| SnapshotStore::directory(directory, *group))
        .collect();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(Error::file("list directory", directory))?,
    };
    for entry in entries {
        let path = entry.map_err(Error::file("list directory", directory))?.path();
        if !known.contains(&path) {
            tracing::warn!(path = %path.display(), "removing snapshots of a group that is not hosted here");
            fs::remove_dir_all(&path).map_err(Error::file("remove directory", &path))?;
        }
    }
    Ok(())
}

/// Records the opened replica, or the reason why it could not be opened.
pub(super) fn put(inner: &Inner, group: GroupId, opened: Result<Arc<Replica>, Error>) {
    let slot = match opened {
        Ok(replica) => Slot::Running(replica),
        Err(error) => {
            inner.metrics.faults.inc();
            let reason = chain(&error);
            tracing::error!(%group, fault = reason, "this group cannot be opened on this node");
            match error {
                Error::Corrupt { reason, .. } => Slot::Corrupt(reason),
                _ => Slot::Failed(reason),
            }
        }
    };
    inner.slots.write().insert(group, slot);
}

/// The replica of a group; opens it if necessary.
pub(super) async fn open(inner: &Arc<Inner>, group: GroupId) -> Result<Arc<Replica>, Error> {
    let _guard = inner.lifecycle_lock.lock().await;
    match inner.hosted(group) {
        Err(Error::NotHosted { .. }) => {}
        hosted => return hosted,
    }
    put(inner, group, Replica::open(inner, group).await);
    inner.hosted(group)
}

/// See [`super::Host::admit_group`].
pub(super) async fn admit(inner: &Arc<Inner>, group: GroupId, probation: Probation) -> Result<(), Error> {
    {
        let _guard = inner.lifecycle_lock.lock().await;
        let log = inner.stores.raftdb.group(group);
        if matches!(inner.hosted(group), Err(Error::NotHosted { .. })) {
            // The probation is saved before the replica is opened, so that the replica never runs without it.
            save_probation(&log, probation).await?;
        }
    }
    open(inner, group).await?.admit(probation).await
}

/// See [`super::Host::bootstrap_group`].
pub(super) async fn bootstrap(inner: &Arc<Inner>, group: GroupId, members: Vec<Peer>) -> Result<(), Error> {
    let replica = open(inner, group).await?;
    let members: BTreeMap<u64, Address> = members
        .into_iter()
        .map(|peer| (peer.node.get(), peer.into()))
        .collect();
    match replica.raft.initialize(members).await {
        // The group already has members, for instance from an earlier call.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(RaftError::APIError(InitializeError::NotInMembers(error))) => Err(Error::Rejected {
            group,
            reason: error.to_string(),
        }),
        Err(RaftError::Fatal(fatal)) => Err(Error::Stopped {
            group,
            reason: chain(&fatal),
        }),
    }
}

/// See [`super::Host::bootstrap_prepared_group`].
pub(super) async fn bootstrap_prepared(
    inner: &Arc<Inner>,
    group: GroupId,
    members: Vec<Peer>,
) -> Result<(), Error> {
    let replica = inner.hosted(group)?;
    if !replica.is_prepared() {
        return Ok(());
    }
    // Order matters: after a crash in between, the group is still prepared, and the repeated call finds that it has members.
    bootstrap(inner, group, members).await?;
    replica.end_probation().await
}

/// See [`super::Host::close_group`].
pub(super) async fn close(inner: &Arc<Inner>, group: GroupId, wipe: Wipe) -> Result<(), Error> {
    let _guard = inner.lifecycle_lock.lock().await;
    let slot = inner.slots.write().remove(&group);
    match (&slot, wipe) {
        (None, Wipe::Keep) => return Err(Error::NotHosted { group }),
        (Some(Slot::Running(replica)), _) => replica.stop().await,
        (Some(Slot::Failed(_) | Slot::Corrupt(_)), _) | (None, Wipe::Erase) => {}
    }
    inner.pinned.remove_group(group);
    inner.stops.clear(group);
    match wipe {
        Wipe::Keep => Ok(()),
        Wipe::Erase => {
            let was_running = matches!(slot, Some(Slot::Running(_)));
            let corruption = slot.and_then(|slot| slot.status(group).corruption);
            if corruption.is_some() {
                // Corrupt bytes stay on disk until the rewrite. Request it first, so that nothing compacts the erased group's
                // files before then.
                let Stores { raftdb, statedb, .. } = &inner.stores;
                let requested = raftdb
                    .rewrite_at_next_start()
                    .and_then(|()| statedb.rewrite_at_next_start());
                requested.map_err(Error::storage("request a rewrite", group))?;
            }
            // Only this replica can show that the node may start its children. A damaged one must be erased regardless.
            if let Err(error) = split::open_children(inner, group).await {
                if was_running && corruption.is_none() {
                    put(inner, group, Replica::open(inner, group).await);
                    return Err(error);
                }
                tracing::warn!(%group, reason = chain(&error), "failed to start the children of this group");
            }
            erase(inner, group).await?;
            if let Some(corruption) = corruption {
                record_corruption(inner, group, &corruption);
            }
            Ok(())
        }
    }
}

/// Stops the stores if the previous replica was also corrupt. A read may touch a block before learning that it is entirely
/// deleted, so every later replica could hit its predecessor's corruption.
fn record_corruption(inner: &Inner, group: GroupId, corruption: &str) {
    let mut history = lock_rebuild_history(inner);
    match history.remove(&group) {
        None => drop(history.insert(group, RebuildCause::Corrupt)),
        Some(RebuildCause::Corrupt) => inner.stores.statedb.stop_for_rewrite(corruption),
        Some(RebuildCause::Diverged) => {}
    }
}

/// See [`super::Host::mark_diverged`].
pub(super) fn mark_diverged(inner: &Inner, group: GroupId, reason: &str) {
    if let Some(replica) = inner.replica(group) {
        lock_rebuild_history(inner).insert(group, RebuildCause::Diverged);
        replica.mark_corrupt(reason);
    }
}

fn lock_rebuild_history(inner: &Inner) -> MutexGuard<'_, BTreeMap<GroupId, RebuildCause>> {
    inner.rebuild_history.lock()
}

/// Erases the data of a group that has no replica running here.
pub(super) async fn erase(inner: &Arc<Inner>, group: GroupId) -> Result<(), Error> {
    erase_log(inner, group).await?;
    erase_state(inner, group).await
}

async fn erase_log(inner: &Inner, group: GroupId) -> Result<(), Error> {
    let (done, dropped) = oneshot::channel();
    inner
        .stores
        .raftdb
        .drop_group(group, Box::new(move |outcome| drop(done.send(outcome))));
    match dropped.await {
        Ok(outcome) => outcome.map_err(Error::storage("erase the log", group)),
        Err(_) => Err(Error::Stopped {
            group,
            reason: "the log committer has stopped".to_owned(),
        }),
    }
}

async fn erase_state(inner: &Arc<Inner>, group: GroupId) -> Result<(), Error> {
    let state = inner.stores.statedb.group(group);
    let snapshots = SnapshotStore::directory(&inner.stores.snapshot_dir, group);
    let erased = blocking(move || {
        state.clear().map_err(Error::storage("erase the state", group))?;
        match fs::remove_dir_all(&snapshots) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::file("remove directory", &snapshots)(error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    });
    erased.await.map_err(|panic| Error::Stopped {
        group,
        reason: panic.to_string(),
    })?
}

/// Filters and maps the replicas, in group order.
pub(super) fn select<T>(inner: &Inner, pick: impl Fn(GroupId, &Slot) -> Option<T>) -> Vec<T> {
    let slots = inner.slots.read();
    slots
        .iter()
        .filter_map(|(group, slot)| pick(*group, slot))
        .collect()
}

/// See [`super::Host::group`].
pub(super) fn status(inner: &Inner, group: GroupId) -> Option<GroupStatus> {
    let slots = inner.slots.read();
    slots.get(&group).map(|slot| slot.status(group))
}

/// See [`super::Host::shutdown`].
pub(super) async fn shutdown(inner: &Arc<Inner>) {
    let _guard = inner.lifecycle_lock.lock().await;
    inner.closing.send_replace(true);
    let slots = std::mem::take(&mut *inner.slots.write());
    let stops = slots.into_values().map(|slot| async move {
        match slot {
            Slot::Running(replica) => replica.stop().await,
            Slot::Failed(_) | Slot::Corrupt(_) => {}
        }
    });
    futures::future::join_all(stops).await;
    inner.transport.close();
}

impl Slot {
    pub(super) fn leads(&self) -> bool {
        matches!(self, Self::Running(replica) if replica.leads())
    }

    pub(super) fn is_corrupt(&self) -> bool {
        match self {
            Self::Running(replica) => replica.is_corrupt(),
            Self::Failed(_) => false,
            Self::Corrupt(_) => true,
        }
    }

    pub(super) fn status(&self, group: GroupId) -> GroupStatus {
        match self {
            Self::Running(replica) => replica.status(),
            Self::Failed(reason) => stopped(group, reason),
            Self::Corrupt(reason) => GroupStatus {
                corruption: Some(reason.clone()),
                ..stopped(group, reason)
            },
        }
    }
}

/// The status of a stopped replica.
fn stopped(group: GroupId, reason: &str) -> GroupStatus {
    GroupStatus {
        group,
        role: Role::Stopped,
        term: 0,
        leader: None,
        voters: Vec::new(),
        joint: false,
        members_index: None,
        learners: Vec::new(),
        last_log_index: None,
        committed_index: None,
        applied_index: None,
        snapshot_index: None,
        fault: Some(reason.to_owned()),
        corruption: None,
        replication: Vec::new(),
    }
}
