//! Everything that can go wrong above the Raft host, and the one place where it becomes a gRPC status.

mod consensus;
mod moments;
mod panics;
mod retry;
mod status;
#[cfg(test)]
mod tests;

use std::time::Duration;

use covey_files::encode::EncodeError;
use covey_proto::convert::InvalidField;
use covey_proto::metadata;
use covey_state::{Fault, NodeId, Rejection};
use tonic::{Code, Status};

use crate::byte_count::ByteCount;
use crate::clock::Skew;
use crate::disk::NoRoom;
pub use moments::readable;

/// When to try again after a queue of the consensus layer was full.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(100);

/// Names of errors that cannot be told from the gRPC code alone, because several share it.
const PASSED_ON: [&str; 6] = [
    "limit",
    "node_removed",
    "too_old",
    "wrong_state",
    "busy",
    "disk_full",
];

/// An error of any type that can be sent between threads.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request was not answered as asked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The state machine refused it: deterministic, nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The request is wrong, found before consensus.
    #[error("{field} is invalid: {reason}")]
    Invalid {
        /// The field's path.
        field: String,
        /// What is wrong with which value.
        reason: String,
    },
    /// The request does not prove who sends it.
    #[error("{reason}")]
    Unauthenticated {
        /// What is missing or wrong, without the secret itself.
        reason: String,
    },
    /// The sender has no right to it.
    #[error("{reason}")]
    Denied {
        /// Who may not do what, and which roles would allow it.
        reason: String,
    },
    /// The thing does not exist.
    #[error("{kind} `{name}` does not exist")]
    NotFound {
        /// What kind of thing.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The cluster cannot do it now; the same request may succeed later.
    #[error("{what} is not available now; try again")]
    Unavailable {
        /// What is not available.
        what: String,
        /// Why, if known.
        #[source]
        source: Option<BoxError>,
    },
    /// This node's clock may be wrong: it differs from most others, or a leader refuses its timestamps. Other nodes may be able
    /// to write.
    #[error(transparent)]
    Clock(#[from] Skew),
    /// The disks of too many nodes are full.
    #[error(transparent)]
    NoRoom(#[from] NoRoom),
    /// A queue is full.
    #[error("{what} is busy; try again in {} ms", retry_after.as_millis())]
    Busy {
        /// What is busy.
        what: String,
        /// When to try again.
        retry_after: Duration,
    },
    /// Only a part of the request was carried out before something went wrong.
    #[error("{rows} rows are in, the others are not known to be: {next}, and only those are added")]
    InPart {
        /// Rows that were accepted.
        rows: u64,
        /// How to add the others.
        next: String,
        /// What went wrong.
        #[source]
        source: Box<Failure>,
    },
    /// The request needs more memory than one caller may ever take here.
    #[error(
        "{what} needs {needed} of memory, more than the {limit} that one caller may take here: {hint}, or give the node more with --memory"
    )]
    TooLarge {
        /// What needs it.
        what: &'static str,
        /// How much it needs, as far as that was determined.
        needed: ByteCount,
        /// The limit.
        limit: ByteCount,
        /// What to do.
        hint: &'static str,
    },
    /// The caller's deadline passed. The request may or may not have been carried out; repeat it with the same id.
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
    /// Another node refused, for the reason that it gives.
    #[error("node {node} answered: {}", status.message())]
    Peer {
        /// The node.
        node: NodeId,
        /// Its answer; the code is passed on.
        status: Box<Status>,
    },
    /// A fault in the program itself.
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
    #[error("no node has an intact copy; `covey verify` lists lost artifacts")]
    Lost,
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

    /// A thing that does not exist.
    pub fn not_found(kind: &'static str, name: impl Into<String>) -> Self {
        Self::NotFound {
            kind,
            name: name.into(),
        }
    }

    /// Something that may work later.
    pub fn unavailable(what: impl Into<String>) -> Self {
        Self::Unavailable {
            what: what.into(),
            source: None,
        }
    }

    /// A failure of the program itself.
    pub fn internal(what: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Internal {
            what: what.into(),
            source: source.into(),
        }
    }

    /// The failure behind another node's error.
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
                retry_after: retry::retry_after(&status).unwrap_or(OVERLOAD_PAUSE),
            },
            _ => Self::Peer {
                node,
                status: Box::new(status),
            },
        }
    }

    /// The same failure with the object that it concerns: a refusal names the object after the field.
    pub fn about(self, kind: &str, name: &str) -> Self {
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
    pub fn in_part(self, rows: u64, next: String) -> Self {
        Self::InPart {
            rows,
            next,
            source: Box::new(self),
        }
    }

    /// Whether asking again later, or asking another node, may work.
    pub fn may_pass(&self) -> bool {
        match self {
            Self::InPart { source, .. } => source.may_pass(),
            Self::Unavailable { .. }
            | Self::Clock(_)
            | Self::NoRoom(_)
            | Self::Busy { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Storage(_)
            | Self::Cluster(_) => true,
            // Damage on a node, and the removal of a node from the cluster, concern only that node; another one may answer.
            Self::Peer { status, .. } => {
                status.code() == Code::DataLoss || ["node_removed", "disk_full"].contains(&peer_name(status))
            }
            Self::Rejected(_)
            | Self::Invalid { .. }
            | Self::Unauthenticated { .. }
            | Self::Denied { .. }
            | Self::NotFound { .. }
            | Self::TooLarge { .. }
            | Self::Internal { .. } => false,
        }
    }

    /// The field that is wrong, if it is one.
    fn field(&self) -> Option<InvalidField> {
        let (Self::Invalid { field, reason } | Self::Rejected(Rejection::Invalid { field, reason })) = self
        else {
            return None;
        };
        Some(InvalidField::new(field, readable(reason)))
    }

    /// The gRPC code and the stable name that programs match on.
    pub fn code(&self) -> (Code, &'static str) {
        match self {
            // `busy` promises that nothing was done, but here a part was.
            Self::InPart { source, .. } => match source.code() {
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
            },
            Self::Invalid { .. } => (Code::InvalidArgument, "invalid"),
            Self::Unauthenticated { .. } => (Code::Unauthenticated, "unauthenticated"),
            Self::Denied { .. } => (Code::PermissionDenied, "denied"),
            Self::NotFound { .. } => (Code::NotFound, "not_found"),
            Self::Unavailable { .. } => (Code::Unavailable, "unavailable"),
            Self::Clock(_) => (Code::Unavailable, "clock_skew"),
            // Clients do not repeat this by themselves: somebody has to make room first.
            Self::NoRoom(_) => (Code::ResourceExhausted, "disk_full"),
            Self::Busy { .. } => (Code::ResourceExhausted, "busy"),
            Self::TooLarge { .. } => (Code::InvalidArgument, "limit"),
            Self::DeadlineExceeded { .. } => (Code::DeadlineExceeded, "deadline_exceeded"),
            Self::Storage(error) if error.is_corruption() => (Code::DataLoss, "storage"),
            // A full disk, a full queue, a snapshot that is being installed: either it passes, or the node stops and others
            // answer.
            Self::Storage(_) => (Code::Unavailable, "unavailable"),
            Self::Peer { status, .. } => (status.code(), peer_name(status)),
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
    /// A read may have stopped because of a failure of this crate, above all for lack of memory.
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

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self(Box::new(failure))
    }
}

/// Whether a node refuses something for good because it is too large; release 0.1 had another code for it.
pub fn is_limit(status: &Status) -> bool {
    peer_name(status) == "limit"
}

/// The stable name in another node's answer. If this version does not know the name, it is derived from the gRPC code.
fn peer_name(status: &Status) -> &'static str {
    let told = status
        .metadata()
        .get(metadata::CODE)
        .and_then(|name| name.to_str().ok());
    if let Some(known) = told.and_then(|told| PASSED_ON.iter().find(|known| **known == told)) {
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
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
