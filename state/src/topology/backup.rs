//! Backup schedules and the state of their runs.
//!
//! Invariant: only the most recently started attempt can record a result, and each due time is completed at most once.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Timestamp};
use crate::time_span::{HOUR, SECOND};
use crate::topology::schedule::Schedule;

/// The maximum number of backup schedules in a cluster.
pub const SCHEDULES_MAX: usize = 16;
/// The maximum number of backups that a schedule keeps by count.
pub const KEEP_MAX: u32 = 10_000;
/// The delay after a first failure, in microseconds. It doubles with each further one.
const RETRY_MICROS_MIN: i64 = 10 * SECOND;
/// The longest delay after a failure, in microseconds.
const RETRY_MICROS_MAX: i64 = HOUR;

/// Declares recurring backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct BackupSchedule {
    #[n(0)]
    pub name: String,
    /// An absolute directory or `s3://BUCKET/PREFIX`.
    #[n(1)]
    pub destination: String,
    /// When backups are due.
    #[n(2)]
    pub schedule: Schedule,
    /// The number of newest backups to keep.
    #[n(3)]
    pub keep: u32,
    /// Backups younger than this are kept as well.
    #[n(4)]
    pub keep_for_micros: i64,
    /// How long after its due time a backup that has not completed is reported.
    #[n(5)]
    pub overdue_after_micros: i64,
    /// Whether backups are encrypted with the node's backup key.
    #[n(6)]
    pub is_encrypted: bool,
}

/// One attempt to take a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Attempt {
    /// When the backup was due.
    #[n(0)]
    pub due: Timestamp,
    /// The node that takes it.
    #[n(1)]
    pub node: NodeId,
    /// When that node started.
    #[n(2)]
    pub started_at: Timestamp,
}

/// A published backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Published {
    /// Its name at the destination.
    #[n(0)]
    pub name: String,
    /// It has every write that was acknowledged before this time.
    #[n(1)]
    pub as_of: Timestamp,
    /// Whether it lacks no artifact.
    #[n(2)]
    pub is_complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AttemptResult {
    /// The backup, unless the attempt must be repeated.
    #[n(0)]
    pub published: Option<Published>,
    /// What went wrong. A published backup can have a problem too, such as expired backups that were not deleted.
    #[n(1)]
    pub problem: Option<String>,
}

/// A schedule and the state of its runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ScheduleState {
    /// The declaration.
    #[n(0)]
    pub spec: BackupSchedule,
    /// The due time of the last backup that was requested outside the cron expression.
    #[n(1)]
    pub requested_at: Timestamp,
    /// The attempt in progress. Its node may have failed.
    #[n(2)]
    pub running: Option<Attempt>,
    /// The newest backup and its due time.
    #[n(3)]
    pub newest: Option<(Timestamp, Published)>,
    /// The problem of the last finished attempt.
    #[n(4)]
    pub problem: Option<String>,
    /// The number of failed attempts since the last backup, declaration or request.
    #[n(5)]
    pub failures: u32,
    /// No attempt starts before this time.
    #[n(6)]
    pub not_before: Timestamp,
    /// Its owner, since cluster version 4.
    #[n(7)]
    #[serde(skip)]
    pub owner: Option<crate::access::WorkOwner>,
}

impl ScheduleState {
    /// Whether the backup that was due at this time, or a later one, has been published.
    pub fn covers(&self, due: Timestamp) -> bool {
        self.newest.as_ref().is_some_and(|(newest, _)| *newest >= due)
    }

    /// The delay before the next attempt after a failure, in microseconds.
    pub fn retry_micros(&self) -> i64 {
        let doublings = self.failures.saturating_sub(1).min(16);
        (RETRY_MICROS_MIN << doublings).min(RETRY_MICROS_MAX)
    }
}

/// A change to a backup schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum BackupCommand {
    /// Declares or changes a schedule. A backup is due at once if the destination or the encryption is new.
    #[n(0)]
    Put(#[n(0)] BackupSchedule),
    /// Removes a schedule. Its backups remain.
    #[n(1)]
    Remove(#[n(0)] String),
    /// Makes a backup due now.
    #[n(2)]
    Request(#[n(0)] String),
    /// Starts an attempt, which supersedes any other.
    #[n(3)]
    Begin(#[n(0)] String, #[n(1)] Attempt),
    /// Records the result of the current attempt.
    #[n(4)]
    Finish(#[n(0)] String, #[n(1)] Attempt, #[n(2)] AttemptResult),
}
