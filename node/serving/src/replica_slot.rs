//! The slot of a replica: its queue, its counts, and whether it runs.

use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, MutexGuard};
use ractor::ActorRef;
use tokio::sync::Notify;

use super::admission::Admission;
use super::replica::Message;

/// The slot of a replica, which continues to exist when the replica is restarted.
#[derive(Default)]
pub(super) struct ReplicaSlot {
    /// The queue in front of the replica.
    pub(super) admission: Admission,
    /// The number of predicted rows.
    pub(super) predictions: AtomicU64,
    /// The number of restarts.
    pub(super) restarts: AtomicU64,
    /// Notified whenever a request misses its deadline while it waits for the replica.
    pub(super) missed: Notify,
    status: Mutex<SlotStatus>,
}

/// The state of a replica.
#[derive(Clone, Default)]
pub(super) enum SlotStatus {
    /// The replica has not been started yet.
    #[default]
    Starting,
    /// The replica is running.
    Running(ActorRef<Message>),
    /// The replica has failed with this message, and is restarted after a pause.
    Restarting(String),
}

impl ReplicaSlot {
    pub(super) fn status(&self) -> SlotStatus {
        self.lock().clone()
    }

    pub(super) fn set_status(&self, status: SlotStatus) {
        *self.lock() = status;
    }

    fn lock(&self) -> MutexGuard<'_, SlotStatus> {
        self.status.lock()
    }
}
