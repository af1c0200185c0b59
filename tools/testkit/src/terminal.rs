//! Runs the CLI against a node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::binary;
use crate::nodes::{Node, Nodes, until};
use crate::process::combined_output;

/// The arguments of a command: a line that is split at whitespace, or a list that is passed as is.
pub trait Arguments {
    /// The separate arguments.
    fn words(&self) -> Vec<&str>;
}

/// A CLI user with a scratch directory and a separate contexts file. Commands print JSON by default.
///
/// The settings are environment variables, so the options of a command override them.
pub struct Terminal {
    covey: PathBuf,
    variables: BTreeMap<&'static str, String>,
    directory: TempDir,
}

impl Arguments for str {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Arguments for String {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Arguments for [&str] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl<const N: usize> Arguments for [&str; N] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Arguments for Vec<&str> {
    fn words(&self) -> Vec<&str> {
        self.clone()
    }
}

impl Terminal {
    /// Starts a single-node cluster and applies these definitions. Dropping the cluster kills the node.
    pub async fn start(definitions: &str) -> (Nodes, Self) {
        let nodes = Nodes::start(1, 2).await;
        let terminal = Self::new(nodes.node(0));
        terminal.apply(definitions);
        (nodes, terminal)
    }

    /// Runs the built binary against a node.
    pub fn new(node: &Node) -> Self {
        let mut terminal = Self::without_endpoint();
        terminal.connect(node);
        terminal
    }

    /// Runs another binary, such as that of a release, against a node.
    pub fn with_binary(covey: &Path, node: &Node) -> Self {
        let mut terminal = Self::new(node);
        covey.clone_into(&mut terminal.covey);
        terminal
    }

    /// For commands that need no cluster, or that select one with `--endpoint` or a context.
    pub fn without_endpoint() -> Self {
        Self {
            covey: binary::covey(),
            variables: BTreeMap::from([("COVEY_OUTPUT", "json".to_owned())]),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// The same terminal with an environment variable, such as `COVEY_USER`.
    pub fn with_variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.insert(name, value.to_owned());
        self
    }

    /// The same terminal with the CLI's default output format instead of JSON.
    pub fn with_tables(mut self) -> Self {
        self.variables.remove("COVEY_OUTPUT");
        self
    }

    /// Sends the next commands to this node.
    pub fn connect(&mut self, node: &Node) {
        self.variables.insert("COVEY_ENDPOINT", node.endpoint());
    }

    /// The binary.
    pub fn covey(&self) -> &Path {
        &self.covey
    }

    /// The URL of the node. Panics if there is none.
    pub fn endpoint(&self) -> &str {
        &self.variables["COVEY_ENDPOINT"]
    }

    /// The scratch directory. It is not the working directory of commands.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The file in which `covey login` saves contexts.
    pub fn contexts(&self) -> PathBuf {
        self.directory().join("covey/contexts.json")
    }

    /// The path of a file in the scratch directory.
    pub fn path(&self, name: &str) -> String {
        self.directory().join(name).to_str().unwrap().to_owned()
    }

    /// Writes a file to the scratch directory and returns its path.
    pub fn file(&self, name: &str, content: &(impl AsRef<[u8]> + ?Sized)) -> String {
        let path = self.path(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    /// A command that has not been started.
    pub fn command(&self, arguments: &(impl Arguments + ?Sized)) -> Command {
        let mut command = binary::command(&self.covey);
        command.args(arguments.words()).envs(&self.variables);
        command.env("COVEY_CONTEXTS", self.contexts());
        command
    }

    /// Runs a command.
    pub fn run(&self, arguments: &(impl Arguments + ?Sized)) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Runs a command that must exit with `code`. Returns its stdout and stderr.
    #[track_caller]
    pub fn exits_with(&self, code: i32, arguments: &(impl Arguments + ?Sized)) -> (String, String) {
        let output = self.run(arguments);
        let line = arguments.words().join(" ");
        let printed = combined_output(&output);
        assert_eq!(output.status.code(), Some(code), "covey {line}: {printed}");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (text(output.stdout), text(output.stderr))
    }

    /// Runs a command that must succeed. Returns its stdout.
    #[track_caller]
    pub fn succeeds(&self, arguments: &(impl Arguments + ?Sized)) -> String {
        self.exits_with(0, arguments).0
    }

    /// Runs a command that must fail with exit code 1. Returns its stderr.
    #[track_caller]
    pub fn fails(&self, arguments: &(impl Arguments + ?Sized)) -> String {
        self.exits_with(1, arguments).1
    }

    /// Runs a command that must succeed and print JSON. Returns the JSON and its stderr.
    #[track_caller]
    pub fn json_and_stderr(&self, arguments: &(impl Arguments + ?Sized)) -> (Value, String) {
        let (stdout, stderr) = self.exits_with(0, arguments);
        match serde_json::from_str(&stdout) {
            Ok(json) => (json, stderr),
            Err(error) => panic!("{error}: {stdout}"),
        }
    }

    /// Runs a command that must succeed and print JSON. Returns the JSON.
    #[track_caller]
    pub fn json(&self, arguments: &(impl Arguments + ?Sized)) -> Value {
        self.json_and_stderr(arguments).0
    }

    /// Runs a command that must succeed and print a list. Returns its rows.
    #[track_caller]
    pub fn list(&self, arguments: &(impl Arguments + ?Sized)) -> Vec<Value> {
        self.json(arguments).as_array().unwrap().clone()
    }

    /// Repeats a command until it succeeds and its JSON output satisfies the condition. Returns that output.
    pub async fn eventually(
        &self,
        arguments: &(impl Arguments + ?Sized),
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let poll = || async {
            let output = self.run(arguments);
            let response: Value = serde_json::from_slice(&output.stdout).ok()?;
            Some(response).filter(|response| output.status.success() && condition(response))
        };
        let line = arguments.words().join(" ");
        until(&format!("`covey {line}` returns the expected output"), poll).await
    }

    /// Applies YAML definitions.
    #[track_caller]
    pub fn apply(&self, definitions: &str) {
        let file = self.file("definitions.yaml", definitions);
        self.json(&["apply", "-f", &file]);
    }

    /// Pushes a file, including rows that were pushed before. Returns the numbers of accepted and rejected rows, and all of the
    /// output.
    pub fn push(&self, view: &str, file: &str) -> (u64, u64, String) {
        let output = self.run(&["feature", "push", view, "--file", file, "--count-again"]);
        let Ok(pushed) = serde_json::from_slice::<Value>(&output.stdout) else {
            return (0, 0, combined_output(&output));
        };
        let count = |name: &str| pushed[name].as_u64().unwrap();
        (count("accepted"), count("refused"), combined_output(&output))
    }

    /// The value of a feature of one entity, such as `visits` of `shop_id=S001`, from a linearizable read.
    pub fn feature(&self, service: &str, entity: &str, feature: &str) -> Value {
        let get = ["feature", "get", service, "--entity", entity];
        let rows = self.list(&[&get[..], &["--consistency", "linearizable"]].concat());
        let suffix = format!("__{feature}");
        let found = rows
            .iter()
            .find(|row| row["feature"].as_str().unwrap().ends_with(&suffix));
        found.unwrap_or_else(|| panic!("no `{feature}` in {rows:?}"))["value"].clone()
    }
}
