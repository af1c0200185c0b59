//! Erases the events of listed entities from stored streams and their views, in a restored group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use covey_features::group::EventScan;
use covey_runtime::control::ControlState;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::suppression::ListFile;
use covey_state::value::Value;
use covey_state::{Change, Key, Record, Timestamp, ViewId};
use covey_storage::GroupState;

use super::{apply, erased_until, scan_kind};

/// The created times of each event's erased versions. An event that is erased as a whole has [`WHOLE`].
pub(in crate::run) type ErasedEvents = BTreeMap<EntityKey, BTreeSet<Timestamp>>;
/// The erased events by stream.
pub(in crate::run) type EventIds = BTreeMap<ViewId, ErasedEvents>;

const WHOLE: Timestamp = Timestamp::MAX;

/// Erases the versions in `streams` that refer to a listed entity, up to the time of its erasure. Returns the events that had one.
pub(in crate::run) fn erase_listed_events<'a>(
    state: &GroupState,
    catalog: &ControlState,
    streams: impl Iterator<Item = &'a InstalledView>,
    list: &ListFile,
) -> anyhow::Result<EventIds> {
    let mut ids = EventIds::new();
    if list.entries.is_empty() {
        return Ok(ids);
    }
    let kept = kept_rows(state)?;
    let mut erasures = Vec::new();
    for stream in streams {
        let mut keys = stream.entity_keys(catalog.entities.values(), catalog.views.values());
        keys.push(stream.join_keys.iter().map(|key| key.name.clone()).collect());
        let keys: Vec<_> = keys
            .iter()
            .filter_map(|names| Some((names, stream.key_fields(names)?)))
            .collect();
        for from in EventScan::start_keys() {
            scan_kind(&state.read(), &from, &mut |key, record| {
                let (Key::Latest(id, view) | Key::Replaced(id, view, _), Record::Row(row)) = (&key, record)
                else {
                    return;
                };
                let view = *view;
                let parts = id.0.iter().map(Value::from).collect::<Vec<_>>();
                let mut cutoffs = keys.iter().filter_map(|(names, fields)| {
                    let values: Vec<Value> = fields
                        .iter()
                        .map(|it| it.value(&parts, &row.values).clone())
                        .collect();
                    erased_until(list, stream, names, &values)
                });
                if view == stream.id && cutoffs.any(|until| row.event_time <= until) {
                    let is_whole = matches!(key, Key::Latest(..)) || kept.contains(&key);
                    let time = if is_whole { WHOLE } else { row.created_time };
                    ids.entry(view)
                        .or_default()
                        .entry(id.clone())
                        .or_default()
                        .insert(time);
                    erasures.push(if is_whole {
                        Erasure::Events {
                            view,
                            events: BTreeSet::from([(id.clone(), EntityKey(Vec::new()))]),
                        }
                    } else {
                        Erasure::Versions {
                            view,
                            versions: BTreeMap::from([(id.clone(), BTreeSet::from([row.version()]))]),
                        }
                    });
                }
            })?;
        }
    }
    erasures
        .into_iter()
        .try_for_each(|erasure| apply(state, erasure))?;
    Ok(ids)
}

/// The keys of the rows that are the last versions of [kept](covey_state::rows::last_copies) events.
fn kept_rows(state: &GroupState) -> anyhow::Result<BTreeSet<Key>> {
    let mut rows = BTreeSet::new();
    let first = Key::Event(EntityKey(Vec::new()), ViewId::new(0), EntityKey(Vec::new()));
    scan_kind(&state.read(), &first, &mut |key, record| {
        if let (Key::Event(id, view, _), Record::Event(event)) = (key, record)
            && let Some(last) = event.last_lost()
        {
            rows.insert(Key::Replaced(id, view, Reverse(last.row)));
        }
    })?;
    Ok(rows)
}

/// Erases from a derived view what was erased from its stream.
pub(in crate::run) fn erase_derived(
    state: &GroupState,
    stream: &InstalledView,
    view: &InstalledView,
    erased: &ErasedEvents,
) -> anyhow::Result<()> {
    let mut whole = Vec::new();
    let mut batch = state.batch();
    let first = Key::Event(EntityKey(Vec::new()), ViewId::new(0), EntityKey(Vec::new()));
    scan_kind(&state.read(), &first, &mut |key, record| {
        let (Key::Event(entity, id, event), Record::Event(stored)) = (&key, record) else {
            return;
        };
        if *id != view.id {
            return;
        }
        let times = stream
            .event_id(view, entity, event)
            .and_then(|it| erased.get(&it));
        let Some(times) = times else {
            return;
        };
        if times.contains(&WHOLE) {
            return whole.push((entity.clone(), event.clone()));
        }
        let mut remaining = Event::default();
        for version in stored.versions() {
            let is_erased = times.contains(&version.row.created_time) && stored.current() != Some(version);
            if is_erased {
                batch.stage(Change::Delete(Key::Replaced(
                    entity.clone(),
                    *id,
                    Reverse(version.row),
                )));
            }
            remaining.insert(EventVersion {
                deleted: version.deleted || is_erased,
                ..*version
            });
        }
        batch.stage(Change::Put(key, remaining.into()));
    })?;
    if let Some(applied) = state.applied()? {
        batch.commit(applied)?;
    }
    whole.into_iter().try_for_each(|event| {
        apply(
            state,
            Erasure::Events {
                view: view.id,
                events: BTreeSet::from([event]),
            },
        )
    })
}
