//! The state on a disk matches the position that is stored with it: each entry is applied once, in order.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Property, StepView};
use crate::event::{Durable, Event};

/// Compares the states of starting nodes with the entries that were applied.
#[derive(Default)]
pub(super) struct AppliedIndexConsistency {
    /// Each model's version count after each entry that created one.
    counts: BTreeMap<String, BTreeMap<u64, u64>>,
    /// The last entry applied to each node's current state.
    positions: BTreeMap<NodeId, u64>,
}

impl Property for AppliedIndexConsistency {
    fn name(&self) -> &'static str {
        "state with its position"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            match event {
                Event::Started { node, durable, .. } => {
                    self.check_start(*node, durable)?;
                    self.positions.insert(*node, durable.applied);
                }
                Event::Applied(applied) => {
                    let position = self.positions.entry(applied.node).or_default();
                    if applied.index <= *position {
                        return Err(format!(
                            "{} applies entry {} but has already applied entry {position}",
                            applied.node, applied.index
                        ));
                    }
                    *position = applied.index;
                    if let Some((model, number)) = &applied.made {
                        let counts = self.counts.entry(model.clone()).or_default();
                        let before = counts
                            .range(..applied.index)
                            .next_back()
                            .map_or(0, |(_, count)| *count);
                        counts.entry(applied.index).or_insert((*number).max(before));
                    }
                }
                Event::Forgot { node } => drop(self.positions.remove(node)),
                Event::Stopped { .. }
                | Event::VotersRequested { .. }
                | Event::Placed { .. }
                | Event::LetGo { .. }
                | Event::Granted { .. }
                | Event::Appended(_)
                | Event::Requested { .. }
                | Event::Counted(_)
                | Event::Read(_)
                | Event::Recounted(_) => {}
            }
        }
        Ok(())
    }
}

impl AppliedIndexConsistency {
    fn check_start(&self, node: NodeId, durable: &Durable) -> Result<(), String> {
        for (model, count) in &durable.counts {
            let known = self.counts.get(model);
            let expected = known.and_then(|known| known.range(..=durable.applied).next_back());
            let expected = expected.map_or(0, |(_, count)| *count);
            if *count != expected {
                return Err(format!(
                    "{node} starts at entry {} with {count} versions of {model} instead of {expected}",
                    durable.applied
                ));
            }
        }
        Ok(())
    }
}
