//! Assigns partitions to nodes. Pure.
//!
//! Each node runs one partition at a time. A failed node is skipped for a while, and its partition is reassigned. Once all
//! partitions are assigned, idle nodes speculatively rerun the oldest, so that stragglers do not delay the job. All results are
//! identical, so the first one wins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_state::NodeId;
use tokio::time::Instant;

/// A failed node gets no work for this long.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// A partition is also assigned to a second node after this long.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracks and assigns unfinished partitions.
#[derive(Debug, Default)]
pub(super) struct PartitionScheduler {
    /// Unassigned partitions.
    waiting: BTreeSet<u64>,
    /// Each node's partition and its assignment time.
    assigned: BTreeMap<NodeId, (u64, Instant)>,
    /// Finished partitions, which another node may still be running.
    done: BTreeSet<u64>,
    backoff_until: BTreeMap<NodeId, Instant>,
}

impl PartitionScheduler {
    /// Creates a scheduler for these partitions.
    pub(super) fn new(partitions: impl Iterator<Item = u64>) -> Self {
        Self {
            waiting: partitions.collect(),
            ..Self::default()
        }
    }

    /// Assigns a partition to an idle node, if both exist.
    pub(super) fn assign(&mut self, nodes: &[NodeId], now: Instant) -> Option<(NodeId, u64)> {
        self.backoff_until.retain(|_, until| *until > now);
        let is_free =
            |node: &&NodeId| !self.assigned.contains_key(*node) && !self.backoff_until.contains_key(*node);
        let node = *nodes.iter().find(is_free)?;
        let partition = self.waiting.pop_first().or_else(|| self.straggler(now))?;
        self.assigned.insert(node, (partition, now));
        Some((node, partition))
    }

    /// The oldest overdue partition that runs on only one node.
    fn straggler(&self, now: Instant) -> Option<u64> {
        let holders = |wanted: u64| {
            self.assigned
                .values()
                .filter(|(partition, _)| *partition == wanted)
                .count()
        };
        let slow = self
            .assigned
            .values()
            .filter(|(partition, since)| now >= *since + STRAGGLER_TIMEOUT && !self.done.contains(partition));
        let alone = slow.filter(|(partition, _)| holders(*partition) == 1);
        alone
            .min_by_key(|(_, since)| *since)
            .map(|(partition, _)| *partition)
    }

    /// Records that a node has finished its partition.
    pub(super) fn finished(&mut self, node: NodeId) {
        let partition = self.assigned.remove(&node).map(|(partition, _)| partition);
        self.done.extend(partition);
    }

    /// Records a node's failure. Requeues its partition, unless another node is running it or has finished it.
    pub(super) fn failed(&mut self, node: NodeId, now: Instant) {
        self.backoff_until.insert(node, now + FAILURE_BACKOFF);
        let Some((partition, _)) = self.assigned.remove(&node) else {
            return;
        };
        if !self.done.contains(&partition) && !self.assigned.values().any(|(other, _)| *other == partition) {
            self.waiting.insert(partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number)
    }

    #[test]
    fn partitions_are_assigned_one_per_node() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..3), Instant::now());
        let nodes = [node(1), node(2)];
        assert_eq!(scheduler.assign(&nodes, now), Some((node(1), 0)));
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 1)));
        assert_eq!(scheduler.assign(&nodes, now), None);
        scheduler.finished(node(2));
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 2)));
        scheduler.finished(node(1));
        assert_eq!(scheduler.assign(&nodes, now), None, "nothing is left");
    }

    #[test]
    fn failed_partition_is_reassigned() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..2), Instant::now());
        let nodes = [node(1), node(2)];
        scheduler.assign(&nodes, now);
        scheduler.failed(node(1), now);
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 0)));
        assert_eq!(
            scheduler.assign(&nodes, now),
            None,
            "the first node is in backoff"
        );
        let later = now + FAILURE_BACKOFF;
        assert_eq!(scheduler.assign(&nodes, later), Some((node(1), 1)));
    }

    #[test]
    fn straggler_is_assigned_to_one_more_node() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..2), Instant::now());
        let nodes = [node(1), node(2), node(3), node(4)];
        scheduler.assign(&nodes, now);
        scheduler.assign(&nodes, now + Duration::from_secs(1));
        assert_eq!(scheduler.assign(&nodes, now + Duration::from_secs(2)), None);
        let late = now + STRAGGLER_TIMEOUT;
        assert_eq!(scheduler.assign(&nodes, late), Some((node(3), 0)));
        assert_eq!(
            scheduler.assign(&nodes, late),
            None,
            "the other one is not late yet"
        );
        scheduler.finished(node(1));
        scheduler.failed(node(3), late);
        assert_eq!(scheduler.assign(&nodes[..1], late), None, "it was done already");
    }

    #[test]
    fn finished_partition_is_not_rerun_while_a_slow_node_still_has_it() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..2), Instant::now());
        let nodes = [node(1), node(2), node(3)];
        scheduler.assign(&nodes, now);
        scheduler.assign(&nodes, now + Duration::from_secs(1));
        let late = now + 2 * STRAGGLER_TIMEOUT;
        assert_eq!(scheduler.assign(&nodes, late), Some((node(3), 0)));
        scheduler.finished(node(3));
        assert_eq!(
            scheduler.assign(&nodes, late),
            Some((node(3), 1)),
            "the other slow one is next"
        );
    }
}
