//! Monitors this node's free disk space.

use std::future::ready;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::error::Failure;

use super::Membership;

/// How often free space is measured. A lot can be written in a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Membership {
    /// Periodically measures free disk space, and logs when the disk fills up or recovers.
    pub(super) async fn monitor_disk(self) {
        let task = self.context.periodic("disk", POLL_INTERVAL);
        let monitor = DiskMonitor {
            context: self.context,
            was_full: false,
        };
        task.run(monitor, |monitor| Box::pin(ready(monitor.pass()))).await;
    }
}

struct DiskMonitor {
    context: Context,
    was_full: bool,
}

impl DiskMonitor {
    fn pass(&mut self) -> Result<(), Failure> {
        let disks = &self.context.disks;
        let measured = disks.try_refresh();
        let (volume, is_full) = disks.local();
        self.context.metrics.disk.update(volume, is_full);
        match (self.was_full, is_full) {
            (false, true) => tracing::error!(
                free_bytes = volume.free,
                of_bytes = volume.bytes,
                "the disk is full: this node rejects new data until space is freed, but still serves reads"
            ),
            (true, false) => tracing::info!(free_bytes = volume.free, "the disk has free space again"),
            (false, false) | (true, true) => {}
        }
        self.was_full = is_full;
        measured.map_err(|error| Failure::internal("measuring disk usage", error))
    }
}
