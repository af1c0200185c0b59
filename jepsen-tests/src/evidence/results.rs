//! The results file: the totals and the failed runs of each tested commit.
//!
//! Invariant: every run counts, whether it passed, failed or aborted, and only toward the commit that it tested.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::{Verdict, write_json};

/// The results of all tested commits, in the order of their first runs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    commits: Vec<Totals>,
}

/// The totals of one commit. The anomaly counts are those of [`crate::analysis::Findings`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Totals {
    commit: String,
    runs: u64,
    passed: u64,
    failed: Vec<FailedRun>,
    /// Time during which clients were active.
    hours: f64,
    operations_by_workload: BTreeMap<String, usize>,
    /// Only faults that took effect.
    faults_by_kind: BTreeMap<String, u64>,
    lost: usize,
    duplicated: usize,
    stale: usize,
    divergent: usize,
    undecided: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct FailedRun {
    seed: u64,
    reasons: Vec<String>,
}

impl Results {
    /// Reads a results file. A missing file has no results.
    pub fn read(path: &Path) -> Result<Self> {
        match std::fs::read_to_string(path) {
            Ok(text) => serde_json::from_str(&text)
                .with_context(|| format!("{} does not contain results by commit", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Adds a run to a results file: its verdict, or the error that aborted it.
    pub fn append(path: &Path, commit: &str, seed: u64, run: &Result<Verdict>) -> Result<()> {
        let mut results = Self::read(path)?;
        results.totals(commit).add(seed, run);
        write_json(path, &results)
    }

    fn totals(&mut self, commit: &str) -> &mut Totals {
        let existing = self.commits.iter().position(|totals| totals.commit == commit);
        let index = existing.unwrap_or_else(|| {
            self.commits.push(Totals {
                commit: commit.to_owned(),
                ..Totals::default()
            });
            self.commits.len() - 1
        });
        &mut self.commits[index]
    }
}

impl Totals {
    fn add(&mut self, seed: u64, run: &Result<Verdict>) {
        self.runs += 1;
        let mut fail = |reasons| self.failed.push(FailedRun { seed, reasons });
        match run {
            Ok(verdict) if verdict.passed => self.passed += 1,
            Ok(verdict) => fail(reasons(verdict)),
            Err(error) => fail(vec![format!("aborted: {error:#}")]),
        }
        let Ok(verdict) = run else { return };
        for result in &verdict.findings {
            *self
                .operations_by_workload
                .entry(result.workload.clone())
                .or_default() += result.operations;
            self.lost += result.lost;
            self.duplicated += result.duplicated;
            self.stale += result.stale;
            self.undecided += result.undecided;
        }
        self.divergent += verdict.divergent;
        self.hours = ((self.hours + verdict.seconds / 3_600.0) * 10_000.0).round() / 10_000.0;
        for (kind, count) in &verdict.faults {
            *self.faults_by_kind.entry(kind.name().to_owned()).or_default() += count.took_effect;
        }
    }
}

/// Why a run failed.
fn reasons(verdict: &Verdict) -> Vec<String> {
    let anomalies = verdict
        .findings
        .iter()
        .filter(|result| !result.passes())
        .map(|result| {
            format!(
                "`{}`: {} lost, {} duplicated, {} stale, {} undecided",
                result.workload, result.lost, result.duplicated, result.stale, result.undecided
            )
        });
    let inconclusive = verdict
        .vacuous
        .iter()
        .map(|reason| format!("inconclusive: {reason}"));
    anomalies
        .chain(verdict.trouble.iter().cloned())
        .chain(inconclusive)
        .collect()
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;
    use crate::analysis::Findings;

    fn verdict(lost: usize) -> Verdict {
        let findings = Findings {
            workload: "artifact".to_owned(),
            operations: 10,
            lost,
            ..Findings::default()
        };
        let verdict = Verdict {
            passed: false,
            vacuous: Vec::new(),
            trouble: Vec::new(),
            seed: 0,
            seconds: 60.0,
            network: "loopback".to_owned(),
            healed_in_ms: None,
            findings: vec![findings],
            divergent: 0,
            faults: BTreeMap::new(),
        };
        verdict.finalize()
    }

    #[test]
    fn failed_and_aborted_runs_are_recorded_under_their_own_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results.json");
        Results::append(&path, "old", 1, &Ok(verdict(4))).unwrap();
        Results::append(&path, "new", 2, &Ok(verdict(0))).unwrap();
        Results::append(&path, "old", 3, &Err(anyhow!("no leader"))).unwrap();
        Results::append(&path, "old", 4, &Ok(verdict(0))).unwrap();
        let [old, new]: [Totals; 2] = Results::read(&path).unwrap().commits.try_into().unwrap();
        assert_eq!((&*old.commit, old.runs, old.passed, old.lost), ("old", 3, 1, 4));
        assert_eq!((&*new.commit, new.runs, new.passed, new.lost), ("new", 1, 1, 0));
        assert_eq!(old.operations_by_workload["artifact"], 20);
        let failed: Vec<_> = old
            .failed
            .iter()
            .map(|run| (run.seed, &*run.reasons[0]))
            .collect();
        let loss = "`artifact`: 4 lost, 0 duplicated, 0 stale, 0 undecided";
        assert_eq!(failed, [(1, loss), (3, "aborted: no leader")]);
        assert!(new.failed.is_empty());
    }

    #[test]
    fn totals_without_a_commit_are_neither_extended_nor_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results.json");
        std::fs::write(&path, r#"{"runs": 29}"#).unwrap();
        assert!(Results::append(&path, "new", 1, &Ok(verdict(0))).is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), r#"{"runs": 29}"#);
    }
}
