//! Sources: external locations from which the cluster ingests a view's rows automatically, and their read offsets.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// Maximum number of marks updated per report.
pub const MARKS_MAX: usize = 10_000;

/// A source as declared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Source {
    /// Unique name.
    #[n(0)]
    pub name: String,
    /// The destination view; immutable.
    #[n(1)]
    pub view: String,
    /// The address of a directory, table or topic; immutable, except for a topic's brokers.
    #[n(2)]
    pub from: String,
    /// Maps source column names to view column names; immutable.
    #[n(3)]
    pub rename: BTreeMap<String, String>,
    /// The interval for polling for new files and retrying failures, in microseconds.
    #[n(4)]
    pub every_micros: i64,
    /// Whether messages that were deleted before they were read are skipped; otherwise the source stops there.
    #[n(5)]
    pub skip_lost: bool,
}

/// A source and its ingestion status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SourceRecord {
    /// The declaration.
    #[n(0)]
    pub source: Source,
    /// The log index at which it was declared, which distinguishes it from earlier sources with the same name.
    #[n(1)]
    pub id: u64,
    /// The log index of its last change.
    #[n(2)]
    pub revision: u64,
    /// Rows ingested into the view.
    #[n(3)]
    pub rows: u64,
    /// Rows read but rejected.
    #[n(4)]
    pub refused: u64,
    /// When rows were last read.
    #[n(5)]
    pub read_at: Option<Timestamp>,
    /// The error blocking ingestion; empty if none.
    #[n(6)]
    pub trouble: String,
    /// The location of the last row too malformed to store as a dead letter; empty if none.
    #[n(7)]
    pub unreadable: String,
}

/// The read position in a file or partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Mark {
    /// The id of the cluster that read it. A restored cluster's groups are from different points in time, so the former cluster's
    /// marks do not describe its rows.
    #[n(0)]
    pub cluster: u128,
    /// The position.
    #[n(1)]
    pub reached: IngestPosition,
}

/// The ingested part of a file or partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum IngestPosition {
    /// All rows of the file with this version.
    #[n(0)]
    File(#[n(0)] String),
    /// Messages up to an offset.
    #[n(1)]
    Offsets(#[n(0)] Offsets),
}

/// Messages before `next` are stored. Those in `next..until` may be in flight, and always form one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Offsets {
    /// The first offset that is not known to be stored.
    #[n(0)]
    pub next: i64,
    /// The first offset for which no write has started.
    #[n(1)]
    pub until: i64,
    /// The number of messages between them.
    #[n(2)]
    pub messages: u64,
    /// A former cluster may have stored any of the messages before this offset.
    #[n(3)]
    pub inherited: i64,
}

/// A source reader's progress since its last report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SourceReport {
    /// New marks, by file path or partition number; `None` for a deleted file.
    #[n(0)]
    pub marks: BTreeMap<String, Option<Mark>>,
    /// Additional rows ingested.
    #[n(1)]
    pub rows: u64,
    /// Additional rows rejected.
    #[n(2)]
    pub refused: u64,
    /// See [`SourceRecord::trouble`].
    #[n(3)]
    pub trouble: String,
    /// See [`SourceRecord::unreadable`]; empty leaves it unchanged.
    #[n(4)]
    pub unreadable: String,
}

/// A change to a source, handled by the group that its name hashes to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SourceCommand {
    /// Declares it, or changes its mutable fields.
    #[n(0)]
    Put(#[n(0)] Source),
    /// Removes it with its marks. Ingested rows remain.
    #[n(1)]
    Remove(#[n(0)] String),
    /// Applies a progress report if the source is still at this revision. Returns the new revision.
    #[n(2)]
    Report(#[n(0)] String, #[n(1)] u64, #[n(2)] SourceReport),
}

impl SourceCommand {
    /// The name of the source.
    pub const fn name(&self) -> &String {
        match self {
            Self::Put(Source { name, .. }) | Self::Remove(name) | Self::Report(name, ..) => name,
        }
    }
}
