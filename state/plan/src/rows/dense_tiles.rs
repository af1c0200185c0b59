//! Updates tiles before cluster version 3, when every range with rows has a tile for each width of the view's windows.
//!
//! Invariant: the stored bytes equal those that the releases of these versions write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::version::ClusterVersion;
use covey_state::row::RowVersion;
use covey_state::rows::event::Replacement;
use covey_state::rows::tile::{Layout, Tile};

use crate::draft::{Draft, PlanError};
use crate::rows::events::{self, EventChanges};
use crate::rows::tile_builder::has_any;
use crate::rows::{Batch, ValidRow};

/// The tiles that a command touches. An entity is identified by its position in the batch, so that no keys are copied.
#[derive(Default)]
struct TouchedTiles(BTreeMap<(usize, Hop, Timestamp), usize>);

impl TouchedTiles {
    /// The number of the tile that covers `at`. A tile that was not touched before gets the next number.
    fn number(&mut self, entity: usize, hop: Hop, at: Timestamp) -> usize {
        let next = self.0.len();
        *self
            .0
            .entry((entity, hop, at.floor_to(hop.micros())))
            .or_insert(next)
    }
}

/// Adds the batch's rows to the tiles of `head`, the newest schema of the view, and removes superseded rows.
pub(super) fn put(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    batch: &Batch,
    changes: &EventChanges,
) -> Result<(), PlanError> {
    let layout = Layout::of(head.stored());
    let hops = head.stored().hops();
    if layout.is_empty() {
        return Ok(());
    }
    let mut touched = TouchedTiles::default();
    let mut counted: Vec<(usize, usize)> = Vec::with_capacity(batch.rows.len() * hops.len());
    let mut replaced: Vec<(usize, Replacement)> = Vec::new();
    for hop in &hops {
        for (index, ValidRow { entity, row }) in batch.rows.iter().enumerate() {
            counted.push((touched.number(*entity, *hop, row.event_time), index));
        }
        for (entity, at, replacement) in &changes.changed {
            replaced.push((touched.number(*entity, *hop, *at), *replacement));
        }
    }
    let mut keys = vec![Key::Clock; touched.0.len()];
    for ((entity, hop, start), number) in &touched.0 {
        keys[*number] = Key::Tile(batch.entities[*entity].clone(), head.id, *hop, *start);
    }
    let mut tiles = Vec::with_capacity(keys.len());
    for (key, stored) in keys.iter().zip(draft.get_many::<Tile>(&keys)?) {
        let mut tile = complete_tile(draft, head, key, stored, &layout)?;
        tile.known = match draft.version {
            ClusterVersion::V1 => None,
            // Tiles from cluster version 1 do not record when their rows became known; all are known by now.
            _ => Some(tile.known.unwrap_or(draft.now)),
        };
        tiles.push(tile);
    }
    for ((entity, hop, start), number) in &touched.0 {
        let end = start.plus_micros(hop.micros());
        let removed = changes.removed.get(entity);
        if let Some(removed) = removed.filter(|removed| has_any(removed, &(*start..end))) {
            let scope = (&batch.entities[*entity], head);
            let counted = rebuild_without(draft, scope, (*start, end), &layout, removed)?;
            tiles[*number] = Tile {
                through: tiles[*number].through,
                known: tiles[*number].known,
                ..counted
            };
        }
    }
    for (tile, index) in counted {
        tiles[tile].observe(&batch.rows[index].row, &layout);
    }
    for (tile, replacement) in replaced {
        tiles[tile].replace(replacement);
    }
    draft.reserve(keys.len() + batch.rows.len());
    for (key, tile) in keys.into_iter().zip(tiles) {
        draft.put(key, tile);
    }
    Ok(())
}

/// Computes a tile from history without the `removed` rows. The caller has to add the times of the replacements.
fn rebuild_without(
    draft: &Draft<'_>,
    scope: (&EntityKey, &InstalledView),
    (start, end): (Timestamp, Timestamp),
    layout: &Layout<'_>,
    removed: &BTreeSet<RowVersion>,
) -> Result<Tile, PlanError> {
    let mut tile = Tile::empty(layout);
    events::visit_remaining(draft.view(), scope, end.plus_micros(-1), removed, &mut |row| {
        if row.event_time < start {
            return ControlFlow::Break(());
        }
        tile.observe(row, layout);
        ControlFlow::Continue(())
    })?;
    Ok(tile)
}

/// The tile at `key` with everything the newest schema needs. An incomplete tile from an earlier schema version is rebuilt from
/// history.
fn complete_tile(
    draft: &Draft<'_>,
    head: &InstalledView,
    key: &Key,
    stored: Option<Tile>,
    layout: &Layout<'_>,
) -> Result<Tile, PlanError> {
    match (stored, key) {
        (None, _) => Ok(Tile::empty(layout)),
        (Some(tile), Key::Tile(entity, _, hop, start)) if !layout.is_complete(&tile) => {
            let times = (*start, start.plus_micros(hop.micros()));
            rebuild_without(draft, (entity, head), times, layout, &BTreeSet::new())
        }
        (Some(tile), _) => Ok(tile),
    }
}
