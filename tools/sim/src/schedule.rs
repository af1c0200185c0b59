//! The fault schedule of a run. It is generated up front, so that a failing schedule can be shrunk.

use std::collections::BTreeSet;
use std::fmt;

use covey_state::NodeId;

use crate::chance::Chance;
use crate::moment::Moment;
use crate::network::Weather;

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
    /// A node takes a snapshot.
    Snapshot(NodeId),
    /// Leadership is transferred to a node.
    Transfer(NodeId),
    /// A node gives up its replica for this many milliseconds, to a spare node if there is one.
    Leave(NodeId, u64),
    /// The replica of a node is corrupt: its group removes it, the node erases it, and the node is admitted again.
    Rebuild(NodeId),
    /// The time of the clients, and with it that of the group, advances by more than a day. From then on, the clients use the
    /// newest cluster version.
    NextDay,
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
    pub turmoil_ms: u64,
    /// The faults, each with the time at which it begins.
    pub faults: Vec<(Moment, Fault)>,
}

/// The time of the first fault: the group has to exist before that.
const CALM_MS: u64 = 3_000;

/// The time that a cluster needs to elect a new leader.
const ORPHANED_MS: u64 = 4_000;

impl Schedule {
    /// Generates the schedule for a seed.
    pub fn of_seed(seed: u64) -> Self {
        let mut chance = Chance::new(seed, "schedule");
        let (nodes, replication) = match chance.within(0, 9) {
            0..5 => (3, 3),
            5..7 => (4, 3),
            7 => (5, 3),
            _ => (5, 5),
        };
        // Some runs only test whether a leader's lease is honored after all other nodes restart.
        let only_leases = chance.happens(0.12);
        let lease_reads = only_leases || chance.happens(0.4);
        let turmoil_ms = chance.within(15_000, 40_000);
        // The fault rate varies between runs, from occasional to continuous.
        let pause_ms = chance.within(150, 2_500);
        let mut faults = Vec::new();
        let mut at = CALM_MS;
        while at < turmoil_ms {
            let drawn = if only_leases {
                Fault::Orphan(any(&mut chance, nodes), chance.within(400, 1_500))
            } else {
                fault(&mut chance, nodes)
            };
            faults.push((Moment::from_ms(at), drawn));
            at += chance.within(1, 2 * pause_ms) + if only_leases { ORPHANED_MS } else { 0 };
        }
        Self {
            seed,
            nodes,
            replication,
            skew: chance.fraction(0.0, if lease_reads { 0.02 } else { 0.2 }),
            election_min_ms: if only_leases || chance.happens(0.5) {
                120
            } else {
                300
            },
            // Lease-only runs use long leases, so that a node that forgot one has time to violate it.
            election_max_ms: if only_leases { 1_500 } else { 600 },
            lease_reads,
            turmoil_ms,
            faults,
        }
    }

    /// Retains only the faults at these indices.
    pub fn keep(&mut self, places: &[usize]) {
        let mut place = 0;
        self.faults.retain(|_| {
            place += 1;
            places.contains(&(place - 1))
        });
    }

    /// The ids of the nodes.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId::new)
    }
}

fn any(chance: &mut Chance, nodes: u64) -> NodeId {
    NodeId::new(chance.within(1, nodes))
}

fn fault(chance: &mut Chance, nodes: u64) -> Fault {
    let one = |chance: &mut Chance| any(chance, nodes);
    match chance.within(0, 101) {
        0..28 => Fault::Crash(one(chance), chance.within(5, 3_000)),
        28..31 => Fault::Blackout(chance.within(5, 2_000)),
        31..38 => Fault::Orphan(one(chance), chance.within(200, 2_000)),
        38..48 => Fault::Split(side(chance, nodes), chance.within(100, 5_000)),
        48..58 => Fault::OneWay(one(chance), one(chance), chance.within(100, 4_000)),
        58..72 => Fault::Storm(storm(chance), chance.within(200, 5_000)),
        72..76 => Fault::Reset,
        76..84 => Fault::SlowDisk(one(chance), chance.within(5, 400), chance.within(100, 4_000)),
        84..92 => Fault::Snapshot(one(chance)),
        92..95 => Fault::Transfer(one(chance)),
        95..98 => Fault::Leave(one(chance), chance.within(100, 4_000)),
        98..100 => Fault::NextDay,
        _ => Fault::Rebuild(one(chance)),
    }
}

fn side(chance: &mut Chance, nodes: u64) -> BTreeSet<NodeId> {
    let size = chance.within(1, nodes / 2);
    let mut side = BTreeSet::new();
    while (side.len() as u64) < size {
        side.insert(NodeId::new(chance.within(1, nodes)));
    }
    side
}

fn storm(chance: &mut Chance) -> Weather {
    let min = chance.within(1, 20);
    Weather {
        delay_ms: (min, min + chance.within(1, 200)),
        loss: if chance.happens(0.6) {
            chance.fraction(0.0, 0.3)
        } else {
            0.0
        },
        repetition: if chance.happens(0.5) {
            chance.fraction(0.0, 0.3)
        } else {
            0.0
        },
        disorder: if chance.happens(0.5) {
            chance.fraction(0.0, 0.5)
        } else {
            0.0
        },
    }
}
