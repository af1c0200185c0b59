//! Finds the anomalies in a history. Pure: the same history always gets the same verdict.
//!
//! Where possible, a workload is checked twice: by the linearizability checker, and directly by properties that hold regardless of
//! the order of operations (no acknowledged write is missing, nothing is applied twice, no money is lost).

mod append;
mod artifact;
mod bank;
mod follower;
mod linear;
mod set;
mod window;

use serde::{Deserialize, Serialize};

use crate::history::{Answer, Event, Outcome};
use crate::workload::WorkloadKind;

/// Maximum anomalies described per workload. All are counted.
const DESCRIBED_MAX: usize = 20;

/// The findings in the history of one workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    /// The workload.
    pub workload: String,
    /// The number of operations.
    pub operations: usize,
    /// Operations that succeeded.
    pub ok: usize,
    /// Operations that certainly did not take effect.
    pub failed: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
    /// Acknowledged writes that are missing.
    pub lost: usize,
    /// Writes that were applied twice, or although they were rejected.
    pub duplicated: usize,
    /// Responses that are not linearizable, or that exceed their staleness bound.
    pub stale: usize,
    /// Objects on which the checker could not decide.
    pub undecided: usize,
    /// Objects on which the checker decided.
    pub checked: usize,
    /// Descriptions of the anomalies.
    pub anomalies: Vec<String>,
}

impl Findings {
    /// Whether there are no anomalies and no undecided objects.
    pub fn passes(&self) -> bool {
        self.lost + self.duplicated + self.stale + self.undecided == 0
    }

    fn describe(&mut self, words: impl FnOnce() -> String) {
        if self.anomalies.len() < DESCRIBED_MAX {
            self.anomalies.push(words());
        }
    }

    fn lose(&mut self, writes: usize, words: impl FnOnce() -> String) {
        if writes > 0 {
            self.lost += writes;
            self.describe(words);
        }
    }

    fn duplicate(&mut self, writes: usize, words: impl FnOnce() -> String) {
        if writes > 0 {
            self.duplicated += writes;
            self.describe(words);
        }
    }

    fn contradict(&mut self, words: impl FnOnce() -> String) {
        self.stale += 1;
        self.describe(words);
    }
}

/// Checks the operations of one workload.
pub fn judge(kind: WorkloadKind, history: &[Event]) -> Findings {
    let events: Vec<&Event> = history
        .iter()
        .filter(|event| event.workload == kind.name())
        .collect();
    let count = |wanted: fn(&Outcome) -> bool| events.iter().filter(|event| wanted(&event.outcome)).count();
    let mut findings = Findings {
        workload: kind.name().to_owned(),
        operations: events.len(),
        ok: count(|outcome| matches!(outcome, Outcome::Ok { .. })),
        failed: count(|outcome| matches!(outcome, Outcome::Failed { .. })),
        unknown: count(|outcome| matches!(outcome, Outcome::Unknown { .. })),
        ..Findings::default()
    };
    match kind {
        WorkloadKind::Register | WorkloadKind::Rows => linear::registers(&events, &mut findings),
        WorkloadKind::Append => append::judge(&events, &mut findings),
        WorkloadKind::Artifact => artifact::judge(&events, &mut findings),
        WorkloadKind::Set => set::judge(&events, &mut findings),
        WorkloadKind::Window => window::judge(&events, &mut findings),
        WorkloadKind::Bank => bank::judge(&events, &mut findings),
        WorkloadKind::Follower | WorkloadKind::Predict => follower::judge(&events, &mut findings),
    }
    findings
}

/// The response to an operation; `None` if it has none.
fn answer(event: &Event) -> Option<&Answer> {
    match &event.outcome {
        Outcome::Ok { answer } => Some(answer),
        Outcome::Failed { .. } | Outcome::Unknown { .. } => None,
    }
}

/// Whether an operation may have taken effect.
fn may_have_happened(event: &Event) -> bool {
    !matches!(event.outcome, Outcome::Failed { .. })
}
