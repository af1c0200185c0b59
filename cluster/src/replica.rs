//! This node's replica of one group: the running consensus, and its status.

mod idle;
mod log;
mod stores;
mod votes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use covey_state::{GroupId, NodeId};
use covey_storage::GroupLog;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::confirmation::freshness::{Freshness, MetricsWatch};
use crate::confirmation::leadership::Leadership;
use crate::confirmation::quorum_acks::QuorumAcks;
use crate::confirmation::round::{RoundError, Rounds};
use crate::consensus::{Fatal, Raft, Request};
use crate::error::{Error, chain};
use crate::forward::Outcome;
use crate::host::Inner;
use crate::identity::Peer;
use crate::machine::Committed;
use crate::recovery::probation::Probation;
use crate::replication::admission::Busy;
use crate::replication::proposals::Proposals;
use crate::replication::quiescence::Quiescence;
use crate::snapshot::SnapshotStore;
use crate::status::GroupStatus;
use crate::stores::corruption::CorruptionTracker;
use crate::stores::log_store::LogStore;
use crate::transport::NetworkFactory;
use stores::{check_no_gap, open_state};
use votes::{is_sole_voter, newest_membership};

pub(crate) use votes::save_probation;

/// A running replica.
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) raft: Raft,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) freshness: Arc<Freshness>,
    pub(crate) quiescence: Arc<Quiescence>,
    acks: Arc<QuorumAcks>,
    /// Whether the library's timer is running.
    ticks: AtomicBool,
    /// Whether reads rely on the library's lease, which only regular heartbeats renew.
    lease_reads: bool,
    /// Confirmations of this node's leadership.
    confirmations: Arc<Rounds<Outcome<u64>>>,
    leadership: Leadership,
    /// The index that readers at other members wait for.
    awaited: Arc<watch::Sender<u64>>,
    /// Gets the index for reads on this node from the leader, on whichever node that is.
    pub(crate) read_indexes: Arc<Rounds<Result<u64, Error>>>,
    /// Before this time it neither votes nor campaigns; see [`Replica::may_vote`].
    votes_from: Instant,
    /// Its probation, if it was opened with one.
    probation: Mutex<Option<Probation>>,
    /// Whether it may campaign when its leader is silent.
    campaigns: AtomicBool,
    proposals: Semaphore,
    proposals_max: usize,
    /// Proposals on their way into the log.
    rounds: Arc<Proposals>,
    reads_max: usize,
    retry_after: Duration,
    /// Its log, which also tells how far the disk is behind.
    log: GroupLog,
    /// Log size at which proposals are rejected.
    log_bytes_max: u64,
    /// A member that lacks this entry gets a snapshot instead of entries.
    cut_off: Arc<AtomicU64>,
    metrics: MetricsWatch,
    applied: watch::Receiver<u64>,
    /// The index of the state's membership, if this node is a member in it.
    member_at: watch::Receiver<Option<u64>>,
    /// Set once the replica is stopped deliberately or its fault has been reported.
    stop_reported: AtomicBool,
    /// Whether its store was found corrupt.
    corruption: CorruptionTracker,
}

impl Replica {
    /// Opens this node's replica of a group, which may still be empty, and starts it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when its store is corrupt, others when it is temporarily unreadable.
    pub(crate) fn open(inner: &Inner, group: GroupId) -> BoxFuture<'_, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            let corruption = CorruptionTracker::default();
            let opened = Self::open_stores(inner, group, &corruption).await;
            opened.map_err(|error| match corruption.reason() {
                Some(reason) => Error::Corrupt {
                    group,
                    reason: reason.to_owned(),
                },
                None => error,
            })
        })
    }

    async fn open_stores(
        inner: &Inner,
        group: GroupId,
        corruption: &CorruptionTracker,
    ) -> Result<Arc<Self>, Error> {
        let stores = &inner.stores;
        let (snapshots, machine) = open_state(inner, group, corruption).await?;
        let applied = machine.applied();
        let member_at = machine.member_at();
        let log = stores.raftdb.group(group);
        // A state that was lost as a whole is restored from the snapshot, if there is one.
        let saved = snapshots.saved().and_then(|saved| saved.meta.last_log_id);
        check_no_gap(&log, machine.last_applied().max(saved), corruption)?;
        let flush = inner.flush.clone();
        let append_bytes_max = inner.config.append_bytes_max;
        let log_store = LogStore::new(log.clone(), flush, corruption.clone(), append_bytes_max);
        let network = NetworkFactory::new(Arc::clone(&inner.transport), group);
        let shared = network.clone();
        let consensus = Arc::clone(&inner.consensus);
        let raft = Raft::new(inner.identity.node.get(), consensus, network, log_store, machine)
            .await
            .map_err(|fatal| stopped(group, &fatal))?;
        let probation = log
            .probation()
            .map_err(Error::storage("read the probation", group))?;
        let probation = probation.map(|stored| Probation::load(&stored)).transpose()?;
        let metrics = raft.metrics();
        let trusted = probation.is_none_or(|probation| !probation.is_active(newest_membership(&metrics)));
        let may_vote = Instant::now() >= inner.votes_from || is_sole_voter(&raft, group).await?;
        let campaigns = trusted && may_vote;
        raft.runtime_config().elect(campaigns);
        shared.freshness.watch(metrics.clone());
        let config = &inner.config;
        Ok(Arc::new(Self {
            group,
            rounds: Proposals::new(inner, log.clone(), raft.clone()),
            leadership: Leadership::new(raft.clone(), Arc::clone(&shared.acks), shared.confirming, config),
            raft,
            snapshots,
            freshness: shared.freshness,
            quiescence: shared.quiescence,
            acks: shared.acks,
            ticks: AtomicBool::new(true),
            lease_reads: config.lease_reads,
            confirmations: Rounds::new(config.reads_max),
            awaited: shared.awaited,
            votes_from: inner.votes_from,
            campaigns: AtomicBool::new(campaigns),
            probation: Mutex::new(probation),
            read_indexes: Rounds::new(config.reads_max),
            proposals: Semaphore::new(config.proposals_max),
            proposals_max: config.proposals_max,
            reads_max: config.reads_max,
            retry_after: config.retry_after,
            log,
            log_bytes_max: config.log_bytes_max,
            cut_off: shared.cut_off,
            metrics,
            applied,
            member_at,
            stop_reported: AtomicBool::new(false),
            corruption: corruption.clone(),
        }))
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let mut status = GroupStatus::from_metrics(self.group, &self.metrics.borrow_watched());
        status.corruption = self.corruption.reason().map(str::to_owned);
        status
    }

    /// Whether it is running as the leader.
    pub(crate) fn leads(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        metrics.running_state.is_ok() && metrics.state.is_leader()
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.corruption.reason().is_some()
    }

    /// Records that its store is corrupt.
    pub(crate) fn mark_corrupt(&self, reason: &str) {
        if self.corruption.record_reason(reason) {
            tracing::error!(group = %self.group, damage = reason, "the store of this group is corrupt on this node");
        }
    }

    pub(crate) fn metrics(&self) -> MetricsWatch {
        self.metrics.clone()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.clone()
    }

    /// Whether its state is at least as new as its admission to the group. Before that, the state is empty or long out of date.
    /// The membership of the state decides and not that of the log, which may be far ahead while the state is at an earlier admission.
    pub(crate) fn is_initialized(&self) -> bool {
        let member_at = *self.member_at.borrow();
        member_at.is_some() && !self.on_probation_at(member_at)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    /// The leader, as far as this replica knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let metrics = self.metrics.borrow_watched();
        if metrics.running_state.is_ok() {
            metrics.current_leader.map(NodeId::new)
        } else {
            None
        }
    }

    /// Time since the last message from `leader`, if this replica considers it the leader. Zero for a local leader, which the
    /// other members notify if it is deposed.
    pub(crate) fn since_leader_contact(&self, leader: NodeId) -> Option<Duration> {
        if self.leader() != Some(leader) {
            return None;
        }
        if self.metrics.borrow_watched().id == leader.get() {
            Some(Duration::ZERO)
        } else {
            self.freshness.since_last_contact(leader.get())
        }
    }

    /// Whether it is running and is a voter or a learner.
    pub(crate) fn is_member(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let mut members = metrics.membership_config.nodes();
        metrics.running_state.is_ok() && members.any(|(node, _)| *node == metrics.id)
    }

    /// Whether it is running, but its log does not name it as a member.
    pub(crate) fn is_non_member(&self) -> bool {
        let is_running = self.metrics.borrow_watched().running_state.is_ok();
        is_running && !self.is_member()
    }

    /// All members of the group.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        let metrics = self.metrics.borrow_watched();
        metrics
            .membership_config
            .nodes()
            .map(|(node, _)| NodeId::new(*node))
            .collect()
    }

    /// A member and its address.
    pub(crate) fn peer(&self, node: NodeId) -> Option<Peer> {
        let metrics = self.metrics.borrow_watched();
        let address = metrics.membership_config.get_node(&node.get());
        address.map(|address| address.to_peer(node.get()))
    }

    /// Triggers the leader's heartbeats. Skipped if the group is too busy to accept the request immediately, since its other
    /// messages serve the same purpose.
    pub(crate) fn send_heartbeats(&self) {
        let trigger = self.raft.trigger();
        // Never waits. Unconstrained, because otherwise an exhausted tokio budget would look like a busy group.
        let _ = tokio::task::unconstrained(trigger.heartbeat()).now_or_never();
    }

    /// The fault that stopped the replica, returned only once.
    pub(crate) fn take_unreported_fault(&self) -> Option<Error> {
        if self.stop_reported.load(Ordering::Relaxed) {
            return None;
        }
        let fault = self.fault()?;
        (!self.stop_reported.swap(true, Ordering::Relaxed)).then_some(fault)
    }

    /// The fault that stopped it.
    pub(crate) fn fault(&self) -> Option<Error> {
        let metrics = self.metrics.borrow_watched();
        metrics
            .running_state
            .as_ref()
            .err()
            .map(|fatal| stopped(self.group, fatal))
    }

    /// Proposes an entry, if this replica leads.
    pub(crate) async fn propose(&self, entry: Bytes) -> Outcome<Committed> {
        let Ok(_permit) = self.proposals.try_acquire() else {
            return self.busy("queue of proposals", self.proposals_max);
        };
        let backlog = self.log.backlog();
        if backlog.is_long() {
            return self.busy("queue of the log in bytes", backlog.limit_bytes);
        }
        // Normally the log is purged before it grows to this size, unless the state falls behind.
        if self.log.bytes() >= self.log_limit() {
            return self.busy(
                "log in bytes",
                usize::try_from(self.log_limit()).unwrap_or(usize::MAX),
            );
        }
        self.wake().await;
        self.rounds.propose(Request::Entry(entry)).await
    }

    /// Proposes a mark, if this replica leads.
    pub(crate) fn mark(&self) -> BoxFuture<'_, Outcome<Committed>> {
        Box::pin(async move {
            self.wake().await;
            self.rounds.propose(Request::Mark).await
        })
    }

    /// Confirms with a quorum that this replica leads, and returns the index that a read must wait for.
    pub(crate) async fn confirm(&self) -> Outcome<u64> {
        let leadership = self.leadership.clone();
        let round = move || {
            let leadership = leadership.clone();
            async move { leadership.confirm().await }
        };
        let outcome = match self.confirmations.join(round).await {
            Ok(outcome) => outcome,
            Err(RoundError::Full) => self.busy("queue of reads", self.reads_max),
            Err(RoundError::Lost) => Outcome::Unavailable("leadership confirmation was aborted".to_owned()),
        };
        // A read does not wake the group, unless later reads can use the lease or the leader may have to be replaced.
        if self.lease_reads || !matches!(outcome, Outcome::Done(_)) {
            self.quiescence.wake();
        }
        outcome
    }

    /// Like [`Self::confirm`], for a reader at another member. That member is soon notified that everything up to the index is
    /// committed.
    pub(crate) async fn confirm_to_follower(&self) -> Outcome<u64> {
        let confirmed = self.confirm().await;
        if let Outcome::Done(index) = confirmed {
            self.awaited.send_if_modified(|awaited| {
                let later = index > *awaited;
                *awaited = index.max(*awaited);
                later
            });
        }
        confirmed
    }

    fn busy<T>(&self, queue: &'static str, limit: usize) -> Outcome<T> {
        Outcome::Busy(Busy {
            queue: queue.into(),
            limit,
            retry_after: self.retry_after,
        })
    }

    /// Stops it. Its store may be opened again afterwards.
    pub(crate) async fn stop(&self) {
        self.stop_reported.store(true, Ordering::Relaxed);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = %self.group, %error, "a replica did not shut down cleanly");
        }
    }
}

/// The error for a replica stopped by a fault.
fn stopped(group: GroupId, fatal: &Fatal) -> Error {
    Error::Stopped {
        group,
        reason: chain(fatal),
    }
}
