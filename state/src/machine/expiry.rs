//! Scheduled deletions: an index by due time, so that the cost of expiry does not grow with a group's age.
//!
//! A command that stores something for a limited time adds an entry to this index. Each log entry then deletes a few records that
//! are due, and searches for them only from the first due time on (see [`crate::machine::clock::GroupClock::next_due`]).

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Timestamp, ViewId};
use crate::time_span::{DAY, HOUR};

/// Width of a response cache bucket, in microseconds. All responses in a bucket expire together.
pub const RESPONSE_BUCKET_MICROS: i64 = 12 * HOUR;
/// Dead letter retention, in microseconds.
pub const DEAD_LETTER_RETENTION_MICROS: i64 = 30 * DAY;
/// Retention of finished jobs and pipeline runs, in microseconds.
pub const FINISHED_WORK_RETENTION_MICROS: i64 = 400 * DAY;
/// Retention of an idle producer's last sequence number, in microseconds.
pub const PRODUCER_RETENTION_MICROS: i64 = 400 * DAY;
/// How long a token is listed after it becomes invalid, in microseconds.
pub const INVALID_TOKEN_RETENTION_MICROS: i64 = 30 * DAY;

/// The target of a scheduled deletion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub enum Expiry {
    /// The cached responses in the bucket that starts at this time.
    #[n(0)]
    Responses(#[n(0)] Timestamp),
    /// Responses from cluster version 1, a limited number at a time.
    #[n(1)]
    EarlyResponses,
    /// A producer's record, if the producer has been idle since.
    #[n(2)]
    Producer(#[n(0)] String),
    /// The rows of a view that were rejected in the entry with this index.
    #[n(3)]
    DeadLetters(#[n(0)] ViewId, #[n(1)] u64),
    /// A finished job.
    #[n(4)]
    Job(#[n(0)] String),
    /// A finished pipeline run, unless it is the last one.
    #[n(5)]
    PipelineRun(#[n(0)] String, #[n(1)] u64),
    /// A deployment's predictions for one day of event time, from the flush at this log index.
    #[n(6)]
    Served(#[n(0)] String, #[n(1)] Timestamp, #[n(2)] u64),
    /// A deployment's unmatched labels that arrived in the bucket starting at this time.
    #[n(7)]
    EarlyLabels(#[n(0)] String, #[n(1)] Timestamp),
    /// Requests aggregated in the bucket starting at this time, which now become audit records.
    #[n(8)]
    AuditCounts(#[n(0)] Timestamp),
    /// The audit records before this number.
    #[n(9)]
    Audit(#[n(0)] u64),
    /// A token that is no longer valid.
    #[n(10)]
    Token(#[n(0)] String),
    /// An experiment that was deleted at this time, if it was not restored.
    #[n(11)]
    Experiment(#[n(0)] u64, #[n(1)] Timestamp),
    /// A run that was deleted at this time, if it was not restored.
    #[n(12)]
    Run(#[n(0)] String, #[n(1)] Timestamp),
    /// The count of a caller's rows that expire now.
    #[n(13)]
    StoredRows(#[n(0)] String),
    /// The score pairs of a deployment's rollout.
    #[n(14)]
    ScorePairs(#[n(0)] String),
    /// The dead letter receipts in the bucket that starts at this time.
    #[n(23)]
    Receipts(#[n(0)] Timestamp),
}

/// The start of the response cache bucket that contains `now`.
pub const fn response_bucket(now: Timestamp) -> Timestamp {
    now.floor_to(RESPONSE_BUCKET_MICROS)
}
