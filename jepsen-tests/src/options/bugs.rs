//! `covey-jepsen bugs`: repeats runs with a planted bug until the bug is found or the time is up.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use covey_jepsen::bug::PlantedBug;
use covey_jepsen::evidence::Verdict;
use covey_jepsen::run::RunConfig;

use super::Run;

#[derive(Debug, Clone, Args)]
pub(crate) struct Bugs {
    #[command(flatten)]
    run: Run,
    /// Only these bugs, separated by commas, or `all`
    #[arg(long, value_delimiter = ',', default_value = "all")]
    bugs: Vec<String>,
    /// Time limit for finding each bug
    #[arg(long, default_value_t = 5.0)]
    minutes: f64,
}

/// The result of the search for a bug.
struct Search {
    runs: u64,
    seconds: f64,
    /// The symptom that revealed the bug, and the seed of that run.
    found: Option<(String, u64)>,
}

impl Bugs {
    /// Searches for each bug and prints a line for it; returns false if one was not found.
    pub(crate) async fn execute(&self) -> Result<bool> {
        check_built_for_bugs(&self.run.binary()?)?;
        let mut lines = Vec::new();
        let mut all_found = true;
        for bug in self.selected()? {
            let search = self.search(bug).await?;
            all_found &= search.found.is_some();
            lines.push(search.line(bug));
        }
        println!("| bug | runs | found after | by | seed |\n|---|---|---|---|---|");
        println!("{}", lines.join("\n"));
        Ok(all_found)
    }

    fn selected(&self) -> Result<Vec<PlantedBug>> {
        if self.bugs.iter().any(|name| name == "all") {
            return Ok(PlantedBug::ALL.to_vec());
        }
        let named = self.bugs.iter().map(|name| PlantedBug::from_str(name, true));
        named
            .map(|bug| bug.map_err(|error| anyhow::anyhow!("--bugs: {error}")))
            .collect()
    }

    async fn search(&self, bug: PlantedBug) -> Result<Search> {
        let limit = Duration::from_secs_f64(self.minutes * 60.0).as_secs_f64();
        let mut search = Search {
            runs: 0,
            seconds: 0.0,
            found: None,
        };
        while search.found.is_none() && search.seconds < limit {
            let seed = self.run.schedule.seed().wrapping_add(search.runs);
            let config = self.config(bug, seed).await?;
            let result = self.run.run(&config).await;
            search.runs += 1;
            // If the cluster does not start or rejects its first writes, the bug is found as well.
            match result {
                Ok(verdict) => {
                    search.seconds += verdict.seconds;
                    search.found = describe_symptoms(&verdict).map(|symptoms| (symptoms, seed));
                }
                Err(error) => search.found = Some((format!("{error:#}"), seed)),
            }
        }
        Ok(search)
    }

    async fn config(&self, bug: PlantedBug, seed: u64) -> Result<RunConfig> {
        let mut run = self.run.clone();
        run.schedule.seed = Some(seed);
        run.output = self.run.output.join(bug.name()).join(format!("run-{seed}"));
        if run.schedule.all_faults() {
            run.schedule.faults = bug.faults().iter().map(|kind| kind.name().to_owned()).collect();
            run.where_possible = true;
        }
        if run.workloads.iter().any(|name| name == "all") {
            run.workloads = bug
                .workloads()
                .iter()
                .map(|kind| kind.name().to_owned())
                .collect();
        }
        let mut config = run.config().await?;
        config.fleet.bug = Some(bug);
        Ok(config)
    }
}

/// Checks that the binary was built with planted bugs; otherwise every bug would seem undetectable. Such a binary rejects an
/// unknown bug name at startup.
fn check_built_for_bugs(covey: &Path) -> Result<()> {
    let output = Command::new(covey)
        .arg("--version")
        .env(PlantedBug::VARIABLE, "none")
        .output()
        .with_context(|| format!("cannot run {}", covey.display()))?;
    ensure!(
        !output.status.success(),
        "{} was built without planted bugs; `make jepsen-bugs` builds one with them",
        covey.display()
    );
    Ok(())
}

/// The errors that a run found. A merely inconclusive run has none.
fn describe_symptoms(verdict: &Verdict) -> Option<String> {
    let mut symptoms: Vec<String> = verdict
        .findings
        .iter()
        .filter(|findings| !findings.passes())
        .map(|findings| {
            let lost = findings.lost;
            let duplicated = findings.duplicated;
            let stale = findings.stale;
            format!(
                "`{}`: {lost} lost, {duplicated} duplicated, {stale} stale",
                findings.workload
            )
        })
        .collect();
    if verdict.divergent > 0 {
        symptoms.push(format!("{} values differ between replicas", verdict.divergent));
    }
    if symptoms.is_empty() {
        symptoms.extend(verdict.trouble.first().cloned());
    }
    (!symptoms.is_empty()).then(|| symptoms.join("; "))
}

impl Search {
    fn line(&self, bug: PlantedBug) -> String {
        let name = bug.name();
        let runs = self.runs;
        let minutes = self.seconds / 60.0;
        match &self.found {
            Some((symptoms, seed)) => {
                format!("| `{name}` | {runs} | {minutes:.1} min | {symptoms} | {seed} |")
            }
            None => format!("| `{name}` | {runs} | not in {minutes:.1} min | | |"),
        }
    }
}
