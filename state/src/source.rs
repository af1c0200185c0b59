//! Sources: places outside the cluster from which it takes the rows of a view by itself, and how far it has read them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// The most marks that one report changes.
pub const MARKS_MAX: usize = 10_000;

/// A source as declared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Source {
    /// Unique name.
    #[n(0)]
    pub name: String,
    /// The view that gets the rows; fixed.
    #[n(1)]
    pub view: String,
    /// The address of a folder, a table or a topic; fixed, but for the brokers of a topic.
    #[n(2)]
    pub from: String,
    /// The names that columns have in the view, by those that they have there; fixed.
    #[n(3)]
    pub rename: BTreeMap<String, String>,
    /// The time from one look for new files to the next, and from a failure to the next attempt, in microseconds.
    #[n(4)]
    pub every_micros: i64,
    /// Whether messages that were deleted before they were read are passed over; otherwise the source stops there.
    #[n(5)]
    pub skip_lost: bool,
}

/// A source with what has become of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SourceBook {
    /// The declaration.
    #[n(0)]
    pub source: Source,
    /// The log index at which it was declared, which tells it from earlier sources of its name.
    #[n(1)]
    pub id: u64,
    /// The log index of its last change.
    #[n(2)]
    pub revision: u64,
    /// The rows that have been read and are in the view.
    #[n(3)]
    pub rows: u64,
    /// The rows that have been read and were refused.
    #[n(4)]
    pub refused: u64,
    /// When rows were read last.
    #[n(5)]
    pub read_at: Option<Timestamp>,
    /// Why it does not get on; empty if it does.
    #[n(6)]
    pub trouble: String,
    /// Where the last row stood that could not even become a dead letter; empty if there was none.
    #[n(7)]
    pub unreadable: String,
}

/// How far a file or a partition has been read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Mark {
    /// The id of the cluster that has read it. The groups of one that was restored are of different moments, so the marks of the former one
    /// say nothing of its rows.
    #[n(0)]
    pub cluster: u128,
    /// How far.
    #[n(1)]
    pub reached: Reached,
}

/// What is in of a file or a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Reached {
    /// All rows of the file with this version.
    #[n(0)]
    File(#[n(0)] String),
    /// Some messages.
    #[n(1)]
    Offsets(#[n(0)] Offsets),
}

/// The messages before `next` are in. Those from there to before `until` may be on their way, and are one batch for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Offsets {
    /// The first offset that is not known to be in.
    #[n(0)]
    pub next: i64,
    /// The first offset that nobody has begun to write.
    #[n(1)]
    pub until: i64,
    /// The number of messages between them.
    #[n(2)]
    pub messages: u64,
    /// A former cluster may have stored any of the messages before this offset.
    #[n(3)]
    pub inherited: i64,
}

/// What the reader of a source has done since its last report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SourceReport {
    /// New marks, by the path of the file or the number of the partition; `None` for a file that has gone.
    #[n(0)]
    pub marks: BTreeMap<String, Option<Mark>>,
    /// More rows that are in the view.
    #[n(1)]
    pub rows: u64,
    /// More rows that were refused.
    #[n(2)]
    pub refused: u64,
    /// See [`SourceBook::trouble`].
    #[n(3)]
    pub trouble: String,
    /// See [`SourceBook::unreadable`]; empty leaves it as it is.
    #[n(4)]
    pub unreadable: String,
}

/// A change of a source, in the group of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum SourceCommand {
    /// Declares it, or changes what is not fixed.
    #[n(0)]
    Put(#[n(0)] Source),
    /// Removes it with its marks. The rows stay.
    #[n(1)]
    Remove(#[n(0)] String),
    /// Takes a report on it, if it is still at this revision. The answer is the next one.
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
