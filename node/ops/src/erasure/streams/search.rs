//! Searches a stored stream for the events that refer to the entities.
//!
//! Invariant: an erasure that has yet to end never decides about an event from a state that a recovery may have outdated.

use std::collections::{BTreeMap, BTreeSet};

use covey_features::group::{EventScan, Search, TraceMatches, key_text};
use covey_features::stream::{self, Departures, Found, read_some};
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::row::Row;
use covey_state::value::Value;
use covey_state::{GroupId, Timestamp};
use futures::future::try_join_all;

use super::{key_fields, rebuilds};
use crate::erasure::Run;
use crate::erasure::records::{self, unexpected_response};
use crate::erasure::suppression::tombstones::{self, Tombstone, Tombstones};
use crate::erasure::target::key_strings;

/// The result of a search.
pub(super) struct Matches {
    pub(super) found: Found,
    /// Those of the events that do not survive.
    pub(super) tombstones: Tombstones,
    /// The rows that refer to the entities, each with its event's ID.
    pub(super) rows: Vec<(EntityKey, Row)>,
    /// The events of which every version is older than the stream's retention.
    pub(super) expired: BTreeSet<EntityKey>,
}

/// A row of the stream that refers to an entity.
struct Match {
    /// The entity's join keys, in the order of the request.
    entity: Vec<String>,
    id: EntityKey,
    row: Row,
    is_current: bool,
}

/// Finds the events. `lost` is what only the entities' own views link to them.
pub(super) async fn find(
    run: &Run<'_>,
    stream: &InstalledView,
    lost: BTreeSet<Tombstone>,
    departures: Departures,
) -> Result<Matches, Failure> {
    let mut rows = matching_rows(run, stream).await?;
    if rebuilds(run, stream) && !run.options.dry_run {
        if run.caller.skipped().is_empty() {
            let ids = rows.iter().map(|it| &it.id).chain(lost.iter().map(Tombstone::id));
            let ids = ids.cloned().collect();
            stream::return_copies(run.ctx, stream.id, &ids).await?;
            // That rewrites the rows of lost versions.
            rows = matching_rows(run, stream).await?;
        } else {
            rows = without_undecided(run, stream, rows).await?;
        }
    }
    let named = lost.iter().filter(|it| matches!(it, Tombstone::Event(_)));
    let mut found = Found::new(named.map(|it| it.id().clone()).collect(), departures);
    let mut tombstones = Tombstones::new();
    let matched = rows.iter().map(|it| (it.id.clone(), it.row.clone())).collect();
    for it in rows {
        let event = Tombstone::Event(it.id.clone());
        tombstones.entry(it.entity).or_default().insert(event);
        found.add_match(it.id, it.row, it.is_current);
    }
    let fields = key_fields(run, stream).unwrap_or_default();
    let oldest = stream.stored_since(run.ctx.clock.now());
    let mut expired = BTreeSet::new();
    let mut pending = Vec::from_iter(found.ids());
    while !pending.is_empty() {
        for event in read_some(run.ctx, run.caller, stream, &mut pending).await? {
            // An erasure during the outage has removed the entity's own copy.
            if event.kept_row().is_some() {
                let departure = Tombstone::departure(event.id.clone(), event.last_write());
                if tombstones::exists(run, stream, &departure).await? {
                    found.add_departure(event.id.clone(), event.last_write());
                }
            }
            found.decide(&event, &fields);
            if event.lost.is_none() && event.versions.iter().all(|(it, _)| it.row.event_time < oldest) {
                expired.insert(event.id);
            }
        }
    }
    for events in tombstones.values_mut() {
        events.retain(|it| !found.survivors.contains(it.id()));
    }
    Ok(Matches {
        found,
        tombstones,
        rows: matched,
        expired,
    })
}

/// Leaves a recovered group's events to the repetition of a pending erasure. Only all views together know whether they have moved.
async fn without_undecided(
    run: &Run<'_>,
    stream: &InstalledView,
    mut rows: Vec<Match>,
) -> Result<Vec<Match>, Failure> {
    let entities = BTreeSet::from_iter(rows.iter().map(|it| it.entity.clone()));
    let pending = tombstones::pending_entities(run, stream, entities).await?;
    rows.retain(|it| {
        let group = run.catalog.slots.group_of_entity(stream.span, &it.id);
        !pending.contains(&it.entity) || run.catalog.lost_since(stream, group).is_none()
    });
    Ok(rows)
}

async fn matching_rows(run: &Run<'_>, stream: &InstalledView) -> Result<Vec<Match>, Failure> {
    let fields = key_fields(run, stream).unwrap_or_default();
    let mut matches = Vec::new();
    for scan in scans_with_expired(run, stream) {
        let is_current = scan.finds_current();
        for (id, row) in scan_stream(run, stream, scan).await? {
            let parts: Vec<Value> = id.0.iter().map(Value::from).collect();
            let entity = fields
                .iter()
                .filter_map(|it| key_text(it.value(&parts, &row.values)));
            matches.push(Match {
                entity: entity.collect(),
                id,
                row,
                is_current,
            });
        }
    }
    Ok(matches)
}

/// The first pages of the searches in a stream. The current rows come first, because a correction turns one into a replaced row.
pub(in crate::erasure) fn scans(run: &Run<'_>, stream: &InstalledView) -> Vec<EventScan> {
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

/// Like [`scans`], followed by the searches of the expired events that a compaction has yet to remove.
pub(in crate::erasure) fn scans_with_expired(run: &Run<'_>, stream: &InstalledView) -> Vec<EventScan> {
    let mut all = scans(run, stream);
    if run.is_targeted() && stream.retained_since(run.ctx.clock.now()).is_some() {
        let current = all.iter().filter(|it| it.finds_current());
        let expired = current.map(|it| EventScan {
            from: EventScan::expired_start_key(),
            ..it.clone()
        });
        all.extend(expired.collect::<Vec<_>>());
    }
    all
}

/// The rows of a derived view before `oldest` that refer to the entities, each with the view's entity.
pub(super) async fn expired_copies(
    run: &Run<'_>,
    view: &InstalledView,
    oldest: Timestamp,
) -> Result<Vec<(EntityKey, Row)>, Failure> {
    let mut rows = Vec::new();
    for mut scan in scans(run, view).into_iter().filter(EventScan::finds_current) {
        scan.from = EventScan::expired_start_key();
        for until in scan.keys.values_mut() {
            *until = oldest.plus_micros(-1).min(*until);
        }
        rows.extend(scan_stream(run, view, scan).await?);
    }
    Ok(rows)
}

pub(in crate::erasure) async fn scan_stream(
    run: &Run<'_>,
    stream: &InstalledView,
    scan: EventScan,
) -> Result<Vec<(EntityKey, Row)>, Failure> {
    let search = if stream.is_derived() { Search::HistoryRows } else { Search::Events };
    let scans = stream
        .span
        .roots()
        .map(|root| scan_family(run, root, search, &scan));
    Ok(try_join_all(scans).await?.concat())
}

/// Searches a group and its descendants.
async fn scan_family(
    run: &Run<'_>,
    root: GroupId,
    search: fn(Box<EventScan>) -> Search,
    scan: &EventScan,
) -> Result<Vec<(EntityKey, Row)>, Failure> {
    let mut rows = Vec::new();
    let mut walk = GroupWalk::new(root);
    while let Some(group) = walk.current() {
        let mut next = if run.caller.skips(group) { None } else { Some(scan.from.clone()) };
        while let Some(from) = next {
            let search = search(Box::new(EventScan { from, ..scan.clone() }));
            let TraceMatches::Events(page) = records::find(run, group, search).await? else {
                return Err(unexpected_response());
            };
            rows.extend(page.found);
            next = page.next;
        }
        walk.advance(&run.ctx.groups, run.caller).await?;
    }
    Ok(rows)
}
