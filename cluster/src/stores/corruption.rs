//! Tracks whether a replica's store is corrupt. Unlike other faults, corruption is permanent.
//!
//! Only bytes that differ from what was written count as corruption. A full disk, or a database that stopped as a whole, does not:
//! rebuilding one replica would not repair it.

use std::io;
use std::sync::{Arc, OnceLock};

use covey_storage::{DataLocation, Error as StorageError};

use crate::error::{Error, chain};

/// The first corruption detected in a replica's store. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CorruptionTracker(Arc<OnceLock<String>>);

impl CorruptionTracker {
    /// Describes the corruption, if any.
    pub(crate) fn reason(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    /// Records a storage error if it indicates corruption.
    pub(crate) fn record(&self, error: &StorageError) {
        if is_replica_corruption(error) {
            self.record_reason(&chain(error));
        }
    }

    /// Records corruption unless some is already recorded. Returns whether this was the first.
    pub(crate) fn record_reason(&self, reason: &str) -> bool {
        self.0.set(reason.to_owned()).is_ok()
    }

    /// Records an error's underlying storage error if it indicates corruption.
    pub(crate) fn record_cause(&self, error: &Error) {
        if let Error::Storage { source, .. } = error {
            self.record(source);
        }
    }

    /// Records a storage error and converts it for the consensus library. The text contains all causes, because the library
    /// prints nothing else.
    pub(crate) fn io_error(&self, error: &StorageError) -> io::Error {
        self.record(error);
        io::Error::other(chain(error))
    }
}

/// Whether a storage error indicates corruption in a single replica.
pub(crate) fn is_replica_corruption(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { location, .. } => !matches!(location, DataLocation::Database { .. }),
        _ => false,
    }
}
