//! Once an entry is committed at an index on one node, no node ever commits a different entry there.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Print, Property, Scene, prints};

/// Compares the committed entries of all nodes.
#[derive(Default)]
pub(super) struct CommittedStays {
    committed: BTreeMap<u64, (Print, NodeId)>,
    /// The last entry that was checked, for each node incarnation.
    followed: BTreeMap<(NodeId, u64), u64>,
}

impl Property for CommittedStays {
    fn name(&self) -> &'static str {
        "committed stays committed"
    }

    fn check(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        for node in scene.nodes {
            let Some(end) = node.status.committed_index else {
                continue;
            };
            let followed = self.followed.entry((node.node, node.incarnation)).or_default();
            if end <= *followed {
                continue;
            }
            for (index, print) in prints(node, *followed + 1, end)? {
                *followed = index;
                let (first, witness) = *self.committed.entry(index).or_insert((print, node.node));
                if first != print {
                    return Err(format!(
                        "entry {index} is {print:?} on {} and was committed as {first:?} on {witness}",
                        node.node
                    ));
                }
            }
            // Entries that are not in the log may have come with a snapshot.
            if node.log.bounds().map_err(|error| error.to_string())?.first_index > end {
                *followed = end;
            }
        }
        Ok(())
    }
}
