//! `covey bench use-cases`: fraud scoring, vector search, recommendations and forecasting, each against its usual alternative.
//!
//! Every phase is a Python module that `use_cases/driver.py` runs in a process of its own.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::history::{HistoryOptions, Phase};
use crate::serving::baselines::find_bin_dir;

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

/// Measures `binary`, or the current executable, and returns the results by name.
pub(crate) async fn measure(
    binary: Option<PathBuf>,
    options: &HistoryOptions,
    scale: f64,
) -> Result<Vec<(String, f64)>> {
    ensure!(
        scale.is_finite() && scale > 0.0,
        "--scale must be positive, but is {scale}"
    );
    ensure!(
        options.phases.iter().copied().all(has_phase),
        "--phase must be score, ann, recommend or forecast in the `use-cases` benchmark"
    );
    let binary = options.resolve_binary(binary)?;
    let bin_dir = find_bin_dir("use-cases").context("the benchmark needs its Python environment")?;
    let (scripts, temporary) = (tempfile::tempdir()?, tempfile::tempdir()?);
    for (name, script) in SCRIPTS {
        std::fs::write(scripts.path().join(name), script)?;
    }
    let root = options.work_dir.as_deref().unwrap_or(temporary.path());
    let mut results = Vec::new();
    for (_, phase) in PHASES.into_iter().filter(|(phase, _)| options.includes(*phase)) {
        let mut python = Command::new(bin_dir.join("python"));
        python.arg(scripts.path().join("driver.py")).arg(phase);
        python.arg("--binary").arg(&binary).arg("--work-dir").arg(root);
        python.args(["--scale", &scale.to_string()]);
        if let Some(baseline) = &options.baseline {
            python.arg("--baseline").arg(baseline);
        }
        // `output` would capture the progress on stderr too.
        let output = python.stdout(Stdio::piped()).spawn()?.wait_with_output().await?;
        ensure!(
            output.status.success(),
            "phase `{phase}` ended with {}",
            output.status
        );
        let measured: BTreeMap<String, f64> = serde_json::from_slice(&output.stdout)?;
        results.extend(measured);
    }
    Ok(results)
}
