//! A linearizable read includes everything that was acknowledged, or returned by such a read, before it began; and an append comes
//! after everything that was acknowledged before it began.

use std::collections::BTreeSet;

use covey_cluster::Consistency;

use super::{HighWaterMarks, Property, StepView, appends, reads};

/// Compares reads and appends with what was known when they began.
#[derive(Default)]
pub(super) struct LinearizableReads {
    floors: HighWaterMarks,
    /// Requests that were acknowledged before.
    acknowledged: BTreeSet<String>,
}

impl Property for LinearizableReads {
    fn name(&self) -> &'static str {
        "linearizable reads"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for append in appends(step) {
            let floor = self.floors.before(&append.model, append.invoked);
            if self.acknowledged.insert(append.request.clone()) && append.number <= floor {
                return Err(format!(
                    "{append:?} although version {floor} was acknowledged before"
                ));
            }
            self.floors.record(&append.model, append.answered, append.number);
        }
        for read in reads(step).filter(|read| read.consistency == Consistency::Linearizable) {
            let floor = self.floors.before(&read.model, read.invoked);
            if read.count < floor {
                return Err(format!(
                    "{read:?} although version {floor} was acknowledged before"
                ));
            }
            self.floors.record(&read.model, read.answered, read.count);
        }
        Ok(())
    }
}
