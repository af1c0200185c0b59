//! Invariants for current rows, history and tiles.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::{MemoryState, StateReader};
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::history::HistoryEntry;
use covey_state::rows::read::{Tiling, event_of};
use covey_state::rows::tile::{ColumnTile, Details, Layout, Squares, Tile};

use crate::invariants::ensure;

type TileKey<'a> = (&'a EntityKey, ViewId, Hop, Timestamp);

/// All rows of history with their entities and views, newest first. Fails if entries overlap or have the wrong key.
fn history(view: &MemoryState) -> Result<Vec<(&EntityKey, ViewId, Row)>, String> {
    let mut all = Vec::new();
    for (key, record) in view.entries() {
        let Key::History(entity, id, version) = key else {
            continue;
        };
        let rows = HistoryEntry::of(record).and_then(|entry| entry.rows());
        let rows = rows.map_err(|error| format!("{key:?} cannot be read: {error:?}"))?;
        ensure(version.0 == rows[0].version(), || {
            format!("row {:?} is stored under {:?}", rows[0].version(), version.0)
        })?;
        all.extend(rows.into_iter().rev().map(|row| (entity, *id, row)));
    }
    let is_ordered = all.is_sorted_by(|one, next| {
        (one.0, one.1, Reverse(one.2.version())) < (next.0, next.1, Reverse(next.2.version()))
    });
    ensure(is_ordered, || "entries of history overlap".to_owned())?;
    Ok(all)
}

/// An entity's current row in a view is the newest of its history, merged with the rows whose values it keeps. Every entity with
/// history has a current row.
pub(super) fn latest_is_newest_history(view: &MemoryState) -> Result<(), String> {
    let history = history(view)?;
    let mut latest = BTreeMap::new();
    let mut newest: BTreeMap<(&EntityKey, ViewId), Row> = BTreeMap::new();
    for (key, record) in view.entries() {
        if let (Key::Latest(entity, id), Record::Row(row)) = (key, record) {
            latest.insert((entity, *id), row.clone());
        }
    }
    for (entity, id, row) in &history {
        let merged = newest.entry((entity, *id)).and_modify(|merged| {
            if merged.sparse().is_some() {
                merged.merge(row);
            }
        });
        merged.or_insert_with(|| row.clone());
    }
    let stored_since = stored_since(view);
    for rows in [&mut latest, &mut newest] {
        rows.retain(|(_, id), row| stored_since(*id) <= row.event_time);
        for ((_, id), row) in rows.iter_mut().filter(|(_, row)| row.sparse().is_some()) {
            row.forget_before(stored_since(*id));
            // The length depends on values that have been overwritten.
            while row.values.pop_if(|value| value.is_null()).is_some() {}
        }
    }
    ensure(latest == newest, || {
        format!("current rows {latest:?}, newest of history {newest:?}")
    })
}

/// Every usable tile has the values computed from the rows of its range. Before cluster version 3, every range with rows has one.
pub(super) fn tiles_equal_history(view: &MemoryState) -> Result<(), String> {
    let mut tilings = BTreeMap::new();
    for (id, head) in heads(view) {
        let tiling = Tiling::of(view, head).map_err(|error| format!("{error:?}"))?;
        tilings.insert(id, (tiling, Layout::of(head.stored())));
    }
    let mut expected: BTreeMap<TileKey<'_>, Tile> = BTreeMap::new();
    let mut stored: BTreeMap<TileKey<'_>, &Tile> = BTreeMap::new();
    for (key, record) in view.entries() {
        if let (Key::Tile(entity, id, hop, start), Record::Tile(tile)) = (key, record)
            && tilings
                .get(id)
                .is_some_and(|(tiling, _)| tiling.hops().any(|usable| usable == *hop))
        {
            stored.insert((entity, *id, *hop, *start), tile);
        }
    }
    for (entity, id, row) in history(view)? {
        let Some((tiling, layout)) = tilings.get(&id) else {
            continue;
        };
        for hop in tiling.hops() {
            let tile_key = (entity, id, hop, row.event_time.floor_to(hop.micros()));
            if tiling.is_dense || stored.contains_key(&tile_key) {
                expected
                    .entry(tile_key)
                    .or_insert_with(|| Tile::empty(layout))
                    .observe(&row, layout);
            }
        }
    }
    // A tile without rows only records when the last event in it was replaced or deleted.
    let heads = heads(view);
    for ((entity, id, ..), _) in stored.iter().filter(|(_, tile)| tile.rows == 0) {
        let replacement = view.get(&Key::Replacement((*entity).clone(), *id));
        ensure(
            matches!(replacement, Ok(Some(_))) || heads.get(id).is_none_or(|it| !it.is_derived()),
            || format!("{entity:?} has an empty tile in derived view {id}, but no replacement"),
        )?;
    }
    stored.retain(|_, tile| tile.rows > 0);
    ensure(expected.keys().eq(stored.keys()), || {
        "hops with rows do not match hops with tiles".to_owned()
    })?;
    for ((tile_key, expected), stored) in expected.iter().zip(stored.values()) {
        let has_versions = matches!(
            view.get(&Key::Replacement(tile_key.0.clone(), tile_key.1)),
            Ok(Some(_))
        );
        let is_up_to_date =
            expected.through == stored.through || has_versions && expected.through < stored.through;
        ensure(is_up_to_date && tiles_match(expected, stored), || {
            format!("tile {tile_key:?} holds {stored:?}, not {expected:?}")
        })?;
    }
    Ok(())
}

/// In a view with an event key, history holds one row per event, its latest version, or none if that version is a deletion.
pub(super) fn events_count_once(view: &MemoryState) -> Result<(), String> {
    let heads = heads(view);
    let mut in_history: BTreeMap<(&EntityKey, ViewId, EntityKey), RowVersion> = BTreeMap::new();
    let stored_since = stored_since(view);
    let is_retained = |id, at| stored_since(id) <= at;
    for (entity, id, row) in history(view)?
        .into_iter()
        .filter(|(_, id, row)| is_retained(*id, row.event_time))
    {
        let version = row.version();
        let positions = heads.get(&id).and_then(|head| head.stored().event_positions());
        let Some(event) = positions else {
            continue;
        };
        let event =
            event_of(&row, Some(&event)).ok_or_else(|| format!("row {version:?} has no event key"))?;
        let before = in_history.insert((entity, id, event), version);
        ensure(before.is_none(), || {
            format!("{version:?} and {before:?} are versions of the same event")
        })?;
    }
    let mut current = BTreeMap::new();
    for (key, record) in view.entries() {
        if let (Key::Event(entity, id, event), Record::Event(versions)) = (key, record)
            && heads
                .get(id)
                .is_none_or(|head| !head.definition.event_key.is_empty())
            && let Some(version) = versions.current().filter(|version| !version.deleted)
            && is_retained(*id, version.row.event_time)
        {
            current.insert((entity, *id, event.clone()), version.row);
        }
    }
    ensure(in_history == current, || {
        format!("history has {in_history:?}, current versions are {current:?}")
    })
}

/// Whether a stored tile has the values of a computed one. It may lack columns that were first aggregated after it was stored.
fn tiles_match(expected: &Tile, stored: &Tile) -> bool {
    let values = |column: &ColumnTile| {
        let bits = |number: Option<f64>| number.map(f64::to_bits);
        let last = column.last.map(|(version, number)| (version, number.to_bits()));
        (
            column.count,
            column.sum.value().to_bits(),
            bits(column.min),
            bits(column.max),
            last,
        )
    };
    let mut columns = expected.columns.iter().zip(&stored.columns);
    let same_columns = columns.all(|(a, b)| values(a) == values(b));
    expected.rows == stored.rows && same_columns && details_match(&expected.details, &stored.details)
}

/// Compares the state that only some aggregate functions need.
fn details_match(expected: &Details, stored: &Details) -> bool {
    let variance = |squares: &Squares| squares.variance().map(f64::to_bits);
    let mut squares = expected.squares.iter().zip(&stored.squares);
    let mut distinct = expected.distinct.iter().zip(&stored.distinct);
    let mut ranked = expected.ranked.iter().zip(&stored.ranked);
    squares.all(|(a, b)| variance(a) == variance(b))
        && distinct.all(|(a, b)| a == b)
        && ranked.all(|(a, b)| a == b)
}

/// Returns the event time from which every replica still stores the rows of a view.
fn stored_since(view: &MemoryState) -> impl Fn(ViewId) -> Timestamp {
    let now = match view.get(&Key::Clock) {
        Ok(Some(Record::Clock(clock))) => clock.now,
        _ => Timestamp::MIN,
    };
    let heads = heads(view);
    move |id| {
        heads
            .get(&id)
            .map_or(Timestamp::MIN, |head| head.stored_since(now))
    }
}

/// The newest schema of each view.
fn heads(view: &MemoryState) -> BTreeMap<ViewId, &InstalledView> {
    let mut heads = BTreeMap::new();
    for (key, record) in view.entries() {
        if let (Key::Schema(id, _), Record::View(installed)) = (key, record) {
            heads.insert(*id, &**installed);
        }
    }
    heads
}
