//! The simulation loop. Steps the nodes, network, clients and faults until the cluster has recovered or a property is violated.

mod faults;
mod membership;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, HostConfig};
use covey_state::NodeId;

use self::membership::Membership;
use crate::event::{Event, Recounted};
use crate::ledger::{Ledger, load_state};
use crate::network::Network;
use crate::node::{Node, SimEnv, position};
use crate::properties::{ObservedNode, Properties, StepView, Violation};
use crate::rng::SimRng;
use crate::schedule::{Fault, Schedule};
use crate::sim_time::SimTime;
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
        /// The time of the failure.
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
    /// The number of faults.
    pub faults: u64,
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
    properties: Properties,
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
        let env = SimEnv {
            root_dir,
            config: config(&schedule),
            network: network.clone(),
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
            properties: Properties::default(),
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
        self.start_all().map_err(|cause| self.stuck(cause))?;
        let end = SimTime::from_ms(self.schedule.fault_phase_ms);
        while self.now < end {
            self.step(START_PROBABILITY)?;
        }
        self.heal()?;
        Ok(Summary {
            duration: self.now,
            tally: self.workload.tally,
            faults: self.next_fault as u64,
            messages: self.network.counts(),
            hash: self.trace.hash(),
        })
    }

    /// Ends all faults. All requests must then complete, and all replicas must converge.
    fn heal(&mut self) -> Result<(), Failure> {
        self.trace.line("everything is mended");
        self.next_fault = self.schedule.faults.len();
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
            if self.workload.is_idle() && self.has_converged() {
                return self.compare(tally);
            }
        }
        let states: Vec<String> = self
            .nodes
            .iter()
            .map(|node| format!("{}: {:?}", node.id, node.status()))
            .collect();
        Err(self.violation(
            "the cluster heals",
            format!(
                "no convergence within {RECOVERY_TIMEOUT_MS} ms to {:?}: {}",
                self.membership.placement(),
                states.join("; ")
            ),
        ))
    }

    /// Whether every node is up, the group has the planned members, and all of them have applied the same entries.
    fn has_converged(&self) -> bool {
        let placement = self.membership.placement();
        let settled = self.nodes.iter().all(|node| match node.status() {
            Some(status) => {
                let voters: BTreeSet<NodeId> = status.voters.iter().copied().collect();
                placement.contains(node.id)
                    && voters == placement.voters
                    && !status.joint
                    && status.learners.is_empty()
            }
            None => node.is_up() && !placement.contains(node.id),
        });
        let applied: BTreeSet<Option<u64>> = self
            .members()
            .map(|node| node.status().and_then(|status| status.applied_index))
            .collect();
        settled && self.membership.is_healthy() && applied.len() == 1 && !applied.contains(&None)
    }

    /// The nodes that should be in the group.
    fn members(&self) -> impl Iterator<Item = &Node> {
        let placement = self.membership.placement();
        self.nodes.iter().filter(move |node| placement.contains(node.id))
    }

    fn compare(&mut self, tally: Tally) -> Result<(), Failure> {
        let states: Vec<(NodeId, u64)> = self
            .members()
            .filter_map(|node| Some((node.id, node.view().map(|view| digest(&view))?)))
            .collect();
        self.trace.line(format_args!("states {states:x?}"));
        if states.iter().any(|(_, state)| *state != states[0].1) {
            return Err(self.violation("replicas are the same", format!("{states:x?}")));
        }
        if tally.appends == 0 || tally.reads == 0 {
            return Err(self.violation("the clients are served", format!("{tally:?}")));
        }
        self.recount().map_err(|cause| self.stuck(cause))?;
        self.check()
    }

    /// Reports the counts of every member to the properties.
    fn recount(&self) -> anyhow::Result<()> {
        for node in self.members() {
            let Some(view) = node.view() else { continue };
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
        self.network.deliver(self.now);
        if self.now.micros().is_multiple_of(MEMBERSHIP_PERIOD) {
            self.reconcile_members();
        }
        let first = self.rng.gen_range(0, self.nodes.len() as u64 - 1) as usize;
        let count = self.nodes.len();
        for turn in 0..count {
            let advanced = self.nodes[(first + turn) % count].advance(self.now);
            advanced.map_err(|cause| self.stuck(cause))?;
        }
        let start_probability = if self.initialized { start_probability } else { 0.0 };
        self.workload.step(self.now, &self.nodes, start_probability);
        self.check()
    }

    fn check(&mut self) -> Result<(), Failure> {
        let events = self.trace.take_events();
        let observed: Vec<ObservedNode> = self.nodes.iter().filter_map(observe).collect();
        if !self.initialized {
            self.initialized = events.iter().any(|event| matches!(event, Event::Applied(_)));
        }
        let faulty = observed
            .iter()
            .find_map(|node| Some((node.node, node.status.fault.clone()?)));
        if let Some((node, fault)) = faulty {
            return Err(self.violation("no replica stops", format!("{node}: {fault}")));
        }
        let step = StepView {
            now: self.now,
            events: &events,
            nodes: &observed,
            skew: self.schedule.skew,
            replication: self.schedule.replication as usize,
        };
        let checked = self.properties.check(&step);
        checked.map_err(|violation| Failure::Violated {
            at: self.now,
            violation,
        })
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

fn observe(node: &Node) -> Option<ObservedNode> {
    Some(ObservedNode {
        node: node.id,
        incarnation: node.incarnation(),
        status: node.status()?,
        log: node.log()?,
    })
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
        ..HostConfig::default()
    }
}
