//! A Python subprocess that scores with the other libraries, from the environment created by `deploy/prerequisites.sh --bench`.
//!
//! Invariant: the process is killed on drop.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use super::Cell;

/// Handles one request per line.
const PROGRAM: &str = include_str!("peers.py");

/// The process.
pub(super) struct Peers {
    folder: PathBuf,
    child: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

/// A line of its output.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Answer {
    Nanoseconds(f64),
    Refused { error: String },
    Done(()),
}

impl Peers {
    /// Prints a notice and returns `None` if the libraries are not installed.
    pub(super) fn start() -> Result<Option<Self>> {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let cache = cache.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache")));
        let environment = cache.unwrap_or_default().join("covey/peers/trees");
        let python = environment.join("bin/python");
        if !python.exists() {
            println!(
                "no libraries to compare with; install them with `deploy/prerequisites.sh --bench`"
            );
            return Ok(None);
        }
        let folder = environment.join("ensembles");
        let mut child = Command::new(&python)
            .args(["-c", PROGRAM])
            .arg(&folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {}", python.display()))?;
        let (Some(requests), Some(answers)) = (child.stdin.take(), child.stdout.take()) else {
            bail!("{} has no pipes", python.display());
        };
        Ok(Some(Self {
            folder,
            child,
            requests,
            answers: BufReader::new(answers),
        }))
    }

    /// The directory with the ensembles.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Creates the ensemble of this shape and the rows to score, unless they exist.
    pub(super) fn prepare(&mut self, shape: &str) -> Result<()> {
        match self.ask(&format!("prepare {shape}"))? {
            Answer::Done(()) => Ok(()),
            other => bail!("cannot prepare {shape}: {other:?}"),
        }
    }

    /// Nanoseconds per row and tree, or why the library cannot do it.
    pub(super) fn measure(&mut self, peer: &str, shape: &str, cell: Cell) -> Result<Result<f64, String>> {
        match self.ask(&format!("measure {peer} {shape} {} {}", cell.rows, cell.threads))? {
            Answer::Nanoseconds(nanoseconds) => Ok(Ok(nanoseconds)),
            Answer::Refused { error } => Ok(Err(error)),
            Answer::Done(()) => bail!("{peer} measured nothing"),
        }
    }

    fn ask(&mut self, request: &str) -> Result<Answer> {
        writeln!(self.requests, "{request}").context("the Python subprocess has exited")?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        serde_json::from_str(&line).with_context(|| format!("invalid response to `{request}`: {line:?}"))
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
