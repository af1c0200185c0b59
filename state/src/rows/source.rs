//! Sources: external locations from which the cluster ingests a view's rows automatically, and their read offsets.

mod options;
mod progress;
mod review;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};

pub use self::options::{
    Envelope, IcebergCatalog, MessageFormat, OnRecreate, SourceOptions, SqlOptions, StartPosition, TableMode,
};
pub use self::progress::{
    Advance, Counts, LANES_MAX, LISTED_ERRORS_MAX, Lag, LagUnit, LaneStatus, MARK_DATA_BYTES_MAX, MarkChange,
    MarkIssue, SKIP_REASONS_MAX, SourceStatus, WARNINGS_MAX,
};
pub use self::review::{
    Decision, DeletionStage, MassDeletion, REDECLARATIONS_MAX, Reread, RereadScope, Review, ReviewChange,
};

/// Maximum number of marks updated per report.
pub const MARKS_MAX: usize = 10_000;

/// A source as declared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Source {
    #[n(0)]
    pub name: String,
    /// The destination view; immutable.
    #[n(1)]
    pub view: String,
    /// The address of a directory, table, topic or database; immutable, except for a topic's brokers.
    #[n(2)]
    pub from: String,
    /// Maps source fields to view columns; mutable since cluster version 3. For a topic, a field may also be a dotted path or
    /// message metadata such as `$key`.
    #[n(3)]
    pub rename: BTreeMap<String, String>,
    /// The interval for polling for new files and retrying failures, in microseconds.
    #[n(4)]
    pub every_micros: i64,
    /// Whether messages that were deleted before they were read are skipped; otherwise the source stops there.
    #[n(5)]
    pub skip_lost: bool,
    /// Further settings, since cluster version 3.
    #[n(6)]
    #[cbor(skip_if = "SourceOptions::is_empty")]
    #[serde(skip)]
    pub options: SourceOptions,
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
    /// The error blocking ingestion, before cluster version 3; empty if none. Later errors are in `status`.
    #[n(6)]
    pub trouble: String,
    /// The location of the last row that is malformed or lacks a valid time; empty if none.
    #[n(7)]
    pub unreadable: String,
    /// Counters, lag and errors, since cluster version 3.
    #[n(8)]
    #[cbor(skip_if = "SourceStatus::is_empty")]
    #[serde(skip)]
    pub status: SourceStatus,
    /// Its owner, since cluster version 4.
    #[n(9)]
    #[serde(skip)]
    pub owner: Option<crate::access::WorkOwner>,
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
    /// Reader-defined data, since cluster version 3; at most [`MARK_DATA_BYTES_MAX`].
    #[n(2)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub data: BTreeMap<String, String>,
    /// Why the file or partition is not read, since cluster version 3.
    #[n(3)]
    #[serde(skip)]
    pub issue: Option<MarkIssue>,
    /// A partition's end offset when the mark was written, since cluster version 3.
    #[n(4)]
    #[serde(skip)]
    pub end: Option<i64>,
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

/// A source reader's progress since its last report, before cluster version 3.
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
    Put(#[n(0)] Box<Source>),
    /// Removes it with its marks. Ingested rows remain.
    #[n(1)]
    Remove(#[n(0)] String),
    /// Applies a progress report if the source is still at this revision. Returns the new revision.
    #[n(2)]
    Report(#[n(0)] String, #[n(1)] u64, #[n(2)] SourceReport),
    /// Since cluster version 3: advances some marks, independently of the others.
    #[n(3)]
    Advance(#[n(0)] String, #[n(1)] Box<Advance>),
    /// Since cluster version 5: records a user's decision.
    #[n(4)]
    #[serde(skip)]
    Decide(#[n(0)] String, #[n(1)] Decision),
}

impl Source {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self { name: _, view: _, from: _, rename: _, every_micros: _, skip_lost: _, options } = self;
        needs([(Feature::Sources, true), (Feature::SourceOptions, !options.is_empty() || self.renames_metadata()), (Feature::SqlSources, options.sql.is_some()),
            (Feature::SourceReviews, options.delete_percent_max.is_some())])
    }

    /// Whether it compares its rows with those of the view: it reads a database, or follows a table.
    pub fn compares_rows(&self) -> bool {
        self.options.sql.is_some() || self.options.mode == Some(TableMode::Follow)
    }

    /// The fields that decide which rows and values it reads, by their names in YAML.
    pub fn selection(&self) -> [(&'static str, String); 5] {
        let options = &self.options;
        let sql = options.sql.as_deref().cloned().unwrap_or_default();
        let pairs = |map: &BTreeMap<String, String>| {
            let pairs: Vec<String> = map.iter().map(|(key, value)| format!("{key}: {value}")).collect();
            pairs.join(", ")
        };
        [
            ("table", sql.table.unwrap_or_default()),
            ("query", sql.query.unwrap_or_default()),
            ("connection", options.connection.clone().unwrap_or_default()),
            ("rename", pairs(&self.rename)),
            ("file_options", pairs(&options.file_options)),
        ]
    }

    /// Whether it reads a Kafka topic.
    pub fn is_topic(&self) -> bool {
        self.from.starts_with("kafka")
    }

    /// Whether `rename` selects Kafka message metadata.
    pub(crate) fn renames_metadata(&self) -> bool {
        let is_metadata = |field: &String| {
            let root = field.split_once('.').map_or(field.as_str(), |(root, _)| root);
            ["$key", "$headers", "$timestamp", "$partition", "$offset"].contains(&root)
        };
        self.is_topic() && self.rename.keys().any(is_metadata)
    }
}

impl Mark {
    /// A mark with only a position, as stored before cluster version 3.
    pub const fn new(cluster: u128, reached: IngestPosition) -> Self {
        Self {
            cluster,
            reached,
            data: BTreeMap::new(),
            issue: None,
            end: None,
        }
    }
}

impl SourceCommand {
    pub const fn name(&self) -> &String {
        match self {
            Self::Put(source) => &source.name,
            Self::Remove(name) | Self::Report(name, ..) | Self::Advance(name, _) | Self::Decide(name, _) => {
                name
            }
        }
    }
}
