//! A slot for work that cannot be stopped.
//!
//! Invariant: a slot is released when its work finishes or is abandoned.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// The slot of some work. The thread that does the work holds a clone.
#[derive(Debug, Clone)]
pub(super) struct Slot(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

/// Work that timed out and may still be running.
#[derive(Debug)]
pub struct Overdue(Weak<Mutex<Option<OwnedSemaphorePermit>>>);

impl Slot {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Self {
        Self(Arc::new(Mutex::new(Some(permit))))
    }

    /// Releases the slot while the work continues.
    pub(super) fn abandon(self) -> Overdue {
        self.0.lock().take();
        Overdue(Arc::downgrade(&self.0))
    }
}

impl Overdue {
    /// Work that did not start in time.
    pub(super) fn not_started() -> Self {
        Self(Weak::new())
    }

    /// Whether the work has ended.
    pub fn is_finished(&self) -> bool {
        self.0.strong_count() == 0
    }
}
