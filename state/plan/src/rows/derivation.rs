//! Handles the commands that derive views from a stored stream; see [`covey_state::rows::derivation`].

pub(crate) mod erasure;
mod expiry;
mod joined;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::catalog::load::RetiredState;
use covey_state::entity::EntityKey;
use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::RequestId;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{ROWS_MAX, check_limit, conflict, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::row::Row;
use covey_state::rows::derivation::{DerivedRows, EventRow, LogTime, OutboxEntry, StreamCommand};
use covey_state::topology::split::ShardState;

use super::events::{backdate, derived, rebuild, ties};
use super::write::{Derivation, Rows, Write};
use super::{Schemas, ValidRow, check, last_copies, letters, load, packed, put_rows};
use crate::catalog::newest_schema;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology::split;

pub(crate) fn decide(draft: &mut Draft<'_>, request: &RequestId, command: &StreamCommand) -> PlanResult {
    match command {
        StreamCommand::Derive(rows) => return super::store(draft, &Write::derived(request, rows)),
        StreamCommand::DeriveAll(parts) => derive_all(draft, request, parts)?,
        StreamCommand::Acknowledge {
            stream,
            entries,
            catalog,
            covers_dropped,
        } => {
            check_limit(entries.len(), ROWS_MAX, "outbox entries of one acknowledgment")?;
            // The entries of a node that missed a new view remain.
            let is_current = *catalog >= floor(draft, *stream)?;
            if is_current {
                for index in entries {
                    let key = Key::Outbox(*stream, *index);
                    if draft
                        .get::<OutboxEntry>(&key)?
                        .is_some_and(|it| *covers_dropped || it.dropped.is_empty())
                    {
                        draft.delete(key);
                    }
                }
            }
        }
        StreamCommand::Claim(stream, entries) => claim(draft, *stream, entries)?,
        StreamCommand::RaiseFloor(view, catalog) => {
            if *catalog > floor(draft, *view)? && is_open(draft, *view)? {
                draft.put(Key::CatalogFloor(*view), *catalog);
            }
        }
        StreamCommand::Advance(view, scanned, cursor) => {
            if is_open(draft, *scanned)? {
                draft.put(Key::Derivation(*view, *scanned), cursor.clone());
            }
        }
        StreamCommand::Expire(stream, _)
        | StreamCommand::Return(stream, _)
        | StreamCommand::Settle { stream, .. }
            if RetiredState::is_dropped(draft.view(), *stream)? => {}
        StreamCommand::Expire(stream, events) => expiry::expire(draft, *stream, events)?,
        StreamCommand::Barrier => {}
        StreamCommand::KeepJoined(stream, events) => return joined::keep(draft, *stream, events),
        StreamCommand::Backdate(command) => return backdate::backdate(draft, command),
        StreamCommand::RepairOrder(view, events) => return ties::repair(draft, *view, events),
        StreamCommand::Return(stream, copies) => last_copies::store(draft, *stream, copies)?,
        StreamCommand::Settle {
            stream,
            history,
            events,
        } => rebuild::settle(draft, *stream, *history, events)?,
    }
    Ok(CommandOutput::Done)
}

/// A draft does not see its own changes, so each part must be for another view.
fn derive_all(draft: &mut Draft<'_>, request: &RequestId, parts: &[DerivedRows]) -> Result<(), PlanError> {
    let rows = parts.iter().map(|it| it.states.len()).sum();
    check_limit(rows, ROWS_MAX, "rows of one command")?;
    let mut views = BTreeSet::new();
    for part in parts {
        ensure(views.insert(part.view), "view", || {
            format!("{} has two parts in one derivation", part.view)
        })?;
        super::store(draft, &Write::derived(request, part))?;
    }
    Ok(())
}

/// Lists events of a stored stream in its outbox.
pub(super) fn enqueue(draft: &mut Draft<'_>, stream: ViewId, events: Vec<EntityKey>, dropped: Vec<EventRow>) {
    if !events.is_empty() {
        let at = draft.now;
        let mut dropped_times = Vec::new();
        if draft.version.supports(ClusterFeature::ComputedFeatures) {
            dropped_times.extend(dropped.iter().map(|it| it.event_time));
        }
        draft.put(
            Key::Outbox(stream, draft.position.index),
            OutboxEntry {
                at,
                events,
                dropped: dropped.into_iter().map(|it| (it.id, it.values)).collect(),
                claimed: None,
                dropped_times,
            },
        );
    }
}

fn claim(draft: &mut Draft<'_>, stream: ViewId, entries: &BTreeSet<u64>) -> Result<(), PlanError> {
    check_limit(entries.len(), ROWS_MAX, "outbox entries of one claim")?;
    for index in entries {
        let key = Key::Outbox(stream, *index);
        if let Some(mut entry) = draft.get::<OutboxEntry>(&key)? {
            entry.claimed = Some(draft.position.index);
            draft.put(key, entry);
        }
    }
    Ok(())
}

/// Deletes the outbox, the floor and the cursors of a deleted view.
pub(super) fn forget(draft: &mut Draft<'_>, id: ViewId) -> Result<(), Fault> {
    let mut keys = Vec::new();
    if draft.version.supports(ClusterFeature::StoredStreams) {
        draft.scan(&Key::Outbox(id, 0), &mut |key, _| match key {
            Key::Outbox(view, _) if view == id => {
                keys.push(key);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        })?;
        let cursors = draft
            .list(&Key::Derivation(ViewId::new(0), ViewId::new(0)))?
            .into_iter()
            .map(|(key, _)| key);
        keys.extend(
            cursors.filter(
                |key| matches!(key, Key::Derivation(view, scanned) if [*view, *scanned].contains(&id)),
            ),
        );
        keys.extend(
            draft
                .view()
                .get(&Key::CatalogFloor(id))?
                .map(|_| Key::CatalogFloor(id)),
        );
    }
    keys.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}

/// Gives events of a derived view the versions that they have in the stream.
///
/// The whole write is rejected if the node's catalog is outdated, because the node may have missed a column or an erasure.
pub(super) fn store(draft: &mut Draft<'_>, write: &Write<'_>, derivation: Derivation<'_>) -> PlanResult {
    let head = require_head(draft, write.view)?;
    let rows = match write.rows {
        Rows::Listed(rows) => Cow::Borrowed(rows),
        Rows::Packed(rows) => Cow::Owned(packed::unpack(rows)?.0),
    };
    ensure(
        head.is_derived() && derivation.states.len() == rows.len(),
        "rows",
        || "they are not those of a derived view".to_owned(),
    )?;
    split::check_owned(draft, &head, &rows)?;
    load::check_open(draft, &head)?;
    if head.schema_version != write.schema_version || derivation.catalog < floor(draft, head.id)? {
        let name = &head.definition.name;
        return Err(conflict("feature view", name, "the catalog that the node saw", "another").into());
    }

    let schemas = Schemas::new(&head, None);
    let (mut batch, rejected) = check::listed(draft, schemas, write, &rows, &BTreeSet::new());
    for ValidRow { row, .. } in &mut batch.rows {
        head.narrow(&mut row.values);
    }
    if letters::put(draft, &head, write, &rows, &rejected)?.has_new {
        letters::schedule_expiry(draft, head.id);
    }
    // A version that this view rejects counts as a deletion.
    let rejected = rejected.iter().map(|it| it.ordinal);
    let deleted = write.deleted.iter().copied().chain(rejected).collect();
    let target = derived::Target {
        deleted: &deleted,
        deletions: derivation.deletions,
        states: derivation.states,
    };
    let keys = batch.current_keys(head.id);
    let current = draft.get_many::<Row>(&keys)?;
    let changes = derived::resolve(draft, &head, &mut batch, &current, &target)?;
    put_rows(draft, &head, keys, current, batch, &changes)?;
    Ok(CommandOutput::Done)
}

fn floor(draft: &Draft<'_>, view: ViewId) -> Result<LogTime, Fault> {
    Ok(draft.get(&Key::CatalogFloor(view))?.unwrap_or_default())
}

fn is_open(draft: &Draft<'_>, view: ViewId) -> Result<bool, Fault> {
    Ok(RetiredState::of(draft.view(), view)?.is_none())
}

pub(super) fn require_head(draft: &Draft<'_>, view: ViewId) -> Result<InstalledView, PlanError> {
    let head = newest_schema(draft, view, draft.get(&Key::SchemaHead(view))?)?;
    head.ok_or_else(|| {
        Rejection::NotFound {
            kind: "view".to_owned(),
            name: view.to_string(),
        }
        .into()
    })
}

pub(super) fn check_owned<'a>(
    draft: &Draft<'_>,
    mut entities: impl Iterator<Item = &'a EntityKey>,
) -> Result<(), PlanError> {
    match ShardState::read(draft.view())? {
        Some(state) if entities.any(|it| !state.shard.owns(it)) => {
            Err(Rejection::Moved(draft.position.group).into())
        }
        Some(_) | None => Ok(()),
    }
}
