//! What a node keeps on disk: the logs of its groups, their replicated state, and artifacts.
//!
//! Three stores, which know nothing of each other, of Raft or of the network:
//!
//! * [`raftdb`]: one RocksDB for the logs of all groups, written by one committer with one fsync per batch;
//! * [`statedb`]: one RocksDB for the state of all groups, which implements [`covey_state::StateReader`];
//! * [`artifacts`]: a directory of chunks named by their SHA-256.
//!
//! Their files are encrypted if the operator has given a key (`encryption.rs`).
//!
//! Invariants: nothing is acknowledged before it is synced where the caller asked for that; every stored value carries
//! a checksum that is verified when it is read, and a value that fails it is [`Error::Corrupt`], never served.

/// Fails the enclosing function with [`Error::Injected`] when a test has switched the point on.
macro_rules! fault {
    ($point:literal) => {
        fail::fail_point!($point, |_| Err($crate::Error::Injected($point)))
    };
}

mod checksum;
mod encryption;
mod error;
mod files;
mod footprint;
mod rewrite;
mod wal;

pub mod artifacts;
pub mod key;
pub mod metrics;
pub mod planted;
pub mod raftdb;
pub mod record;
pub mod statedb;

pub use artifacts::ArtifactStore;
pub use encryption::{Encryption, InvalidKey, KeyId, Keyring, NewFile, OpenFile, OperatorKey, unlock};
pub use error::{Error, Place};
pub use footprint::StoreMemory;
pub use raftdb::{Backlog, Committer, Done, GroupLog, LogBounds, LogEntry, RaftDb, RaftDbConfig, Written};
pub use statedb::{
    Export, GroupBatch, GroupState, GroupView, HotReader, Position, RangeSum, Session, SnapshotFile,
    SnapshotManifest, Split, StateDb, StateDbConfig, StateSnapshot, Sums, Weights,
};
