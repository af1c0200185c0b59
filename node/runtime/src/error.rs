//! The error type for all layers above the Raft host, and its conversion to a gRPC status.

mod consensus;
mod retry;
mod streams;
#[cfg(test)]
mod tests;
mod timestamps;

use std::any::Any;
use std::error::Error as _;
use std::time::Duration;

use covey_files::encode::EncodeError;
use covey_proto::convert::InvalidField;
use covey_proto::details::Detail;
use covey_proto::metadata;
use covey_state::{Fault, NodeId, Rejection};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::byte_count::ByteCount;
use crate::clock::Skew;
use crate::disk::DiskFullError;
pub use timestamps::format_timestamps;

/// The retry delay when a consensus queue is full.
const OVERLOAD_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The longest error message that is repeated in the field details, because response headers are limited in size.
const DETAILED_MAX: usize = 1_000;

/// Error names that cannot be derived from the gRPC code, because several share it.
const FORWARDED_NAMES: [&str; 6] = [
    "limit",
    "node_removed",
    "too_old",
    "wrong_state",
    "busy",
    "disk_full",
];

/// An error of any type that can be sent between threads.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The state machine rejected the request deterministically, and nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The request failed validation before consensus.
    #[error("{field} is invalid: {reason}")]
    Invalid {
        /// The field's path.
        field: String,
        /// What is wrong with which value.
        reason: String,
    },
    /// The request is not authenticated.
    #[error("{reason}")]
    Unauthenticated {
        /// What is missing or wrong, without the secret itself.
        reason: String,
    },
    /// The caller lacks a required permission.
    #[error("{reason}")]
    Denied {
        /// The caller, the denied action and the roles that would allow it.
        reason: String,
    },
    /// The object does not exist.
    #[error("{kind} `{name}` does not exist")]
    NotFound {
        /// The object's kind.
        kind: &'static str,
        name: String,
    },
    /// The cluster cannot do it now; the same request may succeed later.
    #[error("{what} {}", availability(.source.as_ref()))]
    Unavailable {
        /// What is not available.
        what: String,
        /// Why, if known.
        #[source]
        source: Option<BoxError>,
    },
    /// This node's clock may be wrong: it differs from most others, or a leader rejects its timestamps. Other nodes may be able
    /// to write.
    #[error(transparent)]
    Clock(#[from] Skew),
    /// The disks of too many nodes are full.
    #[error(transparent)]
    DiskFull(#[from] DiskFullError),
    /// A queue is full.
    #[error("{what} is busy; try again in {} ms", retry_after.as_millis())]
    Busy {
        what: String,
        /// When to try again.
        retry_after: Duration,
    },
    /// The request was only partially applied.
    #[error("{rows} rows were written, the rest may not have been: {next}, and only those are added")]
    Partial {
        /// Rows that were accepted.
        rows: u64,
        /// How to add the others.
        next: String,
        /// What went wrong.
        #[source]
        source: Box<Failure>,
    },
    /// The request needs more memory than the per-caller limit.
    #[error(
        "{what} needs {needed} of memory, more than the {limit} that one caller may take here: {hint}, or give the node more with --memory"
    )]
    TooLarge {
        /// What needs it.
        what: &'static str,
        /// How much it needs, as far as that was determined.
        needed: ByteCount,
        limit: ByteCount,
        /// What to do.
        hint: &'static str,
    },
    /// The caller's deadline passed. The request may or may not have been applied; retry it with the same id.
    #[error("{what} did not finish before the deadline")]
    DeadlineExceeded {
        /// What did not finish.
        what: String,
    },
    /// The local store failed.
    #[error("local storage failed")]
    Storage(#[from] covey_storage::Error),
    /// The Raft host failed in a way that a retry does not fix.
    #[error("the consensus layer failed")]
    Cluster(#[source] covey_cluster::Error),
    /// Another node returned an error.
    #[error("node {node} answered: {}", status.message())]
    Peer {
        node: NodeId,
        /// Its status, whose code is forwarded.
        status: Box<Status>,
    },
    /// A job that the request waited for failed with this status.
    #[error("{}", .0.message())]
    Job(Box<Status>),
    /// An internal error.
    #[error("{what} failed")]
    Internal {
        /// What failed.
        what: String,
        /// Why.
        #[source]
        source: BoxError,
    },
}

/// The source of a [`Failure::Unavailable`] for an artifact chunk.
#[derive(Debug, thiserror::Error)]
pub enum MissingChunk {
    /// Every node responded.
    #[error(
        "no node has an intact copy; `covey verify` lists lost artifacts, and unreferenced ones are garbage-collected"
    )]
    Lost,
    /// Every node responded, and one has a record of deleting it.
    #[error(
        "it was garbage-collected, because no object referenced its file within `--artifact-grace`; upload the file again"
    )]
    Collected,
    /// A node that did not respond may have it.
    #[error("no reachable node has an intact copy")]
    Unreachable,
}

impl Failure {
    /// Bad input: the field's path and what is wrong with which value.
    pub fn invalid(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Invalid {
            field: field.into(),
            reason: reason.into(),
        }
    }

    /// An object that does not exist.
    pub fn not_found(kind: &'static str, name: impl Into<String>) -> Self {
        Self::NotFound {
            kind,
            name: name.into(),
        }
    }

    /// A temporarily unavailable resource.
    pub fn unavailable(what: impl Into<String>) -> Self {
        Self::Unavailable {
            what: what.into(),
            source: None,
        }
    }

    /// An internal error.
    pub fn internal(what: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Internal {
            what: what.into(),
            source: source.into(),
        }
    }

    /// A failure of `what` with this one's text as its cause, for a background task that reports it until the next attempt.
    pub fn restated(&self, what: impl Into<String>) -> Self {
        if self.is_transient() {
            Self::Unavailable {
                what: what.into(),
                source: Some(chain(self).into()),
            }
        } else {
            Self::internal(what, chain(self))
        }
    }

    /// Converts a caught panic, keeping its message.
    pub fn panicked(what: impl Into<String>, panic: Box<dyn Any + Send>) -> Self {
        let text = match panic.downcast::<String>() {
            Ok(text) => *text,
            Err(other) => other
                .downcast::<&'static str>()
                .map_or_else(|_| "no message".to_owned(), |text| (*text).to_owned()),
        };
        Self::internal(what, format!("it panicked: {text}"))
    }

    /// Converts a peer's error status.
    pub fn from_peer(node: NodeId, status: Status) -> Self {
        match status.code() {
            Code::Unavailable | Code::Cancelled | Code::Unknown => {
                let source = Some(status.into());
                Self::Unavailable {
                    what: format!("node {node}"),
                    source,
                }
            }
            Code::DeadlineExceeded => Self::DeadlineExceeded {
                what: format!("node {node}"),
            },
            Code::ResourceExhausted if peer_name(&status) == "busy" => Self::Busy {
                what: format!("node {node}"),
                retry_after: retry::retry_after(&status).unwrap_or(OVERLOAD_RETRY_DELAY),
            },
            _ => Self::Peer {
                node,
                status: Box::new(status),
            },
        }
    }

    /// Whether another node has responded that something is unavailable. A node that cannot be reached does not count.
    pub(crate) fn is_unavailable_at_peer(&self) -> bool {
        let Self::Unavailable {
            source: Some(source), ..
        } = self
        else {
            return false;
        };
        let status = source.downcast_ref::<Status>();
        status.is_some_and(|it| it.metadata().contains_key(metadata::CODE))
    }

    /// Adds the affected object to the field name of a validation rejection.
    pub fn with_object(self, kind: &str, name: &str) -> Self {
        match self {
            Self::Rejected(Rejection::Invalid { field, reason }) => Self::Rejected(Rejection::Invalid {
                field: format!("{field} of {kind} `{name}`"),
                reason,
            }),
            other => other,
        }
    }

    /// The same failure after `rows` rows have been accepted.
    #[must_use]
    pub fn partial(self, rows: u64, next: String) -> Self {
        Self::Partial {
            rows,
            next,
            source: Box::new(self),
        }
    }

    /// Whether a retry, later or on another node, may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Partial { source, .. } => source.is_transient(),
            Self::Unavailable { .. }
            | Self::Clock(_)
            | Self::DiskFull(_)
            | Self::Busy { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Storage(_)
            | Self::Cluster(_) => true,
            // Corruption and removal from the cluster affect only that node, so another may succeed.
            Self::Peer { status, .. } => {
                status.code() == Code::DataLoss || ["node_removed", "disk_full"].contains(&peer_name(status))
            }
            Self::Rejected(_)
            | Self::Invalid { .. }
            | Self::Unauthenticated { .. }
            | Self::Denied { .. }
            | Self::Job(_)
            | Self::NotFound { .. }
            | Self::TooLarge { .. }
            | Self::Internal { .. } => false,
        }
    }

    /// The invalid field, if this is a validation error.
    fn field(&self) -> Option<InvalidField> {
        let (Self::Invalid { field, reason } | Self::Rejected(Rejection::Invalid { field, reason })) = self
        else {
            return None;
        };
        Some(InvalidField::new(field, format_timestamps(reason)))
    }

    /// The gRPC code and the stable name that clients match on.
    pub fn code(&self) -> (Code, &'static str) {
        match self {
            // `busy` guarantees that the request had no effect, which is not true here.
            Self::Partial { source, .. } => match source.code() {
                (Code::ResourceExhausted, "busy") => (Code::Unavailable, "unavailable"),
                code => code,
            },
            Self::Rejected(rejection) => match rejection {
                Rejection::Invalid { .. } => (Code::InvalidArgument, "invalid"),
                Rejection::NotFound { .. } => (Code::NotFound, "not_found"),
                Rejection::Exists { .. } => (Code::AlreadyExists, "exists"),
                Rejection::Conflict { .. } => (Code::Aborted, "conflict"),
                Rejection::WrongState { .. } => (Code::FailedPrecondition, "wrong_state"),
                Rejection::Limit { .. } => (Code::InvalidArgument, "limit"),
                Rejection::NodeRemoved(_) => (Code::FailedPrecondition, "node_removed"),
                Rejection::TooOld(_) => (Code::FailedPrecondition, "too_old"),
                Rejection::Moved(_) => (Code::Unavailable, "unavailable"),
            },
            Self::Invalid { .. } => (Code::InvalidArgument, "invalid"),
            Self::Unauthenticated { .. } => (Code::Unauthenticated, "unauthenticated"),
            Self::Denied { .. } => (Code::PermissionDenied, "denied"),
            Self::NotFound { .. } => (Code::NotFound, "not_found"),
            Self::Unavailable { .. } => (Code::Unavailable, "unavailable"),
            Self::Clock(_) => (Code::Unavailable, "clock_skew"),
            // Clients do not retry this automatically, because an operator must free space first.
            Self::DiskFull(_) => (Code::ResourceExhausted, "disk_full"),
            Self::Busy { .. } => (Code::ResourceExhausted, "busy"),
            Self::TooLarge { .. } => (Code::InvalidArgument, "limit"),
            Self::DeadlineExceeded { .. } => (Code::DeadlineExceeded, "deadline_exceeded"),
            Self::Storage(error) if error.is_corruption() => (Code::DataLoss, "storage"),
            // A full disk, a full queue or a snapshot installation: either it resolves, or the node stops and others take over.
            Self::Storage(_) => (Code::Unavailable, "unavailable"),
            Self::Peer { status, .. } | Self::Job(status) => (status.code(), peer_name(status)),
            Self::Cluster(_) | Self::Internal { .. } => (Code::Internal, "internal"),
        }
    }
}

impl From<InvalidField> for Failure {
    fn from(fault: InvalidField) -> Self {
        Self::Invalid {
            field: fault.field,
            reason: fault.reason,
        }
    }
}

impl From<EncodeError> for Failure {
    fn from(error: EncodeError) -> Self {
        Self::internal("encoding a dataset", error)
    }
}

impl From<Fault> for Failure {
    /// A read may have been aborted by one of this crate's failures, usually for lack of memory.
    fn from(fault: Fault) -> Self {
        let other = match fault.0.downcast::<covey_storage::Error>() {
            Ok(error) => return Self::Storage(*error),
            Err(other) => other,
        };
        match other.downcast::<Self>() {
            Ok(failure) => *failure,
            Err(source) => Self::internal("reading the state of a group", source),
        }
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let (code, name) = failure.code();
        if let Failure::Job(status) = failure {
            return *status;
        }
        let text = format_timestamps(&chain(&failure));
        let mut status = match (&failure, failure.field()) {
            (Failure::Busy { retry_after, .. }, _) => retry::busy(text, *retry_after),
            (_, Some(fault)) if text.len() <= DETAILED_MAX => {
                let details = Detail::Field(fault).encode_status(code, &text);
                Self::with_details(code, text, details)
            }
            _ => Self::new(code, text),
        };
        status
            .metadata_mut()
            .insert(metadata::CODE, MetadataValue::from_static(name));
        if let Some(missing) = failure.source().and_then(|source| source.downcast_ref()) {
            let value = match missing {
                MissingChunk::Lost | MissingChunk::Collected => metadata::ARTIFACT_LOST,
                MissingChunk::Unreachable => "unreachable",
            };
            status
                .metadata_mut()
                .insert(metadata::MISSING_ARTIFACT, MetadataValue::from_static(value));
        }
        status
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self(Box::new(failure))
    }
}

/// Suggests a retry, unless the cause is permanent.
fn availability(source: Option<&BoxError>) -> &'static str {
    match source.and_then(|source| source.downcast_ref::<MissingChunk>()) {
        Some(MissingChunk::Collected) => "is no longer available",
        Some(MissingChunk::Lost | MissingChunk::Unreachable) | None => "is not available now; try again",
    }
}

/// Whether a node permanently rejected a request as too large. Release 0.1 used a different gRPC code for this.
pub fn is_limit(status: &Status) -> bool {
    peer_name(status) == "limit"
}

/// The stable name in another node's response. If this version does not know the name, it is derived from the gRPC code.
fn peer_name(status: &Status) -> &'static str {
    let reported = status
        .metadata()
        .get(metadata::CODE)
        .and_then(|name| name.to_str().ok());
    if let Some(known) =
        reported.and_then(|reported| FORWARDED_NAMES.iter().find(|known| **known == reported))
    {
        return known;
    }
    match status.code() {
        Code::InvalidArgument => "invalid",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "exists",
        Code::Aborted => "conflict",
        Code::FailedPrecondition => "wrong_state",
        Code::ResourceExhausted => "busy",
        Code::DataLoss => "storage",
        _ => "internal",
    }
}

/// The text of an error and of all its causes.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        // A status displays its fields and its source in debug format.
        let boxed = cause.downcast_ref::<Box<Status>>().map(|status| &**status);
        match cause.downcast_ref::<Status>().or(boxed) {
            Some(status) if status.message().is_empty() => text.push_str(status.code().description()),
            Some(status) => text.push_str(status.message()),
            None => text.push_str(&cause.to_string()),
        }
        source = cause.source();
    }
    text
}
