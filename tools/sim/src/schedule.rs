//! The fault schedule of a run. It is generated up front, so that a failing schedule can be shrunk.

use std::collections::BTreeSet;
use std::fmt;

use covey_state::NodeId;

use crate::network::Weather;
use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::splits::GROUPS_MAX;

/// A fault.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// A node loses power for this many milliseconds.
    Crash(NodeId, u64),
    /// All nodes lose power at once.
    Blackout(u64),
    /// These nodes are partitioned from all others.
    Split(BTreeSet<NodeId>, u64),
    /// A node is isolated for this many milliseconds while all others restart, so that only this node remembers who leads.
    Orphan(NodeId, u64),
    /// Messages from the first node to the second are dropped.
    OneWay(NodeId, NodeId, u64),
    /// The network delays, drops, duplicates and reorders messages.
    Storm(Weather, u64),
    /// Every connection breaks.
    Reset,
    /// Syncs of a node take this many milliseconds.
    SlowDisk(NodeId, u64, u64),
    /// A node takes a snapshot of a random group.
    Snapshot(NodeId),
    /// The leadership of a random group is transferred to a node.
    Transfer(NodeId),
    /// A node gives up its replica for this many milliseconds, to a spare node if there is one.
    Leave(NodeId, u64),
    /// The replica of a node is corrupt: its group removes it, the node erases it, and the node is admitted again.
    Rebuild(NodeId),
    /// The time of the clients, and with it that of the group, advances by more than a day. From then on, the clients use the
    /// newest cluster version.
    NextDay,
    /// The widest group is split in two.
    Divide,
    /// A node loses power the first number of milliseconds after it next applies a cut, for the second number.
    CrashAfterCut(NodeId, u64, u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(node, ms) => write!(f, "{node} has no power for {ms} ms"),
            Self::Blackout(ms) => write!(f, "no node has power for {ms} ms"),
            Self::Split(side, ms) => write!(f, "{side:?} are cut off for {ms} ms"),
            Self::Orphan(node, ms) => write!(f, "{node} is cut off for {ms} ms and all others restart"),
            Self::OneWay(from, to, ms) => write!(f, "nothing gets from {from} to {to} for {ms} ms"),
            Self::Storm(weather, ms) => write!(f, "{weather:?} for {ms} ms"),
            Self::Reset => write!(f, "every connection breaks"),
            Self::SlowDisk(node, sync_ms, ms) => write!(f, "syncs of {node} take {sync_ms} ms for {ms} ms"),
            Self::Snapshot(node) => write!(f, "{node} takes a snapshot"),
            Self::Transfer(node) => write!(f, "{node} is asked to lead"),
            Self::Leave(node, ms) => write!(f, "{node} leaves the group for {ms} ms"),
            Self::Rebuild(node) => write!(f, "the replica of {node} is rebuilt"),
            Self::NextDay => write!(f, "a day goes by"),
            Self::Divide => write!(f, "a group is split"),
            Self::CrashAfterCut(node, delay_ms, ms) => {
                write!(
                    f,
                    "{node} has no power for {ms} ms, {delay_ms} ms after its next cut"
                )
            }
        }
    }
}

/// The settings and faults of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedule {
    /// The seed for all other randomness in the run.
    pub seed: u64,
    /// The number of nodes. IDs start at 1, and the lowest are the group's initial members.
    pub nodes: u64,
    /// The replication factor.
    pub replication: u32,
    /// The maximum clock rate skew, as a fraction.
    pub skew: f64,
    /// The shortest election timeout in milliseconds.
    pub election_min_ms: u64,
    /// The longest election timeout in milliseconds, which is also a leader's lease.
    pub election_max_ms: u64,
    /// Whether leaders serve lease reads.
    pub lease_reads: bool,
    /// The duration of the fault injection phase.
    pub fault_phase_ms: u64,
    /// The faults, each with the time at which it begins.
    pub faults: Vec<(SimTime, Fault)>,
    /// The permanent loss of a group's majority after the faults, if any.
    pub disaster: Option<Disaster>,
}

/// How a group's majority is lost and recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disaster {
    /// For how many milliseconds the majority is partitioned from the others first, so that they miss writes.
    pub partition_ms: u64,
    /// If set, a recovering node loses power this many milliseconds after the first recovery begins.
    pub crash_after_ms: Option<u64>,
}

/// The time of the first fault: the group has to exist before that.
const WARMUP_MS: u64 = 3_000;

/// The time that a cluster needs to elect a new leader.
const REELECTION_MS: u64 = 4_000;

/// Groups are split in the runs whose seeds have this remainder and modulus. Odd seeds start at the newest cluster version.
const SPLIT_SEEDS: (u64, u64) = (3, 4);
/// From this seed on, every run has few faults and ends in a disaster.
const RECOVERY_SEEDS_FROM: u64 = 1_000_000_000;

impl Schedule {
    /// Generates the schedule for a seed.
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, "schedule");
        let (nodes, replication) = match rng.gen_range(0, 9) {
            0..5 => (3, 3),
            5..7 => (4, 3),
            7 => (5, 3),
            _ => (5, 5),
        };
        // Some runs only test whether a leader's lease is honored after all other nodes restart.
        let only_leases = rng.gen_bool(0.12);
        let lease_reads = only_leases || rng.gen_bool(0.4);
        let fault_phase_ms = if seed >= RECOVERY_SEEDS_FROM {
            rng.gen_range(WARMUP_MS + 1_000, WARMUP_MS + 3_000)
        } else {
            rng.gen_range(15_000, 40_000)
        };
        // The fault rate varies between runs, from occasional to continuous.
        let pause_ms = rng.gen_range(150, 2_500);
        let mut faults = Vec::new();
        let mut at = WARMUP_MS;
        while at < fault_phase_ms {
            let next = if only_leases {
                Fault::Orphan(random_node(&mut rng, nodes), rng.gen_range(400, 1_500))
            } else {
                random_fault(&mut rng, nodes)
            };
            faults.push((SimTime::from_ms(at), next));
            at += rng.gen_range(1, 2 * pause_ms) + if only_leases { REELECTION_MS } else { 0 };
        }
        if seed % SPLIT_SEEDS.1 == SPLIT_SEEDS.0 {
            faults.extend(random_splits(seed, nodes, fault_phase_ms));
            faults.sort_by_key(|(at, _)| *at);
        }
        Self {
            seed,
            nodes,
            replication,
            skew: rng.gen_float(0.0, if lease_reads { 0.02 } else { 0.2 }),
            election_min_ms: if only_leases || rng.gen_bool(0.5) { 120 } else { 300 },
            // Lease-only runs use long leases, so that a node that forgot one has time to violate it.
            election_max_ms: if only_leases { 1_500 } else { 600 },
            lease_reads,
            fault_phase_ms,
            faults,
            disaster: random_disaster(seed),
        }
    }

    /// Retains only the faults at these indices.
    pub fn retain_faults(&mut self, indices: &[usize]) {
        let mut index = 0;
        self.faults.retain(|_| {
            index += 1;
            indices.contains(&(index - 1))
        });
    }

    /// Whether any group is split.
    pub fn has_splits(&self) -> bool {
        self.faults.iter().any(|(_, fault)| *fault == Fault::Divide)
    }

    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId::new)
    }
}

/// The splits that turn one group into [`GROUPS_MAX`]. Some crash one or all nodes while they start the child.
fn random_splits(seed: u64, nodes: u64, fault_phase_ms: u64) -> Vec<(SimTime, Fault)> {
    let mut rng = SimRng::new(seed, "splits");
    let mut faults = Vec::new();
    for _ in 1..GROUPS_MAX {
        let at = SimTime::from_ms(rng.gen_range(WARMUP_MS, fault_phase_ms - 1));
        faults.push((at, Fault::Divide));
        let victims: Vec<NodeId> = match rng.gen_range(0, 19) {
            0 => (1..=nodes).map(NodeId::new).collect(),
            1..7 => vec![random_node(&mut rng, nodes)],
            _ => Vec::new(),
        };
        for node in victims {
            let crash = Fault::CrashAfterCut(node, rng.gen_range(0, 16), rng.gen_range(5, 2_500));
            faults.push((at, crash));
        }
    }
    faults
}

/// Every run with splits ends in a disaster, because it has other groups, and so do some of the others.
fn random_disaster(seed: u64) -> Option<Disaster> {
    let mut rng = SimRng::new(seed, "disaster");
    let disaster = Disaster {
        partition_ms: rng.gen_range(0, 1) * rng.gen_range(0, 1_500),
        crash_after_ms: rng.gen_bool(0.4).then(|| rng.gen_range(0, 40)),
    };
    (seed >= RECOVERY_SEEDS_FROM || seed % SPLIT_SEEDS.1 == SPLIT_SEEDS.0 || rng.gen_bool(0.4))
        .then_some(disaster)
}

fn random_node(rng: &mut SimRng, nodes: u64) -> NodeId {
    NodeId::new(rng.gen_range(1, nodes))
}

fn random_fault(rng: &mut SimRng, nodes: u64) -> Fault {
    let node = |rng: &mut SimRng| random_node(rng, nodes);
    match rng.gen_range(0, 101) {
        0..28 => Fault::Crash(node(rng), rng.gen_range(5, 3_000)),
        28..31 => Fault::Blackout(rng.gen_range(5, 2_000)),
        31..38 => Fault::Orphan(node(rng), rng.gen_range(200, 2_000)),
        38..48 => Fault::Split(random_minority(rng, nodes), rng.gen_range(100, 5_000)),
        48..58 => Fault::OneWay(node(rng), node(rng), rng.gen_range(100, 4_000)),
        58..72 => Fault::Storm(random_conditions(rng), rng.gen_range(200, 5_000)),
        72..76 => Fault::Reset,
        76..84 => Fault::SlowDisk(node(rng), rng.gen_range(5, 400), rng.gen_range(100, 4_000)),
        84..92 => Fault::Snapshot(node(rng)),
        92..95 => Fault::Transfer(node(rng)),
        95..98 => Fault::Leave(node(rng), rng.gen_range(100, 4_000)),
        98..100 => Fault::NextDay,
        _ => Fault::Rebuild(node(rng)),
    }
}

fn random_minority(rng: &mut SimRng, nodes: u64) -> BTreeSet<NodeId> {
    let size = rng.gen_range(1, nodes / 2);
    let mut side = BTreeSet::new();
    while (side.len() as u64) < size {
        side.insert(NodeId::new(rng.gen_range(1, nodes)));
    }
    side
}

fn random_conditions(rng: &mut SimRng) -> Weather {
    let min = rng.gen_range(1, 20);
    Weather {
        delay_ms: (min, min + rng.gen_range(1, 200)),
        loss: if rng.gen_bool(0.6) { rng.gen_float(0.0, 0.3) } else { 0.0 },
        repetition: if rng.gen_bool(0.5) { rng.gen_float(0.0, 0.3) } else { 0.0 },
        disorder: if rng.gen_bool(0.5) { rng.gen_float(0.0, 0.5) } else { 0.0 },
    }
}
