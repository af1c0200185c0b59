//! Every node watches the room on its disk.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::Membership;

/// How often the room is measured: much can be written in a second.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Membership {
    /// Measures the room on this node's disk, repeatedly, and says when the disk is full and when it has room again.
    pub(super) async fn keep_disk_watched(self) {
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_full = false;
        loop {
            ticks.tick().await;
            let disks = &self.context.disks;
            disks.look();
            let (volume, is_full) = disks.here();
            self.context.metrics.disk.show(volume, is_full);
            match (was_full, is_full) {
                (false, true) => tracing::error!(
                    free_bytes = volume.free,
                    of_bytes = volume.bytes,
                    "the disk is full: this node takes no more data until there is room, and answers reads"
                ),
                (true, false) => tracing::info!(free_bytes = volume.free, "the disk has room again"),
                (false, false) | (true, true) => {}
            }
            was_full = is_full;
        }
    }
}
