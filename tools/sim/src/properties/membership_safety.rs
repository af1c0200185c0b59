//! Every voter set of a committed membership, joint or not, was requested by some node. Consecutive memberships share a voter
//! set, so their quorums always intersect.

use std::collections::BTreeSet;

use super::{ObservedNode, Property, StepView, VoterConfig, memberships};
use crate::event::Event;

/// Compares the committed memberships with the requested ones.
#[derive(Default)]
pub(super) struct MembershipSafety {
    requested: BTreeSet<VoterConfig>,
    /// The first entry that was not checked yet. Each is checked on the node that first knows it to be committed.
    next: u64,
    /// The voter sets of the last membership before `next`; empty after a gap.
    configs: BTreeSet<VoterConfig>,
}

impl Property for MembershipSafety {
    fn name(&self) -> &'static str {
        "voters are who was asked for"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            if let Event::VotersRequested { voters } = event {
                self.requested.insert(voters.clone());
            }
        }
        for node in step.nodes {
            self.check_committed(node)?;
        }
        Ok(())
    }
}

impl MembershipSafety {
    /// Checks newly committed entries.
    fn check_committed(&mut self, node: &ObservedNode) -> Result<(), String> {
        let Some(end) = node.status.committed_index.filter(|end| *end >= self.next) else {
            return Ok(());
        };
        let (complete, changes) = memberships(node, self.next, end)?;
        if !complete {
            // Entries that are not in the log came with a snapshot, and a membership may have been among them.
            self.configs.clear();
        }
        for (index, configs) in changes {
            self.check_membership(index, configs)?;
        }
        self.next = end + 1;
        Ok(())
    }

    fn check_membership(&mut self, index: u64, configs: BTreeSet<VoterConfig>) -> Result<(), String> {
        if let Some(unrequested) = configs.iter().find(|config| !self.requested.contains(*config)) {
            return Err(format!(
                "entry {index} has voters {unrequested:?}, which were never requested"
            ));
        }
        if configs.is_empty() || (!self.configs.is_empty() && self.configs.is_disjoint(&configs)) {
            return Err(format!(
                "entry {index} has voters {configs:?} after {:?}: their quorums may not intersect",
                self.configs
            ));
        }
        self.configs = configs;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::voter_configs;
    use super::*;

    #[test]
    fn voters_change_through_joint_consensus_and_only_as_requested() {
        let mut property = MembershipSafety {
            requested: voter_configs([&[1, 2, 3], &[1, 2], &[3, 4]]),
            ..MembershipSafety::default()
        };
        assert!(property.check_membership(1, voter_configs([&[1, 2, 3]])).is_ok());
        assert!(
            property
                .check_membership(2, voter_configs([&[1, 2, 3], &[1, 2]]))
                .is_ok()
        );
        assert!(property.check_membership(3, voter_configs([&[1, 2]])).is_ok());
        let error = property.check_membership(4, voter_configs([&[1]])).unwrap_err();
        assert!(error.contains("never requested"), "{error}");
        let error = property
            .check_membership(4, voter_configs([&[3, 4]]))
            .unwrap_err();
        assert!(error.contains("may not intersect"), "{error}");
    }
}
