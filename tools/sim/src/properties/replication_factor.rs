//! The number of voters never falls below the replication factor, in a planned placement or in either voter set of a committed
//! membership. Only an evicted corrupt replica may be missing, until it votes again. A new group starts with its creator as the
//! only voter, and is checked once it is fully replicated.

use std::collections::BTreeSet;

use covey_state::NodeId;

use super::{ObservedNode, Property, StepView, VoterConfig, memberships};
use crate::event::Event;

/// Checks the planned placements and the committed memberships.
#[derive(Default)]
pub(super) struct MinimumVoters {
    /// Evicted corrupt replicas, and whether a membership without them was seen.
    evicted: Vec<(NodeId, bool)>,
    /// Whether the group has ever been fully replicated.
    fully_replicated: bool,
    /// The first entry that was not checked yet. Each is checked on the node that first knows it to be committed.
    next: u64,
}

impl Property for MinimumVoters {
    fn name(&self) -> &'static str {
        "placement never below the replication factor"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            match event {
                Event::Placed { voters } if voters.len() < step.replication => {
                    return Err(format!("placement has too few voters: {voters:?}"));
                }
                Event::LetGo { node } => self.evicted.push((*node, false)),
                _ => {}
            }
        }
        for node in step.nodes {
            self.check_committed(node, step.replication)?;
        }
        Ok(())
    }
}

impl MinimumVoters {
    /// Checks newly committed entries.
    fn check_committed(&mut self, node: &ObservedNode, replication: usize) -> Result<(), String> {
        let Some(end) = node.status.committed_index.filter(|end| *end >= self.next) else {
            return Ok(());
        };
        for (index, configs) in memberships(node, self.next, end)?.1 {
            self.check_membership(index, &configs, replication)?;
        }
        self.next = end + 1;
        Ok(())
    }

    fn check_membership(
        &mut self,
        index: u64,
        configs: &BTreeSet<VoterConfig>,
        replication: usize,
    ) -> Result<(), String> {
        for config in configs {
            let missing = self.evicted.iter().map(|(node, _)| *node);
            let counted: BTreeSet<NodeId> = config.iter().copied().chain(missing).collect();
            if self.fully_replicated && counted.len() < replication {
                return Err(format!("entry {index} has too few voters: {config:?}"));
            }
        }
        for (node, seen) in &mut self.evicted {
            *seen |= configs.iter().any(|config| !config.contains(node));
        }
        self.fully_replicated |= configs.iter().all(|config| config.len() >= replication);
        let rejoined = |node: &NodeId| configs.iter().all(|config| config.contains(node));
        self.evicted.retain(|(node, seen)| !(*seen && rejoined(node)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::voter_configs;
    use super::*;

    #[test]
    fn replica_may_be_missing_only_between_eviction_and_rejoining() {
        let mut property = MinimumVoters::default();
        assert!(
            property
                .check_membership(1, &voter_configs([&[1, 2, 3]]), 3)
                .is_ok()
        );
        property.evicted.push((NodeId::new(3), false));
        assert!(
            property
                .check_membership(2, &voter_configs([&[1, 2, 3], &[1, 2]]), 3)
                .is_ok()
        );
        assert!(property.check_membership(3, &voter_configs([&[1, 2]]), 3).is_ok());
        assert!(
            property
                .check_membership(4, &voter_configs([&[1, 2, 3]]), 3)
                .is_ok()
        );
        assert!(property.evicted.is_empty());
        let error = property
            .check_membership(5, &voter_configs([&[1, 2, 3], &[2, 3]]), 3)
            .unwrap_err();
        assert!(error.contains("entry 5"), "{error}");
    }
}
