//! Finds the entities' events that their stream cannot name, because its group is unavailable or has lost them.
//!
//! For example, a card is erased while a group of its stream has no quorum. The view of merchants has one of the card's payments without
//! the card, and would return it to the stream after the recovery. Only the view of cards links the two, so it is read before its rows are
//! erased. The payment's tombstone then keeps it out of the stream, and the reconciliation removes it from the other views. If the
//! payment has since moved to another card, only its earlier version gets a tombstone.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::group::key_text;
use covey_features::stream::{Departures, OwnCopy, read_some, stored};
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::event::Event;
use covey_state::value::Value;
use covey_state::{ClusterFeature, GroupId, Key, Record, Timestamp};

use super::covers;
use crate::erasure::Run;
use crate::erasure::report::Report;
use crate::erasure::suppression::tombstones::{self, Tombstone, Tombstones};

/// The number of an entity's events that are read at once.
const PAGE_EVENTS: usize = 4_096;

/// By stream name, what only the entities' own views know.
pub(in crate::erasure) struct LostEvents(BTreeMap<String, Evidence>);

/// What the entities' own views know of one stream's events.
#[derive(Default)]
struct Evidence {
    /// The events and versions that only they link to the entities.
    tombstones: Tombstones,
    departures: Departures,
}

impl LostEvents {
    /// Searches the views of the streams that may lack events, and gives those events tombstones.
    pub(in crate::erasure) async fn suppress(run: &Run<'_>, report: &mut Report) -> Result<Self, Failure> {
        let mut by_stream = BTreeMap::new();
        for stream in stored(run.catalog).filter(|it| covers(run, it) && !run.target.owns(it)) {
            if has_kept_events(run, stream) {
                let what = "events that a recovered stream lacks, if only views without these join keys have kept them; erase them by their IDs";
                report.unsearched.add_general(what.to_owned());
            }
            let groups = run.catalog.slots.groups(stream.span);
            let awaits = run.catalog.awaits_reconciliation(stream);
            let name = &stream.definition.name;
            if !awaits && !groups.iter().any(|it| run.caller.skips(*it)) {
                if has_kept_events(run, stream) {
                    // The stream has all that its views have returned, but may not know the entity of a kept event.
                    let mut evidence = search(run, stream).await?;
                    evidence.tombstones.clear();
                    by_stream.insert(name.clone(), evidence);
                }
                continue;
            }
            if awaits && run.catalog.version().supports(ClusterFeature::StreamRecovery) {
                let what =
                    "events that only the views of a recovered stream have; its reconciliation removes them";
                report.unsearched.add_general(what.to_owned());
            }
            let evidence = search(run, stream).await?;
            let events = &evidence.tombstones;
            if !events.is_empty() && run.catalog.version().lacks(ClusterFeature::StreamRecovery) {
                let what = "other views' copies of events that a recovered stream lacks; `covey upgrade finalize` removes them";
                report.unsearched.add_general(what.to_owned());
            }
            if !events.is_empty() && !run.options.dry_run {
                tombstones::write(run, stream, events).await?;
            }
            by_stream.insert(name.clone(), evidence);
        }
        Ok(Self(by_stream))
    }

    /// The events of a stream that have left the entities.
    pub(super) fn departures(&self, stream: &InstalledView) -> Departures {
        let evidence = self.0.get(&stream.definition.name);
        evidence.map(|it| it.departures.clone()).unwrap_or_default()
    }

    /// Those of a stream's events whose groups are available. The stream may have an outdated version, or a copy without the entity.
    pub(super) fn reachable(&self, run: &Run<'_>, stream: &InstalledView) -> BTreeSet<Tombstone> {
        let evidence = self.0.get(&stream.definition.name).into_iter();
        let all = evidence.flat_map(|it| it.tombstones.values()).flatten();
        let group_of = |id| run.catalog.slots.group_of_entity(stream.span, id);
        all.filter(|it| !run.caller.skips(group_of(it.id())))
            .cloned()
            .collect()
    }
}

/// Whether the stream's last reconciliation left events that it could not rebuild.
fn has_kept_events(run: &Run<'_>, stream: &InstalledView) -> bool {
    let cluster = run.catalog.cluster.as_ref();
    let recovery = cluster.and_then(|it| it.recoveries.streams.get(&stream.id));
    recovery
        .and_then(|it| it.result.as_ref())
        .is_some_and(|it| it.kept > 0)
}

async fn search(run: &Run<'_>, stream: &InstalledView) -> Result<Evidence, Failure> {
    let mut evidence = Evidence::default();
    let is_derived =
        |view: &InstalledView| view.is_derived() && view.definition.is_fed_by(&stream.definition.name);
    for (view, entities) in run.target.views.iter().filter(|(view, _)| is_derived(view)) {
        let Some(fields) = view.key_fields(&run.target.names) else {
            continue;
        };
        for entity in entities {
            let ids = search_entity(run, stream, view, entity, &mut evidence.departures).await?;
            if !ids.is_empty() {
                let parts: Vec<Value> = entity.0.iter().map(Value::from).collect();
                let key = fields.iter().filter_map(|it| key_text(it.value(&parts, &[])));
                evidence.tombstones.entry(key.collect()).or_default().extend(ids);
            }
        }
    }
    Ok(evidence)
}

/// An entity's current events in a view, if the stream is not known to have a state that is as late, and its earlier versions of others.
async fn search_entity(
    run: &Run<'_>,
    stream: &InstalledView,
    view: &InstalledView,
    entity: &EntityKey,
    departures: &mut Departures,
) -> Result<Vec<Tombstone>, Failure> {
    let slots = &run.catalog.slots;
    let group = slots.group_of_entity(view.span, entity);
    if run.caller.skips(group) {
        return Ok(Vec::new());
    }
    let until = run.target.cutoffs.of(&view.join_keys, entity);
    let until = until.unwrap_or(Timestamp::MAX);
    // In a recovered group, the view may have an event that has moved to another entity since.
    let is_current = run.catalog.lost_since(stream, group).is_none();
    let has_versions = run.catalog.version().supports(ClusterFeature::StreamRecovery);
    let mut ids = Vec::new();
    let mut states = BTreeMap::new();
    for (key, event) in read_events(run, group, view, entity).await? {
        let Some(id) = stream.event_id(view, entity, &key) else {
            continue;
        };
        let source = slots.group_of_entity(stream.span, &id);
        let is_skipped = run.caller.skips(source);
        match OwnCopy::new(&event, until) {
            OwnCopy::Current(state) if !is_skipped => drop(states.insert(id, state)),
            OwnCopy::Current(_) if is_current => ids.push(Tombstone::Event(id)),
            OwnCopy::Earlier(_) if is_skipped && is_current && OwnCopy::was_deleted(&event, until) => {
                ids.push(Tombstone::Event(id));
            }
            OwnCopy::Earlier(times) if has_versions => {
                let write = event.derived_from.unwrap_or_default().index;
                if is_skipped {
                    ids.push(Tombstone::departure(id.clone(), write));
                }
                if is_skipped || run.catalog.lost_since(stream, source).is_some() {
                    ids.extend(times.into_iter().map(|it| Tombstone::Version(id.clone(), it)));
                }
                departures.insert(id, write);
            }
            OwnCopy::Current(_) | OwnCopy::Earlier(_) => {}
        }
    }
    let mut pending: Vec<EntityKey> = states.keys().cloned().collect();
    while !pending.is_empty() {
        for event in read_some(run.ctx, run.caller, stream, &mut pending).await? {
            let written = event.versions.iter().map(|(it, _)| it.row.log_index).max();
            if written < states.get(&event.id).copied() {
                ids.push(Tombstone::Event(event.id));
            }
        }
    }
    Ok(ids)
}

/// An entity's events in a view, with their event keys.
async fn read_events(
    run: &Run<'_>,
    group: GroupId,
    view: &InstalledView,
    entity: &EntityKey,
) -> Result<Vec<(EntityKey, Event)>, Failure> {
    let mut events = Vec::new();
    let mut next = Some(Key::Event(entity.clone(), view.id, EntityKey(Vec::new())));
    while let Some(from) = next {
        let groups = &run.ctx.groups;
        let scan = groups.scan(
            run.caller,
            group,
            from,
            same_entity,
            PAGE_EVENTS + 1,
            Consistency::Linearizable,
        );
        let mut page = scan.await?;
        next = page
            .split_off(page.len().min(PAGE_EVENTS))
            .pop()
            .map(|(key, _)| key);
        for entry in page {
            if let (Key::Event(_, _, key), Record::Event(event)) = entry {
                events.push((key, event));
            }
        }
    }
    Ok(events)
}

fn same_entity(from: &Key, key: &Key) -> bool {
    match (from, key) {
        (Key::Event(entity, view, _), Key::Event(other, other_view, _)) => {
            entity == other && view == other_view
        }
        _ => false,
    }
}
