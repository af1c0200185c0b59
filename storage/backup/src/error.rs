//! The error of a backup or restore operation.

use std::error::Error;
use std::path::Path;

/// A failure, with advice for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}; {hint}")]
pub struct BackupError {
    /// What failed.
    pub message: String,
    /// How to fix it.
    pub hint: String,
    /// Whether an argument is malformed.
    pub is_usage: bool,
}

impl BackupError {
    pub(super) fn rejected(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: hint.into(),
            is_usage: false,
        }
    }

    pub(super) fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            is_usage: true,
            ..Self::rejected(message, hint)
        }
    }

    pub(super) fn file(path: &Path, error: &dyn Error) -> Self {
        let message = format!("file `{}`: {}", path.display(), chain(error));
        Self::rejected(message, "check the path and its permissions, then retry")
    }
}

impl From<covey_files::FileReadError> for BackupError {
    fn from(fault: covey_files::FileReadError) -> Self {
        Self::rejected(fault.message, fault.hint)
    }
}

/// The message of an error, followed by those of its sources.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}
