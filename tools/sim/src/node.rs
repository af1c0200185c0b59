//! A simulated node: the production host with its own runtime, clock and disk.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{GroupStatus, Host, HostConfig, Identity, Peer, Stores};
use covey_proto::peer::v1 as wire;
use covey_state::{GroupId, Key, NodeId, Record, StateReader as _};
use covey_storage::{
    Committer, GroupLog, GroupView, RaftDb, RaftDbConfig, StateDb, StateDbConfig, UnsyncedBatch,
};
use tokio::runtime::Runtime;
use tokio::time::Instant;
use uuid::Uuid;

use crate::disk::{self, Lengths};
use crate::event::{Durable, Event};
use crate::ledger::Ledger;
use crate::machine::TracedMachine;
use crate::network::Network;
use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::splits::{Gateway, Hosts, SPAN, SplitControl};
use crate::trace::Trace;
use crate::workload::MODELS;

/// The first Raft group, from which all others are split.
pub(crate) const GROUP: GroupId = GroupId::new(1);

/// The environment shared by all simulated nodes.
#[derive(Clone)]
pub(crate) struct SimEnv {
    pub(crate) root_dir: PathBuf,
    pub(crate) config: HostConfig,
    pub(crate) network: Network,
    pub(crate) hosts: Hosts,
    pub(crate) control: SplitControl,
    pub(crate) trace: Trace,
}

/// A node, running or not.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    env: SimEnv,
    /// Its clock rate relative to simulation time.
    clock_rate: f64,
    /// How long a sync takes, in milliseconds.
    pub(crate) sync_ms: (u64, u64),
    /// The peers that it fences at every start.
    pub(crate) fenced: BTreeSet<NodeId>,
    rng: SimRng,
    incarnation: u64,
    running: Option<RunningNode>,
}

/// The state of a running node.
struct RunningNode {
    // The order matters: tasks are dropped before what they use.
    runtime: Runtime,
    host: Host,
    raftdb: RaftDb,
    statedb: StateDb,
    committer: Committer,
    /// The batch that is being synced, and when the sync completes.
    written: Option<(UnsyncedBatch, SimTime)>,
    started_at: SimTime,
    origin: Instant,
    synced: Lengths,
    syncs: u64,
}

impl Node {
    pub(crate) fn new(id: NodeId, seed: u64, clock_rate: f64, env: SimEnv) -> Self {
        Self {
            id,
            env,
            clock_rate,
            sync_ms: (1, 3),
            fenced: BTreeSet::new(),
            rng: SimRng::new(seed, &format!("disk of {id}")),
            incarnation: 0,
            running: None,
        }
    }

    /// The id and the addresses of the node.
    pub(crate) fn peer(&self) -> Peer {
        address_of(self.id)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The host and the runtime to call it on.
    pub(crate) fn host(&self) -> Option<(&Host, &Runtime)> {
        self.running
            .as_ref()
            .map(|running| (&running.host, &running.runtime))
    }

    /// The node's access to all groups.
    pub(crate) fn gateway(&self) -> Gateway {
        Gateway {
            local: self.id,
            hosts: self.env.hosts.clone(),
            network: self.env.network.clone(),
            control: self.env.control.clone(),
            trace: self.env.trace.clone(),
        }
    }

    pub(crate) fn status(&self, group: GroupId) -> Option<GroupStatus> {
        self.running.as_ref()?.host.group(group)
    }

    pub(crate) fn log(&self, group: GroupId) -> Option<GroupLog> {
        Some(self.running.as_ref()?.raftdb.group(group))
    }

    pub(crate) fn view(&self, group: GroupId) -> Option<GroupView> {
        Some(self.running.as_ref()?.statedb.group(group).read())
    }

    pub(crate) fn statedb(&self) -> Option<StateDb> {
        Some(self.running.as_ref()?.statedb.clone())
    }

    fn directory(&self) -> PathBuf {
        self.env
            .root_dir
            .join(format!("{}-{}", self.id, self.incarnation))
    }

    /// Starts the node with the contents of its disk.
    pub(crate) fn start(&mut self, now: SimTime, peers: &[Peer]) -> anyhow::Result<()> {
        let directory = self.directory();
        let (raftdb, committer) = RaftDb::open_manual(&directory.join("raft"), log_config())?;
        let statedb = StateDb::open(&directory.join("state"), state_config())?;
        let stores = Stores {
            raftdb: raftdb.clone(),
            statedb: statedb.clone(),
            snapshot_dir: directory.join("snapshots"),
        };
        self.report_start(&raftdb, &statedb)?;
        let identity = Identity {
            cluster: Uuid::from_u128(1),
            node: self.id,
            incarnation: self.incarnation + 1,
        };
        let SimEnv {
            config,
            network,
            trace,
            ..
        } = &self.env;
        let config = HostConfig {
            carrier: Some(network.carrier(self.id)),
            ..config.clone()
        };
        let machine = Arc::new(TracedMachine {
            node: self.id,
            trace: trace.clone(),
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let (host, origin) = runtime.block_on(async {
            let starting = Host::start(config, identity, stores, machine);
            let host = tokio::select! {
                biased;
                host = starting => host?,
                never = commit(&committer) => match never {},
            };
            host.fence(&self.fenced);
            for peer in peers {
                host.upsert_peer(peer.clone())?;
            }
            anyhow::Ok((host, Instant::now()))
        })?;
        network.open(self.id, host.peer_service(), runtime.handle().clone());
        self.env.hosts.insert(self.id, host.clone(), statedb.clone());
        self.running = Some(RunningNode {
            runtime,
            host,
            synced: disk::logs(&directory.join("state").join("db"))?,
            syncs: statedb.syncs(),
            raftdb,
            statedb,
            committer,
            written: None,
            started_at: now,
            origin,
        });
        Ok(())
    }

    /// Reports the on-disk state of every group that exists or is reserved.
    fn report_start(&self, raftdb: &RaftDb, statedb: &StateDb) -> anyhow::Result<()> {
        let table = self.env.control.table();
        for group in table.groups(SPAN).into_iter().chain(table.pending.into_values()) {
            let started = Event::Started {
                node: self.id,
                incarnation: self.incarnation,
                durable: read_durable(raftdb, statedb, group)?,
            };
            self.env.trace.event_in(group, started);
        }
        Ok(())
    }

    /// Simulates a power failure of the node.
    pub(crate) fn crash(&mut self) -> anyhow::Result<()> {
        let Some(running) = self.running.take() else {
            return Ok(());
        };
        self.env.network.close(self.id);
        self.env.hosts.remove(self.id);
        let before = self.directory();
        self.incarnation += 1;
        let after = self.directory();
        disk::copy(&before, &after)?;
        let state_dir = |directory: &PathBuf| directory.join("state").join("db");
        let torn = disk::truncate_unsynced(
            &state_dir(&before),
            &state_dir(&after),
            &running.synced,
            &mut self.rng,
        )?;
        drop(running);
        let log = before.join("raft");
        let copied = after.join("raft");
        let late = disk::append_in_flight(&log, &copied, &mut self.rng)?;
        disk::remove(&before)?;
        let trace = &self.env.trace;
        trace.line(format_args!(
            "{} lost {torn} bytes of state and kept {late} of an unfinished log",
            self.id
        ));
        trace.event(Event::Stopped { node: self.id });
        Ok(())
    }

    /// Advances the node's clock to the simulation time, and runs everything on the node that is due.
    pub(crate) fn advance(&mut self, now: SimTime) -> anyhow::Result<()> {
        let directory = self.directory();
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        if let Some((written, _)) = running.written.take_if(|(_, due)| *due <= now) {
            written.sync();
        }
        let elapsed = (now.micros() - running.started_at.micros()) as f64 * self.clock_rate;
        let local = running.origin + Duration::from_millis((elapsed / 1e3) as u64);
        running.runtime.block_on(async {
            // sleep: this advances the paused clock of the node.
            tokio::time::sleep_until(local).await;
        });
        if running.written.is_none()
            && let Some(written) = running.committer.write()
        {
            let (min, max) = self.sync_ms;
            running.written = Some((written, now.plus_ms(self.rng.gen_range(min, max))));
        }
        if running.statedb.syncs() != running.syncs {
            running.syncs = running.statedb.syncs();
            running.synced = disk::logs(&directory.join("state").join("db"))?;
        }
        Ok(())
    }
}

/// The id and the addresses of a node.
pub(crate) fn address_of(node: NodeId) -> Peer {
    Peer {
        node,
        peer_addr: format!("{node}.sim:1"),
        api_addr: format!("{node}.sim:2"),
    }
}

/// Drives the committer while the host starts, because startup purges a log that ends before the state begins.
async fn commit(committer: &Committer) -> Infallible {
    loop {
        while let Some(written) = committer.write() {
            written.sync();
        }
        // sleep: the host submits the next job later.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Reads the on-disk state of a replica.
fn read_durable(raftdb: &RaftDb, statedb: &StateDb, group: GroupId) -> anyhow::Result<Durable> {
    let vote = raftdb
        .group(group)
        .vote()?
        .map(|stored| unseal::<wire::Vote>(&stored));
    let vote = vote.transpose()?;
    let view = statedb.group(group).read();
    let mut durable = Durable {
        term: vote.as_ref().map_or(0, |vote| vote.term),
        candidate: vote.map(|vote| NodeId::new(vote.node)),
        applied: position(&view)?,
        ..Durable::default()
    };
    // Only the first group has the data of the main workload.
    if group != GROUP {
        return Ok(durable);
    }
    durable.ledger = Ledger::read(&view)?;
    for model in MODELS {
        durable.counts.insert(model.to_owned(), count(&view, model)?);
    }
    Ok(durable)
}

/// The last entry applied to a state, 0 if none.
pub(crate) fn position(view: &GroupView) -> anyhow::Result<u64> {
    let applied = view.applied()?.map(|stored| unseal::<wire::Applied>(&stored));
    let id = applied.transpose()?.and_then(|applied| applied.log_id);
    Ok(id.map_or(0, |id| id.index))
}

/// How many versions a model has.
pub(crate) fn count(view: &GroupView, model: &str) -> anyhow::Result<u64> {
    match view.get(&Key::Model(model.to_owned()))? {
        Some(Record::Model(model)) => Ok(model.next_version - 1),
        Some(_) | None => Ok(0),
    }
}

/// Decodes a stored value, skipping its version byte.
pub(crate) fn unseal<M: prost::Message + Default>(stored: &Bytes) -> anyhow::Result<M> {
    Ok(M::decode(stored.slice(1.min(stored.len())..))?)
}

fn log_config() -> RaftDbConfig {
    RaftDbConfig {
        memtable_bytes: MEMTABLE_BYTES,
        tail_bytes_max: TAIL_BYTES,
        ..RaftDbConfig::default()
    }
}

fn state_config() -> StateDbConfig {
    StateDbConfig {
        memtable_bytes: MEMTABLE_BYTES,
        block_cache_bytes: BLOCK_CACHE_BYTES,
        ..StateDbConfig::default()
    }
}

/// More than a run writes, so that the database never flushes a table in the background.
const MEMTABLE_BYTES: usize = 4 << 20;

/// Small, so that entries are read from disk too.
const TAIL_BYTES: usize = 4 << 10;

/// Enough for a small state.
const BLOCK_CACHE_BYTES: usize = 1 << 20;
