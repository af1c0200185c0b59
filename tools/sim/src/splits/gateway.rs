//! Sends proposals and reads from one node to a random replica of a group, and coordinates splits with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use covey_cluster::membership::{MembershipError, SplitCalls, advance_split};
use covey_cluster::{Consistency, Finding, Host};
use covey_state::machine::output::{CommandOutput, decode_outcome};
use covey_state::topology::split::{ShardState, SplitCommand};
use covey_state::{Command, GroupId, NodeId, Rejection, Request};
use covey_storage::{GroupView, StateDb};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::{SPAN, SplitControl, SplitEvent};
use crate::network::Network;
use crate::rng::SimRng;
use crate::trace::Trace;

/// The timeout of a call on the replica's node.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// How much longer the caller waits for the response.
const GRACE: Duration = Duration::from_millis(500);

/// The probability that the coordinator cuts without waiting for the copies.
const EARLY_CUT_PROBABILITY: f64 = 0.25;

/// The running nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Hosts(Arc<Mutex<Registry>>);

struct Registry {
    running: BTreeMap<NodeId, (Host, StateDb)>,
    rng: SimRng,
}

/// One node's access to all groups.
#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) local: NodeId,
    pub(crate) hosts: Hosts,
    pub(crate) network: Network,
    pub(crate) control: SplitControl,
    pub(crate) trace: Trace,
}

impl Hosts {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Registry {
            running: BTreeMap::new(),
            rng: SimRng::new(seed, "gateways"),
        })))
    }

    /// Registers a node that has started.
    pub(crate) fn insert(&self, node: NodeId, host: Host, statedb: StateDb) {
        self.lock().running.insert(node, (host, statedb));
    }

    /// Unregisters a node that stops.
    pub(crate) fn remove(&self, node: NodeId) {
        self.lock().running.remove(&node);
    }

    fn get(&self, node: NodeId) -> Option<(Host, StateDb)> {
        self.lock().running.get(&node).cloned()
    }

    /// The nodes with a replica of a group.
    fn holders(&self, group: GroupId) -> Vec<NodeId> {
        let registry = self.lock();
        let nodes = registry.running.iter();
        let holders = nodes.filter(|(_, (host, _))| host.group(group).is_some());
        holders.map(|(node, _)| *node).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}

impl Gateway {
    /// Takes the next steps of every pending split.
    pub(crate) async fn coordinate(&self) {
        let table = self.control.table();
        let mut splits = Vec::new();
        for (parent, child) in &table.pending {
            if let Some(shard) = table.shard(SPAN, *parent) {
                splits.push(advance_split(self, *parent, *child, shard));
            }
        }
        let results = join_all(splits).await;
        for error in results.into_iter().filter_map(Result::err) {
            self.trace
                .line(format_args!("{}: a split is delayed: {error}", self.local));
        }
    }

    /// Commits a request. Returns its log index and its outcome.
    pub(super) async fn commit(
        &self,
        group: GroupId,
        request: &Request,
    ) -> Result<(u64, Result<CommandOutput, Rejection>)> {
        let entry = Bytes::from(request.encode());
        let call = self.on_replica(group, move |host, _| async move {
            anyhow::Ok(host.propose(group, entry, Instant::now() + CALL_TIMEOUT).await?)
        });
        let committed = call.await?;
        Ok((committed.position.index, decode_outcome(&committed.response)?))
    }

    /// Calls `read` with one snapshot of a replica that satisfies `consistency`.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        group: GroupId,
        consistency: Consistency,
        read: impl FnOnce(&GroupView) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let call = self.on_replica(group, move |host, statedb| async move {
            let deadline = Instant::now() + CALL_TIMEOUT;
            let point = host.read(group, consistency, deadline).await?;
            let result = read(&statedb.group(group).read());
            ensure!(host.is_read_valid(&point), "the replica was erased");
            result
        });
        call.await
    }

    /// Compares the checksums of a group's replicas, and reports the differences.
    pub(super) async fn verify(&self, group: GroupId) -> Result<()> {
        let nodes = self.hosts.holders(group);
        let call = self.on_replica(group, move |host, _| async move {
            let deadline = Instant::now() + CALL_TIMEOUT;
            anyhow::Ok(host.verify(group, &nodes, deadline, |_| {}).await?)
        });
        for (node, finding) in call.await?.replicas {
            if matches!(finding, Finding::Different { .. } | Finding::Disputed { .. }) {
                self.trace
                    .split_event(SplitEvent::Diverged(group, format!("{node} is {finding}")));
            }
        }
        Ok(())
    }

    /// Runs `work` on a random node that has a replica of the group.
    async fn on_replica<T, F, P>(&self, group: GroupId, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(Host, StateDb) -> P + Send + 'static,
        P: Future<Output = Result<T>> + Send + 'static,
    {
        let holders = self.hosts.holders(group);
        let hosts = self.hosts.clone();
        let node = hosts.lock().rng.pick(&holders).copied();
        let node = node.context("no replica is running")?;
        let task = async move {
            let (host, statedb) = hosts.get(node).context("the node is down")?;
            work(host, statedb).await
        };
        let call = self.network.run_remote(self.local, node, task);
        let response = timeout(CALL_TIMEOUT + GRACE, call).await?;
        response.context("the connection broke")?
    }

    async fn split_step(&self, group: GroupId, command: SplitCommand) -> Result<CommandOutput> {
        if group != GroupId::CONTROL {
            let request = self.control.request(Command::Split(command));
            return Ok(self.commit(group, &request).await?.1?);
        }
        let published = match &command {
            SplitCommand::Publish(cut) => Some(*cut),
            _ => None,
        };
        let output = self.control.execute(Command::Split(command))?;
        if let Some(cut) = published {
            self.trace.split_event(SplitEvent::Published(cut));
        }
        Ok(output)
    }
}

impl SplitCalls for Gateway {
    async fn propose(&self, group: GroupId, command: SplitCommand) -> Result<u64, MembershipError> {
        match self.split_step(group, command).await.map_err(rejected)? {
            CommandOutput::Number(number) => Ok(number),
            _ => Ok(0),
        }
    }

    async fn shard_state(&self, group: GroupId) -> Result<Option<ShardState>, MembershipError> {
        let read = self.read(group, Consistency::Linearizable, read_shard_state);
        read.await.map_err(rejected)
    }

    async fn is_copied(&self, parent: GroupId, child: GroupId) -> bool {
        let is_early = self.hosts.lock().rng.gen_bool(EARLY_CUT_PROBABILITY);
        let holders = self.hosts.holders(parent).into_iter();
        let mut hosts = holders.filter_map(|node| self.hosts.get(node));
        is_early || hosts.all(|(host, _)| host.copied_child(parent).ok().flatten() == Some(child))
    }
}

fn read_shard_state(view: &GroupView) -> Result<Option<ShardState>> {
    Ok(ShardState::read(view)?)
}

fn rejected(error: anyhow::Error) -> MembershipError {
    MembershipError::Rejected(format!("{error:#}"))
}
