//! Dead letters since cluster version 3: their origin and raw content, their limits, and their replay.
//!
//! A rejected row and its replay may belong to different groups, because its key may be unreadable at first. So groups keep
//! [`Receipt`]s, which make writing and replaying a dead letter idempotent whatever the request id.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Digest, GroupId, Timestamp, ViewId};
use crate::key::Key;
use crate::machine::expiry::DEAD_LETTER_RETENTION_MICROS;
use crate::partial::ColumnSet;
use crate::producer::ProducerId;
use crate::record::DeadLetter;
use crate::row::IncomingRow;
use crate::rows::marks::RowMarks;
use crate::value::{Content, Value};

/// Maximum number of dead letters per view and group. The oldest ones are evicted.
pub const LETTERS_MAX: u64 = 100_000;
/// Maximum total size of the dead letters per view and group, in bytes.
pub const LETTER_BYTES_MAX: u64 = 256 << 20;
/// Maximum size of a dead letter's raw content, in bytes. Longer content is truncated.
pub const RAW_BYTES_MAX: usize = 256 << 10;
/// Receipts are stored in time buckets of this width, and kept for two of them. So they outlive their dead letters.
pub const RECEIPT_BUCKET_MICROS: i64 = DEAD_LETTER_RETENTION_MICROS;

/// A dead letter's position in its group: the log index of its command, and its position in that command.
pub type LetterPosition = (u64, u32);

/// The part of a dead letter that exists since cluster version 3.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct LetterDetail {
    /// Whether the row deletes its event.
    #[n(0)]
    pub is_deletion: bool,
    /// Whether the stored row lacks values that could not be represented. Such a row is never replayed.
    #[n(1)]
    pub is_partial: bool,
    /// The row's rank among equal rows in its upload, from 1; 0 if it was not compared with stored rows.
    #[n(2)]
    pub copy: u32,
    /// The named producer that pushed it.
    #[cbor(n(3), with = "crate::machine::packed")]
    pub producer: Option<ProducerId>,
    /// Where a source read it; `None` for a pushed row.
    #[n(4)]
    pub origin: Option<LetterOrigin>,
    /// For a [partial update](crate::partial), the columns that it writes.
    #[n(5)]
    #[serde(skip)]
    pub written: Option<ColumnSet>,
}

/// A file or partition of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SourceUnit {
    /// The source's name.
    #[n(0)]
    pub source: String,
    /// See [`crate::rows::source::SourceRecord::id`].
    #[n(1)]
    pub source_id: u64,
    /// The file's path or the partition's number.
    #[n(2)]
    pub name: String,
    /// The file's version; `None` for a partition.
    #[n(3)]
    pub file_version: Option<String>,
}

/// Where a source read a rejected row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LetterOrigin {
    /// The file or partition.
    #[n(0)]
    pub unit: SourceUnit,
    /// The line (the row number in a format without lines), or the offset.
    #[n(1)]
    pub position: u64,
    /// The input. It is missing if the reader expected the row to be valid; the stored row is then complete.
    #[n(2)]
    pub raw: Option<Raw>,
}

/// The input of a rejected row, limited to [`RAW_BYTES_MAX`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Raw {
    #[cbor(n(0), with = "crate::machine::packed")]
    pub content: RawContent,
    /// Whether its end is missing.
    #[n(1)]
    pub is_truncated: bool,
}

/// The input of a rejected row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RawContent {
    /// A Kafka message.
    Message(RawMessage),
    /// A row of a file: a JSON object of its cells, or the text of a malformed line.
    Row(String),
}

/// A Kafka message.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RawMessage {
    /// Its offset in the partition.
    pub offset: i64,
    /// Its timestamp, if it has one.
    pub at: Option<Timestamp>,
    pub key: Option<Vec<u8>>,
    /// Its value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// Its headers, whose values may be null.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// The number and size of a view's dead letters in one group. Those from before cluster version 3 are not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct LetterCounts {
    /// Stored dead letters.
    #[n(0)]
    pub stored: u64,
    /// Their total [size](DeadLetter::size), in bytes.
    #[n(1)]
    pub bytes: u64,
    /// Dead letters that were deleted because of [`LETTERS_MAX`] or [`LETTER_BYTES_MAX`].
    #[n(2)]
    pub evicted: u64,
    /// Dead letters that were deleted because of their age.
    #[n(3)]
    pub expired: u64,
    /// No counted dead letter precedes this position.
    #[n(4)]
    pub first: LetterPosition,
}

/// When a row first reached a group, relative to the group's other rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct Arrival {
    /// The log index of the command.
    #[n(0)]
    pub index: u64,
    /// The row's position in the command, or that of the next row if the command did not contain it.
    #[n(1)]
    pub ordinal: u32,
    /// Orders the rows that the command did not contain; `u32::MAX` for the one that it did.
    #[n(2)]
    pub rank: u32,
}

/// A group's note about a dead letter or a replayed row; see [`Key::Receipt`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Receipt {
    /// When the rejected row arrived.
    #[n(0)]
    pub arrival: Arrival,
    /// Whether this group wrote the dead letter.
    #[n(1)]
    pub has_letter: bool,
}

/// Rows that a source read or that are replayed. The fields are those of [`crate::Command::PushRows`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct TracedPush {
    #[n(0)]
    pub view: ViewId,
    /// The schema version that the values follow.
    #[n(1)]
    pub schema_version: u32,
    #[cbor(n(2), with = "crate::machine::packed")]
    pub rows: Vec<IncomingRow>,
    /// Rows to reject regardless of schema.
    #[n(3)]
    pub faults: BTreeMap<u32, String>,
    /// Each row's rank among equal rows, or empty.
    #[n(4)]
    pub copies: Vec<u32>,
    /// Rows that delete their event.
    #[n(5)]
    pub deleted: BTreeSet<u32>,
    /// Columns that were not sent.
    #[n(6)]
    pub omitted: BTreeSet<usize>,
    /// Where the rows come from.
    #[n(7)]
    pub provenance: Provenance,
    /// Whether the omitted columns [keep their values](crate::partial).
    #[cbor(n(8), skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub partial: bool,
    #[cbor(n(9), skip_if = "RowMarks::is_empty")]
    #[serde(skip)]
    pub marks: RowMarks,
}

/// Where the rows of a command come from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Provenance {
    /// A source. A rejected row becomes a dead letter unless it did so before.
    #[n(0)]
    Source(#[n(0)] SourcePositions),
    /// Dead letters, with one entry per row. A rejected row creates no further dead letter.
    #[n(1)]
    Replay(#[n(0)] Vec<ReplayedRow>),
}

/// The positions of a command's rows in a source.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct SourcePositions {
    /// The file or partition.
    #[n(0)]
    pub unit: SourceUnit,
    /// Each row's [`LetterOrigin::position`].
    #[cbor(n(1), with = "crate::machine::packed")]
    pub positions: Vec<u64>,
    /// The input of the rows that the reader expects to be rejected.
    #[n(2)]
    pub raw: BTreeMap<u32, Raw>,
    /// In a view with an event key, the rows without a valid join key that were sent to another group.
    #[n(3)]
    pub keyless: Vec<KeylessRow>,
}

/// A rejected row that may turn out to belong to any group. Each group notes when it arrived, so that its replay does not
/// override later versions of its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct KeylessRow {
    /// The id of its dead letter.
    #[n(0)]
    pub letter: Digest,
    /// See [`Arrival::ordinal`].
    #[n(1)]
    pub ordinal: u32,
    /// See [`Arrival::rank`].
    #[n(2)]
    pub rank: u32,
}

/// A row that is replayed from a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ReplayedRow {
    /// The [id](DeadLetter::id) of the dead letter.
    #[n(0)]
    pub letter: Digest,
    /// The row's number among those of the dead letter. A change event may decode to several.
    #[n(1)]
    pub number: u32,
    /// The group that stores the dead letter, and its position there.
    #[n(2)]
    pub stored_at: (GroupId, LetterPosition),
    /// See [`LetterDetail::producer`].
    #[cbor(n(3), with = "crate::machine::packed")]
    pub producer: Option<ProducerId>,
}

/// Deletes and updates dead letters after a replay, or discards them. Missing ones are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct LetterUpdate {
    #[n(0)]
    pub view: ViewId,
    /// Each dead letter's new reason, or `None` to delete it.
    #[n(1)]
    pub reasons: BTreeMap<LetterPosition, Option<String>>,
}

impl DeadLetter {
    /// Where a source read it.
    pub fn origin(&self) -> Option<&LetterOrigin> {
        self.detail.as_ref()?.origin.as_ref()
    }

    /// Its identity across groups, given where it is stored.
    pub fn id(&self, view: ViewId, stored_at: (GroupId, LetterPosition)) -> Digest {
        match self.origin() {
            Some(origin) => origin.unit.letter_id(view, origin.position, origin.raw.as_ref()),
            None => digest(&("pushed", view, stored_at)),
        }
    }

    /// The approximate size of its values and raw content, in bytes. It does not change when the reason does.
    pub fn size(&self) -> usize {
        let values = self.row.key.iter().chain(&self.row.values);
        let raw = self.origin().and_then(|origin| origin.raw.as_ref());
        values.map(value_size).sum::<usize>() + raw.map_or(0, |raw| raw.content.size())
    }
}

impl SourceUnit {
    /// Whether it is a partition of a topic.
    pub const fn is_partition(&self) -> bool {
        self.file_version.is_none()
    }

    /// The id of the dead letter for this input. An unchanged line keeps its id when other lines of its file change.
    /// Each view of a stream has its own dead letter for an event.
    pub fn letter_id(&self, view: ViewId, position: u64, raw: Option<&Raw>) -> Digest {
        let version = if raw.is_none() { self.file_version.as_ref() } else { None };
        let unit = (&self.source, self.source_id, &self.name, version);
        digest(&("read", view, unit, position, raw))
    }
}

impl Raw {
    /// Limits the content to [`RAW_BYTES_MAX`].
    pub fn new(mut content: RawContent) -> Self {
        let is_truncated = content.size() > RAW_BYTES_MAX;
        if is_truncated {
            content.truncate();
        }
        Self {
            content,
            is_truncated,
        }
    }
}

impl RawContent {
    /// The approximate size, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Message(message) => message.size(),
            Self::Row(text) => text.len(),
        }
    }

    fn truncate(&mut self) {
        match self {
            Self::Message(message) => {
                message.headers.clear();
                let mut capacity = RAW_BYTES_MAX;
                for bytes in [&mut message.key, &mut message.value].into_iter().flatten() {
                    bytes.truncate(capacity);
                    capacity -= bytes.len();
                }
            }
            Self::Row(text) => text.truncate(text.floor_char_boundary(RAW_BYTES_MAX)),
        }
    }
}

impl RawMessage {
    /// The size of its key, value and headers, in bytes.
    pub fn size(&self) -> usize {
        let len = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + len(value));
        len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }
}

impl Arrival {
    /// The arrival of a row in the command that contained it.
    pub const fn of((index, ordinal): LetterPosition) -> Self {
        Self {
            index,
            ordinal,
            rank: u32::MAX,
        }
    }
}

impl Receipt {
    /// The keys under which a receipt may be stored at `now`. A new one is stored under the first.
    pub const fn keys(id: Digest, now: Timestamp) -> [Key; 2] {
        let bucket = now.floor_to(RECEIPT_BUCKET_MICROS);
        let previous = bucket.plus_micros(-RECEIPT_BUCKET_MICROS);
        [Key::Receipt(bucket, id), Key::Receipt(previous, id)]
    }
}

impl ReplayedRow {
    /// The id of the receipt that a group stores once it has accepted this row.
    pub fn receipt_id(&self) -> Digest {
        digest(&("replayed", self.letter, self.number))
    }
}

/// The id of the receipt that holds the original arrival of the event version that a replay stored at this position.
pub fn version_receipt_id(position: LetterPosition) -> Digest {
    digest(&("version", position))
}

fn digest(value: &impl Serialize) -> Digest {
    Digest::of(&postcard::to_allocvec(value).expect("ids contain only types that postcard can serialize"))
}

fn value_size(value: &Value) -> usize {
    match value.content() {
        Content::Text(text) => text.len(),
        Content::Bytes(bytes) => bytes.len(),
        Content::Null | Content::Bits(_) => 8,
    }
}
