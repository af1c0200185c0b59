//! Assigns partitions to nodes. Pure.
//!
//! Each node runs a few partitions at a time. A failed node is skipped for a while and then runs only one at a time, in case it
//! lacked memory; its partition is reassigned. Once all partitions are assigned, idle nodes speculatively rerun the oldest, so that
//! stragglers do not delay the job. All results are identical, so the first one wins.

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
    /// The maximum number of partitions per node.
    slots: usize,
    /// Unassigned partitions.
    waiting: BTreeSet<u64>,
    /// The assignment time of each node's partitions.
    assigned: BTreeMap<(NodeId, u64), Instant>,
    /// Finished partitions, which another node may still be running.
    done: BTreeSet<u64>,
    /// The nodes that have failed, and when each may get work again.
    backoff_until: BTreeMap<NodeId, Instant>,
}

impl PartitionScheduler {
    /// Creates a scheduler that runs up to `slots` of these partitions on each node.
    pub(super) fn new(partitions: impl Iterator<Item = u64>, slots: usize) -> Self {
        Self {
            slots,
            waiting: partitions.collect(),
            ..Self::default()
        }
    }

    /// Assigns a partition to the least loaded node with a free slot, if both exist.
    pub(super) fn assign(&mut self, nodes: &[NodeId], now: Instant) -> Option<(NodeId, u64)> {
        let free = nodes
            .iter()
            .copied()
            .filter(|node| self.load(*node) < self.capacity(*node, now));
        let node = free.min_by_key(|node| self.load(*node))?;
        let partition = match self.waiting.pop_first() {
            Some(partition) => partition,
            None if self.load(node) == 0 => self.straggler(now)?,
            None => return None,
        };
        self.assigned.insert((node, partition), now);
        Some((node, partition))
    }

    fn load(&self, node: NodeId) -> usize {
        self.assigned.range((node, 0)..=(node, u64::MAX)).count()
    }

    fn capacity(&self, node: NodeId, now: Instant) -> usize {
        let until = self.backoff_until.get(&node);
        until.map_or(self.slots, |until| usize::from(*until <= now))
    }

    fn holders(&self, partition: u64) -> usize {
        self.assigned
            .keys()
            .filter(|(_, held)| *held == partition)
            .count()
    }

    /// The oldest overdue partition that runs on only one node.
    fn straggler(&self, now: Instant) -> Option<u64> {
        let running = self
            .assigned
            .iter()
            .map(|((_, partition), since)| (*since, *partition));
        let slow = running.filter(|(since, partition)| {
            now >= *since + STRAGGLER_TIMEOUT
                && !self.done.contains(partition)
                && self.holders(*partition) == 1
        });
        slow.min().map(|(_, partition)| partition)
    }

    /// Records that a node has finished a partition.
    pub(super) fn finished(&mut self, node: NodeId, partition: u64) {
        self.assigned.remove(&(node, partition));
        self.done.insert(partition);
    }

    /// Records a node's failure. Requeues the partition, unless another node is running it or has finished it.
    pub(super) fn failed(&mut self, node: NodeId, partition: u64, now: Instant) {
        self.backoff_until.insert(node, now + FAILURE_BACKOFF);
        self.assigned.remove(&(node, partition));
        if !self.done.contains(&partition) && self.holders(partition) == 0 {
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
        let (mut scheduler, now) = (PartitionScheduler::new(0..3, 1), Instant::now());
        let nodes = [node(1), node(2)];
        assert_eq!(scheduler.assign(&nodes, now), Some((node(1), 0)));
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 1)));
        assert_eq!(scheduler.assign(&nodes, now), None);
        scheduler.finished(node(2), 1);
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 2)));
        scheduler.finished(node(1), 0);
        assert_eq!(scheduler.assign(&nodes, now), None, "nothing is left");
    }

    #[test]
    fn nodes_fill_their_slots_evenly_and_a_failed_one_keeps_one_slot() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..9, 2), Instant::now());
        let nodes = [node(1), node(2)];
        let assigned: Vec<_> = std::iter::from_fn(|| scheduler.assign(&nodes, now)).collect();
        assert_eq!(assigned, [(node(1), 0), (node(2), 1), (node(1), 2), (node(2), 3)]);
        scheduler.failed(node(1), 2, now);
        let later = now + FAILURE_BACKOFF;
        assert_eq!(scheduler.assign(&nodes, later), None);
        scheduler.finished(node(1), 0);
        assert_eq!(scheduler.assign(&nodes, later), Some((node(1), 2)));
        assert_eq!(scheduler.assign(&nodes, later), None);
    }

    #[test]
    fn failed_partition_is_reassigned() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..2, 1), Instant::now());
        let nodes = [node(1), node(2)];
        scheduler.assign(&nodes, now);
        scheduler.failed(node(1), 0, now);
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
        let (mut scheduler, now) = (PartitionScheduler::new(0..2, 1), Instant::now());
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
        scheduler.finished(node(1), 0);
        scheduler.failed(node(3), 0, late);
        assert_eq!(scheduler.assign(&nodes[..1], late), None, "it was done already");
    }

    #[test]
    fn finished_partition_is_not_rerun_while_a_slow_node_still_has_it() {
        let (mut scheduler, now) = (PartitionScheduler::new(0..2, 1), Instant::now());
        let nodes = [node(1), node(2), node(3)];
        scheduler.assign(&nodes, now);
        scheduler.assign(&nodes, now + Duration::from_secs(1));
        let late = now + 2 * STRAGGLER_TIMEOUT;
        assert_eq!(scheduler.assign(&nodes, late), Some((node(3), 0)));
        scheduler.finished(node(3), 0);
        assert_eq!(
            scheduler.assign(&nodes, late),
            Some((node(3), 1)),
            "the other slow one is next"
        );
    }
}
