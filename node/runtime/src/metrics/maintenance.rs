//! The work of maintenance operations, as counts that do not depend on the hardware.
//!
//! *Commits in sequence* are the critical path. For example, 32 commits to different groups at once count as one, and as 32 one after another.

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};

use super::metrics_error;
use crate::error::Failure;

/// An operation whose work is counted. The test of maintenance costs must have a row for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maintenance {
    /// The search and the commands of an erasure.
    Erasure,
    /// Adding the existing records to the value index.
    Indexing,
    /// Removing erased data from files.
    Purge,
    /// Dropping the rows of replaced and deleted views.
    Cleanup,
    /// Removing those from files.
    Reclaim,
    /// Computing the tiles of new aggregates.
    Backfill,
    /// Deriving a stream's events for new views, or after a recovery.
    StreamBackfill,
    /// Deleting a stream's expired events.
    Expiry,
}

impl Maintenance {
    /// In the order of the variants.
    const LABELS: [&str; Self::Expiry as usize + 1] = [
        "erasure",
        "indexing",
        "purge",
        "cleanup",
        "reclaim",
        "backfill",
        "stream_backfill",
        "expiry",
    ];
}

/// The counters of all operations on this node.
#[derive(Debug)]
pub struct MaintenanceMetrics {
    families: [IntCounterVec; 4],
    operations: Vec<WorkCounters>,
}

/// The counters of one operation.
#[derive(Debug)]
pub struct WorkCounters {
    keys_scanned: IntCounter,
    bytes_rewritten: IntCounter,
    commits: IntCounter,
    /// The lock makes raising it to a value atomic.
    commits_in_sequence: Mutex<IntCounter>,
}

/// A proposal that has been sent, with the length of the longest sequence of commits before it.
#[must_use]
pub struct PendingCommit<'a> {
    counters: &'a WorkCounters,
    preceding: u64,
}

impl MaintenanceMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let family = |name: &str, help: &str| {
            IntCounterVec::new(Opts::new(name, help), &["operation"]).map_err(metrics_error)
        };
        let keys = family(
            "covey_maintenance_keys_scanned_total",
            "Records that maintenance has read.",
        )?;
        let bytes = family(
            "covey_maintenance_bytes_rewritten_total",
            "Bytes of state files that maintenance has written.",
        )?;
        let commits = family(
            "covey_maintenance_commits_total",
            "Log entries that maintenance has proposed.",
        )?;
        let sequence = family(
            "covey_maintenance_commits_in_sequence_total",
            "The longest chain of maintenance log entries in which each began after the previous one had committed.",
        )?;
        let counters = |label: &str| WorkCounters {
            keys_scanned: keys.with_label_values(&[label]),
            bytes_rewritten: bytes.with_label_values(&[label]),
            commits: commits.with_label_values(&[label]),
            commits_in_sequence: Mutex::new(sequence.with_label_values(&[label])),
        };
        Ok(Self {
            operations: Maintenance::LABELS.into_iter().map(counters).collect(),
            families: [keys, bytes, commits, sequence],
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let mut families = self.families.iter();
        families.try_for_each(|family| registry.register(Box::new(family.clone())).map_err(metrics_error))
    }

    /// The counters of an operation.
    pub fn of(&self, operation: Maintenance) -> &WorkCounters {
        &self.operations[operation as usize]
    }
}

impl WorkCounters {
    pub fn add_scanned(&self, keys: u64) {
        self.keys_scanned.inc_by(keys);
    }

    pub fn add_rewritten(&self, bytes: u64) {
        self.bytes_rewritten.inc_by(bytes);
    }

    pub fn begin_commit(&self) -> PendingCommit<'_> {
        PendingCommit {
            counters: self,
            preceding: self.commits_in_sequence.lock().get(),
        }
    }
}

impl PendingCommit<'_> {
    /// Records that the entry has committed.
    pub fn finish(self) {
        self.counters.commits.inc();
        let longest = self.counters.commits_in_sequence.lock();
        longest.inc_by((self.preceding + 1).saturating_sub(longest.get()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_commits_count_once_in_sequence() {
        let metrics = MaintenanceMetrics::new().unwrap();
        let counters = metrics.of(Maintenance::Expiry);
        let concurrent: Vec<_> = (0..32).map(|_| counters.begin_commit()).collect();
        concurrent.into_iter().for_each(PendingCommit::finish);
        counters.begin_commit().finish();
        counters.begin_commit().finish();
        assert_eq!(counters.commits.get(), 34);
        assert_eq!(metrics.families[3].with_label_values(&["expiry"]).get(), 3);
    }
}
