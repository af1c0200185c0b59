//! Why a file cannot be read at all.

use std::fmt;

/// What is wrong with a file, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// What is wrong.
    pub what: String,
    /// What to do next.
    pub next: String,
}

impl Fault {
    /// A file that cannot be read for this reason.
    pub fn new(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            next: next.into(),
        }
    }

    /// A file or a folder that cannot be opened.
    pub fn unreadable(path: &std::path::Path, error: &std::io::Error) -> Self {
        let what = format!("file `{}`: {error}", path.display());
        Self::new(
            what,
            "check the path and its permissions, then repeat the command",
        )
    }

    /// A file that breaks off or is damaged.
    pub(super) fn damaged(error: &dyn std::error::Error) -> Self {
        Self::new(
            format!("the file cannot be read: {error}"),
            "write or copy it again, and see that it opens elsewhere",
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what, self.next)
    }
}

impl std::error::Error for Fault {}
