//! Scheduled deletions: an index by due time, so that deleting expired records costs the same on every day of a group's life.
//!
//! A command that stores something for a limited time adds an entry to this index. Each log entry then deletes a few records that
//! are due, and searches for them only from the first due time on (see [`crate::clock::GroupClock::next_due`]).

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Timestamp, ViewId};
use crate::window::{DAY, HOUR};

/// Length of a span of time, in microseconds. All answers given within one span are deleted together.
pub const ANSWERS_SPAN_MICROS: i64 = 12 * HOUR;
/// How long a refused row is kept, in microseconds.
pub const DEAD_LETTERS_KEPT_MICROS: i64 = 30 * DAY;
/// How long a finished job or a finished run of a pipeline is kept, in microseconds.
pub const FINISHED_WORK_KEPT_MICROS: i64 = 400 * DAY;
/// How long the last sequence number of a silent producer is kept, in microseconds.
pub const PRODUCERS_KEPT_MICROS: i64 = 400 * DAY;
/// How long a token is listed after its end, in microseconds.
pub const ENDED_TOKENS_KEPT_MICROS: i64 = 30 * DAY;

/// What a scheduled deletion deletes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub enum Due {
    /// The answers given in the span that starts at this moment.
    #[n(0)]
    Answers(#[n(0)] Timestamp),
    /// Answers from cluster version 1, a limited number at a time.
    #[n(1)]
    EarlyAnswers,
    /// The record of a producer, if the producer has been silent since.
    #[n(2)]
    Producer(#[n(0)] String),
    /// The rows of a view that were refused in the entry with this index.
    #[n(3)]
    DeadLetters(#[n(0)] ViewId, #[n(1)] u64),
    /// A finished job.
    #[n(4)]
    Job(#[n(0)] String),
    /// A finished run of a pipeline, unless it is the last one.
    #[n(5)]
    PipelineRun(#[n(0)] String, #[n(1)] u64),
    /// The predictions of a deployment for one day of event time that the flush at this log index brought.
    #[n(6)]
    Served(#[n(0)] String, #[n(1)] Timestamp, #[n(2)] u64),
    /// The labels of a deployment that arrived in the span that starts at this moment and found no prediction.
    #[n(7)]
    EarlyLabels(#[n(0)] String, #[n(1)] Timestamp),
    /// Requests that were counted in the span that starts at this moment: they get their records in the audit trail.
    #[n(8)]
    AuditCounts(#[n(0)] Timestamp),
    /// The records of the audit trail before this number.
    #[n(9)]
    Audit(#[n(0)] u64),
    /// A token that is worth nothing any more.
    #[n(10)]
    Token(#[n(0)] String),
    /// An experiment that was deleted at this moment, if it was not restored.
    #[n(11)]
    Experiment(#[n(0)] u64, #[n(1)] Timestamp),
    /// A run that was deleted at this moment, if it was not restored.
    #[n(12)]
    Run(#[n(0)] String, #[n(1)] Timestamp),
    /// The count of a sender's rows that were kept until now.
    #[n(13)]
    StoredRows(#[n(0)] String),
}

/// The start of the span that answers given at `now` belong to.
pub(crate) const fn answers_span(now: Timestamp) -> Timestamp {
    now.floor_to(ANSWERS_SPAN_MICROS)
}
