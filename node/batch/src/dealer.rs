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
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// A partition is also assigned to a second node after this long.
const SLOW_AFTER: Duration = Duration::from_secs(30);

/// Tracks and assigns unfinished partitions.
#[derive(Debug, Default)]
pub(super) struct Dealer {
    /// Unassigned partitions.
    waiting: BTreeSet<u64>,
    /// Each node's partition and its assignment time.
    dealt: BTreeMap<NodeId, (u64, Instant)>,
    /// Finished partitions, which another node may still be running.
    done: BTreeSet<u64>,
    avoided: BTreeMap<NodeId, Instant>,
}

impl Dealer {
    /// Creates a scheduler for these partitions.
    pub(super) fn new(pieces: impl Iterator<Item = u64>) -> Self {
        Self {
            waiting: pieces.collect(),
            ..Self::default()
        }
    }

    /// Assigns a partition to an idle node, if both exist.
    pub(super) fn deal(&mut self, nodes: &[NodeId], now: Instant) -> Option<(NodeId, u64)> {
        self.avoided.retain(|_, until| *until > now);
        let is_free = |node: &&NodeId| !self.dealt.contains_key(*node) && !self.avoided.contains_key(*node);
        let node = *nodes.iter().find(is_free)?;
        let piece = self.waiting.pop_first().or_else(|| self.slow(now))?;
        self.dealt.insert(node, (piece, now));
        Some((node, piece))
    }

    /// The oldest overdue partition that runs on only one node.
    fn slow(&self, now: Instant) -> Option<u64> {
        let holders = |wanted: u64| self.dealt.values().filter(|(piece, _)| *piece == wanted).count();
        let slow = self
            .dealt
            .values()
            .filter(|(piece, since)| now >= *since + SLOW_AFTER && !self.done.contains(piece));
        let alone = slow.filter(|(piece, _)| holders(*piece) == 1);
        alone.min_by_key(|(_, since)| *since).map(|(piece, _)| *piece)
    }

    /// Records that a node has finished its partition.
    pub(super) fn finished(&mut self, node: NodeId) {
        let piece = self.dealt.remove(&node).map(|(piece, _)| piece);
        self.done.extend(piece);
    }

    /// Records a node's failure. Requeues its partition, unless another node is running it or has finished it.
    pub(super) fn failed(&mut self, node: NodeId, now: Instant) {
        self.avoided.insert(node, now + AVOIDED_FOR);
        let Some((piece, _)) = self.dealt.remove(&node) else {
            return;
        };
        if !self.done.contains(&piece) && !self.dealt.values().any(|(other, _)| *other == piece) {
            self.waiting.insert(piece);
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
    fn each_node_has_one_piece_and_each_piece_one_node() {
        let (mut dealer, now) = (Dealer::new(0..3), Instant::now());
        let nodes = [node(1), node(2)];
        assert_eq!(dealer.deal(&nodes, now), Some((node(1), 0)));
        assert_eq!(dealer.deal(&nodes, now), Some((node(2), 1)));
        assert_eq!(dealer.deal(&nodes, now), None);
        dealer.finished(node(2));
        assert_eq!(dealer.deal(&nodes, now), Some((node(2), 2)));
        dealer.finished(node(1));
        assert_eq!(dealer.deal(&nodes, now), None, "nothing is left");
    }

    #[test]
    fn the_piece_of_a_failed_node_goes_to_another() {
        let (mut dealer, now) = (Dealer::new(0..2), Instant::now());
        let nodes = [node(1), node(2)];
        dealer.deal(&nodes, now);
        dealer.failed(node(1), now);
        assert_eq!(dealer.deal(&nodes, now), Some((node(2), 0)));
        assert_eq!(dealer.deal(&nodes, now), None, "the first node is in backoff");
        let later = now + AVOIDED_FOR;
        assert_eq!(dealer.deal(&nodes, later), Some((node(1), 1)));
    }

    #[test]
    fn a_slow_piece_is_given_to_one_more_node() {
        let (mut dealer, now) = (Dealer::new(0..2), Instant::now());
        let nodes = [node(1), node(2), node(3), node(4)];
        dealer.deal(&nodes, now);
        dealer.deal(&nodes, now + Duration::from_secs(1));
        assert_eq!(dealer.deal(&nodes, now + Duration::from_secs(2)), None);
        let late = now + SLOW_AFTER;
        assert_eq!(dealer.deal(&nodes, late), Some((node(3), 0)));
        assert_eq!(dealer.deal(&nodes, late), None, "the other one is not late yet");
        dealer.finished(node(1));
        dealer.failed(node(3), late);
        assert_eq!(dealer.deal(&nodes[..1], late), None, "it was done already");
    }

    #[test]
    fn a_piece_that_is_done_is_not_done_over_and_over_while_a_slow_node_still_has_it() {
        let (mut dealer, now) = (Dealer::new(0..2), Instant::now());
        let nodes = [node(1), node(2), node(3)];
        dealer.deal(&nodes, now);
        dealer.deal(&nodes, now + Duration::from_secs(1));
        let late = now + 2 * SLOW_AFTER;
        assert_eq!(dealer.deal(&nodes, late), Some((node(3), 0)));
        dealer.finished(node(3));
        assert_eq!(
            dealer.deal(&nodes, late),
            Some((node(3), 1)),
            "the other slow one is next"
        );
    }
}
