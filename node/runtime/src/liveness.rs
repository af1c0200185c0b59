//! Node liveness and group size and load, as observed by the control group's leader.
//!
//! These observations use the leader's own clock and never affect the state machine. A new leader starts from scratch: it assumes
//! that every node has just responded, and uses group weights only after a warm-up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_state::topology::Weight;
use covey_state::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A node that has not responded for this long should not lead groups, and can be replaced.
pub const SILENT_AFTER: Duration = Duration::from_secs(8);
/// How long a leader observes the groups before their weights count.
const WARM_UP: Duration = Duration::from_secs(30);
/// The time constant of the exponential moving average.
const DECAY_TIME: Duration = Duration::from_secs(60);

/// A snapshot of the observations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LivenessSnapshot {
    /// The time since each node's last response.
    pub since_last_response: BTreeMap<NodeId, Duration>,
    /// Nodes that should not lead groups, because they have not responded for a while, or are unfit.
    pub silent: BTreeSet<NodeId>,
    /// Nodes whose replicas should be rebuilt on other nodes.
    pub dead: BTreeSet<NodeId>,
    /// The weights of groups that were observed for long enough.
    pub weights: BTreeMap<GroupId, Weight>,
}

/// The responses of the nodes in one round.
#[derive(Debug, Clone, Default)]
pub struct HeartbeatRound<'a> {
    pub responded: BTreeSet<NodeId>,
    /// The nodes that should not lead, because of clock skew or a full disk.
    pub unfit: BTreeSet<NodeId>,
    /// All replicas, each with its node.
    pub replicas: Vec<(NodeId, &'a Replica)>,
}

/// This node's observations; empty unless it leads the control group. Clones share them.
#[derive(Clone)]
pub struct Liveness {
    tracker: Arc<Mutex<Option<Tracker>>>,
    dead_after: Duration,
}

/// The observations during one term as leader of the control group.
#[derive(Debug)]
struct Tracker {
    started_at: Instant,
    sampled_at: Instant,
    last_response: BTreeMap<NodeId, Instant>,
    /// Nodes that respond but should not lead.
    unfit: BTreeSet<NodeId>,
    groups: BTreeMap<GroupId, GroupStats>,
    /// The read counter of each replica.
    reads: BTreeMap<(NodeId, GroupId), u64>,
}

/// The observations of one group.
#[derive(Debug, Default, Clone, Copy)]
struct GroupStats {
    applied: Option<u64>,
    bytes: u64,
    per_second: f64,
}

impl Liveness {
    /// Starts without observations. Nodes that have not responded for `dead_after` count as dead.
    pub fn new(dead_after: Duration) -> Self {
        Self {
            tracker: Arc::default(),
            dead_after,
        }
    }

    /// The current observations; `None` if this node does not lead the control group.
    pub fn snapshot(&self) -> Option<LivenessSnapshot> {
        let tracker = self.tracker.lock();
        tracker
            .as_ref()
            .map(|tracker| tracker.snapshot(Instant::now(), self.dead_after))
    }

    /// Adds the responses of one round. `present` are the nodes that belong to the cluster.
    pub fn record(&self, reports: &HeartbeatRound<'_>, present: &[NodeId]) {
        let now = Instant::now();
        let mut tracker = self.tracker.lock();
        tracker
            .get_or_insert_with(|| Tracker::new(now))
            .record(reports, present, now);
    }

    /// Drops all observations, because this node no longer leads the control group.
    pub fn reset(&self) {
        *self.tracker.lock() = None;
    }
}

impl Tracker {
    fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            sampled_at: now,
            last_response: BTreeMap::new(),
            unfit: BTreeSet::new(),
            groups: BTreeMap::new(),
            reads: BTreeMap::new(),
        }
    }

    /// Adds the responses of one round. `present` are the nodes that belong to the cluster.
    fn record(&mut self, reports: &HeartbeatRound<'_>, present: &[NodeId], now: Instant) {
        for node in present {
            let last_response = self.last_response.entry(*node).or_insert(now);
            if reports.responded.contains(node) {
                *last_response = now;
            }
        }
        self.last_response.retain(|node, _| present.contains(node));
        self.unfit = reports.unfit.clone();
        let elapsed = now.saturating_duration_since(self.sampled_at).as_secs_f64();
        self.sampled_at = now;
        let age = now.saturating_duration_since(self.started_at);
        let mut seen: BTreeMap<GroupId, (u64, u64, u64)> = BTreeMap::new();
        for (node, replica) in &reports.replicas {
            let group = GroupId::new(replica.group);
            let before = self.reads.insert((*node, group), replica.reads);
            // A smaller value means that the node has restarted, and its counter began at zero.
            let reads = before.map_or(0, |before| {
                replica.reads.checked_sub(before).unwrap_or(replica.reads)
            });
            let (applied, bytes, sum) = seen.entry(group).or_default();
            *applied = replica.applied_index.max(*applied);
            *bytes = replica.bytes.max(*bytes);
            *sum += reads;
        }
        for (group, (applied, bytes, reads)) in seen {
            let stats = self.groups.entry(group).or_default();
            let entries = stats.applied.map_or(0, |before| applied.saturating_sub(before));
            stats.applied = Some(applied);
            stats.bytes = bytes;
            if elapsed > 0.0 {
                let rate = (entries + reads) as f64 / elapsed;
                // An exponential average. Until `DECAY_TIME` has passed, it is the mean of all samples.
                let alpha = elapsed / age.min(DECAY_TIME).as_secs_f64().max(elapsed);
                stats.per_second += (rate - stats.per_second) * alpha;
            }
        }
    }

    fn snapshot(&self, now: Instant, dead_after: Duration) -> LivenessSnapshot {
        let since_last_response: BTreeMap<NodeId, Duration> = self
            .last_response
            .iter()
            .map(|(node, last_response)| (*node, now.saturating_duration_since(*last_response)))
            .collect();
        let silent_for = |limit: Duration| -> BTreeSet<NodeId> {
            let nodes = since_last_response
                .iter()
                .filter(|(_, since_last_response)| **since_last_response >= limit);
            nodes.map(|(node, _)| *node).collect()
        };
        let warm = now.saturating_duration_since(self.started_at) >= WARM_UP;
        let weight = |(group, stats): (&GroupId, &GroupStats)| {
            let load = stats.per_second.max(0.0).round() as u64;
            (
                *group,
                Weight {
                    bytes: stats.bytes,
                    load,
                },
            )
        };
        LivenessSnapshot {
            silent: &silent_for(SILENT_AFTER.min(dead_after)) | &self.unfit,
            dead: silent_for(dead_after),
            weights: if warm { self.groups.iter().map(weight).collect() } else { BTreeMap::new() },
            since_last_response,
        }
    }
}

impl LivenessSnapshot {
    /// The observations as a protocol message.
    pub fn to_wire(&self) -> node_v1::Census {
        let nodes = self
            .since_last_response
            .iter()
            .map(|(node, since_last_response)| node_v1::census::Heard {
                node: node.to_string(),
                unheard_ms: u64::try_from(since_last_response.as_millis()).unwrap_or(u64::MAX),
                silent: self.silent.contains(node),
                dead: self.dead.contains(node),
            });
        let groups = self
            .weights
            .iter()
            .map(|(group, weight)| node_v1::census::Weighed {
                group: group.get(),
                bytes: weight.bytes,
                load: weight.load,
            });
        node_v1::Census {
            nodes: nodes.collect(),
            groups: groups.collect(),
        }
    }

    /// Converts a protocol message; nodes with an invalid id are skipped.
    pub fn from_wire(wire: node_v1::Census) -> Self {
        let mut observed = Self::default();
        for entry in wire.nodes {
            let Ok(node) = entry.node.parse::<NodeId>() else {
                continue;
            };
            observed
                .since_last_response
                .insert(node, Duration::from_millis(entry.unheard_ms));
            if entry.silent {
                observed.silent.insert(node);
            }
            if entry.dead {
                observed.dead.insert(node);
            }
        }
        for group_weight in wire.groups {
            let weight = Weight {
                bytes: group_weight.bytes,
                load: group_weight.load,
            };
            observed.weights.insert(GroupId::new(group_weight.group), weight);
        }
        observed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId::new(1);
    const N2: NodeId = NodeId::new(2);
    const G1: GroupId = GroupId::new(1);

    fn replica(applied_index: u64, reads: u64) -> Replica {
        Replica {
            group: 1,
            applied_index,
            reads,
            bytes: 7,
            ..Replica::default()
        }
    }

    #[test]
    fn node_becomes_silent_then_dead_and_recovers_when_it_responds() {
        let start = Instant::now();
        let mut tracker = Tracker::new(start);
        let responded = |nodes: &[NodeId]| HeartbeatRound {
            responded: nodes.iter().copied().collect(),
            ..HeartbeatRound::default()
        };
        let both = responded(&[N1, N2]);
        let one = responded(&[N1]);
        tracker.record(&both, &[N1, N2], start);
        let dead_after = Duration::from_secs(60);
        for (second, silent, dead) in [(4, false, false), (10, true, false), (61, true, true)] {
            let now = start + Duration::from_secs(second);
            tracker.record(&one, &[N1, N2], now);
            let observed = tracker.snapshot(now, dead_after);
            assert_eq!(
                (observed.silent.contains(&N2), observed.dead.contains(&N2)),
                (silent, dead)
            );
            assert!(!observed.silent.contains(&N1));
        }
        let now = start + Duration::from_secs(70);
        tracker.record(&both, &[N1, N2], now);
        assert_eq!(tracker.snapshot(now, dead_after).silent, BTreeSet::new());
    }

    #[test]
    fn load_is_entries_plus_reads_per_second_after_warm_up() {
        let start = Instant::now();
        let mut tracker = Tracker::new(start);
        for second in 0..=60 {
            // Node 1 restarts in the middle, and its counter begins at zero.
            let reads = if second < 30 { second * 10 } else { (second - 30) * 10 };
            let replica = replica(second * 100, reads);
            let round = HeartbeatRound {
                responded: BTreeSet::from([N1]),
                replicas: vec![(N1, &replica)],
                ..HeartbeatRound::default()
            };
            let now = start + Duration::from_secs(second);
            tracker.record(&round, &[N1], now);
            let weights = tracker.snapshot(now, Duration::from_secs(300)).weights;
            assert_eq!(weights.contains_key(&G1), second >= 30);
        }
        let weights = tracker
            .snapshot(start + Duration::from_secs(60), Duration::from_secs(300))
            .weights;
        assert!((105..=111).contains(&weights[&G1].load), "{weights:?}");
        assert_eq!(weights[&G1].bytes, 7);
    }
}
