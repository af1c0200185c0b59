//! Computes an entity's tiles from its narrower tiles and its rows, so that the cost does not grow with its traffic.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::event::Replacement;
use covey_state::rows::read::{Segment, Tiling, scans};
use covey_state::rows::tile::{Layout, Tile};

use crate::draft::read;

/// Computes tiles of one view from the stored state.
pub(crate) struct TileBuilder<'a> {
    view: &'a dyn StateReader,
    id: ViewId,
    pub(crate) layout: Layout<'a>,
    /// The positions of the aggregated and filter columns.
    pub(crate) columns: Vec<usize>,
}

impl<'a> TileBuilder<'a> {
    pub(crate) fn new(view: &'a dyn StateReader, id: ViewId, layout: Layout<'a>) -> Self {
        let columns: BTreeSet<usize> = layout.positions().collect();
        Self {
            view,
            id,
            layout,
            columns: columns.into_iter().collect(),
        }
    }

    /// The sum of an entity's stored rows in a range of event times, without the `removed` ones.
    pub(crate) fn sum(
        &self,
        (entity, times): (&EntityKey, Range<Timestamp>),
        tiling: Tiling,
        removed: &BTreeSet<RowVersion>,
    ) -> Result<Tile, Fault> {
        let scope = (entity, self.id);
        let mut sum = Tile::empty(&self.layout);
        let whole = Segment {
            from: times.start,
            until: times.end,
            part: 0,
        };
        let untiled = tiling.cover(self.view, scope, &[whole], &mut |range, tile| {
            let is_valid = tile.known().is_some()
                && tile.is_complete_for(&self.layout)
                && !has_any(removed, &(range.from..range.until));
            if is_valid {
                tile.add_to(&mut sum)?;
            }
            Ok(is_valid)
        })?;
        for scan in scans(&untiled, 0) {
            let newest = scan[scan.len() - 1].until.plus_micros(-1);
            self.view
                .history(scope, newest, Columns::Only(&self.columns), &mut |row| {
                    if row.event_time < scan[0].from {
                        return ControlFlow::Break(());
                    }
                    if !removed.contains(&row.version()) {
                        sum.observe(row, &self.layout);
                    }
                    ControlFlow::Continue(())
                })?;
        }
        Ok(sum)
    }

    /// Whether an entity has at least `count` stored rows in a range of event times.
    pub(crate) fn has_rows(
        &self,
        entity: &EntityKey,
        times: &Range<Timestamp>,
        count: usize,
    ) -> Result<bool, Fault> {
        let newest = times.end.plus_micros(-1);
        let mut missing = count;
        self.view
            .history((entity, self.id), newest, Columns::Only(&[]), &mut |row| {
                if missing == 0 || row.event_time < times.start {
                    return ControlFlow::Break(());
                }
                missing -= 1;
                ControlFlow::Continue(())
            })?;
        Ok(missing == 0)
    }

    /// Marks a new tile if an event in its range was replaced, so that reads from before the replacement bypass it.
    pub(crate) fn mark_replacements(
        &self,
        entity: &EntityKey,
        times: &Range<Timestamp>,
        tile: &mut Tile,
    ) -> Result<(), Fault> {
        let Some(last) = read::<Replacement>(self.view, &Key::Replacement(entity.clone(), self.id))? else {
            return Ok(());
        };
        let newest = Reverse(RowVersion::newest_at(times.end.plus_micros(-1)));
        self.view
            .scan_borrowed(&Key::Replaced(entity.clone(), self.id, newest), &mut |key, _| {
                if let Key::Replaced(owner, id, Reverse(version)) = key
                    && (owner, *id) == (entity, self.id)
                    && version.event_time >= times.start
                {
                    tile.replace(last);
                }
                ControlFlow::Break(())
            })
    }
}

/// Whether one of the versions has an event time in the range.
pub(crate) fn has_any(versions: &BTreeSet<RowVersion>, times: &Range<Timestamp>) -> bool {
    let first = RowVersion {
        event_time: times.start,
        ..RowVersion::OLDEST
    };
    versions
        .range(first..)
        .next()
        .is_some_and(|version| version.event_time < times.end)
}
