//! Access to the log of a replica, for the tasks that verify and purge it.

use std::sync::atomic::Ordering;

use covey_storage::GroupLog;
use futures::FutureExt as _;
use tokio::time::Instant;

use super::Replica;
use crate::error::Error;
use crate::snapshot::LogState;
use crate::stores::retention::{PurgeMode, PurgeTarget, with_headroom};

impl Replica {
    pub(crate) fn log(&self) -> GroupLog {
        self.log.clone()
    }

    /// The log size at which proposals are rejected.
    pub(super) fn log_limit(&self) -> u64 {
        self.log_bytes_max
            .saturating_add(self.snapshots.recoveries.allowance())
    }

    /// Takes the next step towards a purge target, but keeps the entries that a recovering member needs.
    pub(crate) fn trim_log(&self, target: PurgeTarget) {
        let Some(through) = self.log.purge_index(target.keep) else {
            return;
        };
        let status = self.status();
        let log = LogState {
            bytes: self.log.bytes(),
            force_above: with_headroom(self.log_bytes_max),
            through,
            replication: &status.replication,
        };
        match self.snapshots.recoveries.review(&log, Instant::now()) {
            // Forced only if it cannot affect the recovering member, so that another, slow member does not block the purge.
            Some(position) if position < through => self.purge(position, PurgeMode::RetainNeeded),
            Some(_) | None => self.purge(through, target.mode),
        }
    }

    /// Whether the log is purged up to `through`.
    pub(crate) fn is_purged(&self, through: u64) -> Result<bool, Error> {
        let bounds = self.log.bounds();
        let bounds = bounds.map_err(Error::storage("read the bounds of the log", self.group))?;
        Ok(bounds.first_index > through)
    }

    /// Advances a purge up to `through`: the first call makes the state durable, and a later one purges the log. Safe to repeat.
    pub(crate) fn purge(&self, through: u64, mode: PurgeMode) {
        let mut through = through.min(self.applied_index());
        if mode == PurgeMode::RetainNeeded {
            // A member that is receiving a snapshot needs the entries after it.
            through = through.min(self.snapshots.outgoing_index().unwrap_or(u64::MAX));
        }
        let snapshot = self.status().snapshot_index;
        let trigger = self.raft.trigger();
        // If the group is too busy to accept the request, the next pass retries. Unconstrained, because an exhausted tokio budget
        // would look like a busy group.
        let triggered = if snapshot.is_some_and(|snapshot| snapshot >= through) {
            tokio::task::unconstrained(trigger.purge_log(through)).now_or_never()
        } else {
            tokio::task::unconstrained(trigger.snapshot()).now_or_never();
            return;
        };
        if triggered.is_some() && mode == PurgeMode::Force {
            // The library does not purge entries that it is replicating, so a slow member could block the purge indefinitely.
            // From now on, a member that lacks these entries gets a snapshot.
            self.cut_off.fetch_max(through, Ordering::Relaxed);
            self.snapshots.recoveries.record_purge(through);
        }
    }
}
