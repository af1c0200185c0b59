//! Two logs that have an entry of the same index and election have the same entry there and the same entries before it.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Election, Fingerprint, Property, StepView, fingerprints};

/// An entry, the one directly before it if it is known, and the node in whose log it was first seen.
type SeenEntry = (Fingerprint, Option<Fingerprint>, NodeId);

/// Compares the logs of all nodes.
///
/// Each entry is remembered under its index and election, together with the entry directly before it. Two logs that have an entry
/// of the same index and election must agree on both, and so, by induction, on all entries before it.
#[derive(Default)]
pub(super) struct LogMatching {
    /// The entry at an index from an election, and the one before it.
    entries: BTreeMap<(u64, Election), SeenEntry>,
    /// The last entry of each log that was checked.
    seen: BTreeMap<(NodeId, u64), (u64, Option<Fingerprint>)>,
}

impl Property for LogMatching {
    fn name(&self) -> &'static str {
        "log matching"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for node in step.nodes {
            let bounds = node.log.bounds().map_err(|error| error.to_string())?;
            let Some(last) = bounds.last else { continue };
            let (end, newest) = self
                .seen
                .get(&(node.node, node.incarnation))
                .copied()
                .unwrap_or((0, None));
            let tip = fingerprints(node, last.index, last.index)?
                .pop()
                .map(|(_, fingerprint)| fingerprint);
            if (end, newest) == (last.index, tip) {
                continue;
            }
            // A log that was truncated is checked again from its last committed entry on.
            let stable = node.status.committed_index.unwrap_or(0).min(end.min(last.index));
            let mut before: Option<(u64, Fingerprint)> = None;
            for (index, fingerprint) in fingerprints(node, stable.max(bounds.first_index), last.index)? {
                let previous = before
                    .filter(|(earlier, _)| earlier + 1 == index)
                    .map(|(_, fingerprint)| fingerprint);
                self.check_entry(node.node, index, fingerprint, previous)?;
                before = Some((index, fingerprint));
            }
            self.seen.insert((node.node, node.incarnation), (last.index, tip));
        }
        Ok(())
    }
}

impl LogMatching {
    fn check_entry(
        &mut self,
        node: NodeId,
        index: u64,
        fingerprint: Fingerprint,
        previous: Option<Fingerprint>,
    ) -> Result<(), String> {
        let known =
            self.entries
                .entry((index, fingerprint.election))
                .or_insert((fingerprint, previous, node));
        if known.0 != fingerprint {
            return Err(format!(
                "entry {index} of {:?} is {:?} on {} and {fingerprint:?} on {node}",
                fingerprint.election, known.0, known.2
            ));
        }
        match (known.1, previous) {
            (Some(one), Some(other)) if one != other => Err(format!(
                "the predecessor of entry {index} of {:?} is {one:?} on {} and {other:?} on {node}",
                fingerprint.election, known.2
            )),
            (None, Some(_)) => {
                known.1 = previous;
                Ok(())
            }
            (Some(_) | None, _) => Ok(()),
        }
    }
}
