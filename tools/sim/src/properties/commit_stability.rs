//! Once an entry is committed at an index on one node, no node ever commits a different entry there.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Fingerprint, Property, StepView, fingerprints};

/// Compares the committed entries of all nodes.
#[derive(Default)]
pub(super) struct CommitStability {
    committed: BTreeMap<u64, (Fingerprint, NodeId)>,
    /// The last entry that was checked, for each node incarnation.
    checked_through: BTreeMap<(NodeId, u64), u64>,
}

impl Property for CommitStability {
    fn name(&self) -> &'static str {
        "committed stays committed"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for node in step.nodes {
            let Some(end) = node.status.committed_index else {
                continue;
            };
            let checked = self
                .checked_through
                .entry((node.node, node.incarnation))
                .or_default();
            if end <= *checked {
                continue;
            }
            for (index, fingerprint) in fingerprints(node, *checked + 1, end)? {
                *checked = index;
                let (first, witness) = *self.committed.entry(index).or_insert((fingerprint, node.node));
                if first != fingerprint {
                    return Err(format!(
                        "entry {index} is {fingerprint:?} on {} and was committed as {first:?} on {witness}",
                        node.node
                    ));
                }
            }
            // Entries that are not in the log may have come with a snapshot.
            if node.log.bounds().map_err(|error| error.to_string())?.first_index > end {
                *checked = end;
            }
        }
        Ok(())
    }
}
