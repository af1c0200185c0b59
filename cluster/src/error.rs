//! The error type of this crate: what failed, in which group, and why.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use covey_state::{GroupId, NodeId};

use crate::machine::ClockAhead;

/// Why a request to the host failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A setting is out of range or contradicts another one.
    #[error("invalid host configuration: {reason}")]
    Config {
        /// Which setting, and what is wrong with it.
        reason: String,
    },
    /// This node holds no replica of the group.
    #[error("group {group} has no replica on this node")]
    NotHosted { group: GroupId },
    /// The replica on this node stopped after a fault; other groups and other nodes are unaffected.
    #[error("group {group} is stopped on this node: {reason}")]
    Stopped {
        group: GroupId,
        /// The fault.
        reason: String,
    },
    /// The local replica's store is corrupt. It stays stopped until it is rebuilt.
    #[error("group {group} is corrupt on this node: {reason}")]
    Corrupt {
        group: GroupId,
        /// What was found, and where.
        reason: String,
    },
    /// The deadline expired. A proposal may still commit: retry with the same request id to get its result.
    #[error("{operation} on group {group} did not finish in time, last error: {last_error}")]
    Deadline {
        group: GroupId,
        operation: &'static str,
        /// Why the last attempt failed.
        last_error: String,
    },
    /// A bounded queue is full, here or on the leader. Nothing was done.
    #[error("{queue} is full, its limit is {limit}")]
    Overloaded {
        /// The name of the queue.
        queue: Cow<'static, str>,
        limit: usize,
        /// When to try again; clients should add jitter.
        retry_after: Duration,
    },
    /// The entry is larger than the limit. Nothing was done.
    #[error("an entry of {bytes} bytes for group {group} is larger than the limit of {limit} bytes")]
    TooLarge {
        group: GroupId,
        /// The entry's size.
        bytes: usize,
        limit: usize,
    },
    /// The group rejected a membership change.
    #[error("group {group} rejected the change: {reason}")]
    Rejected {
        group: GroupId,
        /// The reason for the rejection.
        reason: String,
    },
    /// The timestamp of an entry, taken from this node's clock, is too far ahead of the clock of the group's leader. One of the
    /// two clocks is wrong; the leader cannot tell which, and rejects the entry.
    #[error(
        "relative to node {leader}, which leads group {group}, the clock of node {node} is {ahead}: check the time \
         synchronisation (NTP) of both"
    )]
    ClockAhead {
        group: GroupId,
        node: NodeId,
        leader: NodeId,
        /// How far it is ahead, and the limit.
        ahead: ClockAhead,
    },
    /// No address is known for the node.
    #[error("node {node} is not known here")]
    UnknownNode { node: NodeId },
    /// A node's address cannot be parsed.
    #[error("address `{address}` of node {node} is invalid: {reason}")]
    Address {
        node: NodeId,
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The store failed.
    #[error("cannot {action} of group {group}")]
    Storage {
        /// The attempted operation.
        action: &'static str,
        group: GroupId,
        /// The storage error.
        #[source]
        source: covey_storage::Error,
    },
    /// A file operation on a snapshot failed.
    #[error("cannot {action} `{path}`")]
    File {
        /// The attempted operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The OS error.
        #[source]
        source: Arc<io::Error>,
    },
    /// Bytes from disk or from a peer cannot be decoded.
    #[error("{what} cannot be decoded: {reason}")]
    Decode {
        /// What was read.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// A metric could not be registered.
    #[error("cannot register the host metrics")]
    Metrics {
        /// The registry error.
        #[source]
        source: Arc<prometheus::Error>,
    },
}

impl Error {
    /// A failure of `action` on the file or directory at `path`.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File {
            action,
            path,
            source: Arc::new(source),
        }
    }

    /// A failure of the store at `action`.
    pub(crate) fn storage(action: &'static str, group: GroupId) -> impl FnOnce(covey_storage::Error) -> Self {
        move |source| Self::Storage {
            action,
            group,
            source,
        }
    }

    /// Bytes that cannot be decoded.
    pub(crate) fn decode(what: &'static str, reason: impl ToString) -> Self {
        Self::Decode {
            what,
            reason: reason.to_string(),
        }
    }
}

/// The error and all its causes in one line, for logs and for peers.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        // The consensus library prints only the outermost text of an I/O error, so the causes go into it.
        Self::other(chain(&error))
    }
}
