//! The client for the Raft groups. A node proposes all durable writes and reads all replicated state through it.
//!
//! Invariant: a request keeps its id in all attempts, so retrying it is safe.

mod batch;
mod combining;
mod confirmations;
mod empty_scans;
mod fallback;
mod homes;
mod job_quota;
mod led_groups;
mod monitor;
mod nearest;
mod pages;
mod quorum;
mod read;
mod remote;
mod routing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use covey_cluster::{Consistency, Host, ReadPoint};
use covey_state::command::Stores;
use covey_state::machine::output::{CommandOutput, decode_outcome};
use covey_state::registry::Artifact;
use covey_state::{ClusterVersion, Command, GroupId, NodeId, Position, Request, RequestId, Timestamp, slot};
use covey_storage::{GroupView, StateDb};
use futures::future::{BoxFuture, FutureExt as _, try_join_all};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

pub use batch::BATCH_GROUPS_MAX;
pub use led_groups::LedGroups;
pub use monitor::QuorumMonitor;
pub use quorum::{Degraded, STALE_AFTER};
pub use read::{collect, same_kind, same_named};
pub use remote::{
    PAGE_RECORDS_MAX, consistency_of, decode, decode_record, encode, encode_record, wire_consistency,
};
pub use routing::{GroupWalk, last_cut};

use crate::artifacts::Artifacts;
use crate::caller::Caller;
use crate::clock::Clock;
use crate::control::ControlWatch;
use crate::disk::Disks;
use crate::error::Failure;
use crate::metrics::{Metrics, WorkCounters};
use crate::peers::Peers;

/// The response to an applied command, and its position in the log of the group.
#[derive(Debug, Clone, PartialEq)]
pub struct AppliedCommand {
    /// The state machine's response.
    pub response: CommandOutput,
    /// The position of the command's log entry. A repeated command has its own, later entry.
    pub position: Position,
}

/// The client. Clones share all state.
#[derive(Clone)]
pub struct GroupClient {
    parts: Arc<Parts>,
    /// For each group the number of reads from the replica on this node.
    reads: Arc<[AtomicU64]>,
    empty_scans: empty_scans::EmptyScans,
    open_entries: combining::OpenEntries,
    quorum: Arc<quorum::Quorum>,
    /// Held while a request publishes a split.
    publishing: Arc<Semaphore>,
}

covey_proto::thread_safe!(GroupClient: parts, reads, empty_scans, open_entries, quorum, publishing);

/// The client's dependencies.
pub struct Parts {
    pub node: NodeId,
    /// The number of data groups of the namespace `default`.
    pub groups: u64,
    /// The Raft groups with a replica on this node.
    pub host: Host,
    /// The state of these groups.
    pub statedb: StateDb,
    /// This node's copy of the control group's state, which has the placement of all groups.
    pub control: ControlWatch,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// The clock that provides the time of each request.
    pub clock: Clock,
    /// The free disk space of the nodes.
    pub disks: Disks,
    /// The files that commands reference.
    pub artifacts: Artifacts,
    pub metrics: Arc<Metrics>,
}

impl GroupClient {
    /// A client for a running host.
    pub fn new(parts: Parts) -> Self {
        let counters = usize::from(slot::SLOTS) + 1;
        Self {
            parts: Arc::new(parts),
            reads: (0..counters).map(|_| AtomicU64::new(0)).collect(),
            empty_scans: empty_scans::EmptyScans::default(),
            open_entries: combining::OpenEntries::default(),
            quorum: Arc::new(quorum::Quorum::new()),
            publishing: Arc::new(Semaphore::new(1)),
        }
    }

    pub fn node(&self) -> NodeId {
        self.parts.node
    }

    /// The number by which log positions name this cluster.
    pub fn cluster_tag(&self) -> u64 {
        self.parts.host.identity().cluster.as_u64_pair().1
    }

    /// The Raft groups with a replica on this node.
    pub fn host(&self) -> &Host {
        &self.parts.host
    }

    /// The state of the groups with a replica on this node.
    pub fn statedb(&self) -> &StateDb {
        &self.parts.statedb
    }

    /// Proposes a command to a group and waits for the response. If the state machine rejects the command, the result is
    /// [`Failure::Rejected`].
    ///
    /// The host finds the leader and retries with the same id until the caller's deadline. If this node's clock is untrusted,
    /// nothing is sent, and the result is [`Failure::Clock`]; if too many disks are full, it is [`Failure::DiskFull`].
    ///
    /// A command is proposed only after a majority of the group's voters stores the files that it references.
    pub async fn propose(
        &self,
        caller: &Caller,
        group: GroupId,
        id: RequestId,
        command: Command,
    ) -> Result<AppliedCommand, Failure> {
        let mut request = self.request(caller, id, command);
        self.submit(caller, group, &mut request).await
    }

    /// The request for [`Self::submit`], which sets its timestamp and version.
    pub fn request(&self, caller: &Caller, id: RequestId, command: Command) -> Request {
        Request {
            id,
            at: Timestamp::MIN,
            by: caller.by.to_string(),
            version: ClusterVersion::V1,
            origin: caller.origin(&command, &self.parts.control.current()),
            command,
        }
    }

    /// Like [`Self::propose`], for a caller that may need the command again.
    pub fn submit<'a>(
        &'a self,
        caller: &'a Caller,
        group: GroupId,
        request: &'a mut Request,
    ) -> BoxFuture<'a, Result<AppliedCommand, Failure>> {
        Box::pin(async move {
            if group != GroupId::CONTROL && matches!(request.command.stores(), Stores::Object { .. }) {
                self.check_creation(caller, group, &request.command)
                    .boxed()
                    .await?;
            }
            request.at = self.parts.clock.stamp().await?;
            // Peers report their disk usage along with their clocks.
            if let Err(full) = self.parts.disks.admit(&request.command, || self.members(group))
                && !self.parts.control.current().is_cleared_by(&request.command)
            {
                return Err(full.into());
            }
            let files = request.command.stores().files();
            if !files.is_empty() {
                self.replicate_files(caller, group, &files).boxed().await?;
                // Backups cut the log by these timestamps, so the entry must not predate a long copy.
                request.at = self.parts.clock.stamp().await?;
            }
            request.version = self.version_for(&request.command);
            request.check_version()?;
            request.replace_newer_objects();
            let entry = Bytes::from(request.encode());
            let id = format!("{:032x}", caller.request_id);
            let leader = self.leader(group);
            if leader.is_none() {
                caller.record_possible_outage();
            }
            let _trace_guard = caller.trace.as_ref().map(|trace| trace.commit(group, leader));
            let counted = self.work_of(caller).map(WorkCounters::begin_commit);
            let committed = self
                .parts
                .host
                .propose_for(id, group, entry, caller.deadline)
                .await?;
            if let Some(counted) = counted {
                counted.finish();
            }
            decode_applied(group, &committed)
                .map_err(|failure| caller.note_failure(failure, request.origin.as_ref()))
        })
    }

    fn work_of(&self, caller: &Caller) -> Option<&WorkCounters> {
        Some(self.parts.metrics.maintenance.of(caller.maintenance()?))
    }

    /// Counts records that a maintenance operation has read.
    pub fn count_scanned(&self, caller: &Caller, records: usize) {
        if let Some(work) = self.work_of(caller) {
            work.add_scanned(records as u64);
        }
    }

    /// Copies files to a majority of the group's voters, and repeats that if the voters changed meanwhile.
    async fn replicate_files(
        &self,
        caller: &Caller,
        group: GroupId,
        files: &[&Artifact],
    ) -> Result<(), Failure> {
        let artifacts = self.parts.artifacts.in_group(group);
        loop {
            let voters = self.members(group);
            let copied = timeout_at(caller.deadline, artifacts.replicate_to(&voters, files)).await;
            let what = format!("copying artifacts to group {group}");
            let copied = copied.map_err(|_| Failure::DeadlineExceeded { what })?;
            if self.members(group) == voters {
                return copied;
            }
        }
    }

    /// The cluster version for an entry with this command: the agreed one, according to this node's copy of the control group's
    /// state.
    fn version_for(&self, command: &Command) -> ClusterVersion {
        // These two commands set the agreed version themselves.
        if matches!(command, Command::InitCluster { .. } | Command::RaiseVersion) {
            ClusterVersion::CURRENT
        } else {
            self.parts.control.current().version()
        }
    }

    /// Sends a command with the next free part number of the caller's request id.
    pub async fn propose_unique(
        &self,
        caller: &Caller,
        group: GroupId,
        command: Command,
    ) -> Result<AppliedCommand, Failure> {
        self.propose(caller, group, caller.next_request_id(), command)
            .await
    }

    /// Waits until the replica on this node provides the consistency, and returns a consistent view of it.
    pub async fn view(
        &self,
        group: GroupId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<(GroupView, ReadPoint), Failure> {
        let point = self.parts.host.read(group, consistency, deadline).await?;
        self.count_read(group);
        let view = self.parts.statedb.group(group).read();
        self.check_replica_exists(&point)?;
        Ok((view, self.bound_staleness(point)))
    }

    /// Like [`Self::view`], for another node. A replica that is still joining its group fails at once, so that the node tries the next.
    pub async fn view_for_peer(
        &self,
        group: GroupId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<(GroupView, ReadPoint), Failure> {
        if self.parts.host.is_non_member(group) {
            return Err(Failure::unavailable(format!("the replica of group {group}")));
        }
        self.view(group, consistency, deadline).await
    }

    /// Checks that the replica was not deleted after its read point was determined; the view would then be empty.
    fn check_replica_exists(&self, point: &ReadPoint) -> Result<(), Failure> {
        if self.parts.host.is_read_valid(point) {
            Ok(())
        } else {
            Err(Failure::unavailable(format!(
                "the replica of group {}",
                point.group
            )))
        }
    }

    /// Returns views of several groups, all from a single snapshot, taken after every group has reached its consistency.
    pub async fn views(
        &self,
        requests: Vec<(GroupId, Consistency)>,
        deadline: Instant,
    ) -> Result<BTreeMap<GroupId, (GroupView, ReadPoint)>, Failure> {
        let waits = requests.into_iter().map(async |(group, consistency)| {
            let point = self.parts.host.read(group, consistency, deadline).await?;
            self.count_read(group);
            Ok::<_, Failure>((group, self.bound_staleness(point)))
        });
        let points = try_join_all(waits).await?;
        let snapshot = self.parts.statedb.snapshot();
        for (_, point) in &points {
            self.check_replica_exists(point)?;
        }
        let view = |(group, point)| (group, (snapshot.group(group), point));
        Ok(points.into_iter().map(view).collect())
    }

    /// The number of reads from this node's replica of the group since the node started.
    pub fn reads(&self, group: GroupId) -> u64 {
        self.counter(group)
            .map_or(0, |reads| reads.load(Ordering::Relaxed))
    }

    fn count_read(&self, group: GroupId) {
        if let Some(reads) = self.counter(group) {
            reads.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn counter(&self, group: GroupId) -> Option<&AtomicU64> {
        usize::try_from(group.get())
            .ok()
            .and_then(|position| self.reads.get(position))
    }

    /// Whether this node has a working replica that is a member of the group, and that the placement does not remove. A decommissioned
    /// node keeps that of the control group.
    pub fn hosts(&self, group: GroupId) -> bool {
        let node = self.parts.node;
        let catalog = self.parts.control.current();
        let desired = catalog.placements.get(&group);
        let is_leaving = desired.is_some_and(|placement| !placement.contains(node));
        (!is_leaving || group == GroupId::CONTROL) && self.parts.host.is_member(group)
    }

    /// The applied index of the replica on this node; the receiver is notified after every applied batch.
    pub fn applied(&self, group: GroupId) -> Option<watch::Receiver<u64>> {
        self.parts.host.applied(group)
    }

    /// Whether this node leads the group.
    pub fn leads(&self, group: GroupId) -> bool {
        self.leader(group) == Some(self.parts.node)
    }

    /// The leader of the group, as known to the replica on this node.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.parts.host.leader(group)
    }

    /// The voters of the group, as known to the replica on this node; without a replica, those of the planned placement.
    pub fn members(&self, group: GroupId) -> Vec<NodeId> {
        let local_voters = self
            .parts
            .host
            .group(group)
            .map(|status| status.voters)
            .unwrap_or_default();
        let voters: BTreeSet<NodeId> = if local_voters.is_empty() {
            let catalog = self.parts.control.current();
            catalog
                .placements
                .get(&group)
                .map(|placement| placement.voters.clone())
                .unwrap_or_default()
        } else {
            local_voters.into_iter().collect()
        };
        voters.into_iter().collect()
    }
}

fn decode_applied(group: GroupId, committed: &covey_cluster::Committed) -> Result<AppliedCommand, Failure> {
    let outcome = decode_outcome(&committed.response)
        .map_err(|error| Failure::internal("decoding the state machine response", error))?;
    let position = Position {
        group,
        index: committed.position.index,
    };
    Ok(AppliedCommand {
        response: outcome?,
        position,
    })
}
