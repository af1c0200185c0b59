//! The number of voters never falls below the replication factor, in a planned placement or in either voter set of a committed
//! membership. Only an evicted corrupt replica may be missing, until it votes again. A new group starts with its creator as the
//! only voter, and is checked once it is fully replicated.

use std::collections::BTreeSet;

use covey_state::NodeId;

use super::{Observed, Property, Scene, Side, memberships};
use crate::event::Event;

/// Checks the planned placements and the committed memberships.
#[derive(Default)]
pub(super) struct ReplicationKept {
    /// Evicted corrupt replicas, and whether a membership without them was seen.
    let_go: Vec<(NodeId, bool)>,
    /// Whether the group has ever been fully replicated.
    whole: bool,
    /// The first entry that was not checked yet. Each is checked on the node that first knows it to be committed.
    next: u64,
}

impl Property for ReplicationKept {
    fn name(&self) -> &'static str {
        "placement never below the replication factor"
    }

    fn check(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        for event in scene.events {
            match event {
                Event::Placed { voters } if voters.len() < scene.replication => {
                    return Err(format!("placement has too few voters: {voters:?}"));
                }
                Event::LetGo { node } => self.let_go.push((*node, false)),
                _ => {}
            }
        }
        for node in scene.nodes {
            self.follow(node, scene.replication)?;
        }
        Ok(())
    }
}

impl ReplicationKept {
    /// Checks newly committed entries.
    fn follow(&mut self, node: &Observed, replication: usize) -> Result<(), String> {
        let Some(end) = node.status.committed_index.filter(|end| *end >= self.next) else {
            return Ok(());
        };
        for (index, sides) in memberships(node, self.next, end)?.1 {
            self.meet(index, &sides, replication)?;
        }
        self.next = end + 1;
        Ok(())
    }

    fn meet(&mut self, index: u64, sides: &BTreeSet<Side>, replication: usize) -> Result<(), String> {
        for side in sides.iter().filter(|_| self.whole) {
            let missing = self.let_go.iter().map(|(node, _)| *node);
            let counted: BTreeSet<NodeId> = side.iter().copied().chain(missing).collect();
            if counted.len() < replication {
                return Err(format!("entry {index} has too few voters: {side:?}"));
            }
        }
        for (node, seen) in &mut self.let_go {
            *seen |= sides.iter().any(|side| !side.contains(node));
        }
        self.whole |= sides.iter().all(|side| side.len() >= replication);
        let back = |node: &NodeId| sides.iter().all(|side| side.contains(node));
        self.let_go.retain(|(node, seen)| !(*seen && back(node)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::sides;
    use super::*;

    #[test]
    fn a_replica_may_be_missing_only_from_when_it_is_let_go_until_it_votes_again() {
        let mut page = ReplicationKept::default();
        assert!(page.meet(1, &sides([&[1, 2, 3]]), 3).is_ok());
        page.let_go.push((NodeId::new(3), false));
        assert!(page.meet(2, &sides([&[1, 2, 3], &[1, 2]]), 3).is_ok());
        assert!(page.meet(3, &sides([&[1, 2]]), 3).is_ok());
        assert!(page.meet(4, &sides([&[1, 2, 3]]), 3).is_ok());
        assert!(page.let_go.is_empty());
        let words = page.meet(5, &sides([&[1, 2, 3], &[2, 3]]), 3).unwrap_err();
        assert!(words.contains("entry 5"), "{words}");
    }
}
