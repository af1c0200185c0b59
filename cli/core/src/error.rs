//! CLI errors: a message, a hint and an exit code.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

use covey_backup::BackupError;
pub use covey_backup::chain;
use covey_client::{ConnectError, code_of, hangs_up};
use covey_files::FileReadError;
use covey_files::encode::EncodeError;
use covey_proto::metadata;
use tonic::{Code, Status};

/// What went wrong, and what the user can do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError {
    kind: Kind,
    message: String,
    hint: String,
}

/// Error classes, each with its own exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Rejected,
    Usage,
    Unavailable,
}

impl CliError {
    /// The cluster rejected the request, or it failed; exit code 1.
    pub fn rejected(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            kind: Kind::Rejected,
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// The command line is invalid; exit code 2.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            kind: Kind::Usage,
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// The cluster cannot serve the request at the moment, and a retry may succeed; exit code 3.
    pub fn unavailable(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            kind: Kind::Unavailable,
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// Whether a retry may succeed.
    pub fn is_unavailable(&self) -> bool {
        self.kind == Kind::Unavailable
    }

    /// The message without the hint.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// An error for a local file that could not be read or written.
    pub fn file(path: &std::path::Path, error: &dyn Error) -> Self {
        let message = format!("file `{}`: {}", path.display(), chain(error));
        Self::rejected(message, "check the path and its permissions, then retry")
    }

    /// Prefixes the message with the failed operation.
    #[must_use]
    pub fn during(mut self, operation: &str) -> Self {
        self.message = format!("{operation}: {}", self.message);
        self
    }

    /// Replaces the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Corrects the hint for a command whose earlier requests succeeded. `applied` describes their effect.
    #[must_use]
    pub fn after_partial_change(self, applied: &str) -> Self {
        let advice = self.hint.trim_start_matches("nothing has changed; ");
        let hint = format!("{applied}; {advice}");
        self.with_hint(hint)
    }

    /// The code that the process exits with.
    pub fn exit_code(&self) -> ExitCode {
        match self.kind {
            Kind::Rejected => ExitCode::from(1),
            Kind::Usage => ExitCode::from(2),
            Kind::Unavailable => ExitCode::from(3),
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}\nnext:  {}", self.message, self.hint)
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        if error.is_usage {
            Self::usage(error.message, error.hint)
        } else {
            Self::rejected(error.message, error.hint)
        }
    }
}

impl From<Status> for CliError {
    fn from(status: Status) -> Self {
        let error = Self::for_code(&status);
        match status
            .metadata()
            .get(metadata::NEXT_STEP)
            .and_then(|it| it.to_str().ok())
        {
            Some(next_step) => error.with_hint(next_step),
            None => error,
        }
    }
}

impl CliError {
    fn for_code(status: &Status) -> Self {
        let what = status.message().to_owned();
        let name = code_of(status);
        if hangs_up(status) {
            let next = "check that the node is running and whether the request took effect; a node with TLS requires --ca, and a --cert of its own cluster";
            return Self::unavailable(what, next);
        }
        let missing = status.metadata().get(metadata::MISSING_ARTIFACT);
        if missing.is_none()
            && matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
            && status.metadata().contains_key(metadata::DEGRADED)
        {
            let next = "`covey doctor` names the unreachable nodes; a write may still take effect when they return, so check before retrying";
            return Self::unavailable(format!("the node has no quorum: {what}"), next);
        }
        match status.code() {
            Code::Unavailable if missing.is_some_and(|value| value == metadata::ARTIFACT_LOST) => {
                Self::unavailable(what, "upload the same content again, or restore a backup")
            }
            Code::Unavailable => Self::unavailable(what, "see `covey status`, then retry"),
            Code::DeadlineExceeded | Code::Cancelled => {
                let next =
                    "the request may have taken effect: check, then retry with a longer --timeout if needed";
                Self::unavailable(what, next)
            }
            Code::ResourceExhausted if name == "busy" => Self::unavailable(what, "retry in a moment"),
            Code::ResourceExhausted if name == "disk_full" => Self::rejected(
                what,
                "free up disk space, then retry; `covey node list` shows disk usage",
            ),
            Code::Unauthenticated => Self::rejected(
                what,
                "log in with `covey login`, or pass a token with --token or COVEY_TOKEN",
            ),
            Code::PermissionDenied => Self::rejected(what, denial_hint(status.message())),
            Code::NotFound => Self::rejected(
                what,
                "check the name; commands such as `covey model list` and `covey deploy list` show what exists",
            ),
            Code::InvalidArgument => Self::rejected(what, "nothing has changed; correct the value and retry"),
            Code::AlreadyExists => Self::rejected(
                what,
                "choose another name, or inspect the existing object with `show`",
            ),
            Code::Aborted => Self::rejected(
                what,
                "a concurrent change conflicted; check the current state and retry",
            ),
            Code::FailedPrecondition => Self::rejected(
                what,
                "nothing has changed; meet the precondition in the message, then retry",
            ),
            Code::Unimplemented => Self::rejected(
                what,
                "the node runs another version of covey; compare `covey version` with `covey node list`",
            ),
            _ => Self::rejected(what, "see the node's log for details"),
        }
    }
}

/// The next step after a denial with this message.
fn denial_hint(message: &str) -> &'static str {
    let roles = message.split_once("; these would");
    if roles.is_some_and(|(_, roles)| roles.contains(": `")) {
        "ask an admin for one of these roles"
    } else if message.contains("start every node with --allow-") {
        "use a location that the nodes allow, or restart them with this option"
    } else if message.contains("the share was revoked") {
        "have the view shared again, or remove the dependency"
    } else if message.contains("owner `") {
        "the owner needs this access, not the caller; see `covey owner list`"
    } else {
        "ask an admin for this permission"
    }
}

impl From<EncodeError> for CliError {
    fn from(error: EncodeError) -> Self {
        Self::rejected(
            format!("the rows cannot be written as Parquet: {}", chain(&error)),
            "correct the value and retry",
        )
    }
}

impl From<ConnectError> for CliError {
    fn from(error: ConnectError) -> Self {
        match &error {
            ConnectError::Endpoint { .. } => Self::usage(
                format!("--endpoint {}", chain(&error)),
                "use http://HOST:PORT, for example http://127.0.0.1:7400",
            ),
            ConnectError::Authority { .. } => Self::usage(
                chain(&error),
                "pass the cluster's CA certificate with --ca or COVEY_CA",
            ),
            ConnectError::Unreachable { .. } if chain(&error).contains("certificate") => Self::rejected(
                chain(&error),
                "--ca must be this cluster's CA, and --endpoint must be an address in the node's certificate",
            ),
            ConnectError::Unreachable { .. } => Self::unavailable(
                chain(&error),
                "start a node with `covey start`, or select a running node with --endpoint or COVEY_ENDPOINT",
            ),
        }
    }
}

impl From<covey_tls::Error> for CliError {
    fn from(error: covey_tls::Error) -> Self {
        Self::rejected(chain(&error), "see `covey cert --help`, then retry")
    }
}

impl From<FileReadError> for CliError {
    fn from(fault: FileReadError) -> Self {
        Self::rejected(fault.message, fault.hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_change_is_not_reported_as_no_change() {
        let error = CliError::from(Status::invalid_argument("bad")).after_partial_change("one was applied");
        assert_eq!(error.hint, "one was applied; correct the value and retry");
    }

    #[test]
    fn retryable_errors_are_distinguished_from_permanent_ones() {
        assert!(CliError::from(Status::unavailable("no leader")).is_unavailable());
        assert!(CliError::from(Status::deadline_exceeded("push")).is_unavailable());
        assert!(!CliError::from(Status::not_found("model `m` does not exist")).is_unavailable());
    }

    #[test]
    fn every_error_ends_with_a_hint() {
        let text = CliError::from(Status::internal("x failed")).to_string();
        assert!(text.starts_with("error: x failed\nnext:  "), "{text}");
    }
}
