//! The slot of a replica: its queue, its counts, and whether it runs.

use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, MutexGuard};
use ractor::ActorRef;
use tokio::sync::Notify;

use crate::replicas::admission::Admission;
use crate::replicas::replica::Message;

/// The slot of a replica, which continues to exist when the replica is restarted.
#[derive(Default)]
pub(crate) struct ReplicaSlot {
    /// The queue in front of the replica.
    pub(crate) admission: Admission,
    /// The number of predicted rows.
    pub(crate) predictions: AtomicU64,
    /// The number of restarts.
    pub(crate) restarts: AtomicU64,
    /// Notified whenever a request misses its deadline while it waits for the replica.
    pub(crate) missed: Notify,
    status: Mutex<SlotStatus>,
}

/// The state of a replica.
#[derive(Clone, Default)]
pub(crate) enum SlotStatus {
    /// The replica has not been started yet.
    #[default]
    Starting,
    /// The replica is running.
    Running(ActorRef<Message>),
    /// The replica has failed with this message, and is restarted after a pause.
    Restarting(String),
}

impl ReplicaSlot {
    pub(crate) fn status(&self) -> SlotStatus {
        self.lock().clone()
    }

    pub(crate) fn set_status(&self, status: SlotStatus) {
        *self.lock() = status;
    }

    fn lock(&self) -> MutexGuard<'_, SlotStatus> {
        self.status.lock()
    }
}
