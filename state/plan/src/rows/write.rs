//! The typed form of every command that writes rows (`docs/internals/design/ingestion.md#write-decisions`).
//!
//! Four commands carry rows, and their encodings grew by optional fields: an empty list of copy numbers turns deduplication off, and a
//! flag changes what `omitted` means. Only this file interprets those fields. The rest of the planner reads a [`Write`].
//!
//! For example, a batch of Kafka messages arrives as `PushTraced`, with a source that has no file version. It becomes a write with
//! [`Origin::Partition`], whose rows are known to be in order.
//!
//! Invariant: decoding loses nothing that a released planner looked at. Logs may hold any combination of fields, and must replay.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::ViewId;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::RequestId;
use covey_state::machine::validation::ensure;
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::producer::ProducerId;
use covey_state::row::{IncomingRow, Row};
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::dead_letter::{Provenance, ReplayedRow, SourcePositions, TracedPush};
use covey_state::rows::derivation::{DerivedRows, LogTime};
use covey_state::rows::event_rules::EventRules;
use covey_state::rows::marks::{RowMarks, Upload};

use super::decision::Form;

/// Rows for one view. A row's *ordinal* is its position among them.
#[derive(Clone, Copy)]
pub(crate) struct Write<'a> {
    /// It may name a producer.
    pub(super) request: &'a RequestId,
    pub(super) view: ViewId,
    /// The schema version that the values follow.
    pub(super) schema_version: u32,
    pub(super) rows: Rows<'a>,
    /// The ordinals of the rows that delete their event.
    pub(super) deleted: &'a BTreeSet<u32>,
    pub(super) origin: Origin<'a>,
}

/// The rows of a write, before their checks.
#[derive(Clone, Copy)]
pub(crate) enum Rows<'a> {
    Listed(&'a [IncomingRow]),
    /// Encoded by column, together with their copy numbers; see [`Write::with_copies`].
    Packed(&'a PackedRows),
}

/// Where the rows of a write come from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// A client pushed them, or a prediction recorded them. They may be older than the stored rows.
    Client(Push<'a>),
    /// A source read them from a file or table, which it may have read before.
    File(Push<'a>, &'a SourcePositions),
    /// A source read them from a partition of a topic, so each is newer than the stored rows.
    Partition(Push<'a>, &'a SourcePositions),
    /// They were dead letters. There is one entry per row.
    Replay(Push<'a>, &'a [ReplayedRow]),
    /// They are all versions of some events of the view's stream.
    Derivation(Derivation<'a>),
}

/// What a node says about rows that come from outside the cluster.
#[derive(Clone, Copy)]
pub(super) struct Push<'a> {
    /// The rows that the node could not convert, each with the reason.
    pub(super) faults: &'a BTreeMap<u32, String>,
    pub(super) supplied: Supplied<'a>,
    pub(super) counting: Counting<'a>,
    /// See [`RowMarks::timed`].
    pub(super) timed: &'a BTreeSet<u32>,
    /// See [`RowMarks::entity_keys`].
    pub(super) entity_keys: &'a [Vec<String>],
    /// The upload of several requests that the rows belong to.
    pub(super) upload: Option<Upload>,
    /// See [`RowMarks::rules`].
    pub(super) rules: Option<&'a EventRules>,
}

/// The columns that a writer supplies. The sets hold positions of stored columns.
#[derive(Clone, Copy)]
pub(super) enum Supplied<'a> {
    /// Each row is complete. A writer that predates a schema change has no values for the `unsent` columns.
    Complete { unsent: &'a BTreeSet<usize> },
    /// A [partial update](covey_state::partial): the `kept` columns keep their values.
    Partial { kept: &'a BTreeSet<usize> },
}

/// How equal rows are counted in a view without an event key.
#[derive(Clone, Copy)]
pub(super) enum Counting<'a> {
    /// Each row is another event.
    EveryRow,
    /// Each row has its rank among the equal rows of its upload, from 1. A row with 0 is always another event.
    Numbered(&'a [u32]),
    /// Predictions record the rows, and other producers may deliver them too. Dead letters keep the `copies`, if there are any.
    Recorded { copies: &'a [u32] },
}

/// What a node says about the rows that it derived; see [`DerivedRows`].
#[derive(Clone, Copy)]
pub(super) struct Derivation<'a> {
    pub(super) catalog: LogTime,
    pub(super) states: &'a [LogTime],
    pub(super) deletions: Option<&'a BTreeSet<u32>>,
}

/// The encoded fields that all pushes share; see [`covey_state::Command::PushRows`].
pub(crate) struct PushFields<'a> {
    pub(crate) view: ViewId,
    pub(crate) schema_version: u32,
    pub(crate) rows: Rows<'a>,
    pub(crate) faults: &'a BTreeMap<u32, String>,
    pub(crate) copies: &'a [u32],
    pub(crate) deleted: &'a BTreeSet<u32>,
    pub(crate) omitted: &'a BTreeSet<usize>,
    pub(crate) partial: bool,
    pub(crate) marks: &'a RowMarks,
}

impl<'a> Write<'a> {
    /// Decodes [`covey_state::Command::PushRows`].
    pub(crate) fn pushed(request: &'a RequestId, fields: &PushFields<'a>) -> Self {
        fields.write(request, Origin::Client(fields.push()))
    }

    /// Decodes [`covey_state::Command::PushColumns`], unless it has a provenance without one entry per row.
    pub(crate) fn columnar(request: &'a RequestId, push: &'a ColumnarPush) -> Result<Self, Rejection> {
        let fields = PushFields {
            view: push.view,
            schema_version: push.schema_version,
            rows: Rows::Packed(&push.rows),
            faults: &push.faults,
            copies: &[],
            deleted: &push.deleted,
            omitted: &push.omitted,
            partial: push.partial,
            marks: &push.marks,
        };
        match &push.provenance {
            None => Ok(Self::pushed(request, &fields)),
            Some(provenance) => fields.traced(request, provenance, push.rows.count().unwrap_or(0)),
        }
    }

    /// Decodes [`covey_state::Command::PushTraced`], unless its provenance does not have one entry per row.
    pub(crate) fn traced(request: &'a RequestId, traced: &'a TracedPush) -> Result<Self, Rejection> {
        let fields = PushFields {
            view: traced.view,
            schema_version: traced.schema_version,
            rows: Rows::Listed(&traced.rows),
            faults: &traced.faults,
            copies: &traced.copies,
            deleted: &traced.deleted,
            omitted: &traced.omitted,
            partial: traced.partial,
            marks: &traced.marks,
        };
        fields.traced(request, &traced.provenance, traced.rows.len())
    }

    /// Decodes [`covey_state::rows::derivation::StreamCommand::Derive`].
    pub(super) fn derived(request: &'a RequestId, derived: &'a DerivedRows) -> Self {
        Self {
            request,
            view: derived.view,
            schema_version: derived.schema_version,
            rows: Rows::Packed(&derived.rows),
            deleted: &derived.deleted,
            origin: Origin::Derivation(Derivation {
                catalog: derived.catalog,
                states: &derived.states,
                deletions: derived.deletions.as_ref(),
            }),
        }
    }

    /// Adds the copy numbers of packed rows, which are known only once the rows are decoded.
    pub(super) const fn with_copies(mut self, copies: &'a [u32]) -> Self {
        if let Origin::Client(push)
        | Origin::File(push, _)
        | Origin::Partition(push, _)
        | Origin::Replay(push, _) = &mut self.origin
        {
            push.counting = match push.counting {
                Counting::Recorded { .. } => Counting::Recorded { copies },
                Counting::EveryRow | Counting::Numbered(_) => Counting::numbered(copies),
            };
        }
        self
    }

    /// What the node said about the rows; `None` for a derivation.
    pub(super) const fn push(&self) -> Option<&Push<'a>> {
        match &self.origin {
            Origin::Client(push)
            | Origin::File(push, _)
            | Origin::Partition(push, _)
            | Origin::Replay(push, _) => Some(push),
            Origin::Derivation(_) => None,
        }
    }

    pub(super) fn supplied(&self) -> Supplied<'a> {
        static NONE: BTreeSet<usize> = BTreeSet::new();
        self.push()
            .map_or(Supplied::Complete { unsent: &NONE }, |push| push.supplied)
    }

    pub(super) fn counting(&self) -> Counting<'a> {
        self.push().map_or(Counting::EveryRow, |push| push.counting)
    }

    pub(super) fn upload(&self) -> Option<Upload> {
        self.push()?.upload
    }

    pub(super) fn rules(&self) -> Option<&'a EventRules> {
        self.push()?.rules
    }

    /// Why the node could not convert a row.
    pub(super) fn fault(&self, ordinal: u32) -> Option<&'a String> {
        self.push()?.faults.get(&ordinal)
    }

    /// A row's copy number, or 0.
    pub(super) fn copy(&self, ordinal: u32) -> u32 {
        match self.counting() {
            Counting::EveryRow => 0,
            Counting::Numbered(copies) | Counting::Recorded { copies } => {
                copies.get(ordinal as usize).copied().unwrap_or(0)
            }
        }
    }

    /// Whether one of the rows is a deletion, and whether it has a created time.
    pub(super) fn form(&self, row: &Row) -> Form {
        // Clients fill a missing created time with the event time, so equal times count only if the row is marked.
        let has_created_time = row.created_time != row.event_time
            || self.push().is_none_or(|push| push.timed.contains(&row.ordinal));
        Form {
            is_deletion: self.deleted.contains(&row.ordinal),
            has_created_time,
        }
    }

    /// The producer that the rows are stored with. A replay replaces it with that of each dead letter.
    pub(super) fn producer(&self, version: ClusterVersion) -> Option<ProducerId> {
        match self.push()?.counting {
            Counting::Recorded { .. } => Some(ProducerId::RECORDED),
            Counting::EveryRow | Counting::Numbered(_) if version.lacks(ClusterFeature::ProducerRows) => None,
            Counting::EveryRow | Counting::Numbered(_) => self.request.producer(),
        }
    }
}

impl<'a> Counting<'a> {
    const fn numbered(copies: &'a [u32]) -> Self {
        if copies.is_empty() { Self::EveryRow } else { Self::Numbered(copies) }
    }
}

impl<'a> PushFields<'a> {
    fn push(&self) -> Push<'a> {
        let supplied = if self.partial {
            Supplied::Partial { kept: self.omitted }
        } else {
            Supplied::Complete { unsent: self.omitted }
        };
        let counting = if self.marks.is_recorded {
            Counting::Recorded { copies: self.copies }
        } else {
            Counting::numbered(self.copies)
        };
        Push {
            faults: self.faults,
            supplied,
            counting,
            timed: &self.marks.timed,
            entity_keys: &self.marks.entity_keys,
            upload: self.marks.upload,
            rules: self.marks.rules.as_deref(),
        }
    }

    /// The write of this many rows from a source or a replay.
    fn traced(
        &self,
        request: &'a RequestId,
        provenance: &'a Provenance,
        rows: usize,
    ) -> Result<Write<'a>, Rejection> {
        let push = self.push();
        let described = match provenance {
            Provenance::Source(read) => read.positions.len(),
            Provenance::Replay(letters) => letters.len(),
        };
        ensure(described == rows, "provenance", || {
            format!("{described} entries for {rows} rows")
        })?;
        let origin = match provenance {
            Provenance::Source(read) if read.unit.is_partition() => Origin::Partition(push, read),
            Provenance::Source(read) => Origin::File(push, read),
            Provenance::Replay(letters) => Origin::Replay(push, letters),
        };
        Ok(self.write(request, origin))
    }

    const fn write(&self, request: &'a RequestId, origin: Origin<'a>) -> Write<'a> {
        Write {
            request,
            view: self.view,
            schema_version: self.schema_version,
            rows: self.rows,
            deleted: self.deleted,
            origin,
        }
    }
}
