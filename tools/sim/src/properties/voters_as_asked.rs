//! Every voter set of a committed membership, joint or not, was requested by some node. Consecutive memberships share a voter
//! set, so their quorums always intersect.

use std::collections::BTreeSet;

use super::{Observed, Property, Scene, Side, memberships};
use crate::event::Event;

/// Compares the committed memberships with the requested ones.
#[derive(Default)]
pub(super) struct VotersAsAsked {
    asked: BTreeSet<Side>,
    /// The first entry that was not checked yet. Each is checked on the node that first knows it to be committed.
    next: u64,
    /// The voter sets of the last membership before `next`; empty after a gap.
    sides: BTreeSet<Side>,
}

impl Property for VotersAsAsked {
    fn name(&self) -> &'static str {
        "voters are who was asked for"
    }

    fn check(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        for event in scene.events {
            if let Event::VotersAsked { voters } = event {
                self.asked.insert(voters.clone());
            }
        }
        for node in scene.nodes {
            self.follow(node)?;
        }
        Ok(())
    }
}

impl VotersAsAsked {
    /// Checks newly committed entries.
    fn follow(&mut self, node: &Observed) -> Result<(), String> {
        let Some(end) = node.status.committed_index.filter(|end| *end >= self.next) else {
            return Ok(());
        };
        let (whole, found) = memberships(node, self.next, end)?;
        if !whole {
            // Entries that are not in the log came with a snapshot, and a membership may have been among them.
            self.sides.clear();
        }
        for (index, sides) in found {
            self.meet(index, sides)?;
        }
        self.next = end + 1;
        Ok(())
    }

    fn meet(&mut self, index: u64, sides: BTreeSet<Side>) -> Result<(), String> {
        if let Some(stranger) = sides.iter().find(|side| !self.asked.contains(*side)) {
            return Err(format!(
                "entry {index} has voters {stranger:?}, which were never requested"
            ));
        }
        if sides.is_empty() || (!self.sides.is_empty() && self.sides.is_disjoint(&sides)) {
            return Err(format!(
                "entry {index} has voters {sides:?} after {:?}: their quorums may not intersect",
                self.sides
            ));
        }
        self.sides = sides;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::sides;
    use super::*;

    #[test]
    fn voters_change_through_both_sides_and_only_to_whom_somebody_asked_for() {
        let mut page = VotersAsAsked {
            asked: sides([&[1, 2, 3], &[1, 2], &[3, 4]]),
            ..VotersAsAsked::default()
        };
        assert!(page.meet(1, sides([&[1, 2, 3]])).is_ok());
        assert!(page.meet(2, sides([&[1, 2, 3], &[1, 2]])).is_ok());
        assert!(page.meet(3, sides([&[1, 2]])).is_ok());
        let words = page.meet(4, sides([&[1]])).unwrap_err();
        assert!(words.contains("never requested"), "{words}");
        let words = page.meet(4, sides([&[3, 4]])).unwrap_err();
        assert!(words.contains("may not intersect"), "{words}");
    }
}
