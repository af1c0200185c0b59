//! The output files of a run: the verdict with its reasons, the faults, the timeline, and an entry in the results of all runs.

mod results;
mod timeline;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

pub use results::Results;
pub(crate) use timeline::render_timeline;

use crate::analysis::Findings;
use crate::fault::{FaultKind, InjectedFault};

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether all guarantees held and the run was conclusive.
    pub passed: bool,
    /// Reasons why the run is inconclusive, if any.
    pub vacuous: Vec<String>,
    /// Failures other than workload anomalies, such as a cluster that did not recover.
    pub trouble: Vec<String>,
    /// The seed of the faults and of the clients' choices.
    pub seed: u64,
    /// How many seconds clients and faults were active.
    pub seconds: f64,
    /// `loopback` or `namespaces`.
    pub network: String,
    /// The time from the end of the faults until every group had settled, in milliseconds.
    pub healed_in_ms: Option<u64>,
    /// The findings of each workload.
    pub findings: Vec<Findings>,
    /// The number of items whose values differ between nodes.
    pub divergent: usize,
    pub faults: BTreeMap<FaultKind, FaultCount>,
}

/// How often a kind of fault was injected, and how often it took effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCount {
    /// How often it was injected.
    pub injected: u64,
    /// How often it took effect.
    pub took_effect: u64,
}

/// The conditions that a run must meet to be conclusive.
#[derive(Debug, Clone)]
pub struct RunRequirements {
    /// The fault kinds that must each have taken effect.
    pub faults: Vec<FaultKind>,
    /// The minimum number of successful operations per second, for each workload.
    pub ok_per_second: f64,
}

/// Counts for each kind how many faults were injected and how many took effect.
pub fn count(injected: &[InjectedFault]) -> BTreeMap<FaultKind, FaultCount> {
    let mut counts: BTreeMap<FaultKind, FaultCount> = BTreeMap::new();
    for fault in injected {
        let count = counts.entry(fault.step.kind).or_default();
        count.injected += 1;
        count.took_effect += u64::from(fault.took_effect);
    }
    counts
}

/// Describes violations of guarantees that must hold even during a fault.
pub(crate) fn violations(injected: &[InjectedFault]) -> Vec<String> {
    let violated = injected.iter().filter(|fault| fault.broken);
    violated
        .map(|fault| format!("`{}`: {}", fault.step.kind.name(), fault.effect))
        .collect()
}

impl RunRequirements {
    /// Reasons why the run is inconclusive: a fault kind that never took effect, or a workload with too few successful
    /// operations.
    pub fn unmet(
        &self,
        counts: &BTreeMap<FaultKind, FaultCount>,
        findings: &[Findings],
        seconds: f64,
    ) -> Vec<String> {
        let mut unmet = Vec::new();
        for kind in &self.faults {
            if counts.get(kind).is_none_or(|count| count.took_effect == 0) {
                unmet.push(format!("no `{}` fault took effect", kind.name()));
            }
        }
        for result in findings {
            #[allow(
                clippy::cast_precision_loss,
                reason = "a number of operations is far below 2^53"
            )]
            let ok = result.ok as f64;
            if ok < self.ok_per_second * seconds {
                unmet.push(format!(
                    "`{}` had {} successful operations in {seconds:.0} s, fewer than {} per second",
                    result.workload, result.ok, self.ok_per_second
                ));
            }
        }
        unmet
    }
}

impl Verdict {
    /// Sets `passed` from all other fields.
    #[must_use]
    pub fn finalize(mut self) -> Self {
        self.passed = self.vacuous.is_empty()
            && self.trouble.is_empty()
            && self.divergent == 0
            && self.findings.iter().all(Findings::passes);
        self
    }

    /// A short, multi-line summary of the verdict.
    pub fn summary(&self) -> String {
        let mut lines = Vec::new();
        for result in &self.findings {
            lines.push(format!(
                "  {:9} {:6} ok {:5} failed {:5} unknown   lost {} duplicated {} stale {} undecided {}",
                result.workload,
                result.ok,
                result.failed,
                result.unknown,
                result.lost,
                result.duplicated,
                result.stale,
                result.undecided
            ));
            lines.extend(result.anomalies.iter().map(|message| format!("    {message}")));
        }
        let kinds = self.faults.iter();
        let faults =
            kinds.map(|(kind, count)| format!("{} {}/{}", kind.name(), count.took_effect, count.injected));
        lines.push(format!("  faults    {}", faults.collect::<Vec<_>>().join(", ")));
        lines.push(format!("  divergent {}", self.divergent));
        if let Some(healed) = self.healed_in_ms {
            lines.push(format!("  healed    in {healed} ms"));
        }
        lines.extend(
            self.vacuous
                .iter()
                .map(|message| format!("  proves nothing: {message}")),
        );
        lines.extend(self.trouble.iter().map(|message| format!("  trouble: {message}")));
        let passed = if self.passed { "passed" } else { "FAILED" };
        lines.push(format!("{passed}, seed {}, {:.0} s", self.seed, self.seconds));
        lines.join("\n")
    }
}

/// Writes a value as indented JSON.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let text = serde_json::to_string_pretty(value)?;
    std::fs::write(path, text + "\n").with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_without_effective_faults_or_successes_is_inconclusive() {
        let requirements = RunRequirements {
            faults: vec![FaultKind::Kill, FaultKind::Loss],
            ok_per_second: 1.0,
        };
        let took = |took_effect| FaultCount {
            injected: 2,
            took_effect,
        };
        let findings = |ok| Findings {
            workload: "set".to_owned(),
            ok,
            ..Findings::default()
        };
        let good = BTreeMap::from([(FaultKind::Kill, took(2)), (FaultKind::Loss, took(1))]);
        assert_eq!(
            requirements.unmet(&good, &[findings(100)], 60.0),
            Vec::<String>::new()
        );
        let weak = BTreeMap::from([(FaultKind::Kill, took(2)), (FaultKind::Loss, took(0))]);
        assert_eq!(requirements.unmet(&weak, &[findings(100)], 60.0).len(), 1);
        assert_eq!(
            requirements.unmet(&BTreeMap::new(), &[findings(3)], 60.0).len(),
            3
        );
    }
}
