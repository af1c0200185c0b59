//! The input of the gateway: unchecked rows, with the options that their origin supports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_files::BadCell;
use covey_runtime::rows::TableRows;
use covey_state::ViewId;
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::ReplayedRow;
use covey_state::rows::event_rules::Writer;
use covey_state::rows::marks::Upload;

use super::{PushId, SourceTrace};

/// Rows to write, by their origin.
pub enum Push<'a> {
    /// The `Push` RPCs, Flight, the Feast API, and the results of scheduled predictions.
    Client(ClientPush),
    /// A call that scores events and records them.
    Recorded(RecordedEvents),
    /// A replay of dead letters.
    Replay(ReplayedLetters),
    /// A source that reads files, a topic or a database.
    Source(SourceBatch<'a>),
}

/// One request of a client.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientPush {
    pub id: PushId,
    /// The name of a view or stream.
    pub destination: String,
    pub rows: TableRows,
    pub mode: WriteMode,
    pub copies: Copies,
    /// Whether to group the rows by entity and write them in larger commands. All attempts with one id must agree on it.
    pub bulk: bool,
    /// The result of [`timed_rows`](super::timed_rows); empty if the client does not distinguish missing created times.
    pub timed: Vec<bool>,
    /// The upload that this request belongs to. `None` if the request is the whole input.
    pub upload: Option<Upload>,
    pub conversion: Conversion,
    /// For a merge, the columns that the client may not read.
    pub masked: BTreeSet<String>,
}

/// How a client's rows change their view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Omitted columns are null.
    Complete,
    /// Omitted columns [keep their values](covey_state::partial).
    Partial,
    /// The rows go to this open load, which replaces all rows of the view when it ends.
    Load(ViewId),
    /// The rows correct their events from their arrival on; see [`Writer::Merge`].
    Merge,
    /// Like [`Self::Merge`], and deleted events return; see [`Writer::Restore`].
    MergeRestoring,
}

/// Copy numbers, which make an input safe to push again under any ID.
///
/// The rows `A, B, A` have the numbers `1, 1, 2`. A group stores the second `A` only if it has fewer than two such rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Copies {
    /// Every row is stored.
    Unnumbered,
    /// One number per row, for a push to a view.
    Rows(Vec<u32>),
    /// One number per row for each view of a stream. Two events can be equal in one view's columns and differ in another's.
    ByView(BTreeMap<String, Vec<u32>>),
}

/// What the conversion of Arrow data to the view's types has to report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Conversion {
    /// The values that could not be converted. The groups reject their rows, and the response gives these reasons.
    pub bad_cells: Vec<BadCell>,
    /// The conventions that were inferred, such as a date format. They become warnings.
    pub notes: Vec<String>,
}

/// The events of one call that scores and records them. An event that a producer has delivered already is not stored again.
pub struct RecordedEvents {
    /// A hash of the destination and the call's request ID.
    pub id: u128,
    /// The name of a view or stream.
    pub destination: String,
    pub rows: TableRows,
}

/// The rows of one view's dead letters. A group recognizes a repeated row by its letter's receipt. Needs cluster version 3.
pub struct ReplayedLetters {
    /// A random number for this attempt.
    pub id: u128,
    pub view: String,
    pub rows: TableRows,
    /// For each row, the dead letter that it comes from.
    pub letters: Vec<ReplayedRow>,
    /// For each row, the [copy number](Copies) that it was rejected with, or 0.
    pub copies: Vec<u32>,
    /// Whether the rows were rejected from a partial push.
    pub partial: bool,
    /// [`Writer::Source`] if a source has decoded the rows again, and otherwise [`Writer::Push`].
    pub writer: Writer,
    /// See [`SourceRows::masked`].
    pub masked: BTreeSet<String>,
}

/// One batch of a source.
pub struct SourceBatch<'a> {
    pub id: PushId,
    /// One table for a view, or one for each view of a stream.
    pub tables: Vec<SourceRows<'a>>,
}

/// The rows that one view takes from a batch of a source.
pub struct SourceRows<'a> {
    pub view: Arc<InstalledView>,
    pub rows: TableRows,
    /// The result of [`timed_rows`](super::timed_rows).
    pub timed: Vec<bool>,
    /// For a view of a stream, whether it skips each row; see [`skipped_rows`](super::skipped_rows).
    pub skipped: Option<Vec<bool>>,
    pub redelivery: Redelivery,
    /// Where each row was read. `None` before cluster version 3, whose dead letters do not record that.
    pub trace: Option<SourceTrace<'a>>,
    /// The columns that the source's owner may not read.
    pub masked: BTreeSet<String>,
}

/// How the groups recognize rows that a source reads a second time. `bulk` is as in [`ClientPush::bulk`].
pub enum Redelivery {
    /// By the batch's ID. Every attempt must have the same rows.
    SameId { bulk: bool },
    /// By comparing rows with these [copy numbers](Copies) with the stored ones.
    Copies { copies: Vec<u32>, bulk: bool },
    /// By comparing the rows of the whole upload, in order, with the stored versions of their events.
    Upload(Upload),
    /// By comparing each row with the stored versions of its event. No two rows are of the same event, so their order is irrelevant.
    DistinctEvents { bulk: bool },
}

impl WriteMode {
    /// What such rows mean for the stored events of a stream with rules.
    pub const fn writer(self) -> Writer {
        match self {
            Self::Complete | Self::Partial | Self::Load(_) => Writer::Push,
            Self::Merge => Writer::Merge,
            Self::MergeRestoring => Writer::Restore,
        }
    }
}

impl ClientPush {
    /// A push that stores every row, with nulls in the omitted columns.
    pub fn new(id: PushId, destination: String, rows: TableRows) -> Self {
        Self {
            id,
            destination,
            rows,
            mode: WriteMode::Complete,
            copies: Copies::Unnumbered,
            bulk: false,
            timed: Vec::new(),
            upload: None,
            conversion: Conversion::default(),
            masked: BTreeSet::new(),
        }
    }
}
