//! A rule violation at one line. Every rule reports its results as these.

use std::fmt;

/// The location of a violation, and how to correct it. Violations are sorted by path and line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    /// The path relative to the repository root.
    pub(crate) path: String,
    /// The line number, counted from 1.
    pub(crate) line: usize,
    /// The name of the rule in STYLE.md.
    pub(crate) rule: &'static str,
    /// What is wrong and what to do.
    pub(crate) advice: String,
}

impl Violation {
    /// A violation in `path` at `line`.
    pub(crate) fn new(path: &str, line: usize, rule: &'static str, advice: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            line,
            rule,
            advice: advice.into(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}:{}: {}: {}",
            self.path, self.line, self.rule, self.advice
        )
    }
}

#[test]
fn a_violation_prints_as_a_location_an_editor_can_open() {
    let violation = Violation::new("state/src/id.rs", 7, "header", "say what this file is");
    assert_eq!(
        violation.to_string(),
        "state/src/id.rs:7: header: say what this file is"
    );
}
