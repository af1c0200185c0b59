//! A slot for work that cannot be stopped.
//!
//! Invariant: a slot is free again when its work has ended, or as soon as nobody waits for it any more.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::OwnedSemaphorePermit;

/// The slot of some work. The thread that does the work holds a clone.
#[derive(Debug, Clone)]
pub(super) struct Slot(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

/// Work that has taken longer than anybody waited for it, and may be going on.
#[derive(Debug)]
pub struct Overdue(Weak<Mutex<Option<OwnedSemaphorePermit>>>);

impl Slot {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Self {
        Self(Arc::new(Mutex::new(Some(permit))))
    }

    /// Gives the slot to others, although the work goes on.
    pub(super) fn give_up(self) -> Overdue {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        Overdue(Arc::downgrade(&self.0))
    }
}

impl Overdue {
    /// Work that was not begun in time.
    pub(super) fn not_begun() -> Self {
        Self(Weak::new())
    }

    /// Whether the work has ended.
    pub fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }
}
