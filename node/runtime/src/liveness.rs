//! Node liveness and group size and load, as observed by the control group's leader.
//!
//! These observations use the leader's own clock and never affect the state machine. A new leader starts from scratch: it assumes
//! that every node has just responded, and uses group weights only after a warm-up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_state::topology::Weight;
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

/// A node that has not responded for this long should not lead groups.
const SILENT_AFTER: Duration = Duration::from_secs(8);
/// How long a leader observes the groups before their weights count.
const WARM_AFTER: Duration = Duration::from_secs(30);
/// The time constant of the exponential moving average.
const FADE: Duration = Duration::from_secs(60);

/// A snapshot of the observations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The time since each node's last response.
    pub unheard: BTreeMap<NodeId, Duration>,
    /// Nodes that should not lead groups, because they have not responded for a while, or are unfit.
    pub silent: BTreeSet<NodeId>,
    /// Nodes whose replicas should be rebuilt on other nodes.
    pub dead: BTreeSet<NodeId>,
    /// The weights of groups that were observed for long enough.
    pub weights: BTreeMap<GroupId, Weight>,
}

/// The responses of the nodes in one round.
#[derive(Debug, Clone, Default)]
pub struct Said<'a> {
    /// The nodes that responded.
    pub answered: BTreeSet<NodeId>,
    /// The nodes that should not lead, because of clock skew or a full disk.
    pub unfit: BTreeSet<NodeId>,
    /// All replicas, each with its node.
    pub replicas: Vec<(NodeId, &'a Replica)>,
}

/// This node's observations; empty unless it leads the control group. Clones share them.
#[derive(Clone)]
pub struct Liveness {
    tally: Arc<Mutex<Option<Tally>>>,
    dead_after: Duration,
}

/// The observations during one term as leader of the control group.
#[derive(Debug)]
struct Tally {
    begun: Instant,
    sampled: Instant,
    heard: BTreeMap<NodeId, Instant>,
    /// Nodes that respond but should not lead.
    unfit: BTreeSet<NodeId>,
    groups: BTreeMap<GroupId, Watched>,
    /// The read counter of each replica.
    reads: BTreeMap<(NodeId, GroupId), u64>,
}

/// The observations of one group.
#[derive(Debug, Default, Clone, Copy)]
struct Watched {
    applied: Option<u64>,
    bytes: u64,
    per_second: f64,
}

impl Liveness {
    /// Starts without observations. Nodes that have not responded for `dead_after` count as dead.
    pub fn new(dead_after: Duration) -> Self {
        Self {
            tally: Arc::default(),
            dead_after,
        }
    }

    /// The current observations; `None` if this node does not lead the control group.
    pub fn observed(&self) -> Option<Observed> {
        let tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        tally
            .as_ref()
            .map(|tally| tally.observed(Instant::now(), self.dead_after))
    }

    /// Adds the responses of one round. `present` are the nodes that belong to the cluster.
    pub fn take(&self, reports: &Said<'_>, present: &[NodeId]) {
        let now = Instant::now();
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        tally
            .get_or_insert_with(|| Tally::new(now))
            .take(reports, present, now);
    }

    /// Drops all observations, because this node no longer leads the control group.
    pub fn forget(&self) {
        *self.tally.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl Tally {
    fn new(now: Instant) -> Self {
        Self {
            begun: now,
            sampled: now,
            heard: BTreeMap::new(),
            unfit: BTreeSet::new(),
            groups: BTreeMap::new(),
            reads: BTreeMap::new(),
        }
    }

    /// Adds the responses of one round. `present` are the nodes that belong to the cluster.
    fn take(&mut self, reports: &Said<'_>, present: &[NodeId], now: Instant) {
        for node in present {
            let heard = self.heard.entry(*node).or_insert(now);
            if reports.answered.contains(node) {
                *heard = now;
            }
        }
        self.heard.retain(|node, _| present.contains(node));
        self.unfit = reports.unfit.clone();
        let elapsed = now.saturating_duration_since(self.sampled).as_secs_f64();
        self.sampled = now;
        let age = now.saturating_duration_since(self.begun);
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
            let watched = self.groups.entry(group).or_default();
            let entries = watched.applied.map_or(0, |before| applied.saturating_sub(before));
            watched.applied = Some(applied);
            watched.bytes = bytes;
            if elapsed > 0.0 {
                let rate = (entries + reads) as f64 / elapsed;
                // An exponential average. Until `FADE` has passed, it is the mean of all samples.
                let share = elapsed / age.min(FADE).as_secs_f64().max(elapsed);
                watched.per_second += (rate - watched.per_second) * share;
            }
        }
    }

    fn observed(&self, now: Instant, dead_after: Duration) -> Observed {
        let unheard: BTreeMap<NodeId, Duration> = self
            .heard
            .iter()
            .map(|(node, heard)| (*node, now.saturating_duration_since(*heard)))
            .collect();
        let longer = |limit: Duration| -> BTreeSet<NodeId> {
            let nodes = unheard.iter().filter(|(_, unheard)| **unheard >= limit);
            nodes.map(|(node, _)| *node).collect()
        };
        let warm = now.saturating_duration_since(self.begun) >= WARM_AFTER;
        let weight = |(group, watched): (&GroupId, &Watched)| {
            let load = watched.per_second.max(0.0).round() as u64;
            (
                *group,
                Weight {
                    bytes: watched.bytes,
                    load,
                },
            )
        };
        Observed {
            silent: &longer(SILENT_AFTER.min(dead_after)) | &self.unfit,
            dead: longer(dead_after),
            weights: self.groups.iter().filter(|_| warm).map(weight).collect(),
            unheard,
        }
    }
}

impl Observed {
    /// The observations as a protocol message.
    pub fn to_wire(&self) -> node_v1::Census {
        let nodes = self.unheard.iter().map(|(node, unheard)| node_v1::census::Heard {
            node: node.to_string(),
            unheard_ms: u64::try_from(unheard.as_millis()).unwrap_or(u64::MAX),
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
    pub fn of_wire(wire: node_v1::Census) -> Self {
        let mut observed = Self::default();
        for heard in wire.nodes {
            let Ok(node) = heard.node.parse::<NodeId>() else {
                continue;
            };
            observed
                .unheard
                .insert(node, Duration::from_millis(heard.unheard_ms));
            if heard.silent {
                observed.silent.insert(node);
            }
            if heard.dead {
                observed.dead.insert(node);
            }
        }
        for weighed in wire.groups {
            let weight = Weight {
                bytes: weighed.bytes,
                load: weighed.load,
            };
            observed.weights.insert(GroupId::new(weighed.group), weight);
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
    fn a_node_is_silent_first_and_dead_later_and_heard_of_again_when_it_answers() {
        let start = Instant::now();
        let mut tally = Tally::new(start);
        let answered = |nodes: &[NodeId]| Said {
            answered: nodes.iter().copied().collect(),
            ..Said::default()
        };
        let (both, one) = (answered(&[N1, N2]), answered(&[N1]));
        tally.take(&both, &[N1, N2], start);
        let dead_after = Duration::from_secs(60);
        for (second, silent, dead) in [(4, false, false), (10, true, false), (61, true, true)] {
            let now = start + Duration::from_secs(second);
            tally.take(&one, &[N1, N2], now);
            let observed = tally.observed(now, dead_after);
            assert_eq!(
                (observed.silent.contains(&N2), observed.dead.contains(&N2)),
                (silent, dead)
            );
            assert!(!observed.silent.contains(&N1));
        }
        let now = start + Duration::from_secs(70);
        tally.take(&both, &[N1, N2], now);
        assert_eq!(tally.observed(now, dead_after).silent, BTreeSet::new());
    }

    #[test]
    fn load_is_entries_and_reads_per_second_and_counts_only_after_a_while() {
        let start = Instant::now();
        let mut tally = Tally::new(start);
        for second in 0..=60 {
            // Node 1 restarts in the middle, and its counter begins at zero.
            let reads = if second < 30 {
                second * 10
            } else {
                (second - 30) * 10
            };
            let replica = replica(second * 100, reads);
            let said = Said {
                answered: BTreeSet::from([N1]),
                replicas: vec![(N1, &replica)],
                ..Said::default()
            };
            let now = start + Duration::from_secs(second);
            tally.take(&said, &[N1], now);
            let weights = tally.observed(now, Duration::from_secs(300)).weights;
            assert_eq!(weights.contains_key(&G1), second >= 30);
        }
        let weights = tally
            .observed(start + Duration::from_secs(60), Duration::from_secs(300))
            .weights;
        assert!((105..=111).contains(&weights[&G1].load), "{weights:?}");
        assert_eq!(weights[&G1].bytes, 7);
    }
}
