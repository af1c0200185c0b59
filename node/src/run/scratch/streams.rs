//! Erases the events of listed entities from stored streams and their views, in a restored group.

use std::collections::{BTreeMap, BTreeSet};

use covey_features::group::EventScan;
use covey_runtime::control::ControlState;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::rows::suppression::ListFile;
use covey_state::value::Value;
use covey_state::{Key, Record, ViewId};
use covey_storage::GroupState;

use super::{apply, erased_until, scan_kind};

/// The IDs of events, by stream.
pub(in crate::run) type EventIds = BTreeMap<ViewId, BTreeSet<EntityKey>>;

/// Erases the versions that refer to a listed entity, up to the time of its erasure. Returns the events that had one.
pub(in crate::run) fn erase_listed_events(
    state: &GroupState,
    catalog: &ControlState,
    list: &ListFile,
) -> anyhow::Result<EventIds> {
    let (mut ids, mut erasures) = (EventIds::new(), Vec::new());
    for stream in covey_features::stream::stored(catalog).filter(|_| !list.entries.is_empty()) {
        let mut keys = stream.entity_keys(catalog.entities.values());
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
                let (view, parts) = (*view, id.0.iter().map(Value::from).collect::<Vec<_>>());
                let mut cutoffs = keys.iter().filter_map(|(names, fields)| {
                    let values: Vec<Value> = fields
                        .iter()
                        .map(|it| it.value(&parts, &row.values).clone())
                        .collect();
                    erased_until(list, stream, names, &values)
                });
                if view == stream.id && cutoffs.any(|until| row.event_time <= until) {
                    ids.entry(view).or_default().insert(id.clone());
                    erasures.push(match key {
                        Key::Latest(id, _) => Erasure::Events {
                            view,
                            events: BTreeSet::from([(id, EntityKey(Vec::new()))]),
                        },
                        _ => Erasure::Versions {
                            view,
                            versions: BTreeMap::from([(id.clone(), BTreeSet::from([row.version()]))]),
                        },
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

/// Erases these events of a stream from a view that is derived from it.
pub(in crate::run) fn erase_derived(
    state: &GroupState,
    stream: &InstalledView,
    view: &InstalledView,
    ids: &BTreeSet<EntityKey>,
) -> anyhow::Result<()> {
    let mut found = Vec::new();
    scan_kind(
        &state.read(),
        &Key::Event(EntityKey(Vec::new()), ViewId::new(0), EntityKey(Vec::new())),
        &mut |key, _| {
            if let Key::Event(entity, id, event) = key
                && id == view.id
                && stream
                    .event_id(view, &entity, &event)
                    .is_some_and(|id| ids.contains(&id))
            {
                found.push((entity, event));
            }
        },
    )?;
    found.into_iter().try_for_each(|event| {
        apply(
            state,
            Erasure::Events {
                view: view.id,
                events: BTreeSet::from([event]),
            },
        )
    })
}
