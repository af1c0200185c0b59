//! A RocksDB snapshot that keeps its database alive instead of borrowing it.
//!
//! The macro's expansion is the only place in this crate with lifetimes that the compiler does not check.

// The expansion moves the value out of its guard with `mem::forget`; nothing is leaked.
#![allow(clippy::disallowed_methods)]

use std::sync::Arc;

use rocksdb::{DB, Snapshot};
use self_cell::self_cell;

self_cell!(
    /// An owned database snapshot.
    pub(super) struct OwnedSnapshot {
        owner: Arc<DB>,

        #[covariant]
        dependent: Snapshot,
    }
);

impl OwnedSnapshot {
    /// Takes a snapshot of the database.
    pub(super) fn take(db: &Arc<DB>) -> Self {
        Self::new(Arc::clone(db), |db| db.snapshot())
    }
}
