//! A node's on-disk storage: Raft logs, replicated state and artifacts.
//!
//! The three stores are independent of each other, of Raft and of the network:
//!
//! * [`raftdb`]: one RocksDB for the logs of all groups, written by one committer with one fsync per batch;
//! * [`statedb`]: one RocksDB for the state of all groups, which implements [`covey_state::StateReader`];
//! * [`artifacts`]: a directory of chunks named by their SHA-256.
//!
//! For example, registering a 3 MiB model stores three chunks in `artifacts` and appends the command to its group's log in `raftdb`.
//! Once that entry commits, one batch in `statedb` writes the version's record and the *applied index*, the log position from which a
//! restart resumes.
//!
//! Their files are encrypted if the operator supplies a key (`encryption.rs`).
//!
//! Invariants: a write that requests a sync is acknowledged only after it. Every stored value has a checksum that is verified on
//! read; a mismatch returns [`Error::Corrupt`].

/// Fails the enclosing function with [`Error::Injected`] when a test has enabled the fail point.
macro_rules! fault {
    ($point:literal) => {
        fail::fail_point!($point, |_| Err($crate::Error::Injected($point)))
    };
}

mod checksum;
mod content_hash;
mod encryption;
mod error;
mod files;
mod footprint;
mod rewrite;
mod wal;

pub mod artifacts;
pub mod key;
pub mod metrics;
pub mod raftdb;
pub mod record;
pub mod statedb;

pub use covey_state::machine::planted;

pub use artifacts::ArtifactStore;
pub use content_hash::ContentHash;
pub use encryption::{Encryption, InvalidKey, KeyId, Keyring, NewFile, OpenFile, OperatorKey, unlock};
pub use error::{DataLocation, Error};
pub use footprint::StoreMemory;
pub use raftdb::{
    Backlog, Committer, GroupLog, LogBounds, LogEntry, RaftDb, RaftDbConfig, UnsyncedBatch, WriteCallback,
};
pub use statedb::{
    DerivedFiles, Export, GroupBatch, GroupState, GroupView, HotReader, IndexProgress, Position,
    RangeChecksum, RangeChecksums, RowChange, RowFeed, Session, SnapshotFile, SnapshotManifest, Split,
    StateDb, StateDbConfig, StateSnapshot, StateUsage,
};
