//! Erases the events of stored streams that refer to the entities, in the stream and in all its views.
//!
//! For example, erasing a card also removes its payments from the view of merchants. An event whose current version refers to another card
//! loses only the earlier versions that refer to this one. It gets no tombstone, which would keep it out of a rebuilt stream.
//!
//! Invariant: an event leaves the views before it leaves the stream, because a repeated erasure finds it only there.

mod lost;

use std::collections::{BTreeMap, BTreeSet};

use covey_datasets::dataset;
use covey_features::group::{EventScan, Search, TraceMatches, key_text};
use covey_features::stream::{self, Projection, StreamEvent, read_some, stored};
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::catalog::stream::{Field, derived};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::row::{Row, RowVersion};
use covey_state::rows::derivation::StreamCommand;
use covey_state::value::Value;
use covey_state::{Command, GroupId, Key, Timestamp};

pub(super) use self::lost::LostEvents;
use super::Run;
use super::datasets;
use super::qualifier::refers;
use super::records::{erase_dead_letters, find, purge_ancestors, unexpected_response};
use super::report::Report;
use super::suppression::tombstones;
use super::target::key_strings;

/// Events of a view, each by its entity and its event key.
type Events = BTreeSet<(EntityKey, EntityKey)>;

/// The rows of a stream that refer to the entities.
#[derive(Default)]
struct Found {
    /// The events whose current version does.
    current: BTreeSet<EntityKey>,
    /// The replaced versions that do, by event.
    replaced: BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    /// Those events that do not survive, by the entity's join keys in the order of the request.
    by_entity: lost::EventsByEntity,
    /// All rows of those events, each with its ID.
    rows: Vec<(EntityKey, Vec<Value>)>,
    /// For each derived view, what it has of all those events.
    derived: Vec<Events>,
}

impl Found {
    /// What a derived view has of the events.
    fn events_in(&self, stream: &InstalledView, view: &InstalledView) -> Result<Events, Failure> {
        let projection = Projection::new(stream, view)?;
        let mut events = Events::new();
        for (id, values) in &self.rows {
            let id: Vec<Value> = id.0.iter().map(Value::from).collect();
            let entity = projection.entity(&id, values);
            events.extend(entity.map(|entity| (entity, projection.event(&id))));
        }
        Ok(events)
    }

    /// Whether the erasure keeps the event's last version that has values.
    fn survives(&self, event: &StreamEvent) -> bool {
        let stored = event.versions.iter().rfind(|(_, values)| values.is_some());
        let last = event.kept_row().or(stored.map(|(version, _)| version.row));
        last.zip(self.replaced.get(&event.id))
            .is_some_and(|(last, erased)| !erased.contains(&last))
    }
}

/// Where the events of a stored stream have the entities' join keys; `None` for any other view.
fn key_fields(run: &Run<'_>, view: &InstalledView) -> Option<Vec<Field>> {
    let is_searched = view.definition.stores_stream()
        && run.target.has_project(project_of(&view.definition.entity))
        && (!run.target.is_exclusive() || refers(run.target, view));
    if is_searched { view.key_fields(&run.target.names) } else { None }
}

/// Whether a view is a stored stream whose events this step erases, or is derived from one.
pub(super) fn covers(run: &Run<'_>, view: &InstalledView) -> bool {
    let stream = view
        .definition
        .stream
        .as_ref()
        .and_then(|name| run.catalog.views.get(name));
    stream.is_some_and(|it| key_fields(run, it).is_some())
}

/// The stored streams whose events are the entities, and those whose events refer to them.
pub(super) fn covered<'a>(run: &Run<'a>) -> (Vec<&'a InstalledView>, Vec<&'a InstalledView>) {
    stored(run.catalog)
        .filter(|it| covers(run, it))
        .partition(|it| run.target.owns(it))
}

/// Erases the events in these streams. The entities' own rows are counted by [`super::records::erase_rows`].
pub(super) async fn erase(
    run: &Run<'_>,
    streams: Vec<&InstalledView>,
    lost: &LostEvents,
    report: &mut Report,
) -> Result<(), Failure> {
    for stream in streams {
        let Some(fields) = key_fields(run, stream) else {
            continue;
        };
        let views: Vec<&InstalledView> =
            derived(run.catalog.views.values(), &stream.definition.name).collect();
        drain(run, stream).await?;
        let found = search(run, stream, &views, lost).await?;
        erase_letters(run, stream, fields, &views, &found, report).await?;
        let ids: BTreeSet<&EntityKey> = found.current.iter().chain(found.replaced.keys()).collect();
        report.record(
            run,
            "rows",
            (ObjectKind::View, &stream.definition.name),
            ids.len() as u64,
        );
        for (view, events) in views.iter().zip(&found.derived) {
            let own = run.target.views.iter().find(|(it, _)| it.id == view.id);
            let others = events
                .iter()
                .filter(|(entity, _)| own.is_none_or(|(_, keys)| !keys.contains(entity)))
                .count();
            report.record(
                run,
                "rows",
                (ObjectKind::View, &view.definition.name),
                others as u64,
            );
            if others > 0 {
                report_spines(run, view, report).await?;
            }
        }
        if !ids.is_empty() && !run.options.dry_run {
            tombstones::write(run, stream, &found.by_entity).await?;
            erase_found(run, stream, &views, &found, report).await?;
        }
        // Without all groups, the erasure stays pending and is repeated.
        if !run.options.dry_run && run.caller.skipped().is_empty() {
            for position in stream::erase_lost_versions(run.ctx, run.catalog, stream).await? {
                report.add_position(position);
                let subject = (ObjectKind::View, stream.definition.name.as_str());
                let nothing = Erasure::Receipts {
                    receipts: BTreeSet::new(),
                };
                purge_ancestors(run, position.group, subject, nothing, report).await?;
            }
        }
    }
    Ok(())
}

/// Reports the training sets whose examples are the rows of a derived view. They do not identify their events.
async fn report_spines(run: &Run<'_>, view: &InstalledView, report: &mut Report) -> Result<(), Failure> {
    for manifest in dataset::list(run.ctx, run.caller, "").await? {
        if manifest.erased_at.is_none() && manifest.spec.spine.view() == Some(view.definition.name.as_str()) {
            datasets::leave(
                run,
                &manifest,
                "may hold them: its spine has their events under other join keys",
                report,
            );
        }
    }
    Ok(())
}

async fn erase_found(
    run: &Run<'_>,
    stream: &InstalledView,
    views: &[&InstalledView],
    found: &Found,
    report: &mut Report,
) -> Result<(), Failure> {
    for (view, events) in views.iter().zip(&found.derived) {
        erase_events(run, view, events, report).await?;
    }
    let current = found
        .current
        .iter()
        .map(|id| (id.clone(), EntityKey(Vec::new())))
        .collect();
    erase_events(run, stream, &current, report).await?;
    erase_versions(run, stream, &found.replaced, report).await?;
    // A node may have read the events before they were erased. From here on, the views reject what it derives from them.
    let groups = &run.ctx.groups;
    groups
        .propose_unique(
            run.caller,
            GroupId::CONTROL,
            Command::Stream(StreamCommand::Barrier),
        )
        .await?;
    let latest = groups.sync_catalog(run.caller).await?;
    let catalog = latest.log_time();
    let stream_now = latest.view_by_id(stream.id).unwrap_or(stream);
    // A view that was declared during the erasure may have been filled before the events left the stream.
    let all: Vec<&InstalledView> = derived(latest.views.values(), &stream.definition.name).collect();
    for view in all {
        let is_new = views.iter().all(|it| it.id != view.id);
        let mut walk = GroupWalk::of_span(view.span);
        while let Some(group) = walk.current() {
            if !run.caller.skips(group) {
                if is_new {
                    let install = Command::InstallSchema(view.clone());
                    groups.propose_unique(run.caller, group, install).await?;
                }
                groups
                    .propose_unique(
                        run.caller,
                        group,
                        Command::Stream(StreamCommand::RaiseFloor(view.id, catalog)),
                    )
                    .await?;
            }
            walk.advance(&run.ctx.groups, run.caller).await?;
        }
        let events = found.events_in(stream_now, view)?;
        erase_events(run, view, &events, report).await?;
        erase_leftovers(run, view, &events, report).await?;
    }
    // This lists the remaining events in the outbox again, so that they return to the views.
    erase_versions(run, stream, &found.replaced, report).await?;
    drain(run, stream).await
}

/// Empties a stream's outboxes. That needs every group, so after an erasure without some it is left to their leaders.
async fn drain(run: &Run<'_>, stream: &InstalledView) -> Result<(), Failure> {
    if !run.options.dry_run && run.caller.skipped().is_empty() {
        for group in run.ctx.control.current().slots.groups(stream.span) {
            stream::drain(run.ctx, stream.id, group).await?;
        }
    }
    Ok(())
}

async fn search(
    run: &Run<'_>,
    stream: &InstalledView,
    views: &[&InstalledView],
    lost: &LostEvents,
) -> Result<Found, Failure> {
    let mut found = Found {
        current: lost.reachable(run, stream).cloned().collect(),
        ..Found::default()
    };
    let fields = key_fields(run, stream).unwrap_or_default();
    for scan in scans(run, stream) {
        let is_current = matches!(scan.from, Key::Latest(..));
        for (id, row) in scan_stream(run, stream, scan).await? {
            found.rows.push((id.clone(), row.values.clone()));
            let parts: Vec<Value> = id.0.iter().map(Value::from).collect();
            let entity = fields
                .iter()
                .filter_map(|it| key_text(it.value(&parts, &row.values)));
            found
                .by_entity
                .entry(entity.collect())
                .or_default()
                .push(id.clone());
            if is_current {
                found.current.insert(id);
            } else {
                found.replaced.entry(id).or_default().insert(row.version());
            }
        }
    }
    found.replaced.retain(|id, _| !found.current.contains(id));
    let mut pending: Vec<EntityKey> = found
        .current
        .iter()
        .chain(found.replaced.keys())
        .cloned()
        .collect();
    let mut survivors = BTreeSet::new();
    while !pending.is_empty() {
        for event in read_some(run.ctx, run.caller, stream, &mut pending).await? {
            for values in event.rows() {
                found.rows.push((event.id.clone(), values.clone()));
            }
            if found.survives(&event) {
                survivors.insert(event.id);
            } else if event.kept_row().is_some() {
                // Its current version is a lost one, which the search finds among the replaced rows.
                found.replaced.remove(&event.id);
                found.current.insert(event.id);
            }
        }
    }
    for ids in found.by_entity.values_mut() {
        ids.retain(|id| !survivors.contains(id));
    }
    for view in views {
        let events = found.events_in(stream, view)?;
        found.derived.push(events);
    }
    Ok(found)
}

/// The first pages of the searches in a stream. The current rows come first, because a correction turns one into a replaced row.
pub(super) fn scans(run: &Run<'_>, stream: &InstalledView) -> Vec<EventScan> {
    let mut scans = Vec::new();
    for (entity, keys) in run
        .target
        .entities
        .iter()
        .filter(|(it, _)| project_of(&it.name) == project_of(&stream.definition.entity))
    {
        let names: Vec<String> = entity.join_keys.iter().map(|key| key.name.clone()).collect();
        let until = |key| {
            run.target
                .cutoffs
                .of(&entity.join_keys, key)
                .unwrap_or(Timestamp::MAX)
        };
        let keys: BTreeMap<_, _> = keys.iter().map(|key| (key_strings(key), until(key))).collect();
        if let Some(fields) = stream.key_fields(&names) {
            scans.extend(EventScan::start_keys().map(|from| EventScan {
                stream: stream.id,
                fields: fields.clone(),
                keys: keys.clone(),
                from,
            }));
        }
    }
    scans
}

pub(super) async fn scan_stream(
    run: &Run<'_>,
    stream: &InstalledView,
    scan: EventScan,
) -> Result<Vec<(EntityKey, Row)>, Failure> {
    let mut rows = Vec::new();
    let mut walk = GroupWalk::of_span(stream.span);
    while let Some(group) = walk.current() {
        let mut next = if run.caller.skips(group) { None } else { Some(scan.from.clone()) };
        while let Some(from) = next {
            let TraceMatches::Events(page) = find(
                run,
                group,
                Search::Events(Box::new(EventScan { from, ..scan.clone() })),
            )
            .await?
            else {
                return Err(unexpected_response());
            };
            rows.extend(page.found);
            next = page.next;
        }
        walk.advance(&run.ctx.groups, run.caller).await?;
    }
    Ok(rows)
}

/// Erases the stream's dead letters that refer to the entities, and the views' dead letters of the found events.
async fn erase_letters(
    run: &Run<'_>,
    stream: &InstalledView,
    fields: Vec<Field>,
    views: &[&InstalledView],
    found: &Found,
    report: &mut Report,
) -> Result<(), Failure> {
    if !run.target.owns(stream) {
        let search = Search::EventLetters {
            view: stream.id,
            fields,
            names: run.target.names.clone(),
            keys: run.target.keys.as_ref().clone(),
        };
        erase_dead_letters(run, stream, stream.id, &search, report).await?;
    }
    let names: Vec<String> = stream.join_keys.iter().map(|key| key.name.clone()).collect();
    let keys: BTreeSet<Vec<String>> = found
        .current
        .iter()
        .chain(found.replaced.keys())
        .map(key_strings)
        .collect();
    for view in views.iter().filter(|it| !keys.is_empty() && !run.target.owns(it)) {
        if let Some(fields) = view.key_fields(&names) {
            let search = Search::EventLetters {
                view: view.id,
                fields,
                names: names.clone(),
                keys: keys.clone(),
            };
            erase_dead_letters(run, view, view.id, &search, report).await?;
        }
    }
    Ok(())
}

async fn erase_events(
    run: &Run<'_>,
    view: &InstalledView,
    events: &Events,
    report: &mut Report,
) -> Result<(), Failure> {
    let erasure = |events: &[(&EntityKey, &EntityKey)]| Erasure::Events {
        view: view.id,
        events: events
            .iter()
            .map(|&(entity, event)| (entity.clone(), event.clone()))
            .collect(),
    };
    propose_to_owners(
        run,
        view,
        events.iter().map(|(entity, event)| (entity, event)).collect(),
        &erasure,
        report,
    )
    .await
}

/// Erases the records that a view keeps per entity, for those of the entities that have no events left.
///
/// An outbox entry that is derived during the erasure creates them again, and they outlast their events. No row is as old as the
/// cutoff, so an event that was pushed meanwhile stays in the view, as it does in the stream.
async fn erase_leftovers(
    run: &Run<'_>,
    view: &InstalledView,
    events: &Events,
    report: &mut Report,
) -> Result<(), Failure> {
    let with_events: BTreeSet<&EntityKey> = events.iter().map(|(entity, _)| entity).collect();
    let own = run.target.views.iter().filter(|(it, _)| it.id == view.id);
    let entities = own.flat_map(|(_, keys)| keys);
    for entity in entities.filter(|it| with_events.contains(it)) {
        let erasure = |_: &[(&EntityKey, ())]| Erasure::RowsUntil {
            view: view.id,
            entity: entity.clone(),
            until: Timestamp::MIN,
        };
        propose_to_owners(run, view, vec![(entity, ())], &erasure, report).await?;
    }
    Ok(())
}

async fn erase_versions(
    run: &Run<'_>,
    stream: &InstalledView,
    versions: &BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    report: &mut Report,
) -> Result<(), Failure> {
    let erasure = |versions: &[(&EntityKey, &BTreeSet<RowVersion>)]| Erasure::Versions {
        view: stream.id,
        versions: versions
            .iter()
            .map(|&(id, it)| (id.clone(), it.clone()))
            .collect(),
    };
    propose_to_owners(run, stream, versions.iter().collect(), &erasure, report).await
}

/// Proposes the erasure of items to the groups that own their entities.
async fn propose_to_owners<'a, T: Copy + Send + Sync>(
    run: &Run<'_>,
    view: &InstalledView,
    items: Vec<(&'a EntityKey, T)>,
    erasure: &(impl Fn(&[(&'a EntityKey, T)]) -> Erasure + Sync),
    report: &mut Report,
) -> Result<(), Failure> {
    let subject = (ObjectKind::View, view.definition.name.as_str());
    let mut pending = items;
    while let Some((first, _)) = pending.first() {
        let catalog = run.ctx.control.current();
        let group_of = |entity| catalog.slots.group_of_entity(view.span, entity);
        let group = group_of(first);
        let (own, others): (Vec<_>, Vec<_>) =
            pending.iter().partition(|(entity, _)| group_of(entity) == group);
        pending = others;
        purge_ancestors(run, group, subject, erasure(&[]), report).await?;
        for batch in own.chunks(ERASURE_BATCH_MAX) {
            let result = report.propose(run, group, subject, erasure(batch)).await;
            if run
                .ctx
                .groups
                .unless_moved(run.caller, &catalog.slots, result)
                .await?
                .is_none()
            {
                pending.extend(batch);
            }
        }
    }
    Ok(())
}
