//! Erases the events of stored streams that refer to the entities, in the stream and in all its views.
//!
//! For example, erasing a card also removes its payments from the view of merchants. An event whose current version refers to another card
//! loses only the earlier versions that refer to this one. It gets no tombstone, which would keep it out of a rebuilt stream.
//!
//! Invariant: an event leaves the views before it leaves the stream, because a repeated erasure finds it only there. Since cluster
//! version 5, the stream withholds it meanwhile, so that no derivation brings it back.

mod expired;
mod lost;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_datasets::dataset;
use covey_features::group::Search;
use covey_features::stream::{self, Events, Found, ViewErasure, read_some, stored};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::catalog::stream::{Field, derived};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure};
use covey_state::row::RowVersion;
use covey_state::rows::derivation::StreamCommand;
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, Command, GroupId, Timestamp};

pub(super) use self::lost::LostEvents;
use self::search::Matches;
pub(super) use self::search::{scan_stream, scans, scans_with_expired};
use super::Run;
use super::concurrency::concurrently;
use super::datasets;
use super::qualifier::refers;
use super::records::{erase_dead_letters, purge_ancestors};
use super::report::Report;
use super::suppression::tombstones;
use super::target::key_strings;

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
        let departures = lost.departures(stream);
        let matches = search::find(run, stream, lost.reachable(run, stream), departures.clone()).await?;
        erase_letters(run, stream, fields, &views, &matches.found, report).await?;
        report_found(run, stream, &views, &matches.found, report).await?;
        expired::report(run, stream, report);
        if !run.options.dry_run {
            expired::erase(run, stream, &views, &matches, report).await?;
            erase_found(run, stream, &matches, report).await?;
            if rebuilds(run, stream) && !matches.found.ids().is_empty() {
                // The reconciliation may have rebuilt a found version under another key meanwhile. It does so only once.
                let rebuilt = search::find(run, stream, BTreeSet::new(), departures).await?;
                erase_found(run, stream, &rebuilt, report).await?;
            }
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

/// Whether the stream has yet to take back events from its views.
fn rebuilds(run: &Run<'_>, stream: &InstalledView) -> bool {
    run.catalog.version().supports(ClusterFeature::StreamRecovery)
        && run.catalog.awaits_reconciliation(stream)
}

async fn report_found(
    run: &Run<'_>,
    stream: &InstalledView,
    views: &[&InstalledView],
    found: &Found,
    report: &mut Report,
) -> Result<(), Failure> {
    let subject = (ObjectKind::View, stream.definition.name.as_str());
    report.record(run, "rows", subject, found.ids().len() as u64);
    for view in views {
        let own = run.target.views.iter().find(|(it, _)| it.id == view.id);
        let events = found.events_in(stream, view)?;
        let others = events
            .iter()
            .filter(|(entity, _)| own.is_none_or(|(_, keys)| !keys.contains(entity)))
            .count();
        let subject = (ObjectKind::View, view.definition.name.as_str());
        report.record(run, "rows", subject, others as u64);
        if others > 0 {
            report_spines(run, view, report).await?;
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
    matches: &Matches,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut found = matches.found.clone();
    let unreachable = with_unreachable_copies(run, stream, &found)?;
    // These would be withheld from their other entities until the repetition.
    found.postpone(&(&unreachable & &found.survivors));
    if found.ids().is_empty() {
        return Ok(());
    }
    let withholds = run.catalog.version().supports(ClusterFeature::StreamRecovery);
    if withholds {
        let history = check_history(run).await?;
        tombstones::write(run, stream, &matches.tombstones).await?;
        withhold(run, stream, history, &found.versions, report).await?;
        let latest = fence(run, stream).await?;
        // An event may have moved to another entity since the search.
        let mut pending = Vec::from_iter(found.ids());
        while !pending.is_empty() {
            for event in read_some(run.ctx, run.caller, stream, &mut pending).await? {
                found.add_rows(&event);
            }
        }
        erase_withheld(run, &latest, stream, &found, report).await?;
    } else {
        tombstones::write(run, stream, &matches.tombstones).await?;
        erase_in_views(run, run.catalog, stream, &found, report).await?;
    }
    found.postpone(&unreachable);
    let whole = found.whole.iter().map(|id| (id.clone(), EntityKey(Vec::new())));
    erase_events(run, stream, &whole.collect(), report).await?;
    let versions = found.single_versions();
    // This lists the remaining events in the outbox, so that they return to the views.
    erase_versions(run, stream, &versions, report).await?;
    // A recovered stream does not withhold the events that lack the key, or whose lost versions change.
    if !withholds || rebuilds(run, stream) {
        let latest = fence(run, stream).await?;
        erase_in_views(run, &latest, stream, &found, report).await?;
        erase_versions(run, stream, &versions, report).await?;
    }
    drain(run, stream).await
}

/// The events of which another entity has a copy in a group that is down. They must stay in the stream, where the repetition finds them.
fn with_unreachable_copies(
    run: &Run<'_>,
    stream: &InstalledView,
    found: &Found,
) -> Result<BTreeSet<EntityKey>, Failure> {
    let mut ids = BTreeSet::new();
    if run.is_repetition || run.caller.skipped().is_empty() {
        return Ok(ids);
    }
    for view in derived(run.catalog.views.values(), &stream.definition.name) {
        let own = run.target.views.iter().find(|(it, _)| it.id == view.id);
        for (entity, event) in found.events_in(stream, view)? {
            let group = run.catalog.slots.group_of_entity(view.span, &entity);
            if run.caller.skips(group) && own.is_none_or(|(_, keys)| !keys.contains(&entity)) {
                ids.extend(stream.event_id(view, &entity, &event));
            }
        }
    }
    Ok(ids)
}

/// Returns the cluster's history. Fails if a recovery has begun since the erasure did, because the search may have seen outdated events.
async fn check_history(run: &Run<'_>) -> Result<u128, Failure> {
    let history = |catalog: &ControlState| catalog.cluster.as_ref().map(Cluster::history);
    let current = run.ctx.groups.sync_catalog(run.caller).await?;
    let unchanged = history(&current).filter(|it| Some(*it) == history(run.catalog));
    unchanged.ok_or_else(|| Failure::unavailable("a group that was recovered during the erasure".to_owned()))
}

/// Makes the views reject what nodes have read from the stream so far. Returns a catalog with all views that may have received some of it.
async fn fence(run: &Run<'_>, stream: &InstalledView) -> Result<Arc<ControlState>, Failure> {
    let groups = &run.ctx.groups;
    let barrier = Command::Stream(StreamCommand::Barrier);
    groups
        .propose_unique(run.caller, GroupId::CONTROL, barrier)
        .await?;
    let latest = groups.sync_catalog(run.caller).await?;
    let log_time = latest.log_time();
    let mut families = Vec::new();
    for view in derived(latest.views.values(), &stream.definition.name) {
        let is_new = run.catalog.view_by_id(view.id).is_none();
        for root in view.span.roots() {
            families.push(async move {
                let mut walk = GroupWalk::new(root);
                while let Some(group) = walk.current() {
                    if !run.caller.skips(group) {
                        if is_new {
                            let install = Command::InstallSchema(view.clone());
                            groups.propose_unique(run.caller, group, install).await?;
                        }
                        let raise = Command::Stream(StreamCommand::RaiseFloor(view.id, log_time));
                        groups.propose_unique(run.caller, group, raise).await?;
                    }
                    walk.advance(groups, run.caller).await?;
                }
                Ok(())
            });
        }
    }
    concurrently(families).await?;
    Ok(latest)
}

/// Like [`erase_in_views`], but the rows that the stream keeps stay in the reads of their entities.
async fn erase_withheld(
    run: &Run<'_>,
    catalog: &ControlState,
    stream: &InstalledView,
    found: &Found,
    report: &Report,
) -> Result<(), Failure> {
    let stream = catalog.view_by_id(stream.id).unwrap_or(stream);
    let is_available = |group| !run.caller.skips(group);
    let is_recovered = |group| run.caller.skips(group) && catalog.lost_since(stream, group).is_some();
    let (is_available, is_recovered) = (&is_available, &is_recovered);
    let mut parts = Vec::new();
    for view in derived(catalog.views.values(), &stream.definition.name) {
        parts.push(async move {
            let planned = stream::plan_erasure(run.ctx, (stream, view), found, is_available).await?;
            erase_events(run, view, &planned.whole, report).await?;
            erase_replaced(run, view, &planned, report).await?;
            erase_leftovers(run, view, &planned.whole, report).await?;
            if run.is_repetition {
                for position in
                    stream::erase_outdated_copies(run.ctx, (stream, view), found, is_recovered).await?
                {
                    report.add_position(position);
                }
            }
            Ok(())
        });
    }
    concurrently(parts).await.map(drop)
}

async fn erase_replaced(
    run: &Run<'_>,
    view: &InstalledView,
    planned: &ViewErasure,
    report: &Report,
) -> Result<(), Failure> {
    let erasure = |copies: &[(&EntityKey, (&EntityKey, &BTreeSet<RowVersion>))]| Erasure::DerivedVersions {
        view: view.id,
        versions: copies
            .iter()
            .map(|&(entity, (event, it))| ((entity.clone(), event.clone()), it.clone()))
            .collect(),
    };
    let copies = planned.replaced.iter();
    let copies = copies.map(|((entity, event), it)| (entity, (event, it)));
    propose_to_owners(run, view, copies.collect(), &erasure, report).await
}

/// Erases the events from the stream's views in this catalog.
async fn erase_in_views(
    run: &Run<'_>,
    catalog: &ControlState,
    stream: &InstalledView,
    found: &Found,
    report: &mut Report,
) -> Result<(), Failure> {
    let stream = catalog.view_by_id(stream.id).unwrap_or(stream);
    for view in derived(catalog.views.values(), &stream.definition.name) {
        let events = found.events_in(stream, view)?;
        erase_events(run, view, &events, report).await?;
        erase_leftovers(run, view, &events, report).await?;
    }
    Ok(())
}

/// Empties a stream's outboxes. That needs every group, so after an erasure without some it is left to their leaders.
async fn drain(run: &Run<'_>, stream: &InstalledView) -> Result<(), Failure> {
    if !run.options.dry_run && run.caller.skipped().is_empty() {
        let groups = run.ctx.control.current().slots.groups(stream.span);
        let drain = |group| stream::drain(run.ctx, stream.id, group);
        concurrently(groups.into_iter().map(drain).collect()).await?;
    }
    Ok(())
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
    let keys: BTreeSet<Vec<String>> = found.ids().iter().map(key_strings).collect();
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
    report: &Report,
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
    report: &Report,
) -> Result<(), Failure> {
    let with_events: BTreeSet<&EntityKey> = events.iter().map(|(entity, _)| entity).collect();
    let own = run.target.views.iter().filter(|(it, _)| it.id == view.id);
    let entities = own.flat_map(|(_, keys)| keys);
    let entities = entities.filter(|it| with_events.contains(it));
    let cutoffs = entities.map(|it| (it.clone(), Timestamp::MIN)).collect();
    erase_until(run, view, &cutoffs, report).await
}

/// Erases each entity's rows up to an event time.
async fn erase_until(
    run: &Run<'_>,
    view: &InstalledView,
    cutoffs: &BTreeMap<EntityKey, Timestamp>,
    report: &Report,
) -> Result<(), Failure> {
    let mut parts = Vec::new();
    for (entity, until) in cutoffs {
        parts.push(async move {
            let erasure = |_: &[(&EntityKey, ())]| Erasure::RowsUntil {
                view: view.id,
                entity: entity.clone(),
                until: *until,
            };
            propose_to_owners(run, view, vec![(entity, ())], &erasure, report).await
        });
    }
    concurrently(parts).await.map(drop)
}

async fn withhold(
    run: &Run<'_>,
    stream: &InstalledView,
    history: u128,
    versions: &BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    report: &mut Report,
) -> Result<(), Failure> {
    let erasure = |versions: &[(&EntityKey, &BTreeSet<RowVersion>)]| Erasure::Withhold {
        view: stream.id,
        history,
        versions: versions
            .iter()
            .map(|&(id, it)| (id.clone(), it.clone()))
            .collect(),
    };
    propose_to_owners(run, stream, versions.iter().collect(), &erasure, report).await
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
    report: &Report,
) -> Result<(), Failure> {
    let subject = (ObjectKind::View, view.definition.name.as_str());

    let mut pending = items;
    while !pending.is_empty() {
        let catalog = run.ctx.control.current();
        let slots = &catalog.slots;
        let mut by_group = BTreeMap::<GroupId, Vec<_>>::new();
        for item in pending {
            by_group
                .entry(slots.group_of_entity(view.span, item.0))
                .or_default()
                .push(item);
        }
        let mut parts = Vec::new();
        for (group, own) in by_group {
            parts.push(async move {
                purge_ancestors(run, group, subject, erasure(&[]), report).await?;
                let mut moved = Vec::new();
                for batch in own.chunks(ERASURE_BATCH_MAX) {
                    let result = report.propose(run, group, subject, erasure(batch)).await;
                    if run
                        .ctx
                        .groups
                        .unless_moved(run.caller, slots, result)
                        .await?
                        .is_none()
                    {
                        moved.extend_from_slice(batch);
                    }
                }
                Ok(moved)
            });
        }
        pending = concurrently(parts).await?.concat();
    }
    Ok(())
}
