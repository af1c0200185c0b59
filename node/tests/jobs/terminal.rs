//! Runs commands against one node.

use std::path::PathBuf;
use std::process::{Command, Output};

use covey_testkit::nodes::{Node, Nodes, until};
use serde_json::Value;

/// A single-node cluster and a scratch directory.
pub(crate) struct Terminal {
    pub(crate) nodes: Nodes,
    /// Index of the node that receives commands.
    pub(crate) at: usize,
    folder: tempfile::TempDir,
}

impl Terminal {
    /// Starts the node.
    pub(crate) async fn begin() -> Self {
        Self {
            nodes: Nodes::start(1, 2).await,
            at: 0,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// The node.
    pub(crate) fn node(&mut self) -> &mut Node {
        self.nodes.node_mut(0)
    }

    /// Writes a file and returns its path.
    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        let path: PathBuf = self.folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn run(&self, line: &str) -> Output {
        let endpoint = format!("http://{}", self.nodes.node(self.at).api());
        Command::new(env!("CARGO_BIN_EXE_covey"))
            .args(line.split_whitespace())
            .args(["--endpoint", &endpoint, "--output", "json", "--timeout", "120s"])
            .output()
            .unwrap()
    }

    /// Runs a command that must succeed. Returns its standard output as JSON.
    pub(crate) fn json(&self, line: &str) -> Value {
        let output = self.run(line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "covey {line}: {said}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Runs a command that must fail. Returns the error message.
    pub(crate) fn refused(&self, line: &str) -> String {
        let output = self.run(line);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "covey {line}: {said}");
        said
    }

    /// Repeats a command until its output satisfies the condition.
    pub(crate) async fn eventually(&self, line: &str, is_there: impl Fn(&Value) -> bool) -> Value {
        let look = || async {
            let output = self.run(line);
            let answer: Value = serde_json::from_slice(&output.stdout).ok()?;
            Some(answer).filter(|answer| output.status.success() && is_there(answer))
        };
        until(&format!("`covey {line}` returns the expected output"), look).await
    }
}
