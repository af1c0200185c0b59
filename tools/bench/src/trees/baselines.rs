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
const SCRIPT: &str = include_str!("peers.py");

pub(super) struct BaselineProcess {
    directory: PathBuf,
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

/// A line of its output.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ScriptResponse {
    Nanoseconds(f64),
    Refused { error: String },
    Done(()),
}

impl BaselineProcess {
    /// Prints a notice and returns `None` if the libraries are not installed.
    pub(super) fn start() -> Result<Option<Self>> {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let cache = cache.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache")));
        let environment = cache.unwrap_or_default().join("covey/peers/trees");
        let python = environment.join("bin/python");
        if !python.exists() {
            println!("no libraries to compare with; install them with `deploy/prerequisites.sh --bench`");
            return Ok(None);
        }
        let directory = environment.join("ensembles");
        let mut child = Command::new(&python)
            .args(["-c", SCRIPT])
            .arg(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {}", python.display()))?;
        let (Some(requests), Some(responses)) = (child.stdin.take(), child.stdout.take()) else {
            bail!("{} has no pipes", python.display());
        };
        Ok(Some(Self {
            directory,
            child,
            requests,
            responses: BufReader::new(responses),
        }))
    }

    /// The directory with the ensembles.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Creates the ensemble of this shape and the rows to score, unless they exist.
    pub(super) fn prepare(&mut self, shape: &str) -> Result<()> {
        match self.call(&format!("prepare {shape}"))? {
            ScriptResponse::Done(()) => Ok(()),
            other => bail!("cannot prepare {shape}: {other:?}"),
        }
    }

    /// Nanoseconds per row and tree, or why the library cannot do it.
    pub(super) fn measure(&mut self, library: &str, shape: &str, cell: Cell) -> Result<Result<f64, String>> {
        match self.call(&format!(
            "measure {library} {shape} {} {}",
            cell.rows, cell.threads
        ))? {
            ScriptResponse::Nanoseconds(nanoseconds) => Ok(Ok(nanoseconds)),
            ScriptResponse::Refused { error } => Ok(Err(error)),
            ScriptResponse::Done(()) => bail!("{library} measured nothing"),
        }
    }

    fn call(&mut self, request: &str) -> Result<ScriptResponse> {
        writeln!(self.requests, "{request}").context("the Python subprocess has exited")?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        serde_json::from_str(&line).with_context(|| format!("invalid response to `{request}`: {line:?}"))
    }
}

impl Drop for BaselineProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
