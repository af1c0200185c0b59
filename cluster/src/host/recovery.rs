//! Restarts a lost group with this node as its only member (`docs/internals/design/recovery.md`).
//!
//! Invariant: the vote, the state and the log are written in this order. After a crash, the replica either still has its former
//! members, or is the only one.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use covey_state::topology::split::{Cut, SlotTable};
use covey_state::{GroupId, NodeId};
use covey_storage::SnapshotManifest;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::storage::RaftLogStorage as _;
use tokio::time::Instant;

use super::split::{on_state, open_children, stopped};
use super::{Host, Inner, Wipe, groups};
use crate::blocking::blocking;
use crate::codec;
use crate::error::Error;
use crate::identity::Peer;
use crate::recovery::fence::Lease;
use crate::recovery::restore::{self, Restart};
use crate::recovery::salvage;
use crate::recovery::survey::ReplicaSurvey;
use crate::replica::Replica;
use crate::stores::corruption::CorruptionTracker;
use crate::stores::log_store::LogStore;
use crate::stores::split_watch::SplitWatch;

/// Where the state of a recovered group comes from.
#[derive(Debug, Clone)]
pub enum RecoverySource {
    /// The replica on this node.
    Replica {
        /// The published splits, which the replica may have missed.
        slots: SlotTable,
        /// The lost groups without any replica. A missed split recovers such a child too.
        orphans: BTreeSet<GroupId>,
    },
    /// A snapshot in this directory, which replaces the replica on this node.
    Snapshot(SnapshotManifest, PathBuf),
}

impl Host {
    /// Permanently stops all communication with these nodes. The application repeats this after each start.
    pub fn fence(&self, nodes: &BTreeSet<NodeId>) {
        self.inner.transport.fence(nodes);
    }

    /// Whether [`Self::fence`] has named a peer.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        self.inner.transport.fence.contains(node)
    }

    /// From the first call on, this node acknowledges proposals and serves linearizable or bounded reads only before `until`. Later
    /// ones wait for the next call, and other reads have an unknown staleness. Renew the lease after asking the peers, from the time
    /// of asking.
    pub fn renew_lease(&self, until: Instant) {
        self.inner.transport.fence.renew(until);
    }

    /// Rejects all further proposals and reads on this node, because a peer has fenced it.
    pub fn revoke_lease(&self) {
        self.inner.transport.fence.revoke();
    }

    /// Whether a peer has fenced this node. It does not read the clock, unlike [`Self::lease`].
    pub fn is_lease_revoked(&self) -> bool {
        self.inner.transport.fence.is_revoked()
    }

    /// The state of this node's membership lease.
    pub fn lease(&self) -> Lease {
        self.inner.transport.fence.lease()
    }

    /// Waits while the lease is expired, at most until `deadline`.
    pub fn await_lease(&self, deadline: Instant) -> BoxFuture<'_, Lease> {
        Box::pin(self.inner.transport.fence.await_renewal(deadline))
    }

    /// Describes the replica of a group; `None` if none is running here.
    pub fn survey(&self, group: GroupId) -> Option<ReplicaSurvey> {
        let replica = self.inner.hosted(group).ok()?;
        let bounds = replica.log().bounds().ok()?;
        let last = match (&bounds.last, &bounds.purged) {
            (Some(entry), _) => Some(codec::load_entry(&entry.bytes).ok()?.log_id),
            (None, purged) => purged.as_ref().map(codec::load_log_id).transpose().ok()?,
        };
        let applied = replica.applied_index();
        let watch = replica.metrics();
        let staleness = replica.freshness.staleness(applied);
        let metrics = watch.borrow_watched();
        let voters = metrics.membership_config.membership().get_joint_config().iter();
        Some(ReplicaSurvey {
            last: last
                .max(metrics.last_applied)
                .map(|id| (id.leader_id.term, id.index)),
            term: metrics.current_term,
            applied,
            staleness: staleness.filter(|it| *it != Duration::MAX),
            voters: voters
                .map(|ids| ids.iter().copied().map(NodeId::new).collect())
                .collect(),
            is_intact: !replica.is_corrupt(),
            is_recovering: false,
        })
    }

    /// Makes `me` the only member of a group. The caller has checked that the group is lost.
    pub(crate) fn restart(
        &self,
        group: GroupId,
        me: Peer,
        restart: Restart,
        source: RecoverySource,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let inner = &self.inner;
            let wipe = match source {
                RecoverySource::Replica { .. } => Wipe::Keep,
                RecoverySource::Snapshot(..) => Wipe::Erase,
            };
            groups::close(inner, group, wipe).await?;
            let _guard = inner.lifecycle_lock.lock().await;
            match source {
                RecoverySource::Replica { slots, orphans } => {
                    let restarted = restart_replica(inner, group, (&me, restart), &slots, &orphans).await;
                    groups::put(inner, group, Replica::open(inner, group).await);
                    restarted?;
                }
                RecoverySource::Snapshot(manifest, directory) => {
                    let loaded = async {
                        on_state(inner, group, move |state| state.install(&manifest, &directory)).await?;
                        restart_state(inner, group, (&me, restart)).await
                    };
                    if let Err(error) = loaded.await {
                        groups::erase(inner, group).await?;
                        return Err(error);
                    }
                    groups::put(inner, group, Replica::open(inner, group).await);
                }
            }
            inner.hosted(group).map(drop)
        })
    }
}

async fn restart_replica(
    inner: &Arc<Inner>,
    group: GroupId,
    member: (&Peer, Restart),
    slots: &SlotTable,
    orphans: &BTreeSet<GroupId>,
) -> Result<(), Error> {
    // The log is written in order, so its last entries are durable after this.
    save_vote(inner, group, member).await?;
    let shared = Arc::clone(inner);
    let applied = blocking(move || {
        let raftdb = &shared.stores.raftdb;
        let statedb = &shared.stores.statedb;
        let changed = Arc::clone(&shared.shard_changes);
        let splits = SplitWatch::open(statedb.group(group), raftdb.group(group), changed);
        let splits = splits.map_err(Error::storage("claim the state", group))?;
        let commit = |batch, applied| splits.commit(batch, applied, true);
        salvage::catch_up_with((raftdb, statedb), group, &*shared.machine, &commit)
    });
    applied.await.map_err(|panic| stopped(group, &panic))??;
    open_children(inner, group).await?;
    // Parents come first.
    let mut family = vec![group];
    for member in slots.family(group) {
        if family.contains(&member) {
            let keeps = |cut: &Cut| orphans.contains(&cut.child) && inner.replica(cut.child).is_none();
            let cuts: Vec<(Cut, bool)> = slots
                .cuts_of(member)
                .iter()
                .map(|cut| (*cut, keeps(cut)))
                .collect();
            family.extend(
                on_state(inner, member, move |state| {
                    restore::apply_missed_cuts(state, &cuts)
                })
                .await?,
            );
        }
    }
    for child in family.split_off(1) {
        restart_state(inner, child, member).await?;
        groups::put(inner, child, Replica::open(inner, child).await);
    }
    restart_state(inner, group, member).await
}

/// Gives a state its new position and membership, and an empty log that continues there.
async fn restart_state(inner: &Inner, group: GroupId, (me, restart): (&Peer, Restart)) -> Result<(), Error> {
    let applied = on_state(inner, group, |state| state.applied()).await?;
    let (last, applied) = restart.position(codec::load_applied(applied.as_ref())?.0, me)?;
    let restart = Restart {
        term: last.leader_id.term,
        ..restart
    };
    let mut log = save_vote(inner, group, (me, restart)).await?;
    crash_point!("recover::voted");
    on_state(inner, group, move |state| {
        state.settle_through(last.index)?;
        state.batch().commit(applied)
    })
    .await?;
    crash_point!("recover::applied");
    // This flushes the state first.
    log.purge(last).await.map_err(|error| stopped(group, &error))
}

/// Votes for this node in the restart's term, unless it has voted in a later one.
async fn save_vote(
    inner: &Inner,
    group: GroupId,
    (me, restart): (&Peer, Restart),
) -> Result<LogStore, Error> {
    let log = inner.stores.raftdb.group(group);
    let stored = log.vote().map_err(Error::storage("read the vote", group))?;
    let stored = stored.as_ref().map(codec::load_vote).transpose()?;
    let vote = restore::own_vote(restart.term, me);
    let vote = stored
        .filter(|it| it.leader_id.term > restart.term)
        .unwrap_or(vote);
    let flush = inner.flush.clone();
    let append_bytes_max = inner.config.append_bytes_max;
    let mut store = LogStore::new(log, flush, CorruptionTracker::default(), append_bytes_max);
    store
        .save_vote(&vote)
        .await
        .map_err(|error| stopped(group, &error))?;
    Ok(store)
}
