//! Size-based log retention.
//!
//! Old entries let lagging members catch up without a snapshot, so logs are retained within per-group and per-node byte limits.
//! The consensus library does the purging, because it knows which entries it still needs; this module sets how far it may go. It
//! is idle while the logs are not growing.
//!
//! Invariant: a log that reaches its limit is purged even if a member still reads it; that member gets a snapshot instead.

use std::sync::{Arc, Weak};
use std::time::Duration;

use covey_state::GroupId;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::config::HostConfig;
use crate::host::Inner;

/// How often the sizes of growing logs are checked: at 100 MiB a second, 25 MiB are written in between.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The fraction of a limit, given as a divisor, that is kept when no member needs more. The rest is headroom for entries that arrive
/// while a snapshot is sent or a slow member catches up.
const KEPT_PART: u64 = 4;

/// A log to purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cut {
    /// The group.
    pub(crate) group: GroupId,
    /// Bytes to retain.
    pub(crate) keep: u64,
    /// Whether entries that a member still needs may be purged.
    pub(crate) needed: Needed,
}

/// How to treat entries that a member still needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needed {
    /// Retain them for now.
    Stays,
    /// Purge them, because the log is near its limit.
    Goes,
}

/// Log size limits.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// Per group.
    group: u64,
    /// Across all groups.
    node: u64,
}

/// Keeps the logs within their bounds until the host shuts down or is dropped.
pub(crate) fn start(inner: &Arc<Inner>) {
    tokio::spawn(run(Arc::downgrade(inner), inner.closing()));
}

async fn run(inner: Weak<Inner>, mut closing: watch::Receiver<bool>) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The number of bytes written when the logs were last found within their limits.
    let mut settled = None;
    loop {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            _ = looks.tick() => {}
        }
        let Some(inner) = inner.upgrade() else { return };
        let log = &inner.stores.raftdb;
        let written = log.written_bytes();
        if settled == Some(written) {
            continue;
        }
        let cuts = plan(&log.sizes(), Bounds::of(&inner.config));
        settled = cuts.is_empty().then_some(written);
        for cut in cuts {
            if let Some(replica) = inner.replica(cut.group) {
                replica.shorten(cut);
            }
        }
    }
}

impl Bounds {
    fn of(config: &HostConfig) -> Self {
        Self {
            group: config.log_bytes_max,
            node: config.logs_bytes_max,
        }
    }
}

/// Selects the logs to purge. If the total is too large, the largest are purged.
fn plan(sizes: &[(GroupId, u64)], bounds: Bounds) -> Vec<Cut> {
    // Acts before a limit is reached, because entries arrive during the purge.
    let nearly = |bound: u64| bound - bound / 8;
    let most = nearly(bounds.group).min(level(sizes, nearly(bounds.node)));
    let keep = (bounds.group / KEPT_PART).min(level(sizes, bounds.node / KEPT_PART));
    // A purge flushes the state of the node, so it is only done when a log is a quarter larger than what is kept.
    let surplus = sizes
        .iter()
        .filter(|(_, bytes)| *bytes > keep.saturating_add(keep / 4));
    let cuts = surplus.map(|(group, bytes)| Cut {
        group: *group,
        keep,
        needed: match *bytes > most {
            true => Needed::Goes,
            false => Needed::Stays,
        },
    });
    cuts.collect()
}

/// The per-log size cap that keeps the sum within `total`.
fn level(sizes: &[(GroupId, u64)], total: u64) -> u64 {
    let mut ascending: Vec<u64> = sizes.iter().map(|(_, bytes)| *bytes).collect();
    ascending.sort_unstable();
    let mut left = total;
    for (place, bytes) in ascending.iter().enumerate() {
        let share = left / (ascending.len() - place) as u64;
        if *bytes > share {
            return share;
        }
        left -= bytes;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Bounds = Bounds {
        group: 400,
        node: 2_000,
    };

    fn sizes(bytes: &[u64]) -> Vec<(GroupId, u64)> {
        (1..).map(GroupId::new).zip(bytes.iter().copied()).collect()
    }

    fn cut(group: u64, keep: u64, needed: Needed) -> Cut {
        Cut {
            group: GroupId::new(group),
            keep,
            needed,
        }
    }

    #[test]
    fn a_log_is_shortened_when_enough_has_come_together_and_at_its_bound_whoever_needs_it() {
        assert_eq!(plan(&sizes(&[0, 100, 125]), BOUNDS), []);
        assert_eq!(plan(&sizes(&[126]), BOUNDS), [cut(1, 100, Needed::Stays)]);
        assert_eq!(plan(&sizes(&[0, 351]), BOUNDS), [cut(2, 100, Needed::Goes)]);
    }

    #[test]
    fn many_logs_share_the_room_of_the_node_and_the_largest_pay() {
        // Of the 500-byte budget, small logs keep theirs and the others split the rest equally.
        let cuts = plan(&sizes(&[10, 10, 90, 120, 20, 120, 120, 120]), BOUNDS);
        assert_eq!(cuts, [4, 6, 7, 8].map(|group| cut(group, 92, Needed::Stays)));
        let total: u64 = 10 + 10 + 90 + 20 + 4 * 92;
        assert!(total <= BOUNDS.node / KEPT_PART);
    }

    #[test]
    fn a_node_that_is_nearly_full_waits_for_nobody() {
        let cuts = plan(&sizes(&[200; 10]), BOUNDS);
        assert!(
            cuts.iter()
                .all(|cut| cut.needed == Needed::Goes && cut.keep == 50)
        );
        assert_eq!(cuts.len(), 10);
    }
}
