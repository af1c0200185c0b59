//! Errors that prevent reading a file at all.

use std::fmt;

/// A file-level error with a hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReadError {
    /// What is wrong.
    pub message: String,
    /// How to fix it.
    pub hint: String,
}

impl FileReadError {
    /// Creates an error with a hint.
    pub fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// A file or directory that cannot be opened.
    pub fn unreadable(path: &std::path::Path, error: &std::io::Error) -> Self {
        let message = format!("file `{}`: {error}", path.display());
        Self::new(message, "check the path and its permissions")
    }

    /// A truncated or corrupt file.
    pub(super) fn corrupt(error: &dyn std::error::Error) -> Self {
        Self::new(
            format!("the file cannot be read: {error}"),
            "write or copy it again, and check that it opens elsewhere",
        )
    }
}

impl fmt::Display for FileReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.message, self.hint)
    }
}

impl std::error::Error for FileReadError {}
