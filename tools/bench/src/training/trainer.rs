//! Trainer subprocesses: this binary for Covey, and Python for the other libraries, from the environment created by
//! `deploy/prerequisites.sh --bench`.
//!
//! A process reads a JSON request from stdin and the rows from its working directory. It writes its test set predictions there
//! and prints the training cost.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::rows::{Rows, read_values};
use super::{COVEY, PROCESS};

/// Trains with the other libraries.
const SCRIPT: &str = include_str!("peers.py");
/// File names in the working directory.
pub(super) const TRAIN_FILE: &str = "learnt";
pub(super) const TEST_FILE: &str = "measured";
pub(super) const PREDICTIONS_FILE: &str = "answers";

/// A request to a trainer subprocess.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    /// The library name, or `covey`.
    pub(super) trainer: String,
    /// Covey's name for the algorithm.
    pub(super) algorithm: String,
    pub(super) threads: usize,
    /// The number of leading columns that are categorical, encoded as numbers.
    pub(super) categories: usize,
}

/// The cost of a training run.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Cost {
    pub(super) cpu_seconds: f64,
    pub(super) wall_seconds: f64,
    /// Peak memory above the level before the rows were loaded.
    pub(super) memory_mib: f64,
}

/// The available trainers and their working directory.
pub(super) struct Trainers<'a> {
    directory: &'a Path,
    /// Missing if the other libraries are not installed.
    python: Option<PathBuf>,
}

impl<'a> Trainers<'a> {
    /// Looks for the other libraries and prints a notice if they are missing.
    pub(super) fn find(directory: &'a Path) -> Self {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let cache = cache.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache")));
        let python = cache.unwrap_or_default().join("covey/peers/trees/bin/python");
        let python = python.exists().then_some(python);
        if python.is_none() {
            println!("no libraries to compare with; install them with `deploy/prerequisites.sh --bench`");
        }
        Self { directory, python }
    }

    pub(super) fn has(&self, trainer: &str) -> bool {
        trainer == COVEY || self.python.is_some()
    }

    /// Writes the training and test sets for subsequent runs. Returns the test labels.
    pub(super) fn write_dataset(&self, [train, test]: [Rows; 2]) -> Result<Vec<f64>> {
        train.write(&self.directory.join(TRAIN_FILE))?;
        test.write(&self.directory.join(TEST_FILE))?;
        test.into_labels()
    }

    /// Runs a trainer. Returns the cost and the test set predictions.
    pub(super) fn train(&self, request: &Request) -> Result<(Cost, Vec<f64>)> {
        let mut command = match &self.python {
            Some(python) if request.trainer != COVEY => {
                let mut command = Command::new(python);
                command.args(["-c", SCRIPT]);
                command
            }
            _ => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["bench", PROCESS]);
                command
            }
        };
        command.current_dir(self.directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().context("cannot start the trainer")?;
        if let Some(mut input) = process.stdin.take() {
            input.write_all(&serde_json::to_vec(request)?)?;
        }
        let output = process.wait_with_output()?;
        ensure!(output.status.success(), "{request:?} failed: {}", output.status);
        let cost = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("invalid cost output for {request:?}"))?;
        Ok((cost, read_values(&self.directory.join(PREDICTIONS_FILE))?))
    }
}

/// Handles the request on stdin.
pub(super) fn serve(measure: impl FnOnce(&Request) -> Result<Cost>) -> Result<()> {
    let mut request = String::new();
    std::io::stdin().read_to_string(&mut request)?;
    let cost = measure(&serde_json::from_str(&request)?)?;
    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}
