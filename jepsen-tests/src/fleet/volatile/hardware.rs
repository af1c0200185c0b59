//! The duration of syncs, and the state of the power. A sync makes nothing durable if it begins without power or if the power is
//! cut before it ends.

use std::time::Duration;

use rustix::io::Errno;

/// The state of the simulated hardware: the delay of syncs, and the power.
#[derive(Debug, Default)]
pub(super) struct DiskHardware {
    sync_delay: Duration,
    delayed_syncs: u64,
    /// The number of power cuts.
    cuts: u64,
    /// Whether the power is off.
    off: bool,
}

/// A sync in progress.
#[derive(Debug)]
pub(super) struct PendingSync {
    pub(super) duration: Duration,
    cuts: u64,
}

impl DiskHardware {
    /// Makes every sync take this long.
    pub(super) fn slow_down(&mut self, sync: Duration) {
        self.sync_delay = sync;
    }

    /// Removes the delay of syncs. Returns how many were delayed.
    pub(super) fn speed_up(&mut self) -> u64 {
        self.sync_delay = Duration::ZERO;
        std::mem::take(&mut self.delayed_syncs)
    }

    pub(super) fn begin(&mut self) -> PendingSync {
        self.delayed_syncs += u64::from(!self.sync_delay.is_zero());
        PendingSync {
            duration: self.sync_delay,
            cuts: self.cuts,
        }
    }

    /// Ends a sync after its duration. Fails if the power is off, or was off since the sync began.
    pub(super) fn end(&self, pending: &PendingSync) -> Result<(), Errno> {
        let powered = !self.off && self.cuts == pending.cuts;
        if powered { Ok(()) } else { Err(Errno::IO) }
    }

    /// Cuts the power, so that nothing becomes durable.
    pub(super) fn cut_power(&mut self) {
        self.cuts += 1;
        self.off = true;
    }

    pub(super) fn restore_power(&mut self) {
        self.off = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_interrupted_by_power_loss_fails() {
        let mut hardware = DiskHardware::default();
        hardware.slow_down(Duration::from_millis(50));
        let pending = hardware.begin();
        assert_eq!(pending.duration, Duration::from_millis(50));
        hardware.cut_power();
        assert_eq!(hardware.end(&pending), Err(Errno::IO));
        let unpowered = hardware.begin();
        assert_eq!(
            hardware.end(&unpowered),
            Err(Errno::IO),
            "a sync started without power fails"
        );
        hardware.restore_power();
        assert_eq!(
            hardware.end(&pending),
            Err(Errno::IO),
            "restoring power does not complete it"
        );
        assert_eq!(hardware.speed_up(), 2);
        let pending = hardware.begin();
        assert_eq!(pending.duration, Duration::ZERO);
        assert_eq!(hardware.end(&pending), Ok(()));
        assert_eq!(hardware.speed_up(), 0);
    }
}
