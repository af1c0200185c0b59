//! The write to one view: its commands, and their proposal to the groups.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use covey_files::{BadCell, ColumnSelection};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Account;
use covey_runtime::rows::TableRows;
use covey_state::access::{Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::event_rules::Writer;
use covey_state::{ClusterFeature, Value};
use futures::stream::{self, StreamExt};

use super::commands::{RowMetadata, ViewRows, split_into_parts};
use super::routing::{self, Part};
use super::trace::Trace;
use super::warnings::{AffectedRows, PendingWarnings, SUPPRESSED, Warnings};
use super::{Copies, PushId, PushSummary, ViewCounts, fanout, fragments, partial, rules, suppression};
use crate::completeness;
use crate::schema::Destination;
use crate::stream::derive_written;

/// The number of in-flight commands per request and view. A small write may have one for each group.
const PARTS_IN_FLIGHT: usize = 16;
/// The largest size of a small write's values.
const SMALL_BYTES_MAX: u64 = 4 << 20;

/// Rows of one view that are ready to be proposed.
pub(super) struct ViewWrite {
    pub(super) view: Arc<InstalledView>,
    pub(super) parts: Vec<Part>,
    pub(super) metadata: RowMetadata,
    /// For a view of a stream with an event key, whether each row lacks its join key. `None` for other views, and for one that a
    /// partial push does not concern. Used for [`fanout::warn_about_missed_corrections`].
    pub(super) lacks_key: Option<Vec<bool>>,
    /// Whether the cluster has a suppression list.
    pub(super) may_be_suppressed: bool,
    /// The warnings that are reported unless their rows are rejected.
    warnings: PendingWarnings,
    /// The notes of the conversion. They are reported even if all rows are rejected, because they may concern earlier batches.
    notes: Warnings,
    /// Why values of a row could not be converted, by row number.
    reasons: BTreeMap<usize, String>,
    /// For a view of a stream, the number of rows without its join key.
    skipped: Option<u64>,
    /// For a stored stream, the IDs of the events.
    events: Option<Vec<EntityKey>>,
    /// The size of the values that the view is charged for.
    usage_bytes: u64,
}

impl ViewWrite {
    /// Checks the columns, and cuts the rows into parts.
    pub(super) fn new(
        ctx: &Context,
        view: Arc<InstalledView>,
        input: ViewRows<'_>,
        trace: Option<Trace<'_>>,
    ) -> Result<Self, Failure> {
        if input.partial {
            let omitted = partial::omitted(&view, input.rows);
            let mut write = Self::split(ctx, Arc::new(view.with_optional(&omitted)), input, trace)?;
            write.metadata.omitted = omitted;
            write.metadata.partial = true;
            rules::warn_about_masked(&mut write.warnings, input.rows, input.masked);
            return Ok(write);
        }
        let mut write = Self::split(ctx, view, input, trace)?;
        if write.metadata.rules.is_some() && input.writer == Writer::Source {
            write.metadata.omitted = partial::omitted(&write.view, input.rows);
        } else if let Some(message) = partial::omission_warning(&write.view, input.rows) {
            let is_skipped = |row: usize| input.skipped.is_some_and(|skipped| skipped[row]);
            let has_values = |row: &usize| !is_skipped(*row) && !write.metadata.deleted.contains(row);
            write
                .warnings
                .add(message, (0..input.rows.len()).filter(has_values));
        }
        Ok(write)
    }

    fn split(
        ctx: &Context,
        view: Arc<InstalledView>,
        input: ViewRows<'_>,
        trace: Option<Trace<'_>>,
    ) -> Result<Self, Failure> {
        if !input.copies.is_empty() && input.copies.len() != input.rows.len() {
            let reason = format!("{} numbers for {} rows", input.copies.len(), input.rows.len());
            return Err(Failure::invalid("copies", reason));
        }
        let catalog = ctx.control.current();
        let version = catalog.version();
        view.check_writable()?;
        let (parts, mut metadata) = split_into_parts((version, ctx.clock.now()), &view, input, trace)?;
        if view.definition.stores_stream() {
            metadata.entity_keys = view.entity_keys(catalog.entities.values(), catalog.views.values());
        }
        metadata.rules = rules::of(&catalog, &view, &input)?.map(Box::new);
        let events = view
            .definition
            .stores_stream()
            .then(|| event_ids(&view, input.rows, &parts));
        let lacks_key = if view.definition.event_key.is_empty() {
            None
        } else {
            input.skipped.map(<[bool]>::to_vec)
        };
        let usage_bytes = match input.skipped {
            Some(_) => own_bytes(&view, input.rows),
            None => Account::value_bytes(input.rows.columns().iter().flatten()),
        };
        Ok(Self {
            usage_bytes,
            events,
            reasons: BTreeMap::new(),
            warnings: PendingWarnings::padded_keys(&view.join_keys, input.rows),
            notes: Warnings::new(),
            skipped: input
                .skipped
                .map(|rows| rows.iter().filter(|it| **it).count() as u64),
            lacks_key,
            view,
            parts,
            metadata,
            may_be_suppressed: catalog.has_suppressions,
        })
    }

    /// The writes for all views of a stream, which take their columns from one table.
    pub(super) fn for_stream(
        ctx: &Context,
        stream: Destination,
        input: ViewRows<'_>,
        copies: &Copies,
    ) -> Result<Vec<Self>, Failure> {
        let rows = input.rows;
        let views = stream.members;
        // If the table has the join keys of no view, none skips it, and the first one reports the missing column.
        let has_keys = views.iter().any(|view| fanout::has_keys(view, rows));
        let skipped = fanout::skipped_rows(&views, rows.len(), |name| rows.column(name));
        let mut writes = Vec::with_capacity(views.len());
        for (view, skipped) in views.into_iter().zip(skipped) {
            let is_concerned = !input.partial || partial::concerns(&view, rows);
            if has_keys && !fanout::has_keys(&view, rows) || !is_concerned {
                writes.push(Self::skipping(ctx, view, rows, is_concerned));
                continue;
            }
            let input = ViewRows {
                copies: fanout::copies(copies, &stream.schema.definition.name, &view)?,
                skipped: Some(&skipped),
                ..input
            };
            writes.push(Self::new(ctx, view, input, None)?);
        }
        Ok(writes)
    }

    /// A write that skips all rows: they lack the view's join key, or they are partial and the view is not `is_concerned` by them.
    fn skipping(ctx: &Context, view: Arc<InstalledView>, table: &TableRows, is_concerned: bool) -> Self {
        let rows = table.len();
        Self {
            usage_bytes: own_bytes(&view, table),
            view,
            parts: Vec::new(),
            metadata: RowMetadata::new(ctx.control.current().version()),
            lacks_key: is_concerned.then(|| vec![true; rows]),
            may_be_suppressed: false,
            reasons: BTreeMap::new(),
            warnings: PendingWarnings::default(),
            notes: Warnings::new(),
            skipped: Some(rows as u64),
            events: None,
        }
    }

    /// Reports each note of the conversion as a warning about all `rows`.
    pub(super) fn add_notes(&mut self, notes: &[String], rows: usize) {
        for note in notes {
            let count = rows as u64;
            self.notes.insert(note.clone(), AffectedRows { count, first: 0 });
        }
    }

    /// Sets the reasons of the rows with a bad cell in a column of the view.
    pub(super) fn add_reasons(&mut self, bad_cells: &[BadCell]) {
        if !bad_cells.is_empty() {
            let own = ColumnSelection::for_view(
                &self.view.join_keys,
                self.view.definition.pushed_columns(),
                Vec::new(),
            );
            self.reasons =
                super::columns::row_errors(bad_cells.iter().filter(|it| own.types.contains_key(&it.column)));
        }
    }

    /// Charges the view for the request and its values.
    pub(super) fn record_usage(&self, ctx: &Context) {
        let accounts = &ctx.metrics.usage.pushes;
        let account = accounts.open(&self.view.definition.name, self.view.id.get().into());
        account.record_request();
        account.record_bytes(self.usage_bytes);
    }

    /// Waits until a stored stream is complete in the groups of these rows. After a recovery, a group may have an outdated version of an
    /// event until it is rebuilt from the views. A partial row would keep that version's values, and a deletion or a replay would be
    /// compared with it.
    pub(super) async fn wait_for_recovery(&self, ctx: &Context, caller: &Caller) -> Result<(), Failure> {
        let name = self.view.definition.name.as_str();
        if !ctx.control.is_caught_up() {
            // A node that has just started may not know of a recovery.
            ctx.groups.sync_catalog(caller).await?;
        }
        let catalog = ctx.control.current();
        let Some(incomplete) = catalog.incomplete_views().get(name) else {
            return Ok(());
        };
        let mut groups = self
            .parts
            .iter()
            .flat_map(|part| catalog.slots.family(part.group));
        if groups.any(|group| incomplete.contains_key(&group)) {
            completeness::wait(ctx, caller, &[name]).await?;
        }
        Ok(())
    }

    /// The result if nothing is written, because the request's sequence number was used before. Its rows count as present.
    pub(super) fn ignored(&self) -> PushSummary {
        let mut summary = empty_summary(&self.metadata);
        summary.present = self.parts.iter().map(|part| part.origins.len() as u64).sum();
        if let Some(skipped) = self.skipped {
            let counts = ViewCounts {
                present: summary.present,
                skipped,
                ..ViewCounts::default()
            };
            summary.views.insert(self.view.definition.name.clone(), counts);
        }
        summary
    }

    /// Proposes the commands, and derives the views of a stored stream. Returns what was written, and the first failure.
    pub(super) async fn commit(
        mut self,
        ctx: &Context,
        caller: &Caller,
        id: &PushId,
    ) -> (PushSummary, Option<Failure>) {
        self.metadata.allow_deferral(id);
        let suppressed = if self.may_be_suppressed {
            Box::pin(suppression::filter(
                ctx,
                caller,
                &self.view,
                &self.metadata.entity_keys,
                &mut self.parts,
            ))
            .await
        } else {
            None
        };
        let mut events = self
            .events
            .take()
            .map(|ids| (ids, ctx.outbox.begin(self.view.id)));
        let view = &*self.view;
        let metadata = &self.metadata;
        let name = &view.definition.name;
        let caller = &caller.for_object(Object::named(ObjectKind::View, name.clone()));
        let groups: BTreeSet<_> = self.parts.iter().map(|part| part.group).collect();
        let is_small = self.usage_bytes <= SMALL_BYTES_MAX;
        let in_flight = if is_small { groups.len().max(PARTS_IN_FLIGHT) } else { PARTS_IN_FLIGHT };
        let mut results = pin!(
            stream::iter(routing::sequences(self.parts))
                .map(|parts| propose_in_order(ctx, caller, (view, metadata), id, parts))
                .buffer_unordered(in_flight)
        );
        let mut summary = empty_summary(metadata);
        summary
            .warnings
            .extend(suppressed.map(|rows| (SUPPRESSED.to_owned(), rows)));
        let mut first_error = None;
        while let Some((written, failure)) = results.next().await {
            if let Some((_, entries)) = &mut events {
                entries.add(&written.entries);
            }
            summary.add(written, 0);
            first_error = first_error.or(failure);
        }
        summary.entries.clear();
        if let Some((ids, entries)) = events
            && first_error.is_none()
        {
            match Box::pin(derive_written(ctx, caller, entries, &ids)).await {
                Ok(positions) => summary.add(
                    PushSummary {
                        positions,
                        ..PushSummary::default()
                    },
                    0,
                ),
                Err(failure) => first_error = Some(failure),
            }
        }
        summary.rejected.sort_unstable();
        for (row, reason) in &mut summary.rejected {
            if let Some(specific) = self.reasons.remove(&(*row as usize)) {
                *reason = specific;
            }
        }
        summary.warnings.extend(self.warnings.except(&summary.rejected));
        summary.warnings.extend(self.notes);
        if let Some(skipped) = self.skipped {
            for (_, reason) in &mut summary.rejected {
                *reason = format!("view `{name}`: {reason}");
            }
            let counts = ViewCounts {
                accepted: summary.accepted,
                present: summary.present,
                rejected: summary.rejected.len() as u64,
                skipped,
            };
            summary.views.insert(name.clone(), counts);
        }
        (summary, first_error)
    }
}

/// The size of the columns that a view takes from the events of its stream.
fn own_bytes(view: &InstalledView, table: &TableRows) -> u64 {
    let own = view.definition.event_field_names(&view.join_keys);
    let columns = table.names().iter().zip(table.columns());
    let columns = columns.filter(|(name, _)| own.contains(&name.as_str()));
    Account::value_bytes(columns.flat_map(|(_, values)| values))
}

/// The IDs of the events that the parts write to a stored stream. An event's ID is its join key there.
fn event_ids(stream: &InstalledView, table: &TableRows, parts: &[Part]) -> Vec<EntityKey> {
    let data_types = || stream.join_keys.iter().map(|key| key.data_type);
    let columns: Vec<&[Value]> = stream
        .join_keys
        .iter()
        .filter_map(|key| table.column(&key.name))
        .collect();
    let mut ids = Vec::with_capacity(table.len());
    for part in parts {
        for row in &part.rows {
            ids.extend(routing::entity_key(row.key.iter(), data_types()));
        }
        if part.packed.is_none() {
            continue;
        }
        // A packed part has no rows to read the keys from, but its values are those of the table.
        for row in &part.origins {
            ids.extend(routing::entity_key(
                columns.iter().map(|column| &column[*row]),
                data_types(),
            ));
        }
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Writes parts one at a time, up to the first failure.
async fn propose_in_order(
    ctx: &Context,
    caller: &Caller,
    target: (&InstalledView, &RowMetadata),
    id: &PushId,
    parts: Vec<Part>,
) -> (PushSummary, Option<Failure>) {
    let mut summary = PushSummary::default();
    for part in parts {
        let numbered = (id.part(target.0, part.number), part);
        if let Err(failure) = fragments::write(ctx, caller, target, numbered, &mut summary).await {
            return (summary, Some(failure));
        }
    }
    (summary, None)
}

/// The result of a write before any group has responded.
fn empty_summary(metadata: &RowMetadata) -> PushSummary {
    PushSummary {
        compared: !metadata.copies.is_empty(),
        supports_bulk: metadata.version.supports(ClusterFeature::ColumnarHistory),
        supports_partial: metadata.version.supports(ClusterFeature::PartialUpdates),
        supports_created_times: metadata.version.supports(ClusterFeature::EventIdentity),
        ..PushSummary::default()
    }
}
