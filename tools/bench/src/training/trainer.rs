//! The processes that train: this program for us, and Python for the other libraries, from the environment that
//! `deploy/prerequisites.sh --bench` makes.
//!
//! A process gets a request as JSON on its standard input, finds the rows in its working directory, leaves there what its model answers for
//! the rows to measure on, and prints what the training cost.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::rows::{Rows, numbers};
use super::{OURS, PROCESS};

/// Trains with the other libraries.
const PROGRAM: &str = include_str!("peers.py");
/// The files of a training.
pub(super) const LEARNT: &str = "learnt";
pub(super) const MEASURED: &str = "measured";
pub(super) const ANSWERS: &str = "answers";

/// What a process is asked for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    /// The library, or our own name.
    pub(super) trainer: String,
    /// By our name for it.
    pub(super) algorithm: String,
    pub(super) threads: usize,
    /// So many first columns are categories, given as numbers.
    pub(super) categories: usize,
}

/// What a training cost.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Cost {
    pub(super) cpu_seconds: f64,
    pub(super) wall_seconds: f64,
    /// The most memory that the process held, without what it held before it had the rows.
    pub(super) memory_mib: f64,
}

/// The programs that train, and the folder where they do.
pub(super) struct Trainers<'a> {
    folder: &'a Path,
    /// Missing if the other libraries are not installed.
    python: Option<PathBuf>,
}

impl<'a> Trainers<'a> {
    /// Looks for the other libraries, and says if they are not there.
    pub(super) fn find(folder: &'a Path) -> Self {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let cache = cache.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache")));
        let python = cache.unwrap_or_default().join("covey/peers/trees/bin/python");
        let python = python.exists().then_some(python);
        if python.is_none() {
            println!(
                "no other library is installed to compare with; `deploy/prerequisites.sh --bench` does it"
            );
        }
        Self { folder, python }
    }

    pub(super) fn has(&self, trainer: &str) -> bool {
        trainer == OURS || self.python.is_some()
    }

    /// Puts down the rows to learn from and those to measure on, for the trainings that follow. Returns the labels of the latter.
    pub(super) fn give(&self, [learnt, measured]: [Rows; 2]) -> Result<Vec<f64>> {
        learnt.write(&self.folder.join(LEARNT))?;
        measured.write(&self.folder.join(MEASURED))?;
        measured.into_labels()
    }

    /// Trains on the rows. Returns the cost, and what the model answers for the rows to measure on.
    pub(super) fn train(&self, request: &Request) -> Result<(Cost, Vec<f64>)> {
        let mut command = match &self.python {
            Some(python) if request.trainer != OURS => {
                let mut command = Command::new(python);
                command.args(["-c", PROGRAM]);
                command
            }
            _ => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["bench", PROCESS]);
                command
            }
        };
        command.current_dir(self.folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().context("cannot start a training")?;
        if let Some(mut input) = process.stdin.take() {
            input.write_all(&serde_json::to_vec(request)?)?;
        }
        let output = process.wait_with_output()?;
        ensure!(output.status.success(), "{request:?} failed: {}", output.status);
        let cost = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("{request:?} was not answered with its cost"))?;
        Ok((cost, numbers(&self.folder.join(ANSWERS))?))
    }
}

/// Answers the request on the standard input.
pub(super) fn serve(measure: impl FnOnce(&Request) -> Result<Cost>) -> Result<()> {
    let mut request = String::new();
    std::io::stdin().read_to_string(&mut request)?;
    let cost = measure(&serde_json::from_str(&request)?)?;
    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}
