//! The simulation loop. Steps the nodes, network, clients and faults until the cluster has recovered or a property is violated.

mod checks;
mod disaster;
mod faults;
mod membership;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, HostConfig};
use covey_state::topology::Placement;
use covey_state::{GroupId, NodeId};

use self::checks::GroupChecks;
use self::membership::Membership;
use crate::event::{Event, Recounted};
use crate::ledger::{Ledger, load_state};
use crate::network::Network;
use crate::node::{GROUP, Node, SimEnv, position};
use crate::properties::{SplitSafety, Violation};
use crate::rng::SimRng;
use crate::schedule::{Fault, Schedule};
use crate::sim_time::SimTime;
use crate::splits::{Hosts, SplitClients, SplitControl};
use crate::trace::Trace;
use crate::workload::{Tally, Workload};

/// The length of a step.
const STEP_MS: u64 = 2;

/// The time limit for recovery.
const RECOVERY_TIMEOUT_MS: u64 = 60_000;

/// How long clients continue after the faults have ended.
const COOLDOWN_MS: u64 = 3_000;

/// How often the members of the group are checked, in microseconds.
const MEMBERSHIP_PERIOD: u64 = 100_000;

/// The probability that an idle client starts an operation in a step.
const START_PROBABILITY: f64 = 0.05;

/// The time by which the views have been installed.
const SETUP_MS: u64 = 2_500;

/// The number of clients.
const CLIENTS: usize = 4;

/// Why a run failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A property was violated.
    #[error("at {at}: {violation}")]
    Violated {
        /// The time of the violation.
        at: SimTime,
        /// The property, and what was observed.
        violation: Violation,
    },
    /// Starting or crashing a node failed, which must never happen.
    #[error("at {at}: {cause:#}")]
    Stuck {
        at: SimTime,
        /// The underlying error.
        cause: anyhow::Error,
    },
}

impl Failure {
    /// The name of the violated property.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Violated { violation, .. } => violation.property,
            Self::Stuck { .. } => "every disk can be opened",
        }
    }
}

/// The result of a successful run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The simulated duration.
    pub duration: SimTime,
    /// The outcomes of client operations.
    pub tally: Tally,
    pub faults: u64,
    /// The number of groups at the end.
    pub groups: usize,
    /// Messages sent, and how many of them were lost.
    pub messages: (u64, u64),
    /// The trace hash, which is the same for every run of a schedule.
    pub hash: u64,
}

/// The state of a simulation run.
pub(crate) struct Simulation {
    schedule: Schedule,
    now: SimTime,
    trace: Trace,
    network: Network,
    nodes: Vec<Node>,
    workload: Workload,
    split_clients: SplitClients,
    control: SplitControl,
    has_splits: bool,
    /// The number of splits that have been requested.
    splits_wanted: u64,
    /// The checkers of the first group, and of every child whose cut was applied.
    groups: BTreeMap<GroupId, GroupChecks>,
    split_safety: SplitSafety,
    /// The delay and the duration of the crash that follows each node's next cut, in milliseconds.
    armed_crashes: BTreeMap<NodeId, (u64, u64)>,
    /// Those whose cut has been applied, and their start times.
    triggered_crashes: Vec<(SimTime, Fault)>,
    /// Active faults and their end times.
    active_faults: Vec<(SimTime, Fault)>,
    next_fault: usize,
    initialized: bool,
    membership: Membership,
    /// Randomizes the order in which nodes run.
    rng: SimRng,
}

impl Simulation {
    pub(crate) fn new(schedule: Schedule, root_dir: std::path::PathBuf, trace: Trace) -> Self {
        let seed = schedule.seed;
        let network = Network::new(seed, trace.clone());
        let control = SplitControl::new();
        let env = SimEnv {
            root_dir,
            config: config(&schedule),
            network: network.clone(),
            hosts: Hosts::new(seed),
            control: control.clone(),
            trace: trace.clone(),
        };
        let mut rng = SimRng::new(seed, "world");
        let nodes = schedule.ids().map(|id| {
            let rate = 1.0 + rng.gen_float(-schedule.skew, schedule.skew);
            Node::new(id, seed, rate, env.clone())
        });
        Self {
            nodes: nodes.collect(),
            workload: Workload::new(seed, CLIENTS, trace.clone()),
            split_clients: SplitClients::new(seed, control.clone()),
            control,
            has_splits: schedule.has_splits(),
            splits_wanted: 0,
            groups: BTreeMap::from([(GROUP, GroupChecks::default())]),
            split_safety: SplitSafety::default(),
            armed_crashes: BTreeMap::new(),
            triggered_crashes: Vec::new(),
            now: SimTime::START,
            active_faults: Vec::new(),
            next_fault: 0,
            initialized: false,
            membership: Membership::new(schedule.replication, NodeId::new(1)),
            schedule,
            network,
            trace,
            rng,
        }
    }

    /// Runs the simulation to completion.
    pub(crate) fn run(mut self) -> Result<Summary, Failure> {
        self.control.init().map_err(|cause| self.stuck(cause))?;
        self.start_all().map_err(|cause| self.stuck(cause))?;
        let end = SimTime::from_ms(self.schedule.fault_phase_ms);
        while self.now < end {
            self.step(START_PROBABILITY)?;
        }
        self.heal()?;
        if let Some(disaster) = self.schedule.disaster {
            self.run_disaster(disaster)?;
        }
        Ok(Summary {
            duration: self.now,
            tally: self.workload.tally,
            faults: self.next_fault as u64,
            groups: self.groups.len(),
            messages: self.network.counts(),
            hash: self.trace.hash(),
        })
    }

    /// Ends all faults. All requests must then complete, and all replicas must converge.
    fn heal(&mut self) -> Result<(), Failure> {
        self.trace.line("everything is mended");
        self.next_fault = self.schedule.faults.len();
        self.armed_crashes.clear();
        self.triggered_crashes.clear();
        for (due, _) in &mut self.active_faults {
            *due = self.now;
        }
        let cooldown_end = self.now.plus_ms(COOLDOWN_MS);
        while self.now < cooldown_end {
            self.step(START_PROBABILITY)?;
        }
        let tally = self.workload.tally;
        let end = self.now.plus_ms(RECOVERY_TIMEOUT_MS);
        while self.now < end {
            self.step(0.0)?;
            if self.workload.is_idle() && self.split_clients.is_idle() && self.has_converged() {
                return self.compare(tally);
            }
        }
        let placements = self.membership.placements();
        let mut unsettled = self.groups.keys().copied();
        let group = unsettled
            .find(|group| {
                !placements
                    .get(group)
                    .is_some_and(|placed| self.is_settled(*group, placed))
            })
            .unwrap_or(GROUP);
        let describe = |node: &Node| format!("{}: {:?}", node.id, node.status(group));
        let states: Vec<String> = self.nodes.iter().map(describe).collect();
        Err(self.violation(
            "the cluster heals",
            format!(
                "no convergence of {group} within {RECOVERY_TIMEOUT_MS} ms to {:?}, with pending splits {:?}: {}",
                placements.get(&group),
                self.control.table().pending,
                states.join("; ")
            ),
        ))
    }

    /// Whether every requested split is complete and every group has settled.
    fn has_converged(&self) -> bool {
        let placements = self.membership.placements();
        placements.len() as u64 == self.splits_wanted + 1
            && self.membership.is_healthy()
            && placements
                .iter()
                .all(|(group, placement)| self.is_settled(*group, placement))
    }

    /// Whether every node is up, the group has the planned members, and all of them have applied the same entries.
    fn is_settled(&self, group: GroupId, placement: &Placement) -> bool {
        let mut applied = BTreeSet::new();
        let mut nodes = self
            .nodes
            .iter()
            .filter(|node| !self.membership.removed.contains(&node.id));
        let settled = nodes.all(|node| match node.status(group) {
            Some(status) => {
                applied.insert(status.applied_index);
                let voters: BTreeSet<NodeId> = status.voters.iter().copied().collect();
                placement.contains(node.id)
                    && voters == placement.voters
                    && !status.joint
                    && status.learners.is_empty()
            }
            None => node.is_up() && !placement.contains(node.id),
        });
        settled && applied.len() == 1 && !applied.contains(&None)
    }

    /// The nodes with a replica of a group.
    fn members(&self, group: GroupId) -> impl Iterator<Item = &Node> {
        let nodes = self
            .nodes
            .iter()
            .filter(|node| !self.membership.removed.contains(&node.id));
        nodes.filter(move |node| node.status(group).is_some())
    }

    fn compare(&mut self, tally: Tally) -> Result<(), Failure> {
        for group in self.groups.keys().copied() {
            let states: Vec<(NodeId, u64)> = self
                .members(group)
                .filter_map(|node| Some((node.id, node.view(group).map(|view| digest(&view))?)))
                .collect();
            self.trace.line(format_args!("states of {group} {states:x?}"));
            if states.iter().any(|(_, state)| *state != states[0].1) {
                return Err(self.violation("replicas are the same", format!("{group} has {states:x?}")));
            }
            for (node, _) in states {
                self.inspect(node, group).map_err(|cause| self.stuck(cause))?;
            }
        }
        let are_splits_served = !self.has_splits || self.split_clients.were_served();
        if tally.appends == 0 || tally.reads == 0 || !are_splits_served {
            return Err(self.violation("the clients are served", format!("{tally:?}")));
        }
        self.recount().map_err(|cause| self.stuck(cause))?;
        self.check()
    }

    /// Reports the counts of every member of the first group to the properties.
    fn recount(&self) -> anyhow::Result<()> {
        for node in self.members(GROUP) {
            let Some(view) = node.view(GROUP) else { continue };
            self.trace.event(Event::Recounted(Recounted {
                node: node.id,
                consistency: Consistency::Linearizable,
                index: position(&view)?,
                ledger: Ledger::read(&view)?,
                invoked: self.now,
            }));
        }
        Ok(())
    }

    fn step(&mut self, start_probability: f64) -> Result<(), Failure> {
        self.now = self.now.plus_ms(STEP_MS);
        self.trace.set_now(self.now);
        self.update_faults().map_err(|cause| self.stuck(cause))?;
        self.control.set_clock(self.workload.clock(self.now));
        self.network.deliver(self.now);
        if self.now.micros().is_multiple_of(MEMBERSHIP_PERIOD) {
            if self.has_splits {
                self.control
                    .reserve(self.splits_wanted)
                    .map_err(|cause| self.stuck(cause))?;
                self.inspect_random_replica();
            }
            self.reconcile_members();
        }
        self.advance_nodes()?;
        let start_probability = if self.initialized { start_probability } else { 0.0 };
        self.workload.step(self.now, &self.nodes, start_probability);
        if self.has_splits && self.now >= SimTime::from_ms(SETUP_MS) {
            self.split_clients.step(self.now, &self.nodes, start_probability);
        }
        self.check()
    }

    fn advance_nodes(&mut self) -> Result<(), Failure> {
        let first = self.rng.gen_range(0, self.nodes.len() as u64 - 1) as usize;
        let count = self.nodes.len();
        for turn in 0..count {
            let advanced = self.nodes[(first + turn) % count].advance(self.now);
            advanced.map_err(|cause| self.stuck(cause))?;
        }
        Ok(())
    }

    fn violation(&self, property: &'static str, details: String) -> Failure {
        Failure::Violated {
            at: self.now,
            violation: Violation { property, details },
        }
    }

    fn stuck(&self, cause: anyhow::Error) -> Failure {
        Failure::Stuck { at: self.now, cause }
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        self.nodes.clear();
        self.network.clear();
    }
}

/// A hash of everything in a state.
fn digest(view: &covey_storage::GroupView) -> u64 {
    let Ok(state) = load_state(view) else {
        return u64::MAX;
    };
    state.entries().fold(0u64, |sum, (key, record)| {
        let text = Bytes::from(format!("{key:?} {record:?}"));
        sum.rotate_left(7) ^ u64::from(crc32c::crc32c(&text))
    })
}

/// Short timers and small snapshots, to exercise more behavior per run.
fn config(schedule: &Schedule) -> HostConfig {
    let defaults = HostConfig::default();
    HostConfig {
        heartbeat: Duration::from_millis(100),
        quiesce_after: Some(Duration::from_millis(200)),
        election_min: Duration::from_millis(schedule.election_min_ms),
        election_max: Duration::from_millis(schedule.election_max_ms),
        snapshot_every: Some(40),
        logs_kept: 10,
        purge_batch: 1,
        snapshot_chunk_bytes: 4_096,
        promote_lag_max: 10,
        member_step_timeout: Duration::from_secs(3),
        member_report_timeout: Duration::from_secs(1),
        append_timeout: Duration::from_millis(700),
        // Small enough that both streams to a peer are used, and that groups change from one to the other.
        large_message_bytes: 400,
        large_timeout: Duration::from_millis(1_500),
        lease_reads: schedule.lease_reads,
        // A slow copy or purge overlaps with writes, cuts and crashes.
        snapshot_bytes_per_second: if schedule.has_splits() {
            1 << 20
        } else {
            defaults.snapshot_bytes_per_second
        },
        ..defaults
    }
}
