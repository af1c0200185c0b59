//! The duration of syncs, and the state of the power. A sync makes nothing durable if it begins without power or if the power is
//! cut before it ends.

use std::time::Duration;

use rustix::io::Errno;

/// The state of the simulated hardware: the delay of syncs, and the power.
#[derive(Debug, Default)]
pub(super) struct Pace {
    sync: Duration,
    /// The number of delayed syncs.
    held_up: u64,
    /// The number of power cuts.
    cuts: u64,
    /// Whether the power is off.
    off: bool,
}

/// A sync in progress.
#[derive(Debug)]
pub(super) struct Begun {
    /// The duration of the sync.
    pub(super) takes: Duration,
    cuts: u64,
}

impl Pace {
    /// Makes every sync take this long.
    pub(super) fn slow_down(&mut self, sync: Duration) {
        self.sync = sync;
    }

    /// Removes the delay of syncs. Returns how many were delayed.
    pub(super) fn speed_up(&mut self) -> u64 {
        self.sync = Duration::ZERO;
        std::mem::take(&mut self.held_up)
    }

    /// Begins a sync.
    pub(super) fn begin(&mut self) -> Begun {
        self.held_up += u64::from(!self.sync.is_zero());
        Begun {
            takes: self.sync,
            cuts: self.cuts,
        }
    }

    /// Ends a sync after its duration. Fails if the power is off, or was off since the sync began.
    pub(super) fn end(&self, begun: &Begun) -> Result<(), Errno> {
        let powered = !self.off && self.cuts == begun.cuts;
        powered.then_some(()).ok_or(Errno::IO)
    }

    /// Cuts the power, so that nothing becomes durable.
    pub(super) fn cut_power(&mut self) {
        self.cuts += 1;
        self.off = true;
    }

    /// Restores the power.
    pub(super) fn restore_power(&mut self) {
        self.off = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_power_was_lost_under_makes_nothing_durable() {
        let mut pace = Pace::default();
        pace.slow_down(Duration::from_millis(50));
        let begun = pace.begin();
        assert_eq!(begun.takes, Duration::from_millis(50));
        pace.cut_power();
        assert_eq!(pace.end(&begun), Err(Errno::IO));
        let without = pace.begin();
        assert_eq!(
            pace.end(&without),
            Err(Errno::IO),
            "a sync started without power fails"
        );
        pace.restore_power();
        assert_eq!(pace.end(&begun), Err(Errno::IO), "restoring power does not complete it");
        assert_eq!(pace.speed_up(), 2);
        let begun = pace.begin();
        assert_eq!(begun.takes, Duration::ZERO);
        assert_eq!(pace.end(&begun), Ok(()));
        assert_eq!(pace.speed_up(), 0);
    }
}
