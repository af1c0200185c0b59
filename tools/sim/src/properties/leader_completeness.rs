//! A leader has every entry that was committed by an earlier election.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Role;
use covey_state::NodeId;

use super::{Fingerprint, Property, StepView, fingerprints};

/// Compares the log of each new leader with the committed entries.
#[derive(Default)]
pub(super) struct LeaderCompleteness {
    committed: BTreeMap<u64, Fingerprint>,
    checked_through: BTreeMap<(NodeId, u64), u64>,
    /// Leaders that were checked.
    checked: BTreeSet<(u64, NodeId)>,
}

impl Property for LeaderCompleteness {
    fn name(&self) -> &'static str {
        "leader completeness"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for node in step.nodes.iter().filter(|node| node.status.role == Role::Leader) {
            let term = node.status.term;
            if !self.checked.insert((term, node.node)) {
                continue;
            }
            let bounds = node.log.bounds().map_err(|error| error.to_string())?;
            let end = bounds.last.as_ref().map_or(0, |last| last.index);
            let stored: BTreeMap<u64, Fingerprint> =
                fingerprints(node, bounds.first_index, end)?.into_iter().collect();
            let purged = |index: u64| index < bounds.first_index;
            let missing = self.committed.iter().find(|(index, fingerprint)| {
                fingerprint.election < (term, node.node)
                    && !purged(**index)
                    && stored.get(index) != Some(fingerprint)
            });
            if let Some((index, fingerprint)) = missing {
                let stored = stored.get(index);
                return Err(format!(
                    "{} leads in term {term}; entry {index} was committed as {fingerprint:?} and is {stored:?} there",
                    node.node
                ));
            }
        }
        for node in step.nodes {
            let Some(end) = node.status.committed_index else {
                continue;
            };
            let checked_through = self
                .checked_through
                .entry((node.node, node.incarnation))
                .or_default();
            if end > *checked_through {
                let newly_committed = fingerprints(node, *checked_through + 1, end)?;
                *checked_through = newly_committed
                    .last()
                    .map_or(*checked_through, |(index, _)| *index);
                self.committed.extend(newly_committed);
            }
        }
        Ok(())
    }
}
