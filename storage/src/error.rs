//! The crate's error type, which records the failed operation and its target and distinguishes corruption.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_state::{Digest, Fault, GroupId};

use crate::encryption::KeyId;

/// A storage error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A RocksDB operation failed.
    #[error("cannot {action}")]
    Database {
        /// The attempted operation.
        action: &'static str,
        /// The RocksDB error.
        #[source]
        source: rocksdb::Error,
    },
    /// A file system operation failed.
    #[error("cannot {action} `{path}`")]
    File {
        /// The attempted operation.
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The OS error.
        #[source]
        source: Arc<io::Error>,
    },
    /// Stored data is corrupt. It is never served.
    #[error("{location} is corrupt: {reason}")]
    Corrupt {
        /// Location of the corruption.
        location: DataLocation,
        /// How the corruption was detected.
        reason: String,
    },
    /// Stored data is intact but requires a newer binary. It is left untouched.
    #[error("{location} was written by a newer release; run that release on this node: {reason}")]
    Newer {
        location: DataLocation,
        /// How this was detected.
        reason: String,
    },
    /// The data keys are wrapped by a key that was not given. Nothing was changed.
    #[error("`{path}` needs the key {needed}, {}", SuppliedKeys(given))]
    Locked {
        /// The keyring.
        path: PathBuf,
        /// The operator's key that opens it.
        needed: KeyId,
        /// The keys that were given.
        given: Vec<KeyId>,
    },
    /// Files cannot be encrypted with the linked RocksDB.
    #[error("cannot encrypt: this binary is linked against an unsupported RocksDB version")]
    UnsupportedRocksDb,
    /// Key generation failed.
    #[error("cannot get random bytes from the operating system")]
    NoRandomness,
    /// The committer queue is full. Nothing was changed; the job's callback is not called.
    #[error("log queue holds {queued_bytes} bytes, its limit is {limit_bytes} bytes")]
    Busy {
        /// Bytes queued for the committer.
        queued_bytes: usize,
        /// The configured bound.
        limit_bytes: usize,
    },
    /// The log database failed earlier and accepts no writes until the process restarts.
    #[error("log database stopped after an earlier failure")]
    Stopped {
        /// The failure.
        #[source]
        cause: Arc<Error>,
    },
    /// An append is not contiguous with the log.
    #[error("log of group {group} continues at index {expected}, append has index {found}")]
    Gap {
        group: GroupId,
        /// The expected index.
        expected: u64,
        /// The actual index.
        found: u64,
    },
    /// A requested entry has been purged from the log: the state or a snapshot covers it.
    #[error("entry {index} of group {group} was purged, the log begins at {first}")]
    Purged {
        group: GroupId,
        /// The requested index.
        index: u64,
        /// The index at which the log begins.
        first: u64,
    },
    /// A snapshot install is briefly in progress. If it fails midway, the next snapshot or restart completes it.
    #[error("state of group {group} is being replaced by a snapshot")]
    InstallUnfinished { group: GroupId },
    /// The group was erased while the batch was being built.
    #[error("state of group {group} was erased before the changes were written")]
    Erased { group: GroupId },
    /// A snapshot belongs to another group.
    #[error("snapshot of group {found} offered to group {expected}")]
    WrongGroup {
        /// The group it was offered to.
        expected: GroupId,
        /// The group it belongs to.
        found: GroupId,
    },
    /// No artifact has this digest.
    #[error("artifact {digest} is not stored here")]
    ArtifactMissing {
        /// The requested digest.
        digest: Digest,
    },
    /// A metric could not be registered.
    #[error("cannot register the storage metrics")]
    Metrics {
        /// The registry error.
        #[source]
        source: Arc<prometheus::Error>,
    },
    /// A test triggered this fail point.
    #[error("injected failure at {0}")]
    Injected(&'static str),
}

/// Lists the keys that were given.
struct SuppliedKeys<'a>(&'a [KeyId]);

impl fmt::Display for SuppliedKeys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, others @ ..] = self.0 else {
            return f.write_str("and no key was given");
        };
        write!(f, "and {first}")?;
        others.iter().try_for_each(|key| write!(f, ", {key}"))?;
        f.write_str(" was given")
    }
}

/// The location of corrupt or unreadable data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataLocation {
    /// An entire database.
    Database {
        /// The directory.
        path: PathBuf,
    },
    /// A write-ahead log of a database.
    WriteAheadLog {
        /// The file.
        path: PathBuf,
        /// Offset of the corrupt record.
        offset: u64,
    },
    /// An entire log: its tail is unreadable, or a database rewrite dropped it.
    Log {
        group: GroupId,
    },
    LogEntry {
        group: GroupId,
        index: u64,
    },
    /// A log marker: vote, purged or committed.
    LogMarker {
        group: GroupId,
        /// Which marker.
        kind: &'static str,
    },
    /// A record of a group's state.
    State {
        group: GroupId,
        /// The column family.
        table: &'static str,
        /// The formatted key, or its bytes in hex if it cannot be decoded.
        key: String,
    },
    SnapshotFile {
        group: GroupId,
        /// The file.
        path: PathBuf,
    },
    /// The data keys of the node.
    Keyring {
        /// The file.
        path: PathBuf,
    },
    /// A chunk of an artifact.
    Artifact {
        /// The digest it is stored under.
        digest: Digest,
        /// The file.
        path: PathBuf,
    },
}

impl fmt::Display for DataLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database { path } => write!(f, "database `{}`", path.display()),
            Self::WriteAheadLog { path, offset } => {
                write!(f, "write-ahead log `{}` at {offset}", path.display())
            }
            Self::Log { group } => write!(f, "log of group {group}"),
            Self::LogEntry { group, index } => write!(f, "log entry {index} of group {group}"),
            Self::LogMarker { group, kind } => write!(f, "{kind} marker of the log of group {group}"),
            Self::State { group, table, key } => {
                write!(f, "state of group {group}, table {table}, key {key}")
            }
            Self::SnapshotFile { group, path } => {
                write!(f, "snapshot file `{}` of group {group}", path.display())
            }
            Self::Keyring { path } => write!(f, "keyring `{}`", path.display()),
            Self::Artifact { digest, path } => write!(f, "artifact {digest} in `{}`", path.display()),
        }
    }
}

impl Error {
    /// A RocksDB failure of `action` that is not about a single key.
    pub(crate) fn database(action: &'static str) -> impl Fn(rocksdb::Error) -> Self {
        move |source| Self::Database { action, source }
    }

    /// A failure of `action` on the file or directory at `path`.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File {
            action,
            path,
            source: Arc::new(source),
        }
    }

    /// Classifies a RocksDB error from reading `location` as corruption or a generic failure.
    pub(crate) fn from_read(location: impl FnOnce() -> DataLocation, source: rocksdb::Error) -> Self {
        match source.kind() {
            rocksdb::ErrorKind::Corruption => Self::Corrupt {
                location: location(),
                reason: source.into_string(),
            },
            _ => Self::Database {
                action: "read from the database",
                source,
            },
        }
    }

    /// Whether this error, or the one that stopped the store, indicates corruption.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::Stopped { cause } => cause.is_corruption(),
            Self::Database { .. }
            | Self::File { .. }
            | Self::Newer { .. }
            | Self::Locked { .. }
            | Self::UnsupportedRocksDb
            | Self::NoRandomness
            | Self::Busy { .. }
            | Self::Gap { .. }
            | Self::Purged { .. }
            | Self::InstallUnfinished { .. }
            | Self::Erased { .. }
            | Self::WrongGroup { .. }
            | Self::ArtifactMissing { .. }
            | Self::Metrics { .. }
            | Self::Injected(_) => false,
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self(Box::new(error))
    }
}
