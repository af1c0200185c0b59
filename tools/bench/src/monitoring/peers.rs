//! Compares Covey with Evidently and NannyML on the same reference and windows, which they read from files.
//!
//! Invariant: a job's file holds the windows of its cells in order, and its first cell has no drift.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use super::column::{Distribution, Shift};
use super::drift::{Cell, Simulation};
use super::scenarios::Scenario;
use crate::serving::baselines::find_bin_dir;

/// The libraries, named like their environments.
pub(super) const LIBRARIES: [&str; 2] = ["evidently", "nannyml"];

const SCRIPT: &str = include_str!("peers.py");
/// A new window without drift exceeds the largest statistic among this many with probability 0.01.
const UNCHANGED_WINDOWS: usize = 99;
const SHIFTED_WINDOWS: usize = 20;

/// A library's statistic for one window, and whether it reports drift at default settings.
type Score = (f64, bool);

/// The windows of one scenario and size.
#[derive(Debug, Serialize)]
pub(super) struct Job {
    /// The file of the reference.
    reference: String,
    /// The file of the windows.
    windows: String,
    kind: &'static str,
    pub(super) rows: usize,
    pub(super) scenario: &'static str,
    /// Covey's results.
    #[serde(skip)]
    pub(super) cells: Vec<Cell>,
}

/// A library's results for the cells of a job.
#[derive(Debug)]
pub(super) struct JobResult {
    /// At default settings.
    pub(super) default: Vec<Cell>,
    /// With a calibrated threshold.
    pub(super) calibrated: Vec<Cell>,
}

/// Writes a scenario's reference and its windows of up to `rows_max` rows, and scores them with Covey. Missing values are left
/// out, because the libraries drop them before testing for drift.
pub(super) fn prepare(scenario: Scenario, seed: u64, rows_max: usize, directory: &Path) -> Result<Vec<Job>> {
    let (mut simulation, reference) = Simulation::new(scenario, seed)?;
    let reference: Vec<u8> = reference.into_iter().flat_map(f64::to_le_bytes).collect();
    std::fs::write(directory.join(scenario.name), reference)?;
    let kind = match scenario.distribution {
        Distribution::Flag(_) => "flag",
        distribution if distribution.is_categorical() => "category",
        _ => "number",
    };
    let mut jobs = Vec::new();
    for rows in scenario
        .sizes
        .iter()
        .map(|size| size.rows)
        .filter(|rows| *rows <= rows_max)
    {
        let mut shifts = scenario.material.to_vec();
        shifts.retain(|shift| !matches!(shift, Shift::Missing(_)) && scenario.must_detect(*shift, rows));
        let shifted = shifts.into_iter().map(|shift| (shift, SHIFTED_WINDOWS));
        let windows = format!("{}-{rows}", scenario.name);
        let mut cells = Vec::new();
        let mut file = File::create(directory.join(&windows))?;
        for (shift, count) in std::iter::once((Shift::Unchanged, UNCHANGED_WINDOWS)).chain(shifted) {
            let mut bytes: Vec<u8> = Vec::new();
            let keep = |values: &[f64]| bytes.extend(values.iter().copied().flat_map(f64::to_le_bytes));
            cells.push(simulation.run(rows, shift, count, keep)?);
            file.write_all(&bytes)?;
        }
        let reference = scenario.name.to_owned();
        jobs.push(Job {
            reference,
            windows,
            kind,
            rows,
            scenario: scenario.name,
            cells,
        });
    }
    Ok(jobs)
}

/// Lists the jobs for the libraries.
pub(super) fn publish(jobs: &[Job], directory: &Path) -> Result<()> {
    Ok(std::fs::write(
        directory.join("jobs.json"),
        serde_json::to_vec(jobs)?,
    )?)
}

/// Scores the windows of each published job. Prints a notice and returns `None` if the library is not installed.
pub(super) fn score(library: &str, directory: &Path) -> Result<Option<Vec<Vec<Score>>>> {
    let Some(bin_dir) = find_bin_dir(library) else {
        return Ok(None);
    };
    let status = Command::new(bin_dir.join("python"))
        .args(["-c", SCRIPT, library])
        .arg(directory)
        .envs([("OMP_NUM_THREADS", "1"), ("OPENBLAS_NUM_THREADS", "1")])
        .stdin(Stdio::null())
        .status()
        .with_context(|| format!("cannot run {library}"))?;
    ensure!(status.success(), "{library} failed with {status}");
    let scores = std::fs::read(directory.join(format!("{library}.json")))?;
    Ok(Some(serde_json::from_slice(&scores)?))
}

/// Counts a library's alarms in the cells of a job. The calibrated threshold has an expected false-alarm rate of 0.01, or of
/// Covey's rate rounded up to a percent if that is higher.
pub(super) fn evaluate(cells: &[Cell], scores: &[Score], covey_false_alarm_rate: f64) -> Result<JobResult> {
    let windows: usize = cells.iter().map(|cell| cell.windows).sum();
    ensure!(
        scores.len() == windows,
        "expected {windows} scores, but got {}",
        scores.len()
    );
    let mut unchanged: Vec<f64> = scores[..UNCHANGED_WINDOWS].iter().map(|score| score.0).collect();
    unchanged.sort_by(f64::total_cmp);
    let rank = (covey_false_alarm_rate * (UNCHANGED_WINDOWS + 1) as f64).ceil() as usize;
    let threshold = unchanged[UNCHANGED_WINDOWS - rank.clamp(1, UNCHANGED_WINDOWS)];
    Ok(JobResult {
        default: count_alarms(cells, scores.iter().map(|score| score.1)),
        calibrated: count_alarms(cells, scores.iter().map(|score| score.0 > threshold)),
    })
}

fn count_alarms(cells: &[Cell], mut alarms: impl Iterator<Item = bool>) -> Vec<Cell> {
    let count = |cell: &Cell| Cell {
        alarms: alarms.by_ref().take(cell.windows).filter(|alarm| *alarm).count(),
        ..*cell
    };
    cells.iter().map(count).collect()
}

#[cfg(test)]
mod tests {
    use super::super::scenarios;
    use super::*;

    #[test]
    fn files_hold_every_window_and_thresholds_follow_the_false_alarm_rate() {
        let directory = tempfile::tempdir().unwrap();
        let jobs = prepare(scenarios::all()[0], 1, 250, directory.path()).unwrap();
        let [job] = &jobs[..] else { panic!("{jobs:?}") };
        let file = std::fs::metadata(directory.path().join(&job.windows)).unwrap();
        assert_eq!(file.len(), (99 + 20 + 20) * 250 * 8);

        let statistics = (1..=99).map(f64::from).chain([97.5; 20]).chain([100.0; 20]);
        let scores: Vec<Score> = statistics
            .map(|statistic| (statistic, statistic > 90.0))
            .collect();
        let alarms = |cells: Vec<Cell>| cells.iter().map(|cell| cell.alarms).collect::<Vec<_>>();
        let result = |rate| evaluate(&job.cells, &scores, rate).unwrap();
        assert_eq!(alarms(result(0.0).default), [9, 20, 20]);
        assert_eq!(alarms(result(0.004).calibrated), [0, 0, 20]);
        assert_eq!(alarms(result(0.025).calibrated), [2, 20, 20]);
        assert!(evaluate(&job.cells, &scores[1..], 0.0).is_err());
    }
}
