//! Finds the anomalies in a history. Pure: the same history always gets the same verdict.
//!
//! Where possible, a workload is checked twice: by the linearizability checker, and directly by properties that hold regardless of
//! the order of operations (no acknowledged write is missing, nothing is applied twice, no money is lost).

mod append;
mod artifact;
mod bank;
mod disruption;
mod follower;
mod linear;
mod set;
mod stream;
mod window;

use serde::{Deserialize, Serialize};

pub(crate) use self::disruption::disruptions;
pub(crate) use self::stream::views_match_stream;
use crate::history::{Event, OpResponse, Outcome};
use crate::workload::WorkloadKind;

/// Maximum anomalies described per workload. All are counted.
const DESCRIBED_MAX: usize = 20;

/// The findings in the history of one workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    pub workload: String,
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

    fn describe(&mut self, message: impl FnOnce() -> String) {
        if self.anomalies.len() < DESCRIBED_MAX {
            self.anomalies.push(message());
        }
    }

    fn report_lost(&mut self, writes: usize, message: impl FnOnce() -> String) {
        if writes > 0 {
            self.lost += writes;
            self.describe(message);
        }
    }

    fn report_duplicated(&mut self, writes: usize, message: impl FnOnce() -> String) {
        if writes > 0 {
            self.duplicated += writes;
            self.describe(message);
        }
    }

    fn report_inconsistent(&mut self, message: impl FnOnce() -> String) {
        self.stale += 1;
        self.describe(message);
    }
}

/// Checks the operations of one workload.
pub fn check_workload(kind: WorkloadKind, history: &[Event]) -> Findings {
    let events: Vec<&Event> = history
        .iter()
        .filter(|event| event.workload == kind.name())
        .collect();
    let count =
        |predicate: fn(&Outcome) -> bool| events.iter().filter(|event| predicate(&event.outcome)).count();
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
        WorkloadKind::Append => append::check(&events, &mut findings),
        WorkloadKind::Artifact => artifact::check(&events, &mut findings),
        WorkloadKind::Set => set::check(&events, &mut findings),
        WorkloadKind::Window => window::check(&events, &mut findings),
        WorkloadKind::Stream => stream::check(&events, &mut findings),
        WorkloadKind::Bank => bank::check(&events, &mut findings),
        WorkloadKind::Follower | WorkloadKind::Predict => follower::check(&events, &mut findings),
    }
    findings
}

/// The response to an operation; `None` if it has none.
fn response_of(event: &Event) -> Option<&OpResponse> {
    match &event.outcome {
        Outcome::Ok { answer } => Some(answer),
        Outcome::Failed { .. } | Outcome::Unknown { .. } => None,
    }
}

/// Whether an operation may have taken effect.
fn may_have_happened(event: &Event) -> bool {
    !matches!(event.outcome, Outcome::Failed { .. })
}
