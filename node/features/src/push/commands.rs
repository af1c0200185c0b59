//! Turns a push into the commands for its groups. Pure.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::catalog::InstalledView;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::dead_letter::{Provenance, TracedPush};
use covey_state::rows::event_rules::{EventRules, Writer};
use covey_state::rows::marks::{Deferral, RowMarks, Upload};
use covey_state::slot::slot_of;
use covey_state::{ClusterFeature, ClusterVersion, Command, DataType, GroupId, Timestamp, Value};

use super::mapping::{self, InputColumns, MappedRows};
use super::routing::{self, Part};
use super::trace::Trace;
use super::{PushId, fanout, packing, partial};

/// Commands with fewer rows are not encoded by column, because that would save little.
const COLUMNAR_ROWS_MIN: usize = 64;

/// The rows for one view. [`prepare`](super::prepare()) reduces every origin to this.
#[derive(Clone, Copy)]
pub(super) struct ViewRows<'a> {
    /// The rows. For a view of a stream, they may have the columns of other views too.
    pub(super) rows: &'a TableRows,
    /// Each row's [copy number](super::Copies); empty if every row is stored.
    pub(super) copies: &'a [u32],
    /// Whether to group the rows by entity and write them in larger commands.
    pub(super) bulk: bool,
    /// Whether omitted columns keep their values.
    pub(super) partial: bool,
    /// The result of [`timed_rows`](super::timed_rows), or empty.
    pub(super) timed: &'a [bool],
    /// Whether a prediction records the rows.
    pub(super) is_recorded: bool,
    /// The upload that the rows belong to.
    pub(super) upload: Option<Upload>,
    /// For a view of a stream, whether it skips each row.
    pub(super) skipped: Option<&'a [bool]>,
    /// What the rows mean for stored events, if the view is a stream with rules.
    pub(super) writer: Writer,
    /// See [`ClientPush::masked`](super::ClientPush::masked).
    pub(super) masked: &'a BTreeSet<String>,
}

impl<'a> ViewRows<'a> {
    /// Rows that are all stored, with nulls in the omitted columns.
    pub(super) const fn new(rows: &'a TableRows) -> Self {
        static NONE: BTreeSet<String> = BTreeSet::new();
        Self {
            rows,
            copies: &[],
            bulk: false,
            partial: false,
            timed: &[],
            is_recorded: false,
            upload: None,
            skipped: None,
            writer: Writer::Push,
            masked: &NONE,
        }
    }
}

/// What the commands of one view carry besides their rows. Rows are identified by their number in the request here, and by their
/// position in the command once [`command`] has selected those of a part.
pub(super) struct RowMetadata {
    /// The rows that the gateway found invalid, with the reason. Their groups store them as dead letters.
    pub(super) faults: BTreeMap<usize, String>,
    /// The rows that delete their event.
    pub(super) deleted: BTreeSet<usize>,
    /// Each row's copy number; empty if every row is stored.
    pub(super) copies: Vec<u32>,
    /// The positions of the stored columns that the request does not have.
    pub(super) omitted: BTreeSet<usize>,
    /// Whether those columns keep their values.
    pub(super) partial: bool,
    /// See [`RowMarks::timed`]. Only set for a view with an event key.
    timed: Vec<bool>,
    /// See [`RowMarks::is_recorded`]. Only set for a view without an event key, which has no other way to recognize an event.
    is_recorded: bool,
    /// See [`RowMarks::upload`]. Only set for a view with an event key.
    upload: Option<Upload>,
    /// See [`RowMarks::entity_keys`].
    pub(super) entity_keys: Vec<Vec<String>>,
    /// See [`RowMarks::rules`].
    pub(super) rules: Option<Box<EventRules>>,
    /// The group that stores the rows without a valid join key.
    pub(super) keyless: Option<GroupId>,
    pub(super) version: ClusterVersion,
}

impl RowMetadata {
    /// The metadata of no rows.
    pub(super) const fn new(version: ClusterVersion) -> Self {
        Self {
            faults: BTreeMap::new(),
            deleted: BTreeSet::new(),
            copies: Vec::new(),
            omitted: BTreeSet::new(),
            partial: false,
            timed: Vec::new(),
            is_recorded: false,
            upload: None,
            entity_keys: Vec::new(),
            rules: None,
            keyless: None,
            version,
        }
    }

    /// Lets the groups defer the deletions of an upload, in case it repeats an earlier one. An upload that restores events is never a
    /// repeat, so its deletions apply at once.
    pub(super) fn allow_deferral(&mut self, id: &PushId) {
        if let Some(upload) = &mut self.upload
            && !upload.is_restore
            && !self.deleted.is_empty()
        {
            upload.deferral.get_or_insert_with(|| Deferral::Allow(id.token()));
        }
    }
}

/// Splits the rows into commands. In a cluster at version 1, rows cannot be marked as invalid before they reach their group, so
/// an invalid row fails the whole request, and rows are not compared with existing ones.
pub(super) fn split_into_parts(
    (version, now): (ClusterVersion, Timestamp),
    view: &InstalledView,
    push: ViewRows<'_>,
    trace: Option<Trace<'_>>,
) -> Result<(Vec<Part>, RowMetadata), Failure> {
    if push.skipped.is_none() {
        mapping::reject_unknown_columns(view, push.rows)?;
        return split(version, now, view, push, trace);
    }
    let (mut parts, metadata) = split(version, now, view, push, trace)?;
    // A view of a stream may have skipped all rows of a part. Such a part is sent only if it carries notes about keyless rows.
    parts.retain(|part| {
        !part.origins.is_empty()
            || matches!(&part.provenance, Some(Provenance::Source(source)) if !source.keyless.is_empty())
    });
    for part in &mut parts {
        part.number = fanout::part_number(view.id, part.number)?;
    }
    Ok((parts, metadata))
}

/// Cuts the rows into parts that are numbered from 0.
fn split(
    version: ClusterVersion,
    now: Timestamp,
    view: &InstalledView,
    push: ViewRows<'_>,
    trace: Option<Trace<'_>>,
) -> Result<(Vec<Part>, RowMetadata), Failure> {
    let table = push.rows;
    let mut sizes = routing::row_sizes(push.rows);
    let skipped = push.skipped.filter(|skipped| skipped.contains(&true));
    let key_types: Vec<DataType> = view.join_keys.iter().map(|key| key.data_type).collect();
    let keyless = view.span.root_of_slot(slot_of(view.definition.name.as_bytes()));
    let is_v1 = version.lacks(ClusterFeature::Events);
    let mut metadata = RowMetadata {
        copies: if is_v1 { Vec::new() } else { push.copies.to_vec() },
        omitted: omitted_columns(version, view, table),
        keyless: Some(keyless),
        ..RowMetadata::new(version)
    };
    if version.supports(ClusterFeature::EventIdentity) {
        if view.definition.event_key.is_empty() {
            metadata.is_recorded = push.is_recorded;
        } else {
            metadata.timed = push.timed.to_vec();
            metadata.upload = push.upload;
        }
    }
    // The fast path of a large bulk push: encode the commands from the columns, without building rows.
    if push.bulk
        && trace.is_none()
        && skipped.is_none()
        && version.supports(ClusterFeature::ColumnarHistory)
        && table.len() > routing::COMMAND_ROWS_MAX
    {
        let input = InputColumns::of(view, table)?;
        let keys: Vec<&[Value]> = input.keys.iter().map(|(_, column)| *column).collect();
        if input.is_plain() {
            let parts = routing::parts_by_entity(&keys, &sizes, (&key_types, view.span), keyless);
            if let Some(parts) = packing::pack(&input, push.copies, parts) {
                return Ok((parts, metadata));
            }
        }
    }
    let mut mapped = mapping::incoming_rows(view, table)?;
    let inspect = |trace: &Trace<'_>| trace.inspect(view, now, &mut mapped, &mut sizes);
    let mut raw = trace.as_ref().map(inspect).unwrap_or_default();
    let MappedRows {
        rows,
        faults,
        deleted,
    } = mapped;
    if is_v1 && let Some((row, fault)) = faults.first_key_value() {
        return Err(Failure::invalid("rows", format!("row {row}: {fault}")));
    }
    let group_of = |row: &IncomingRow| routing::group_of_row(row, &key_types, view.span);
    let has_events = trace.is_some() && !view.definition.event_key.is_empty();
    let lacks_key = |row: &usize| has_events && group_of(&rows[*row]).is_none();
    raw.retain(|row, _| skipped.is_none_or(|skipped| !skipped[*row]));
    let keyless_rows: Vec<usize> = raw.keys().copied().filter(lacks_key).collect();
    // A note about a keyless row says which rows came before it, so rows with such notes cannot be sorted by entity.
    // A partition's batch must be cut alike in every attempt, although the skipped rows depend on the stream's other views.
    let is_partition = matches!(&trace, Some(Trace::Source(source)) if source.unit.is_partition());
    let may_have_notes = match skipped {
        Some(_) if is_partition => (0..rows.len()).any(|row| lacks_key(&row)),
        Some(_) | None => !keyless_rows.is_empty(),
    };
    let mut parts = if push.bulk && !may_have_notes {
        routing::split_by_entity(rows, &sizes, (key_types.as_slice(), view.span), keyless)
    } else {
        routing::split(rows, &sizes, group_of, keyless)
    };
    // Which rows are skipped depends on the stream's other views. They are removed after the parts are numbered, so that a retry has the
    // same numbers even if a view has joined or left the stream.
    if let Some(skipped) = skipped {
        parts.iter_mut().for_each(|part| part.remove(skipped));
    }
    if let Some(trace) = trace {
        // The group `keyless` stores those rows and needs no notes, but the groups that were split from it do. So its parts get notes
        // too, and `fragments::select` removes them for that group itself.
        trace.attach(
            view.id,
            &mut parts,
            raw,
            &keyless_rows,
            view.span.roots().collect(),
        );
    }
    metadata.faults = faults;
    metadata.deleted = deleted;
    Ok((parts, metadata))
}

/// The stored columns that the request does not have. They matter only once a view's schema has changed: a group then compares
/// rows with those that were stored before a column was added.
fn omitted_columns(version: ClusterVersion, view: &InstalledView, table: &TableRows) -> BTreeSet<usize> {
    if version.supports(ClusterFeature::Revisions) && view.schema_version > 1 {
        partial::omitted(view, table)
    } else {
        BTreeSet::new()
    }
}

/// Builds the command for a part, and moves the part's rows and provenance into it.
pub(super) fn command(view: &InstalledView, metadata: &RowMetadata, part: &mut Part) -> Command {
    let fault = |(ordinal, origin)| Some((ordinal, metadata.faults.get(origin)?.clone()));
    let is_deleted = |(ordinal, origin)| metadata.deleted.contains(origin).then_some(ordinal);
    let copy = |origin: &usize| metadata.copies.get(*origin).copied();
    let faults = (0..).zip(&part.origins).filter_map(fault).collect();
    let deleted = (0..).zip(&part.origins).filter_map(is_deleted).collect();
    let copies: Vec<u32> = part.origins.iter().filter_map(copy).collect();
    let is_timed = |(ordinal, origin): (u32, &usize)| metadata.timed.get(*origin)?.then_some(ordinal);
    let marks = RowMarks {
        timed: (0..).zip(&part.origins).filter_map(is_timed).collect(),
        is_recorded: metadata.is_recorded,
        entity_keys: metadata.entity_keys.clone(),
        upload: metadata.upload,
        rules: metadata.rules.clone(),
    };
    let rows = std::mem::take(&mut part.rows);
    let omitted = metadata.omitted.clone();
    let schema_version = view.schema_version;
    let view = view.id;
    let version = metadata.version;
    let is_columnar = match &part.provenance {
        None => version.supports(ClusterFeature::ColumnarHistory) && rows.len() >= COLUMNAR_ROWS_MIN,
        // Even a few rows, because only this form can be merged with other partitions.
        Some(Provenance::Source(_)) => version.supports(ClusterFeature::ColumnarSources),
        Some(Provenance::Replay(_)) => false,
    };
    let mut packed = part.packed.take();
    if packed.is_none() && is_columnar {
        packed = PackedRows::new(&rows, &copies);
    }
    if let Some(rows) = packed {
        return Command::PushColumns(Box::new(ColumnarPush {
            view,
            schema_version,
            rows,
            faults,
            deleted,
            omitted,
            partial: metadata.partial,
            marks,
            provenance: part.provenance.take(),
        }));
    }
    match part.provenance.take() {
        None => Command::PushRows {
            view,
            schema_version,
            rows,
            faults,
            copies,
            deleted,
            omitted,
            partial: metadata.partial,
            marks,
        },
        Some(provenance) => Command::PushTraced(Box::new(TracedPush {
            view,
            schema_version,
            rows,
            faults,
            copies,
            deleted,
            omitted,
            partial: metadata.partial,
            marks,
            provenance,
        })),
    }
}
