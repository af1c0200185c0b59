//! The host: this node's replicas of all groups, and access to every group of the cluster.
//!
//! An `async fn` is compiled in each crate that polls it, with all the generic code that it calls. Infrequent operations therefore go
//! through a non-generic function that returns a boxed future, which keeps the Raft core in this crate. Proposals and reads do not.

mod compaction;
mod groups;
mod heartbeat;
mod idle_heartbeats;
mod inner;
mod proposal;
mod recovery;
mod skip;
mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::peer::v1::peer_service_server::PeerServiceServer;
use covey_state::{GroupId, NodeId};
use covey_storage::{RaftDb, StateDb};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Status};

use crate::config::HostConfig;
use crate::error::Error;
use crate::forward::call_leader;
use crate::identity::{Identity, Peer};
use crate::leader_term::LeaderTerm;
use crate::machine::{Committed, StateMachine};
use crate::members::{self, Change, ChangeCall};
use crate::read::{self, Consistency, ReadPoint};
use crate::recovery::probation::Probation;
use crate::service::PeerEndpoint;
use crate::status::GroupStatus;
use crate::stores::activity::ActivityCursor;
use crate::stores::log_check;
use crate::stores::retention;
use crate::transport::PeerChannel;
use crate::verify::{self, Verification};
pub use groups::Wipe;
pub(crate) use idle_heartbeats::respond as respond_to_idle_heartbeat;
pub(crate) use inner::Inner;
use proposal::Proposal;
pub use recovery::RecoverySource;
pub(crate) use skip::respond as respond_to_entry_survey;

/// The service that the peer port mounts.
pub type PeerServer = PeerServiceServer<PeerEndpoint>;

/// The stores of a host.
#[derive(Clone)]
pub struct Stores {
    /// The logs of all groups.
    pub raftdb: RaftDb,
    /// The state of all groups.
    pub statedb: StateDb,
    /// Root snapshot directory, with one subdirectory per group.
    pub snapshot_dir: PathBuf,
}

/// This node's replicas of all groups. Clones share it.
#[derive(Clone)]
pub struct Host {
    pub(crate) inner: Arc<Inner>,
}

covey_proto::thread_safe!(Host: inner);

impl Host {
    /// Opens every group that has anything on disk. A group that cannot be opened is stopped, and the rest keep running.
    ///
    /// # Errors
    /// When the configuration is invalid, or the stores as a whole cannot be read.
    pub fn start(
        config: HostConfig,
        identity: Identity,
        stores: Stores,
        machine: Arc<dyn StateMachine>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let inner = Arc::new(Inner::new(config, identity, stores, machine)?);
            // The heartbeats start first, so that groups that are opened early do not wait for the others.
            heartbeat::start(&inner);
            let unprepared = split::recover(&inner).await?;
            groups::reopen(&inner, &unprepared).await?;
            retention::start(&inner);
            log_check::start(&inner);
            split::start(&inner);
            Ok(Self { inner })
        })
    }

    /// Makes `members` the first voters of a new group; each of them must have the group open. Idempotent.
    ///
    /// # Errors
    /// When the group cannot be opened here, or this node is not among the members.
    pub fn bootstrap_group(&self, group: GroupId, members: Vec<Peer>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(groups::bootstrap(&self.inner, group, members))
    }

    /// Whether this node's replica of a group was opened with [`Probation::UNTIL_BOOTSTRAP`], which has not ended yet.
    pub fn is_prepared(&self, group: GroupId) -> bool {
        self.inner
            .replica(group)
            .is_some_and(|replica| replica.is_prepared())
    }

    /// Makes `members` the first voters of a locally prepared group, and otherwise does nothing. For callers that must first
    /// check whether this node may bootstrap the group: a prepared replica survives restarts and does not campaign.
    ///
    /// # Errors
    /// As [`Self::bootstrap_group`].
    pub fn bootstrap_prepared_group(
        &self,
        group: GroupId,
        members: Vec<Peer>,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(groups::bootstrap_prepared(&self.inner, group, members))
    }

    /// Opens this node's replica of a group. A new one is empty and waits to be added to its group.
    ///
    /// # Errors
    /// When the store fails.
    pub fn open_group(&self, group: GroupId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { groups::open(&self.inner, group).await.map(drop) })
    }

    /// Opens an empty replica on a node that may have been a member of the group before. It neither votes nor campaigns until
    /// `probation` ends: the log may hold old memberships in which it votes.
    ///
    /// # Errors
    /// When the store fails.
    pub fn admit_group(&self, group: GroupId, probation: Probation) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(groups::admit(&self.inner, group, probation))
    }

    /// Stops this node's replica of a group. Erase it only if this node is no longer a member.
    ///
    /// # Errors
    /// When the store fails; the replica is stopped regardless.
    pub fn close_group(&self, group: GroupId, wipe: Wipe) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(groups::close(&self.inner, group, wipe))
    }

    /// Marks the local replica as corrupt on behalf of a reader. The replica keeps running until it hits the corruption itself,
    /// because the group may need its vote; see [`GroupStatus::corruption`].
    pub fn mark_corrupt(&self, group: GroupId, reason: &str) {
        if let Some(replica) = self.inner.replica(group) {
            replica.mark_corrupt(reason);
        }
    }

    /// Marks a replica that differs from the others. Its files are intact, so it can be rebuilt repeatedly without a restart.
    pub fn mark_diverged(&self, group: GroupId, reason: &str) {
        groups::mark_diverged(&self.inner, group, reason);
    }

    /// Compares the replicas of a group on `nodes`, all at one position in the log, and reports to `progress`. It changes nothing.
    ///
    /// # Errors
    /// [`Error::Deadline`] when no leader commits the mark in time. If a single replica cannot be compared, the result says why.
    pub async fn verify(
        &self,
        group: GroupId,
        nodes: &[NodeId],
        deadline: impl Into<Instant> + Send,
        progress: impl Fn(verify::Progress) + Send + Sync,
    ) -> Result<Verification, Error> {
        let comparison = verify::Comparison {
            inner: &self.inner,
            group,
            deadline: deadline.into(),
            progress: &progress,
        };
        comparison.run(nodes).await
    }

    /// Every replica on this node, ordered by group.
    pub fn groups(&self) -> Vec<GroupStatus> {
        groups::select(&self.inner, |group, slot| Some(slot.status(group)))
    }

    /// The groups of [`Self::groups`], without the cost of their status.
    pub fn group_ids(&self) -> Vec<GroupId> {
        groups::select(&self.inner, |group, _| Some(group))
    }

    /// The groups that this node leads.
    pub fn led_groups(&self) -> Vec<GroupId> {
        groups::select(&self.inner, |group, slot| slot.leads().then_some(group))
    }

    /// The replicas whose store is corrupt.
    pub(crate) fn corrupt_groups(&self) -> Vec<GroupStatus> {
        groups::select(&self.inner, |group, slot| {
            slot.is_corrupt().then(|| slot.status(group))
        })
    }

    /// The groups whose state on this node has changed since `cursor`, which moves to the present.
    pub fn changed_since(&self, cursor: &mut ActivityCursor) -> Vec<GroupId> {
        self.inner.activity.since(cursor)
    }

    /// The replica of a group.
    pub fn group(&self, group: GroupId) -> Option<GroupStatus> {
        groups::status(&self.inner, group)
    }

    /// Whether the group has a running replica here that is a voter or a learner. Much cheaper than [`Self::group`].
    pub fn is_member(&self, group: GroupId) -> bool {
        self.inner
            .replica(group)
            .is_some_and(|replica| replica.is_member())
    }

    /// Whether the group has a running replica here that has not yet received its admission, or has been dismissed.
    pub fn is_non_member(&self, group: GroupId) -> bool {
        let replica = self.inner.replica(group);
        replica.is_some_and(|replica| replica.is_non_member())
    }

    /// Whether the group has a running replica here that leads it.
    pub fn leads(&self, group: GroupId) -> bool {
        self.inner.replica(group).is_some_and(|replica| replica.leads())
    }

    /// The node whose leadership of a group a quorum confirms. It needs no replica here, and does not wait for an election.
    pub fn find_leader(&self, group: GroupId, deadline: Instant) -> BoxFuture<'_, Option<NodeId>> {
        Box::pin(read::find_leader(&self.inner, group, deadline))
    }

    /// If the replica here leads the group, the time since a quorum last confirmed that.
    pub fn quorum_age(&self, group: GroupId) -> Option<Duration> {
        self.inner.replica(group)?.freshness.quorum_age()
    }

    /// The leader of a group, as far as the running replica here knows. Much cheaper than [`Self::group`].
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.inner.replica(group)?.leader()
    }

    /// Whether the replica here has recently relied on idle heartbeats; see [`HostConfig::quiesce_after`].
    pub fn is_quiescent(&self, group: GroupId) -> bool {
        let replica = self.inner.replica(group);
        replica.is_some_and(|replica| replica.quiescence.is_quiescent(Instant::now()))
    }

    /// Whether the replica here can serve a read with [`Consistency::Local`].
    pub fn is_initialized(&self, group: GroupId) -> bool {
        self.inner
            .hosted(group)
            .is_ok_and(|replica| replica.is_initialized())
    }

    /// Proposes an entry to the leader of its group, on whichever node that is, and waits until it is applied. The entry may be
    /// proposed more than once on the way, so it must carry a request id that the state machine recognises.
    ///
    /// # Errors
    /// [`Error::Deadline`] on timeout, in which case the entry may still be committed; [`Error::Overloaded`] when too many
    /// proposals wait here or at the leader, or its disk is behind; [`Error::TooLarge`] for an entry above the limit.
    pub async fn propose(
        &self,
        group: GroupId,
        entry: Bytes,
        deadline: impl Into<Instant> + Send,
    ) -> Result<Committed, Error> {
        self.propose_for(String::new(), group, entry, deadline).await
    }

    /// Like [`Self::propose`], with a request ID for the leader's log messages.
    ///
    /// # Errors
    /// Those of [`Self::propose`].
    pub async fn propose_for(
        &self,
        request: String,
        group: GroupId,
        entry: Bytes,
        deadline: impl Into<Instant> + Send,
    ) -> Result<Committed, Error> {
        let bytes = entry.len();
        let limit = self.inner.config.entry_bytes_max;
        if bytes > limit {
            return Err(Error::TooLarge { group, bytes, limit });
        }
        let _permit = self.inner.admission.admit(bytes)?;
        let proposal = Proposal {
            group,
            entry,
            request,
        };
        let fence = &self.inner.transport.fence;
        let deadline = deadline.into();
        fence.check(group, "write", deadline).await?;
        let committed = call_leader(&self.inner, group, &proposal, deadline).await?;
        // The process may have been paused since.
        fence.check(group, "write", deadline).await.map(|()| committed)
    }

    /// Waits until the replica on this node satisfies `consistency`. Take a view of the state afterwards, then call
    /// [`Self::is_read_valid`].
    ///
    /// # Errors
    /// [`Error::NotHosted`] when there is no replica here, [`Error::Stopped`] when this node is fenced, [`Error::Deadline`] on timeout.
    pub async fn read(
        &self,
        group: GroupId,
        consistency: Consistency,
        deadline: impl Into<Instant> + Send,
    ) -> Result<ReadPoint, Error> {
        read::read(&self.inner, group, consistency, deadline.into()).await
    }

    /// Whether the replica here has not been erased since the read at `point`. If so, a view that was taken before this call
    /// includes everything up to `point`; otherwise it may show the group as empty.
    pub fn is_read_valid(&self, point: &ReadPoint) -> bool {
        let replica = self.inner.replica(point.group);
        replica.is_some_and(|replica| replica.applied_index() >= point.index)
    }

    /// A watch of the index of the last entry applied here; 0 before the first.
    pub fn applied(&self, group: GroupId) -> Option<watch::Receiver<u64>> {
        self.inner.replica(group).map(|replica| replica.applied())
    }

    /// Adds a node as a learner, which does not vote; it must have the group open. Returns when the change is committed, which is
    /// before the node has caught up: see [`GroupStatus::replication`].
    ///
    /// # Errors
    /// [`Error::Rejected`] when the change is not possible, [`Error::Deadline`] on timeout.
    pub async fn add_learner(
        &self,
        group: GroupId,
        peer: Peer,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.inner.transport.add_peer_if_unknown(&peer);
        self.change(group, Change::AddLearner(peer), deadline.into())
            .await
    }

    /// Adds a learner that has opened the group with this probation, if this node still leads in the same term. A later leader
    /// must have the node open the group again: its log may hold memberships that this probation does not cover.
    ///
    /// # Errors
    /// [`Error::Rejected`] when this node is no longer the leader in that term.
    pub fn admit_learner(
        &self,
        group: GroupId,
        peer: Peer,
        probation: Probation,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.transport.add_peer_if_unknown(&peer);
            members::admit(&*self.inner.hosted(group)?, peer, probation.term).await
        })
    }

    /// The group under this node's leadership in this term, for changes that a later leader must not make.
    pub fn leader_term(&self, group: GroupId, term: u64) -> LeaderTerm {
        LeaderTerm::new(self.clone(), group, term)
    }

    /// Replaces the voters. New ones must be learners; the leader waits until they have nearly caught up. Retries across leaders
    /// until the deadline, so it may undo a decision made in the meantime; see [`LeaderTerm`].
    ///
    /// # Errors
    /// [`Error::Rejected`] when the change is not possible, [`Error::Deadline`] on timeout.
    pub async fn change_voters(
        &self,
        group: GroupId,
        voters: BTreeSet<NodeId>,
        retain_as_learners: bool,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.change(
            group,
            Change::ReplaceVoters {
                voters,
                retain_as_learners,
            },
            deadline.into(),
        )
        .await
    }

    /// Removes a node that does not vote.
    ///
    /// # Errors
    /// [`Error::Rejected`] when it votes, [`Error::Deadline`] on timeout.
    pub async fn remove_learner(
        &self,
        group: GroupId,
        node: NodeId,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.change(group, Change::RemoveLearner(node), deadline.into())
            .await
    }

    /// Hands leadership to a voter and returns when that voter leads.
    ///
    /// # Errors
    /// [`Error::Rejected`] when it is not a voter, [`Error::Deadline`] on timeout.
    pub async fn transfer_leader(
        &self,
        group: GroupId,
        to: NodeId,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.change(group, Change::TransferLeader(to), deadline.into())
            .await
    }

    /// Records the addresses of a peer; if they changed, the connections are replaced.
    ///
    /// # Errors
    /// [`Error::Address`] when the address cannot be parsed.
    pub fn upsert_peer(&self, peer: Peer) -> Result<(), Error> {
        self.inner.transport.upsert_peer(peer)
    }

    /// Sets each node's certificate name. A node that presents another's certificate is rejected, as client or server.
    pub fn set_certificate_names(&self, names: BTreeMap<NodeId, String>) {
        self.inner.transport.certificates.replace(names);
    }

    /// The peers whose address is known.
    pub fn peers(&self) -> Vec<NodeId> {
        self.inner.transport.peers()
    }

    /// A connection to a peer for the application's own calls; it is opened on first use.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] when no address is known.
    pub fn channel(&self, node: NodeId) -> Result<PeerChannel, Error> {
        self.inner.transport.channel(node)
    }

    /// A separate connection for files, so that no other call waits behind them.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] when no address is known.
    pub fn transfer_channel(&self, node: NodeId) -> Result<PeerChannel, Error> {
        self.inner.transport.transfer_channel(node)
    }

    /// The node that made a call on a [`PeerChannel`], according to the call's metadata; `None` if that names no node.
    ///
    /// # Errors
    /// The status to return if the call is for another node, or the caller's identity is wrong or stale.
    pub fn caller_of<T>(&self, request: &Request<T>) -> Result<Option<NodeId>, Status> {
        self.inner.gate.admit_if_named(request)
    }

    /// The identity of this node.
    pub fn identity(&self) -> Identity {
        self.inner.identity
    }

    /// Updates the group gauges. Call this before reading the registry.
    pub fn observe(&self) {
        self.inner.metrics.observe(&self.groups());
    }

    /// The service for the peer port.
    pub fn peer_service(&self) -> PeerServer {
        let bytes_max = self.inner.config.message_bytes_max;
        PeerServer::new(PeerEndpoint::new(Arc::clone(&self.inner)))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max)
    }

    /// Stops every replica and ends every stream.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            groups::shutdown(&self.inner).await;
        })
    }

    fn change(&self, group: GroupId, change: Change, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let call = ChangeCall {
                group,
                change,
                promote_lag_max: self.inner.config.promote_lag_max,
            };
            call_leader(&self.inner, group, &call, deadline).await
        })
    }
}
