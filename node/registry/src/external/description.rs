//! The description of an external model, as YAML or JSON: what to run, its inputs and its outputs.
//!
//! Invariant: a description is valid, so that only the process itself can fail later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_formats::OutputSemantics;
use covey_runtime::byte_count::ByteCount;
use covey_runtime::error::Failure;
use covey_state::TimeSpan;
use covey_state::value::FeatureKind;
use serde::Deserialize;

/// The maximum size of a description, which may name every component of the longest vector.
const BYTES_MAX: usize = 512 << 10;
/// The default and maximum startup timeouts.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// The default and minimum memory limits.
pub(super) const MEMORY: ByteCount = ByteCount(2 << 30);
const MEMORY_MIN: ByteCount = ByteCount(64 << 20);

/// The maximum number of Python workers per version and node.
const WORKERS_MAX: u32 = 64;
/// The default and maximum durations of a Python worker's call.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// Placeholder for the port on which the process must listen.
pub(super) const PORT: &str = "{port}";
/// Placeholder for the path of the Unix socket on which the process must listen.
pub(crate) const SOCKET: &str = "{socket}";

/// The static description of an external model.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Description {
    /// The command and its arguments, or the container's arguments for an image.
    #[serde(default)]
    pub(super) command: Vec<String>,
    /// Whether the Python runtime serves the model, instead of a command or an image.
    #[serde(default)]
    python_runtime: bool,
    /// The container image.
    pub(super) image: Option<String>,
    /// The inputs, in the order in which they are sent.
    pub(super) inputs: Vec<Input>,
    /// The kind of output.
    #[serde(default)]
    answer: OutputKind,
    /// The output names: classes or targets.
    #[serde(default = "one_answer")]
    pub(super) outputs: Vec<String>,
    /// The name of the model in the process; by default the name in the registry.
    pub(super) model: Option<String>,
    /// The tensor that has all inputs as its columns; by default there is a tensor for each input.
    pub(super) tensor: Option<String>,
    /// The output tensor with the predictions; by default all of them.
    pub(super) output: Option<String>,
    /// Environment variables.
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    start_within: Option<TimeSpan>,
    memory: Option<ByteCount>,
    /// The number of Python workers on each node.
    workers: Option<u32>,
    /// How long a call may take before its Python worker is replaced.
    timeout: Option<TimeSpan>,
}

/// A command with its environment variables.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) command: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
}

/// An input of the model.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Input {
    pub(super) name: String,
    #[serde(default)]
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    #[default]
    Number,
    Text,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OutputKind {
    #[default]
    Number,
    Probability,
    Classes,
}

fn one_answer() -> Vec<String> {
    vec!["prediction".to_owned()]
}

impl Description {
    /// Whether a file that is not in a known model format looks like a description.
    pub(crate) fn detect(bytes: &[u8]) -> bool {
        let text = std::str::from_utf8(bytes)
            .ok()
            .filter(|text| text.len() <= BYTES_MAX);
        text.is_some_and(|text| {
            ["command", "image", "python_runtime"]
                .iter()
                .any(|key| text.contains(key))
        })
    }

    pub fn read(bytes: &[u8]) -> Result<Self, Failure> {
        let invalid = |reason: String| Failure::invalid("file", reason);
        if bytes.len() > BYTES_MAX {
            let reason = format!("the description has {} bytes, more than {BYTES_MAX}", bytes.len());
            return Err(invalid(reason));
        }
        let text = std::str::from_utf8(bytes).map_err(|error| invalid(error.to_string()))?;
        let parsed: Self = serde_saphyr::from_str(text).map_err(|error| {
            let error = error.to_string();
            let first = error.lines().next().unwrap_or_default();
            let first = first.trim_start_matches("error: ");
            invalid(format!("the description of the external model: {first}"))
        })?;
        match parsed.first_error() {
            None => Ok(parsed),
            Some((field, reason)) => Err(Failure::invalid(format!("file.{field}"), reason)),
        }
    }

    /// The first invalid field, and the reason.
    fn first_error(&self) -> Option<(&'static str, String)> {
        if self.python_runtime {
            if !self.command.is_empty() || self.image.is_some() || !self.environment.is_empty() {
                return Some((
                    "python_runtime",
                    "it excludes `command`, `image` and `environment`".to_owned(),
                ));
            }
            return self.schema_error().or_else(|| self.limits_error());
        }
        if self.workers.is_some() || self.timeout.is_some() {
            let field = if self.workers.is_some() { "workers" } else { "timeout" };
            return Some((field, "it applies only to the Python runtime".to_owned()));
        }
        if self.command.is_empty() && self.image.is_none() {
            return Some(("command", "either a command or an image is needed".to_owned()));
        }
        let mut image = self.image.iter();
        if let Some(image) = image.find(|image| image.is_empty() || image.starts_with('-')) {
            return Some(("image", format!("`{image}` is not a valid image name")));
        }
        let variable = |name: &&String| {
            let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
            name.is_empty() || !name.chars().all(is_letter)
        };
        if let Some(name) = self.environment.keys().find(variable) {
            return Some(("environment", format!("`{name}` is not a valid variable name")));
        }
        let strings = || self.command.iter().chain(self.environment.values());
        if strings().any(|text| text.contains('\0')) {
            return Some(("command", "it has a NUL character".to_owned()));
        }
        let has = |placeholder: &str| strings().any(|text| text.contains(placeholder));
        match (has(PORT), has(SOCKET)) {
            (true, false) | (false, true) => {}
            (true, true) | (false, false) => {
                let reason = format!(
                    "the process needs a listen address: use {PORT} or {SOCKET}, not both, in an argument or a variable"
                );
                return Some(("command", reason));
            }
        }
        self.schema_error().or_else(|| self.limits_error())
    }

    fn schema_error(&self) -> Option<(&'static str, String)> {
        if self.inputs.is_empty() {
            return Some(("inputs", "a model needs at least one".to_owned()));
        }
        let inputs = self.inputs.iter().map(|input| &input.name);
        if let Some(reason) = names_error(inputs) {
            return Some(("inputs", reason));
        }
        if let Some(reason) = names_error(self.outputs.iter()) {
            return Some(("outputs", reason));
        }
        if self.tensor.is_some()
            && let Some(text) = self.inputs.iter().find(|input| input.kind == Kind::Text)
        {
            let reason = format!(
                "`{}` is a text input, but a single tensor can hold only numbers",
                text.name
            );
            return Some(("tensor", reason));
        }
        let (count, fits) = match (self.answer, self.outputs.len()) {
            (OutputKind::Number, count) => (count, count >= 1),
            (OutputKind::Probability, count) => (count, count == 1),
            (OutputKind::Classes, count) => (count, count >= 2),
        };
        let reason = || {
            let answer = format!("{:?}", self.answer).to_lowercase();
            format!("{count} names do not fit `answer: {answer}`")
        };
        (!fits).then(|| ("outputs", reason()))
    }

    fn limits_error(&self) -> Option<(&'static str, String)> {
        for (field, limit, max) in [
            ("start_within", self.start_timeout(), START_TIMEOUT_MAX),
            ("timeout", self.call_timeout(), CALL_TIMEOUT_MAX),
        ] {
            if limit.is_zero() || limit > max {
                let given = limit.as_secs_f64();
                let max = max.as_secs();
                let reason = format!("{given} s is out of range; it must be above 0 and at most {max} s");
                return Some((field, reason));
            }
        }
        if let Some(workers) = self.workers.filter(|it| !(1..=WORKERS_MAX).contains(it)) {
            return Some((
                "workers",
                format!("{workers} is out of range; it must be 1 to {WORKERS_MAX}"),
            ));
        }
        (self.memory() < MEMORY_MIN).then(|| {
            let reason = format!("{} is less than {MEMORY_MIN}", self.memory());
            ("memory", reason)
        })
    }

    /// The name and the kind of every input, in order.
    pub fn inputs(&self) -> impl Iterator<Item = (&str, FeatureKind)> {
        let kind = |kind| match kind {
            Kind::Number => FeatureKind::Numeric,
            Kind::Text => FeatureKind::Categorical,
        };
        let inputs = self.inputs.iter();
        inputs.map(move |input| (input.name.as_str(), kind(input.kind)))
    }

    /// The kind and names of the outputs.
    pub fn output_schema(&self) -> (OutputSemantics, &[String]) {
        let meaning = match self.answer {
            OutputKind::Number => OutputSemantics::Numbers,
            OutputKind::Probability => OutputSemantics::Probability,
            OutputKind::Classes => OutputSemantics::Classes,
        };
        (meaning, self.outputs.as_slice())
    }

    /// An error if `width` differs from the declared number of outputs.
    pub(super) fn width_error(&self, width: usize) -> Option<String> {
        let expected = self.outputs.len();
        (width != expected).then(|| {
            format!("the process returns {width} numbers for each row, but the description names {expected}")
        })
    }

    /// The startup timeout.
    pub(super) fn start_timeout(&self) -> Duration {
        self.start_within.map_or(START_TIMEOUT, TimeSpan::duration)
    }

    /// How long a process may leave a call or a liveness probe without a response.
    pub(super) fn call_timeout(&self) -> Duration {
        self.timeout.map_or(CALL_TIMEOUT, TimeSpan::duration)
    }

    /// The number of processes, which is also the number of concurrent calls.
    pub fn workers(&self) -> usize {
        self.workers.unwrap_or(1) as usize
    }

    /// The memory limit.
    pub(super) fn memory(&self) -> ByteCount {
        self.memory.unwrap_or(MEMORY)
    }

    /// Whether the process listens on a Unix socket instead of a port.
    pub(super) fn has_socket(&self) -> bool {
        let mut strings = self.command.iter().chain(self.environment.values());
        self.python_runtime || strings.any(|text| text.contains(SOCKET))
    }

    /// Whether the Python runtime serves the model.
    pub(crate) fn is_python(&self) -> bool {
        self.python_runtime
    }

    /// The model's own command.
    pub(crate) fn invocation(&self) -> Invocation {
        Invocation {
            command: self.command.clone(),
            environment: self.environment.clone(),
        }
    }
}

/// An error if an input or output name is empty or duplicated.
fn names_error<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut seen = BTreeSet::new();
    let invalid = names.find(|name| name.is_empty() || !seen.insert(*name))?;
    Some(if invalid.is_empty() {
        "a name is empty".to_owned()
    } else {
        format!("`{invalid}` appears twice")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL_DESCRIPTION: &str = "command: [python3, server.py, '{port}']\ninputs:\n  - name: wind\n  - {name: origin, kind: text}\n\
                         answer: classes\noutputs: [late, punctual]\nstart_within: 90s\nmemory: 512MiB\n";

    fn parse_error(text: &str) -> String {
        Description::read(text.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn description_parses_from_yaml_and_json() {
        assert!(Description::detect(FULL_DESCRIPTION.as_bytes()));
        let parsed = Description::read(FULL_DESCRIPTION.as_bytes()).unwrap();
        let inputs: Vec<_> = parsed.inputs().collect();
        assert_eq!(
            inputs,
            [
                ("wind", FeatureKind::Numeric),
                ("origin", FeatureKind::Categorical)
            ]
        );
        assert_eq!(parsed.output_schema().0, OutputSemantics::Classes);
        assert_eq!(
            (parsed.start_timeout().as_secs(), parsed.memory().0),
            (90, 512 << 20)
        );
        assert!(!parsed.has_socket());
        let json = r#"{"image": "scores:1", "environment": {"ADDRESS": "unix:{socket}"}, "inputs": [{"name": "a"}]}"#;
        let parsed = Description::read(json.as_bytes()).unwrap();
        assert!(parsed.has_socket());
        let json = json.replace("unix:{socket}", "0.0.0.0:{port}");
        assert!(!Description::read(json.as_bytes()).unwrap().has_socket());
        assert_eq!(
            parsed.output_schema(),
            (OutputSemantics::Numbers, &["prediction".to_owned()][..])
        );
    }

    #[test]
    fn invalid_description_is_rejected_with_its_field() {
        let inputs = "inputs: [{name: a}]";
        for (text, field) in [
            (format!("command: []\n{inputs}"), "file.command"),
            (format!("command: [serve]\n{inputs}"), "file.command"),
            (
                format!("command: [serve, '{{port}}', '{{socket}}']\n{inputs}"),
                "file.command",
            ),
            (format!("image: a\n{inputs}"), "file.command"),
            (
                format!("image: --privileged\ncommand: ['{{socket}}']\n{inputs}"),
                "file.image",
            ),
            ("command: ['{port}']\ninputs: []".to_owned(), "file.inputs"),
            (
                format!("command: ['{{port}}']\nanswer: classes\n{inputs}"),
                "file.outputs",
            ),
            (
                format!("command: ['{{port}}']\nanswer: classes\noutputs: [late, late]\n{inputs}"),
                "`late` appears twice",
            ),
            (
                "command: ['{port}']\ninputs: [{name: ''}]".to_owned(),
                "file.inputs",
            ),
            (
                format!("command: ['{{port}}']\nmemory: 1MiB\n{inputs}"),
                "file.memory",
            ),
            (
                format!("command: ['{{port}}']\nstart_within: 2h\n{inputs}"),
                "file.start_within",
            ),
            (
                format!("command: ['{{port}}']\nenvironment: {{A=B: c}}\n{inputs}"),
                "file.environment",
            ),
            (
                format!("python_runtime: true\nworkers: 0\n{inputs}"),
                "file.workers",
            ),
            (
                format!("python_runtime: true\ntimeout: 2h\n{inputs}"),
                "file.timeout",
            ),
            (
                format!("command: ['{{port}}']\nworkers: 2\n{inputs}"),
                "file.workers",
            ),
            (format!("command: ['{{port}}']\ncomand: 1\n{inputs}"), "comand"),
        ] {
            let message = parse_error(&text);
            assert!(message.contains(field), "{text}: {message}");
        }
    }
}
