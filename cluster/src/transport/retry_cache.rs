//! Retains snapshots after a failed transfer, because a retry resumes with the same files.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::GroupId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::snapshot::SnapshotData;

/// How long a snapshot is kept for the next attempt. Far longer than the library's retry delay.
const RETENTION: Duration = Duration::from_secs(60);

/// The last snapshot of each group whose transfer failed.
#[derive(Debug, Default)]
pub(crate) struct SnapshotRetryCache(Mutex<BTreeMap<GroupId, (SnapshotData, Instant)>>);

/// A snapshot that is being sent. The transfer counts as failed when this is dropped before [`TransferGuard::complete`] is called.
pub(super) struct TransferGuard<'a> {
    cache: &'a SnapshotRetryCache,
    group: GroupId,
    data: Option<SnapshotData>,
}

impl SnapshotRetryCache {
    pub(super) fn begin_transfer(&self, group: GroupId, data: SnapshotData) -> TransferGuard<'_> {
        TransferGuard {
            cache: self,
            group,
            data: Some(data),
        }
    }

    /// Drops snapshots that were not retried in time.
    pub(crate) fn sweep(&self, now: Instant) {
        self.lock()
            .retain(|_, (_, since)| now.saturating_duration_since(*since) < RETENTION);
    }

    /// Drops all of them.
    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, (SnapshotData, Instant)>> {
        self.0.lock()
    }
}

impl TransferGuard<'_> {
    /// Marks the transfer as successful.
    pub(super) fn complete(mut self) {
        self.data = None;
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        // A corrupt snapshot is of no use to the next attempt.
        if let Some(data) = self.data.take().filter(|data| !data.is_invalid()) {
            self.cache.lock().insert(self.group, (data, Instant::now()));
        }
    }
}
