//! Monitors this node's free disk space.

use std::time::Duration;

use super::Membership;

/// How often free space is measured. A lot can be written in a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Membership {
    /// Periodically measures free disk space, and logs when the disk fills up or recovers.
    pub(super) async fn monitor_disk(self) {
        let mut task = self.context.periodic("disk", POLL_INTERVAL);
        let mut was_full = false;
        loop {
            task.tick().await;
            let disks = &self.context.disks;
            disks.refresh();
            let (volume, is_full) = disks.local();
            self.context.metrics.disk.update(volume, is_full);
            match (was_full, is_full) {
                (false, true) => tracing::error!(
                    free_bytes = volume.free,
                    of_bytes = volume.bytes,
                    "the disk is full: this node rejects new data until space is freed, but still serves reads"
                ),
                (true, false) => tracing::info!(free_bytes = volume.free, "the disk has free space again"),
                (false, false) | (true, true) => {}
            }
            was_full = is_full;
        }
    }
}
