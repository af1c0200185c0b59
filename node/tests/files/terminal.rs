//! Runs commands against a single-node cluster.

use std::path::PathBuf;
use std::process::{Command, Output};

use covey_testkit::nodes::Nodes;
use serde_json::Value;

/// Maximum number of attempts when polling with a command. Each attempt takes a while.
const ATTEMPTS_MAX: usize = 200;

/// A node, a scratch directory, and the built binary.
pub(crate) struct Terminal {
    nodes: Nodes,
    directory: tempfile::TempDir,
}

/// The path of an input file.
pub(crate) fn input(name: &str) -> String {
    format!("{}/tests/files/inputs/{name}", env!("CARGO_MANIFEST_DIR"))
}

impl Terminal {
    /// Starts a node and applies these definitions.
    pub(crate) async fn start(definitions: &str) -> Self {
        let terminal = Self {
            nodes: Nodes::start(1, 2).await,
            directory: tempfile::tempdir().unwrap(),
        };
        terminal.apply(definitions);
        terminal
    }

    /// Applies definitions.
    pub(crate) fn apply(&self, definitions: &str) {
        let file = self.file("definitions.yaml", definitions.as_bytes());
        self.json(&["apply", "-f", &file]);
    }

    /// Writes a file and returns its path.
    pub(crate) fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path: PathBuf = self.directory.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Runs a command.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        let endpoint = format!("http://{}", self.nodes.node(0).api());
        let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
        command.args(arguments);
        command.args(["--endpoint", &endpoint, "--output", "json"]);
        command.output().unwrap()
    }

    /// Runs a command that must succeed. Returns its standard output as JSON, and its standard error.
    pub(crate) fn json_and_stderr(&self, arguments: &[&str]) -> (Value, String) {
        let output = self.run(arguments);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "covey {}: {stderr}", arguments.join(" "));
        (serde_json::from_slice(&output.stdout).unwrap(), stderr)
    }

    /// Runs a command that must succeed. Returns its standard output as JSON.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        self.json_and_stderr(arguments).0
    }

    /// Runs a command until it succeeds. Returns its standard output as JSON.
    pub(crate) fn eventually(&self, arguments: &[&str]) -> Value {
        for _ in 0..ATTEMPTS_MAX {
            let output = self.run(arguments);
            if output.status.success() {
                return serde_json::from_slice(&output.stdout).unwrap();
            }
        }
        self.json(arguments)
    }

    /// Runs a command that must fail. Returns all of its output.
    pub(crate) fn fails(&self, arguments: &[&str]) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = self.run(arguments);
        let output = [stdout, stderr].map(|output| String::from_utf8_lossy(&output).into_owned());
        assert_eq!(
            status.code(),
            Some(1),
            "covey {}: {output:?}",
            arguments.join(" ")
        );
        output.concat()
    }

    /// Pushes a file. Returns the numbers of accepted and rejected rows, and all of the output.
    pub(crate) fn push(&self, view: &str, file: &str) -> (u64, u64, String) {
        let Output { stdout, stderr, .. } =
            self.run(&["feature", "push", view, "--file", file, "--count-again"]);
        let output = [&stdout, &stderr].map(|output| String::from_utf8_lossy(output).into_owned());
        let Ok(pushed) = serde_json::from_slice::<Value>(&stdout) else {
            return (0, 0, output.concat());
        };
        let count = |name: &str| pushed[name].as_u64().unwrap();
        (count("accepted"), count("refused"), output.concat())
    }

    /// The value of a feature of one entity, such as `visits` of `shop_id=S001`.
    pub(crate) fn feature(&self, service: &str, entity: &str, feature: &str) -> Value {
        let get = [
            "feature",
            "get",
            service,
            "--entity",
            entity,
            "--consistency",
            "linearizable",
        ];
        let found = self.json(&get);
        let features = found.as_array().unwrap().iter();
        let suffix = format!("__{feature}");
        let mut matching = features.filter(|found| found["feature"].as_str().unwrap().ends_with(&suffix));
        matching
            .next()
            .unwrap_or_else(|| panic!("no `{feature}` in {found}"))["value"]
            .clone()
    }
}
