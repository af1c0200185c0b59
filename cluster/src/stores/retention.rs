//! Size-based log retention.
//!
//! Old entries let lagging members catch up without a snapshot, so logs are retained within per-group and per-node byte limits.
//! The consensus library does the purging, because it knows which entries it still needs; this module sets how far it may go. It
//! is idle while the logs are not growing.
//!
//! Invariant: a log that reaches its limit is purged even if a member still reads it; that member gets a snapshot instead. The
//! exception is a member that is already recovering from a snapshot; see `snapshot/recovery.rs`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use covey_state::GroupId;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::config::HostConfig;
use crate::host::Inner;

/// How often the sizes of growing logs are checked: at 100 MiB a second, 25 MiB are written in between.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The fraction of a limit, given as a divisor, that is kept when no member needs more. The rest is headroom for entries that arrive
/// while a snapshot is sent or a slow member catches up.
const RETAINED_DIVISOR: u64 = 4;

/// A log to purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PurgeTarget {
    pub(crate) group: GroupId,
    /// Bytes to retain.
    pub(crate) keep: u64,
    /// Whether entries that a member still needs may be purged.
    pub(crate) mode: PurgeMode,
}

/// How to treat entries that a member still needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PurgeMode {
    /// Retain them for now.
    RetainNeeded,
    /// Purge them, because the log is near its limit.
    Force,
}

/// Log size limits.
#[derive(Debug, Clone, Copy)]
struct LogLimits {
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
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The number of bytes written when the logs were last found within their limits.
    let mut settled = None;
    loop {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            _ = ticks.tick() => {}
        }
        let Some(inner) = inner.upgrade() else { return };
        let log = &inner.stores.raftdb;
        let written = log.written_bytes();
        if settled == Some(written) {
            continue;
        }
        let targets = plan(&log.sizes(), LogLimits::from_config(&inner.config));
        settled = targets.is_empty().then_some(written);
        for target in targets {
            if let Some(replica) = inner.replica(target.group) {
                replica.trim_log(target);
            }
        }
    }
}

impl LogLimits {
    fn from_config(config: &HostConfig) -> Self {
        Self {
            group: config.log_bytes_max,
            node: config.logs_bytes_max,
        }
    }
}

/// The size at which a purge is forced. It is below the limit, because entries arrive during the purge.
pub(crate) const fn with_headroom(limit: u64) -> u64 {
    limit - limit / 8
}

/// Selects the logs to purge. If the total is too large, the largest are purged.
fn plan(sizes: &[(GroupId, u64)], limits: LogLimits) -> Vec<PurgeTarget> {
    let force_above = with_headroom(limits.group).min(fair_share(sizes, with_headroom(limits.node)));
    let keep = (limits.group / RETAINED_DIVISOR).min(fair_share(sizes, limits.node / RETAINED_DIVISOR));
    // A purge flushes the state of the node, so it is only done when a log is a quarter larger than what is kept.
    let oversized = sizes
        .iter()
        .filter(|(_, bytes)| *bytes > keep.saturating_add(keep / 4));
    let targets = oversized.map(|(group, bytes)| PurgeTarget {
        group: *group,
        keep,
        mode: if *bytes > force_above { PurgeMode::Force } else { PurgeMode::RetainNeeded },
    });
    targets.collect()
}

/// The per-log size cap that keeps the sum within `total`.
fn fair_share(sizes: &[(GroupId, u64)], total: u64) -> u64 {
    let mut ascending: Vec<u64> = sizes.iter().map(|(_, bytes)| *bytes).collect();
    ascending.sort_unstable();
    let mut remaining = total;
    for (index, bytes) in ascending.iter().enumerate() {
        let share = remaining / (ascending.len() - index) as u64;
        if *bytes > share {
            return share;
        }
        remaining -= bytes;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: LogLimits = LogLimits {
        group: 400,
        node: 2_000,
    };

    fn sizes(bytes: &[u64]) -> Vec<(GroupId, u64)> {
        (1..).map(GroupId::new).zip(bytes.iter().copied()).collect()
    }

    fn cut(group: u64, keep: u64, mode: PurgeMode) -> PurgeTarget {
        PurgeTarget {
            group: GroupId::new(group),
            keep,
            mode,
        }
    }

    #[test]
    fn log_is_purged_above_threshold_and_forced_near_limit() {
        assert_eq!(plan(&sizes(&[0, 100, 125]), BOUNDS), []);
        assert_eq!(
            plan(&sizes(&[126]), BOUNDS),
            [cut(1, 100, PurgeMode::RetainNeeded)]
        );
        assert_eq!(plan(&sizes(&[0, 351]), BOUNDS), [cut(2, 100, PurgeMode::Force)]);
    }

    #[test]
    fn node_limit_purges_the_largest_logs() {
        // Of the 500-byte budget, small logs keep theirs and the others split the rest equally.
        let targets = plan(&sizes(&[10, 10, 90, 120, 20, 120, 120, 120]), BOUNDS);
        assert_eq!(
            targets,
            [4, 6, 7, 8].map(|group| cut(group, 92, PurgeMode::RetainNeeded))
        );
        let total: u64 = 10 + 10 + 90 + 20 + 4 * 92;
        assert!(total <= BOUNDS.node / RETAINED_DIVISOR);
    }

    #[test]
    fn nearly_full_node_forces_all_purges() {
        let targets = plan(&sizes(&[200; 10]), BOUNDS);
        assert!(
            targets
                .iter()
                .all(|cut| cut.mode == PurgeMode::Force && cut.keep == 50)
        );
        assert_eq!(targets.len(), 10);
    }
}
