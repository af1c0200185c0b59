//! Errors that prevent reading a file at all.

use std::fmt;

/// A file-level error with a hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// What is wrong.
    pub what: String,
    /// How to fix it.
    pub next: String,
}

impl Fault {
    /// Creates an error with a hint.
    pub fn new(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            next: next.into(),
        }
    }

    /// A file or directory that cannot be opened.
    pub fn unreadable(path: &std::path::Path, error: &std::io::Error) -> Self {
        let what = format!("file `{}`: {error}", path.display());
        Self::new(
            what,
            "check the path and its permissions, then repeat the command",
        )
    }

    /// A truncated or corrupt file.
    pub(super) fn damaged(error: &dyn std::error::Error) -> Self {
        Self::new(
            format!("the file cannot be read: {error}"),
            "write or copy it again, and check that it opens elsewhere",
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what, self.next)
    }
}

impl std::error::Error for Fault {}
