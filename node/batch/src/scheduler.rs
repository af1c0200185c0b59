//! Assigns runs of consecutive partitions to nodes. Pure.
//!
//! Each node has a few runs at a time. A failed node is skipped for a while and then gets only one at a time, of half the length, in
//! case it lacked memory or disk space; the rest of its run is reassigned. Once all partitions are assigned, idle nodes speculatively
//! repeat the oldest run, so that stragglers do not delay the job. All results are identical, so the first one wins.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use covey_state::NodeId;
use tokio::time::Instant;

/// A failed node gets no work for this long.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// A run is also assigned to a second node after this long without progress.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracks and assigns unfinished partitions.
#[derive(Debug, Default)]
pub(super) struct PartitionScheduler {
    /// The maximum number of runs per node.
    slots: usize,
    /// The maximum number of partitions per run.
    run_length: u64,
    /// Unassigned partitions.
    waiting: BTreeSet<u64>,
    assigned: Vec<Assignment>,
    /// Finished partitions, which another node may still be running.
    done: BTreeSet<u64>,
    /// The nodes that have failed, each with the time when it may get work again, and its maximum run length.
    failed: BTreeMap<NodeId, (Instant, u64)>,
}

/// A run on a node.
#[derive(Debug)]
struct Assignment {
    node: NodeId,
    /// The partitions that the node has not finished; never empty.
    unfinished: BTreeSet<u64>,
    /// When it was assigned, or its last partition finished.
    progressed_at: Instant,
}

impl PartitionScheduler {
    /// Creates a scheduler that assigns up to `slots` runs to each node, each with one of these partitions.
    pub(super) fn new(partitions: impl Iterator<Item = u64>, slots: usize) -> Self {
        Self {
            slots,
            run_length: 1,
            waiting: partitions.collect(),
            ..Self::default()
        }
    }

    /// Allows up to this many partitions in a run.
    pub(super) fn with_run_length(mut self, partitions: u64) -> Self {
        self.run_length = partitions.max(1);
        self
    }

    /// Assigns a run to the least loaded node with a free slot, if both exist. Among equals, it takes the one that has gone
    /// longest without a failure, because an attempt ends only when every node has failed.
    pub(super) fn assign(&mut self, nodes: &[NodeId], now: Instant) -> Option<(NodeId, Range<u64>)> {
        let free = nodes
            .iter()
            .copied()
            .filter(|node| self.load(*node) < self.capacity(*node, now));
        let backoff_end = |node: NodeId| self.failed.get(&node).map(|(until, _)| *until);
        let node = free.min_by_key(|node| (self.load(*node), backoff_end(*node)))?;
        let length = self.run_length_of(node);
        let run = match first_run(&self.waiting, length) {
            Some(run) => run,
            None if self.load(node) == 0 => first_run(&self.straggler(now)?, length)?,
            None => return None,
        };
        for partition in run.clone() {
            self.waiting.remove(&partition);
        }
        self.assigned.push(Assignment {
            node,
            unfinished: run.clone().collect(),
            progressed_at: now,
        });
        Some((node, run))
    }

    fn load(&self, node: NodeId) -> usize {
        self.assigned.iter().filter(|run| run.node == node).count()
    }

    fn capacity(&self, node: NodeId, now: Instant) -> usize {
        let failure = self.failed.get(&node);
        failure.map_or(self.slots, |(until, _)| usize::from(*until <= now))
    }

    fn run_length_of(&self, node: NodeId) -> u64 {
        self.failed
            .get(&node)
            .map_or(self.run_length, |(_, length)| *length)
    }

    /// Whether a partition is unfinished, and this many nodes are running it.
    fn is_missing(&self, partition: u64, holders: usize) -> bool {
        let running = self
            .assigned
            .iter()
            .filter(|run| run.unfinished.contains(&partition));
        !self.done.contains(&partition) && running.count() == holders
    }

    /// The partitions of the oldest overdue run that no other node has.
    fn straggler(&self, now: Instant) -> Option<BTreeSet<u64>> {
        let overdue = self
            .assigned
            .iter()
            .filter(|run| now >= run.progressed_at + STRAGGLER_TIMEOUT);
        let slow = overdue.filter_map(|run| {
            let unfinished = run.unfinished.iter().copied();
            let alone: BTreeSet<u64> = unfinished
                .filter(|partition| self.is_missing(*partition, 1))
                .collect();
            (!alone.is_empty()).then_some((run.progressed_at, alone))
        });
        slow.min().map(|(_, partitions)| partitions)
    }

    /// Records that a node has finished a partition.
    pub(super) fn finished(&mut self, node: NodeId, partition: u64, now: Instant) {
        for run in &mut self.assigned {
            if run.node == node && run.unfinished.remove(&partition) {
                run.progressed_at = now;
            }
        }
        self.assigned.retain(|run| !run.unfinished.is_empty());
        self.done.insert(partition);
    }

    /// Records a node's failure, which ends the partition's run. Requeues the partitions that no other node is running or has finished.
    pub(super) fn failed(&mut self, node: NodeId, partition: u64, now: Instant) {
        let length = self.run_length_of(node).div_ceil(2);
        self.failed.insert(node, (now + FAILURE_BACKOFF, length));
        let is_failed = |run: &Assignment| run.node == node && run.unfinished.contains(&partition);
        let Some(position) = self.assigned.iter().position(is_failed) else {
            return;
        };
        for partition in self.assigned.remove(position).unfinished {
            if self.is_missing(partition, 0) {
                self.waiting.insert(partition);
            }
        }
    }
}

/// The first consecutive partitions, at most `length`.
fn first_run(partitions: &BTreeSet<u64>, length: u64) -> Option<Range<u64>> {
    let start = *partitions.first()?;
    let gap = (start..start + length).find(|partition| !partitions.contains(partition));
    Some(start..gap.unwrap_or(start + length))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number)
    }

    #[test]
    fn runs_are_consecutive_and_a_failed_node_gets_shorter_ones() {
        let missing = (0..12).filter(|partition| *partition != 2);
        let mut scheduler = PartitionScheduler::new(missing, 1).with_run_length(4);
        let nodes = [node(1), node(2)];
        let now = Instant::now();
        let assigned: Vec<_> = std::iter::from_fn(|| scheduler.assign(&nodes, now)).collect();
        assert_eq!(assigned, [(node(1), 0..2), (node(2), 3..7)]);
        scheduler.finished(node(2), 3, now);
        assert_eq!(scheduler.assign(&nodes, now), None);
        scheduler.failed(node(2), 5, now);
        assert_eq!(
            scheduler.assign(&nodes, now + FAILURE_BACKOFF),
            Some((node(2), 4..6))
        );
        scheduler.finished(node(1), 1, now);
        scheduler.finished(node(1), 0, now);
        assert_eq!(scheduler.assign(&nodes, now), Some((node(1), 6..10)));
    }

    #[test]
    fn partition_that_fails_slowly_is_tried_on_every_node() {
        let mut scheduler = PartitionScheduler::new(0..1, 1);
        let mut now = Instant::now();
        let nodes = [node(1), node(2), node(3)];
        for expected in nodes.into_iter().cycle().take(6) {
            assert_eq!(scheduler.assign(&nodes, now), Some((expected, 0..1)));
            now += 2 * FAILURE_BACKOFF;
            scheduler.failed(expected, 0, now);
        }
    }

    #[test]
    fn only_the_rest_of_a_run_without_progress_is_repeated() {
        let mut scheduler = PartitionScheduler::new(0..3, 1).with_run_length(3);
        let nodes = [node(1), node(2)];
        let now = Instant::now();
        assert_eq!(scheduler.assign(&nodes, now), Some((node(1), 0..3)));
        let later = now + STRAGGLER_TIMEOUT;
        scheduler.finished(node(1), 0, later);
        assert_eq!(scheduler.assign(&nodes, later), None);
        assert_eq!(
            scheduler.assign(&nodes, later + STRAGGLER_TIMEOUT),
            Some((node(2), 1..3))
        );
    }

    #[test]
    fn partitions_are_assigned_one_per_node() {
        let mut scheduler = PartitionScheduler::new(0..3, 1);
        let now = Instant::now();
        let nodes = [node(1), node(2)];
        assert_eq!(scheduler.assign(&nodes, now), Some((node(1), 0..1)));
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 1..2)));
        assert_eq!(scheduler.assign(&nodes, now), None);
        scheduler.finished(node(2), 1, now);
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 2..3)));
        scheduler.finished(node(1), 0, now);
        assert_eq!(scheduler.assign(&nodes, now), None, "nothing is left");
    }

    #[test]
    fn nodes_fill_their_slots_evenly_and_a_failed_one_keeps_one_slot() {
        let mut scheduler = PartitionScheduler::new(0..9, 2);
        let now = Instant::now();
        let nodes = [node(1), node(2)];
        let assigned: Vec<_> = std::iter::from_fn(|| scheduler.assign(&nodes, now)).collect();
        assert_eq!(
            assigned,
            [(node(1), 0..1), (node(2), 1..2), (node(1), 2..3), (node(2), 3..4)]
        );
        scheduler.failed(node(1), 2, now);
        let later = now + FAILURE_BACKOFF;
        assert_eq!(scheduler.assign(&nodes, later), None);
        scheduler.finished(node(1), 0, now);
        assert_eq!(scheduler.assign(&nodes, later), Some((node(1), 2..3)));
        assert_eq!(scheduler.assign(&nodes, later), None);
    }

    #[test]
    fn failed_partition_is_reassigned() {
        let mut scheduler = PartitionScheduler::new(0..2, 1);
        let now = Instant::now();
        let nodes = [node(1), node(2)];
        scheduler.assign(&nodes, now);
        scheduler.failed(node(1), 0, now);
        assert_eq!(scheduler.assign(&nodes, now), Some((node(2), 0..1)));
        assert_eq!(
            scheduler.assign(&nodes, now),
            None,
            "the first node is in backoff"
        );
        let later = now + FAILURE_BACKOFF;
        assert_eq!(scheduler.assign(&nodes, later), Some((node(1), 1..2)));
    }

    #[test]
    fn straggler_is_assigned_to_one_more_node() {
        let mut scheduler = PartitionScheduler::new(0..2, 1);
        let now = Instant::now();
        let nodes = [node(1), node(2), node(3), node(4)];
        scheduler.assign(&nodes, now);
        scheduler.assign(&nodes, now + Duration::from_secs(1));
        assert_eq!(scheduler.assign(&nodes, now + Duration::from_secs(2)), None);
        let late = now + STRAGGLER_TIMEOUT;
        assert_eq!(scheduler.assign(&nodes, late), Some((node(3), 0..1)));
        assert_eq!(
            scheduler.assign(&nodes, late),
            None,
            "the other one is not late yet"
        );
        scheduler.finished(node(1), 0, now);
        scheduler.failed(node(3), 0, late);
        assert_eq!(scheduler.assign(&nodes[..1], late), None, "it was done already");
    }

    #[test]
    fn finished_partition_is_not_rerun_while_a_slow_node_still_has_it() {
        let mut scheduler = PartitionScheduler::new(0..2, 1);
        let now = Instant::now();
        let nodes = [node(1), node(2), node(3)];
        scheduler.assign(&nodes, now);
        scheduler.assign(&nodes, now + Duration::from_secs(1));
        let late = now + 2 * STRAGGLER_TIMEOUT;
        assert_eq!(scheduler.assign(&nodes, late), Some((node(3), 0..1)));
        scheduler.finished(node(3), 0, now);
        assert_eq!(
            scheduler.assign(&nodes, late),
            Some((node(3), 1..2)),
            "the other slow one is next"
        );
    }
}
