//! Runs the commands of one binary, released or built, against one node.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use covey_testkit::nodes::Node;
use serde_json::Value;

use crate::compat::responses::CliResponse;

/// A binary, and the node that its commands use.
pub(crate) struct Terminal {
    covey: PathBuf,
    endpoint: String,
}

impl Terminal {
    /// Uses the built binary.
    pub(crate) fn new(node: &Node) -> Self {
        Self::with_binary(Path::new(env!("CARGO_BIN_EXE_covey")), node)
    }

    /// Uses the given binary.
    pub(crate) fn with_binary(covey: &Path, node: &Node) -> Self {
        Self {
            covey: covey.to_owned(),
            endpoint: format!("http://{}", node.api()),
        }
    }

    pub(crate) fn covey(&self) -> &Path {
        &self.covey
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Runs a command.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        Command::new(&self.covey)
            .args(arguments)
            .args(["--endpoint", &self.endpoint, "--output", "json"])
            .output()
            .unwrap()
    }

    /// Runs a command that must succeed. Returns its standard output as JSON.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(arguments);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "covey {}: {stderr}", arguments.join(" "));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Runs commands, each given as space-separated arguments, and returns their responses.
    pub(crate) fn query(&self, queries: &[&str]) -> Vec<CliResponse> {
        let run_query = |query: &&str| {
            let words: Vec<&str> = query.split(' ').collect();
            CliResponse {
                query: (*query).to_owned(),
                output: self.json(&words),
                exit: "exit 0".to_owned(),
            }
        };
        queries.iter().map(run_query).collect()
    }
}
