//! Handles bulk load commands; see [`covey_state::catalog::load`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::catalog::load::{CLEAR_BATCH_MAX, LoadCommand, Loads, NO_ROWS, RETIRED_MAX, RetiredState};
use covey_state::catalog::{InstalledView, Phase};
use covey_state::entity::EntityKey;
use covey_state::id::{GroupId, Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::change::Change;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_limit, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::history::{self, HistoryEntry};

use crate::catalog::newest_schema;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::rows::sealing::estimated_bytes;
use crate::rows::stored_rows;

/// Ranges of up to this many keys use point deletes, because range tombstones slow reads until they are compacted.
const POINT_DELETES_MAX: usize = 32;

/// The number of history entries per entity that count in the estimate of a deletion.
const MEASURED_ENTRIES_MAX: usize = 1_000;
/// The typical size of a row's times and log position in a block.
const ROW_VERSION_BYTES: usize = 8;

/// Handles a load command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &LoadCommand) -> PlanResult {
    match command {
        LoadCommand::Begin(name) => begin(draft, name),
        LoadCommand::Switch(name, load, whole_from) => switch(draft, name, *load, whole_from),
        LoadCommand::Abandon(name, load) => {
            let now = draft.now;
            update_loads(draft, name, |loads| {
                if loads.open.is_some_and(|(open, _)| open == *load) {
                    loads.abandon(now);
                }
            })
        }
        LoadCommand::Forget(name, id) => {
            update_loads(draft, name, |loads| loads.retired.retain(|other, _| other != id))
        }
        LoadCommand::Close(id) => {
            if RetiredState::of(draft.view(), *id)?.is_none() {
                draft.put(Key::Retired(*id), RetiredState::Closed);
            }
            Ok(CommandOutput::Done)
        }
        LoadCommand::Clear(id, entities) => clear(draft, *id, entities),
        LoadCommand::Drop(id) => drop_rows(draft, *id),
    }
}

/// Rejects rows for a closed view id.
pub(crate) fn check_open(draft: &Draft<'_>, schema: &InstalledView) -> Result<(), PlanError> {
    if RetiredState::of(draft.view(), schema.id)?.is_none() {
        return Ok(());
    }
    let state = "closed to these rows, because a load has ended meanwhile";
    let hint = "push them again, under another request id or sequence number";
    Err(wrong_state("feature view", &schema.definition.name, state, hint).into())
}

/// Records that the group has rows under the ids that a decision writes to.
pub(crate) fn note_rows(draft: &mut Draft<'_>) -> Result<(), Fault> {
    if draft.version.lacks(ClusterFeature::DroppedRows) {
        return Ok(());
    }
    let mut ids = Vec::new();
    for change in draft.changes() {
        if let Change::Put(key, _) = change
            && let Some(id) = key.view_of_rows()
            && !ids.contains(&id)
        {
            ids.push(id);
        }
    }
    for id in ids {
        if !may_have_rows(draft, id)? {
            draft.put(Key::Columnar(id), Record::Marker);
        }
    }
    Ok(())
}

fn may_have_rows(draft: &Draft<'_>, id: ViewId) -> Result<bool, Fault> {
    Ok(draft.view().get(&Key::Columnar(id))? != Some(NO_ROWS))
}

fn require_view(draft: &Draft<'_>, name: &str) -> Result<InstalledView, PlanError> {
    draft.require(&Key::View(name.to_owned()), "feature view", name)
}

fn update_loads(draft: &mut Draft<'_>, name: &str, change: impl FnOnce(&mut Loads)) -> PlanResult {
    let mut view = require_view(draft, name)?;
    change(&mut view.loads);
    draft.put(Key::View(name.to_owned()), view);
    Ok(CommandOutput::Done)
}

fn begin(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let mut cluster = draft.cluster()?;
    let mut view = require_view(draft, name)?;
    if view.phase != Phase::Active {
        return Err(wrong_state("feature view", name, "being installed", "try again in a moment").into());
    }
    if view.is_derived() || view.definition.stores_stream() {
        let hint = "push corrections and deletions to the stream instead";
        return Err(wrong_state(
            "feature view",
            name,
            "a part of a stored stream, so its rows cannot be replaced",
            hint,
        )
        .into());
    }
    view.loads.abandon(draft.now);
    let waiting = "earlier loads of a view whose rows are being cleared away";
    check_limit(view.loads.retired.len() + 1, RETIRED_MAX, waiting)?;
    let id = ViewId::new(cluster.next_view);
    cluster.next_view += 1;
    view.loads.open = Some((id, draft.now));
    let output = CommandOutput::View(id, view.schema_version + 1);
    draft.put(Key::Cluster, cluster);
    draft.put(Key::View(name.to_owned()), view);
    Ok(output)
}

fn switch(
    draft: &mut Draft<'_>,
    name: &str,
    load: ViewId,
    whole_from: &BTreeMap<GroupId, u64>,
) -> PlanResult {
    let previous = require_view(draft, name)?;
    if previous.id == load {
        return Ok(CommandOutput::View(load, previous.loads.since_version));
    }
    let mut view = previous.staging_view(load)?;
    let mut retired = previous.loads.retired;
    retired.insert(previous.id, draft.now);
    view.changed_at = draft.now;
    view.loads = Loads {
        open: None,
        retired,
        since_version: view.schema_version,
        whole_from: whole_from.clone(),
    };
    let output = CommandOutput::View(load, view.schema_version);
    draft.put(Key::View(name.to_owned()), view);
    Ok(output)
}

/// Estimates the size of the entities' rows. Expired ones do not count, because replicas delete them at different times.
fn estimate_bytes(draft: &Draft<'_>, id: ViewId, entities: &[EntityKey]) -> Result<u64, PlanError> {
    let head = newest_schema(draft, id, draft.get(&Key::SchemaHead(id))?)?;
    let oldest = head.map_or(Timestamp::MIN, |head| head.stored_since(draft.now));
    let keys: Vec<Key> = entities.iter().map(|it| Key::Latest(it.clone(), id)).collect();
    let mut bytes: usize = draft
        .get_many::<Row>(&keys)?
        .iter()
        .flatten()
        .map(estimated_bytes)
        .sum();
    for entity in entities {
        let newest = RowVersion::newest_at(Timestamp::MAX);
        let mut entries = 0;
        history::entries(draft.view(), (entity, id), newest, &mut |_, entry| {
            if entry.newest_time() < oldest || entries == MEASURED_ENTRIES_MAX {
                return Ok(ControlFlow::Break(()));
            }
            entries += 1;
            bytes += match entry {
                HistoryEntry::Row(row) => estimated_bytes(row),
                HistoryEntry::Block(block) => block.value_bytes() + ROW_VERSION_BYTES * block.row_count(),
            };
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(bytes as u64)
}

/// Takes the same time for any number of rows. A group without any keeps its files and its incremental backups.
fn drop_rows(draft: &mut Draft<'_>, id: ViewId) -> PlanResult {
    if RetiredState::is_dropped(draft.view(), id)? {
        return Ok(CommandOutput::Done);
    }
    if may_have_rows(draft, id)? {
        // Only each replica can estimate their size.
        draft.mark_deletion(1);
    }
    draft.put(Key::Retired(id), RetiredState::Dropped);
    delete_records(draft, id)?;
    // Deleting dead letters makes the next erasure purge the group.
    let mut has_letters = false;
    draft.scan(&Key::DeadLetter(id, 0, 0), &mut |key, _| {
        has_letters = matches!(key, Key::DeadLetter(owner, ..) if owner == id);
        ControlFlow::Break(())
    })?;
    if has_letters {
        delete_letters(draft, id);
    }
    Ok(CommandOutput::Done)
}

fn delete_letters(draft: &mut Draft<'_>, id: ViewId) {
    draft.delete_range(Key::DeadLetter(id, 0, 0), Key::DeadLetter(id, u64::MAX, 0));
}

/// Deletes the markers, cursors and counts of an id.
fn delete_records(draft: &mut Draft<'_>, id: ViewId) -> Result<(), PlanError> {
    for key in [
        Key::Backfill(id),
        Key::Omissions(id),
        Key::LetterCounts(id),
        Key::Columnar(id),
    ] {
        if draft.view().get(&key)?.is_some() {
            draft.delete(key);
        }
    }
    crate::rows::derivation::forget(draft, id)?;
    stored_rows::delete_view_counts(draft, id, Timestamp::MAX)?;
    Ok(())
}

fn clear(draft: &mut Draft<'_>, id: ViewId, entities: &[EntityKey]) -> PlanResult {
    check_limit(
        entities.len(),
        CLEAR_BATCH_MAX,
        "entities that are cleared away at once",
    )?;
    match RetiredState::of(draft.view(), id)? {
        None => return Err(wrong_state("view", &id.to_string(), "in use", "close it first").into()),
        Some(RetiredState::Closed) => {
            draft.put(Key::Retired(id), RetiredState::Cleared);
            delete_records(draft, id)?;
            delete_letters(draft, id);
        }
        Some(RetiredState::Cleared) => {}
        Some(RetiredState::Dropped) => return Ok(CommandOutput::Done),
    }
    if draft.version.supports(ClusterFeature::Reclaim) && !entities.is_empty() {
        let bytes = estimate_bytes(draft, id, entities)?;
        draft.mark_deletion(bytes);
    }
    for entity in entities {
        draft.delete(Key::Latest(entity.clone(), id));
        draft.delete(Key::Replacement(entity.clone(), id));
        for (from, until) in crate::rows::key_ranges::ranges(id, entity) {
            let mut keys = Vec::new();
            draft.scan(&from, &mut |key, _| {
                if key >= until || keys.len() > POINT_DELETES_MAX {
                    return ControlFlow::Break(());
                }
                keys.push(key);
                ControlFlow::Continue(())
            })?;
            if keys.len() > POINT_DELETES_MAX {
                draft.delete_range(from, until)
            } else {
                keys.into_iter().for_each(|key| draft.delete(key))
            }
        }
    }
    Ok(CommandOutput::Done)
}
