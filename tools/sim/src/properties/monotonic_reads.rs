//! A client that requests at least the entry that it has seen never sees an older state.

use std::collections::BTreeMap;

use covey_cluster::Consistency;

use super::{Property, StepView, reads};

/// Compares the reads of each client with its earlier ones.
#[derive(Default)]
pub(super) struct MonotonicReads {
    /// What each client has seen of each model, and at which entry.
    seen: BTreeMap<(usize, String), (u64, u64)>,
}

impl Property for MonotonicReads {
    fn name(&self) -> &'static str {
        "monotonic reads"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for read in reads(step) {
            let seen = self.seen.entry((read.client, read.model.clone())).or_default();
            if let Consistency::AtLeast(index) = read.consistency {
                if read.index < index {
                    return Err(format!("{read:?} is behind the requested index"));
                }
                if index >= seen.0 && read.count < seen.1 {
                    return Err(format!(
                        "{read:?} although the client has seen {} at entry {}",
                        seen.1, seen.0
                    ));
                }
            }
            if read.index >= seen.0 {
                *seen = (read.index, seen.1.max(read.count));
            }
        }
        Ok(())
    }
}
