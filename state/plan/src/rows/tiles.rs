//! Updates the tiles that a command's rows fall into, and creates tiles for ranges that have become busy.
//!
//! Invariant: every stored tile counts all rows in its range. A range with few rows needs no tile.
//! In a derived view, only an entity with a [`Replacement`] has tiles without rows.

use std::collections::BTreeSet;
use std::ops::Range;

use covey_state::catalog::InstalledView;
use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::row::Row;
use covey_state::rows::event::Replacement;
use covey_state::rows::read::Tiling;
use covey_state::rows::tile::{Layout, TILE_ROWS_MIN, Tile};

use super::EntityChanges;
use crate::draft::Draft;
use crate::rows::sealing::is_sampled;
use crate::rows::tile_builder::{TileBuilder, has_any};

/// A range of one entity that a command changes.
struct TouchedRange<'a> {
    changes: &'a EntityChanges<'a>,
    hop: Hop,
    times: Range<Timestamp>,
    /// The new rows in it.
    rows: &'a [Row],
    /// Whether it is known to have no stored row and no tile.
    is_empty: bool,
    /// Whether its tile stays after its last row is removed.
    keeps_empty_tile: bool,
}

/// Applies the changes to the tiles of `head`, the view's newest schema. No tile is created before `oldest`.
pub(super) fn put(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    oldest: Timestamp,
    changes: &[EntityChanges<'_>],
    replaced_entities: Option<&[bool]>,
) -> Result<(), Fault> {
    let builder = TileBuilder::new(draft.view(), head.id, Layout::of(head.stored()));
    if builder.layout.is_empty() {
        return Ok(());
    }
    let mut touched = Vec::new();
    let keeps_empty_tiles = keeps_empty_tiles(draft, head, changes, replaced_entities)?;
    for (changes, keeps_empty_tiles) in changes.iter().zip(keeps_empty_tiles) {
        touch(changes, keeps_empty_tiles, &mut touched);
    }
    let key = |range: &TouchedRange<'_>| {
        Key::Tile(
            range.changes.entity.clone(),
            head.id,
            range.hop,
            range.times.start,
        )
    };
    let keys: Vec<Key> = touched.iter().filter(|range| !range.is_empty).map(key).collect();
    let mut stored = draft.get_many::<Tile>(&keys)?.into_iter();
    let mut updater = Updater {
        builder,
        head,
        tiling: None,
        quiet: BTreeSet::new(),
    };
    for range in &touched {
        let stored = if range.is_empty { None } else { stored.next().flatten() };
        let tile = match stored {
            Some(stored) => Some(updater.refresh(draft, range, stored)?),
            None if range.times.start >= oldest => updater.create(draft, range)?,
            None => None,
        };
        let Some(mut tile) = tile else { continue };
        for row in range.rows {
            tile.observe(row, &updater.builder.layout);
        }
        let replaced = range.changes.replaced.range(range.times.clone());
        replaced.for_each(|(_, replacement)| tile.replace(*replacement));
        if tile.rows == 0 && head.is_derived() && !range.keeps_empty_tile {
            draft.delete(key(range));
        } else {
            draft.put(key(range), tile);
        }
    }
    Ok(())
}

/// Whether each entity may have tiles without rows, which replacing or deleting an event leaves behind.
fn keeps_empty_tiles(
    draft: &Draft<'_>,
    head: &InstalledView,
    changes: &[EntityChanges<'_>],
    replaced_entities: Option<&[bool]>,
) -> Result<Vec<bool>, Fault> {
    if !head.is_derived() {
        return Ok(vec![!head.definition.event_key.is_empty(); changes.len()]);
    }
    let was_replaced = match replaced_entities {
        Some(known) => known.to_vec(),
        None => {
            let key = |it: &EntityChanges<'_>| Key::Replacement(it.entity.clone(), head.id);
            let keys: Vec<Key> = changes.iter().map(key).collect();
            let stored = draft.get_many::<Replacement>(&keys)?;
            stored.iter().map(Option::is_some).collect()
        }
    };
    let entities = was_replaced.into_iter().zip(changes);
    Ok(entities
        .map(|(was_replaced, changes)| was_replaced || !changes.replaced.is_empty())
        .collect())
}

/// Lists an entity's changed ranges that have a tile or may need one, widest first.
fn touch<'a>(changes: &'a EntityChanges<'a>, keeps_empty_tile: bool, touched: &mut Vec<TouchedRange<'a>>) {
    let is_unused =
        |start: Timestamp| !keeps_empty_tile && changes.newest.is_none_or(|newest| newest.event_time < start);
    for hop in Hop::WIDEST_FIRST {
        let start = |at: Timestamp| at.floor_to(hop.micros());
        let mut add = |start: Timestamp, rows: &'a [Row]| {
            let is_empty = is_unused(start);
            if !is_empty || rows.len() >= TILE_ROWS_MIN {
                touched.push(TouchedRange {
                    changes,
                    hop,
                    times: start..start.plus_micros(hop.micros()),
                    rows,
                    is_empty,
                    keeps_empty_tile,
                });
            }
        };
        let removed = changes.removed.iter().map(|version| version.event_time);
        let mut others: BTreeSet<Timestamp> = changes
            .replaced
            .keys()
            .copied()
            .chain(removed)
            .map(start)
            .collect();
        let mut rest = changes.added.as_slice();
        while let Some(from) = rest.first().map(|row| start(row.event_time)) {
            let until = from.plus_micros(hop.micros());
            let rows;
            (rows, rest) =
                rest.split_at(1 + rest[1..].iter().take_while(|row| row.event_time < until).count());
            others.remove(&from);
            add(from, rows);
            // All later ranges are unused too, so only the busy ones matter.
            if is_unused(from) {
                rest = skip_sparse(rest, hop);
            }
        }
        others.into_iter().for_each(|start| add(start, &[]));
    }
}

/// Skips sorted rows up to the first that starts [`TILE_ROWS_MIN`] rows within the width of `hop`, as that of a busy range does.
fn skip_sparse(rows: &[Row], hop: Hop) -> &[Row] {
    let width = hop.micros();
    let is_dense = |rows: &[Row]| {
        rows[TILE_ROWS_MIN - 1]
            .event_time
            .micros()
            .saturating_sub(rows[0].event_time.micros())
            < width
    };
    &rows[rows
        .windows(TILE_ROWS_MIN)
        .position(is_dense)
        .unwrap_or(rows.len())..]
}

/// Computes the tiles of touched ranges as they are before the new rows.
struct Updater<'a> {
    builder: TileBuilder<'a>,
    head: &'a InstalledView,
    /// Loaded when a tile is first computed.
    tiling: Option<Tiling>,
    /// The ranges that have too few rows for a tile. Neither do the ranges within them.
    quiet: BTreeSet<(&'a EntityKey, Hop, Timestamp)>,
}

impl<'a> Updater<'a> {
    /// The stored tile, recomputed if it counts a removed row or lacks a part of the newest schema.
    fn refresh(
        &mut self,
        draft: &Draft<'_>,
        range: &TouchedRange<'_>,
        mut stored: Tile,
    ) -> Result<Tile, Fault> {
        // Tiles from cluster version 1 do not record when their rows became known; all are known by now.
        stored.known = stored.known.or(Some(draft.now));
        if self.builder.layout.is_complete(&stored) && !has_any(&range.changes.removed, &range.times) {
            return Ok(stored);
        }
        let mut tile = self.sum(draft, range)?;
        tile.keep_replacements_of(&stored);
        Ok(tile)
    }

    /// A new tile, if the range is busy. Stored rows are counted only when a sampled row or many rows arrive.
    fn create(&mut self, draft: &Draft<'_>, range: &TouchedRange<'a>) -> Result<Option<Tile>, Fault> {
        if range.is_empty {
            return Ok(Some(Tile::empty(&self.builder.layout)));
        }
        let entity = range.changes.entity;
        let missing = TILE_ROWS_MIN.saturating_sub(range.rows.len());
        if missing > 0 {
            let is_quiet = |hop: Hop| {
                self.quiet
                    .contains(&(entity, hop, range.times.start.floor_to(hop.micros())))
            };
            let mut wider = Hop::WIDEST_FIRST.into_iter().take_while(|hop| *hop != range.hop);
            if !range.rows.iter().any(is_sampled) || wider.any(is_quiet) {
                return Ok(None);
            }
            if !self.builder.has_rows(entity, &range.times, missing)? {
                self.quiet.insert((entity, range.hop, range.times.start));
                return Ok(None);
            }
        }
        let mut tile = self.sum(draft, range)?;
        self.builder.mark_replacements(entity, &range.times, &mut tile)?;
        Ok(Some(tile))
    }

    fn sum(&mut self, draft: &Draft<'_>, range: &TouchedRange<'_>) -> Result<Tile, Fault> {
        let tiling = match self.tiling {
            Some(tiling) => tiling,
            None => *self.tiling.insert(Tiling::of(draft.view(), self.head)?),
        };
        let scope = (range.changes.entity, range.times.clone());
        self.builder
            .sum(scope, tiling.below(range.hop), &range.changes.removed)
    }
}
