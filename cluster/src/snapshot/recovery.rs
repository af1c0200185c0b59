//! Retains a leader's log for members that are recovering from a snapshot.
//!
//! A snapshot is useful only if the log still has the entries after it, and transferring a large one can outlast any fixed log.
//! So the log may exceed its limit by an allowance that grows with the bytes exported and sent. Half of it is available during the
//! transfer, when a full log rejects proposals instead of being purged, so writes follow the pace of the transfer. The other half
//! absorbs the writes while the member installs the snapshot and replays the log.
//!
//! Invariants: the allowance never exceeds the size of a snapshot. Only a transfer that is advancing can slow down writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_state::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// How long after its last progress a transfer takes priority over writes. Exporting one file takes about a second.
const PACING_TIMEOUT: Duration = Duration::from_secs(5);
/// The allowance is a multiple of this, the granularity of a purge.
const ALLOWANCE_STEP: u64 = 1 << 20;
/// The timeout for progress grows by its base value for each such amount of work, because an installation reads the whole snapshot.
const WORK_PER_TIMEOUT: u64 = 64 << 30;

/// The recovering members of one group.
#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    members: Mutex<BTreeMap<NodeId, Recovery>>,
    allowance: AtomicU64,
    /// The last entry that a forced purge removes.
    purged_through: AtomicU64,
}

/// A leader's log that is due for a purge.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogState<'a> {
    /// Its size.
    pub(crate) bytes: u64,
    /// The size above which it is purged regardless of lagging members, without an allowance.
    pub(crate) force_above: u64,
    /// The last entry to purge.
    pub(crate) through: u64,
    /// The last entry that each member holds. Empty unless this node leads.
    pub(crate) replication: &'a [(NodeId, Option<u64>)],
}

#[derive(Debug)]
struct Recovery {
    phase: Phase,
    /// The last entry in the snapshot.
    snapshot: u64,
    /// The member needs the entries after this one.
    position: u64,
    /// Bytes exported plus bytes sent. Data that is sent again does not count.
    work: u64,
    progressed_at: Instant,
    timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Transfer,
    Replay,
    /// The log is no longer retained. Remembered, so that a retry with the same snapshot does not slow down writes again.
    Released,
}

/// How long a recovery may make no progress after `work` bytes were exported and sent.
pub(crate) fn progress_timeout(base: Duration, work: u64) -> Duration {
    base.saturating_mul(u32::try_from(1 + work / WORK_PER_TIMEOUT).unwrap_or(u32::MAX))
}

impl Recoveries {
    /// Retains the entries after `snapshot` for a member, until it has made no progress for `timeout`.
    pub(crate) fn begin(&self, member: NodeId, snapshot: u64, timeout: Duration, now: Instant) {
        let mut members = self.lock();
        let is_retry = |known: &Recovery| known.snapshot == snapshot && known.phase != Phase::Replay;
        if members.get(&member).is_some_and(is_retry) {
            return;
        }
        let recovery = Recovery {
            phase: Phase::Transfer,
            snapshot,
            position: snapshot,
            work: 0,
            progressed_at: now,
            timeout,
        };
        members.insert(member, recovery);
    }

    /// Records the total of the bytes exported and the bytes that the member has been sent.
    pub(crate) fn advance(&self, member: NodeId, work: u64, now: Instant) {
        if let Some(recovery) = self.lock().get_mut(&member)
            && work > recovery.work
        {
            recovery.work = work;
            recovery.progressed_at = now;
        }
    }

    /// Records that the member has installed its snapshot.
    pub(crate) fn installed(&self, member: NodeId, now: Instant) {
        if let Some(recovery) = self.lock().get_mut(&member)
            && recovery.phase == Phase::Transfer
        {
            recovery.phase = Phase::Replay;
            recovery.progressed_at = now;
        }
    }

    /// Records a forced purge.
    pub(crate) fn record_purge(&self, through: u64) {
        self.purged_through.fetch_max(through, Ordering::Relaxed);
    }

    /// Whether a forced purge removes entries that follow this one.
    pub(crate) fn is_outdated(&self, index: u64) -> bool {
        self.purged_through.load(Ordering::Relaxed) > index
    }

    /// The bytes by which the log may exceed its limit.
    pub(crate) fn allowance(&self) -> u64 {
        self.allowance.load(Ordering::Relaxed)
    }

    /// Updates the allowance, and returns the last entry that may be purged if a member is recovering.
    pub(crate) fn review(&self, log: &LogState<'_>, now: Instant) -> Option<u64> {
        let mut members = self.lock();
        members.retain(|member, recovery| {
            let Some((_, matched)) = log.replication.iter().find(|(node, _)| node == member) else {
                return false;
            };
            recovery.update(matched.unwrap_or(0), log, now);
            if self.is_outdated(recovery.position) {
                recovery.phase = Phase::Released;
            }
            true
        });
        let active = || members.values().filter(|it| it.phase != Phase::Released);
        // Without a recovery, the last allowance stays until the log has been purged, so that writes continue meanwhile.
        let allowance = active().map(|recovery| recovery.allowance(now)).max();
        if let Some(allowance) = allowance.or((log.bytes <= log.force_above).then_some(0)) {
            self.allowance.store(allowance, Ordering::Relaxed);
        }
        active().map(|recovery| recovery.position).min()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Recovery>> {
        self.members.lock()
    }
}

impl Recovery {
    /// Releases the log if the member has caught up, has stopped, or replays more slowly than the group writes.
    fn update(&mut self, matched: u64, log: &LogState<'_>, now: Instant) {
        if self.phase == Phase::Replay && matched > self.position {
            self.position = matched;
            self.progressed_at = now;
        }
        let has_caught_up =
            self.phase == Phase::Replay && self.position >= log.through && log.bytes <= log.force_above;
        let idle = now.saturating_duration_since(self.progressed_at);
        let has_stopped = idle >= progress_timeout(self.timeout, self.work);
        let is_outrun =
            !self.is_pacing(now) && log.bytes > log.force_above.saturating_add(self.allowance(now));
        if has_caught_up || has_stopped || is_outrun {
            self.phase = Phase::Released;
        }
    }

    fn is_pacing(&self, now: Instant) -> bool {
        self.phase == Phase::Transfer && now.saturating_duration_since(self.progressed_at) < PACING_TIMEOUT
    }

    fn allowance(&self, now: Instant) -> u64 {
        // Each byte of the snapshot counts twice as work.
        let bytes = self.work / if self.is_pacing(now) { 4 } else { 2 };
        bytes - bytes % ALLOWANCE_STEP
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = NodeId::new(2);
    const MIB: u64 = 1 << 20;
    const TIMEOUT: Duration = Duration::from_secs(600);

    /// A member that has been sent all of a 100 MiB snapshot of entry 50.
    fn transferred(now: Instant) -> Recoveries {
        let recoveries = Recoveries::default();
        recoveries.begin(MEMBER, 50, TIMEOUT, now);
        recoveries.advance(MEMBER, 200 * MIB, now);
        recoveries
    }

    /// Reviews a log that is to be purged through entry 900. Returns the purge limit and the allowance in MiB.
    fn review(recoveries: &Recoveries, mebibytes: u64, matched: u64, now: Instant) -> (Option<u64>, u64) {
        let log = LogState {
            bytes: mebibytes * MIB,
            force_above: 10 * MIB,
            through: 900,
            replication: &[(MEMBER, Some(matched))],
        };
        (recoveries.review(&log, now), recoveries.allowance() / MIB)
    }

    #[test]
    fn log_is_retained_until_the_member_has_caught_up() {
        let now = Instant::now();
        let recoveries = transferred(now);
        assert_eq!(review(&recoveries, 500, 0, now), (Some(50), 50));
        recoveries.installed(MEMBER, now);
        assert_eq!(review(&recoveries, 110, 400, now), (Some(400), 100));
        assert_eq!(review(&recoveries, 60, 950, now), (Some(950), 100));
        assert_eq!(review(&recoveries, 5, 990, now), (None, 0));
    }

    #[test]
    fn member_that_replays_too_slowly_is_released_without_blocking_writes() {
        let now = Instant::now();
        let recoveries = transferred(now);
        recoveries.installed(MEMBER, now);
        assert_eq!(review(&recoveries, 110, 60, now), (Some(60), 100));
        assert_eq!(review(&recoveries, 111, 70, now), (None, 100));
        assert_eq!(review(&recoveries, 5, 70, now), (None, 0));
    }

    #[test]
    fn retries_without_progress_do_not_slow_down_writes() {
        let start = Instant::now();
        let recoveries = transferred(start);
        let later = start + PACING_TIMEOUT;
        for (mebibytes, expected) in [(60, Some(50)), (111, None), (60, None)] {
            recoveries.begin(MEMBER, 50, TIMEOUT, later);
            recoveries.advance(MEMBER, 200 * MIB, later);
            assert_eq!(review(&recoveries, mebibytes, 0, later), (expected, 100));
        }
    }

    #[test]
    fn timeout_forced_purge_and_lost_leadership_release_the_log() {
        let now = Instant::now();
        assert_eq!(review(&transferred(now), 5, 0, now + TIMEOUT), (None, 0));
        let purged = transferred(now);
        purged.record_purge(51);
        assert_eq!(review(&purged, 5, 0, now), (None, 0));
        let deposed = LogState {
            bytes: 0,
            force_above: MIB,
            through: 900,
            replication: &[],
        };
        assert_eq!(transferred(now).review(&deposed, now), None);
    }
}
