//! `covey bench use-cases`: fraud scoring, vector search, recommendations and forecasting, each against its usual alternative.
//!
//! Every phase is a Python module that `use_cases/driver.py` runs in a process of its own.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::history::Phase;
use crate::serving::baselines::find_bin_dir;
use crate::{BenchOptions, report};

/// The Python driver and its modules, by file name.
const SCRIPTS: &[(&str, &str)] = &[
    ("ann.py", include_str!("use_cases/ann.py")),
    ("driver.py", include_str!("use_cases/driver.py")),
    ("forecast.py", include_str!("use_cases/forecast.py")),
    ("node.py", include_str!("use_cases/node.py")),
    ("recommend.py", include_str!("use_cases/recommend.py")),
    ("score.py", include_str!("use_cases/score.py")),
];

/// The phases, with the names of their modules.
const PHASES: [(Phase, &str); 4] = [
    (Phase::Score, "score"),
    (Phase::Ann, "ann"),
    (Phase::Recommend, "recommend"),
    (Phase::Forecast, "forecast"),
];

/// Whether a phase belongs to this benchmark.
pub(crate) fn has_phase(phase: Phase) -> bool {
    PHASES.iter().any(|(own, _)| *own == phase)
}

/// Runs the selected phases and returns the results by name. A failed phase does not stop the others, and the results file is
/// written after each phase.
pub(crate) async fn measure(options: &BenchOptions) -> Result<Vec<(String, f64)>> {
    let shared = &options.history;
    for (option, value) in [("--scale", options.scale), ("--spread", options.spread)] {
        ensure!(
            value.is_finite() && value > 0.0,
            "{option} must be positive, but is {value}"
        );
    }
    ensure!(
        shared.phases.iter().copied().all(has_phase),
        "--phase must be score, ann, recommend or forecast in the `use-cases` benchmark"
    );
    let binary = shared.resolve_binary(options.binary.clone())?;
    let bin_dir = find_bin_dir("use-cases").context("the benchmark needs its Python environment")?;
    let scripts = tempfile::tempdir()?;
    let temporary = tempfile::tempdir()?;
    for (name, script) in SCRIPTS {
        std::fs::write(scripts.path().join(name), script)?;
    }
    let root = shared.work_dir.as_deref().unwrap_or(temporary.path());
    let mut results: Vec<(String, f64)> = Vec::new();
    let mut failed: Vec<&str> = Vec::new();
    for (_, phase) in PHASES.into_iter().filter(|(phase, _)| shared.includes(*phase)) {
        if !results.is_empty() {
            report("use-cases", results.clone(), options)?;
        }
        eprintln!("running phase `{phase}`");
        let mut python = Command::new(bin_dir.join("python"));
        python.arg(scripts.path().join("driver.py")).arg(phase);
        python.arg("--binary").arg(&binary).arg("--work-dir").arg(root);
        python.args(["--scale", &options.scale.to_string()]);
        python.args(["--spread", &options.spread.to_string()]);
        if let Some(baseline) = &shared.baseline {
            python.arg("--baseline").arg(baseline);
        }
        match run_phase(python).await {
            Ok(measured) => results.extend(measured),
            Err(error) => {
                eprintln!("phase `{phase}` failed: {error:#}");
                failed.push(phase);
            }
        }
    }
    if !failed.is_empty() && !results.is_empty() {
        report("use-cases", results.clone(), options)?;
    }
    ensure!(failed.is_empty(), "failed phases: {}", failed.join(", "));
    Ok(results)
}

async fn run_phase(mut python: Command) -> Result<BTreeMap<String, f64>> {
    // `output` would capture the progress on stderr too.
    let output = python.stdout(Stdio::piped()).spawn()?.wait_with_output().await?;
    ensure!(output.status.success(), "the driver ended with {}", output.status);
    Ok(serde_json::from_slice(&output.stdout)?)
}
