//! All state machines get the same entry at the same index, and return the same response.

use std::collections::BTreeMap;

use super::{Property, StepView};
use crate::event::{Applied, Event};

/// Compares each applied entry with the first one at its index.
#[derive(Default)]
pub(super) struct StateMachineSafety {
    applied: BTreeMap<u64, Applied>,
}

impl Property for StateMachineSafety {
    fn name(&self) -> &'static str {
        "state machine safety"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            let Event::Applied(applied) = event else { continue };
            let first = self
                .applied
                .entry(applied.index)
                .or_insert_with(|| applied.clone());
            let same =
                (first.term, first.entry, first.answer) == (applied.term, applied.entry, applied.answer);
            if !same {
                return Err(format!("entry {}: {first:?} and then {applied:?}", applied.index));
            }
        }
        Ok(())
    }
}
