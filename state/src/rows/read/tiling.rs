//! Covers time ranges with an entity's tiles, widest first, and returns what remains to be read from rows.
//!
//! Invariant: a stored tile of a usable width counts every row in its range. Any tile may be missing, so a missing tile says
//! nothing about the rows, except in a group before cluster version 3.

use crate::catalog::InstalledView;
use crate::catalog::window::Hop;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::ClusterFeature;
use crate::record::Record;
use crate::rows::read::cover::Segment;
use crate::rows::read::history::typed;
use crate::rows::tile::StoredTile;

/// Maximum gap, in tiles, between two segments of one scan. Skipping this many is cheaper than starting another scan.
const SKIPPED_TILES_MAX: i64 = 8;

/// Receives a tile with its range, and returns whether it used the tile. Otherwise narrower tiles or rows take its place.
pub type UseTile<'a> = &'a mut dyn FnMut(Segment, &StoredTile<'_>) -> Result<bool, Fault>;

/// The tiles of a view that can be used in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tiling {
    /// Whether each width of [`Hop::WIDEST_FIRST`] is usable.
    usable: [bool; Hop::WIDEST_FIRST.len()],
    /// Whether every range with rows has a tile.
    pub is_dense: bool,
}

impl Tiling {
    /// The tiling of a view whose history has been converted; see [`Key::Columnar`].
    pub const COLUMNAR: Self = Self {
        usable: [true; Hop::WIDEST_FIRST.len()],
        is_dense: false,
    };

    /// Until a view is converted, only the widths that its windows have always had are usable. Others may lack rows.
    pub fn of(view: &dyn StateReader, installed: &InstalledView) -> Result<Self, Fault> {
        if view.get(&Key::Columnar(installed.id))?.is_some() {
            return Ok(Self::COLUMNAR);
        }
        let mut hops = installed.stored().hops();
        let newest: Option<u64> = view.get(&Key::SchemaHead(installed.id))?.map(typed).transpose()?;
        let newest = newest.and_then(|version| u32::try_from(version).ok());
        if let Some(version) = newest.filter(|version| *version != installed.schema_version)
            && let Some(record) = view.get(&Key::Schema(installed.id, version))?
        {
            let maintained = typed::<InstalledView>(record)?.stored().hops();
            hops.retain(|hop| maintained.contains(hop));
        }
        if let Some(Record::Backfill(cursor)) = view.get(&Key::Backfill(installed.id))? {
            hops.retain(|hop| !cursor.new_hops.contains(hop));
        }
        Ok(Self {
            usable: Hop::WIDEST_FIRST.map(|hop| hops.contains(&hop)),
            is_dense: matches!(view.get(&Key::Clock)?, Some(Record::Clock(clock)) if clock.version.lacks(ClusterFeature::ColumnarHistory)),
        })
    }

    /// The usable widths, widest first.
    pub fn hops(self) -> impl Iterator<Item = Hop> {
        let hops = Hop::WIDEST_FIRST.into_iter().zip(self.usable);
        hops.filter_map(|(hop, is_usable)| is_usable.then_some(hop))
    }

    /// The same tiling without `hop` and wider tiles.
    pub fn below(mut self, hop: Hop) -> Self {
        for (is_usable, other) in self.usable.iter_mut().zip(Hop::WIDEST_FIRST) {
            *is_usable &= other.micros() < hop.micros();
        }
        self
    }

    /// Offers the tiles within the ascending `segments`. Returns the ranges that no used tile covers, in ascending order.
    pub fn cover(
        self,
        view: &dyn StateReader,
        (entity, id): (&EntityKey, ViewId),
        segments: &[Segment],
        use_tile: UseTile<'_>,
    ) -> Result<Vec<Segment>, Fault> {
        let mut pending = segments.to_vec();
        let mut untiled = Vec::new();
        for hop in self.hops() {
            let (whole, edges) = split_by_width(&pending, hop.micros());
            pending = edges;
            for scan in scans(&whole, SKIPPED_TILES_MAX * hop.micros()) {
                let mut remaining = scan;
                let mut reached = scan[0].from;
                let range = scan[0].from..scan[scan.len() - 1].until;
                view.tiles((entity, id, hop), range, &mut |from, tile| {
                    while let [passed, rest @ ..] = remaining
                        && passed.until <= from
                    {
                        untiled.extend(clip(passed, reached, from));
                        remaining = rest;
                    }
                    if let Some(segment) = remaining.first().filter(|segment| segment.from <= from) {
                        untiled.extend(clip(segment, reached, from));
                        reached = from.plus_micros(hop.micros());
                        let range = Segment {
                            from,
                            until: reached,
                            ..*segment
                        };
                        if !use_tile(range, &tile)? {
                            pending.push(range);
                        }
                    }
                    Ok(())
                })?;
                untiled.extend(
                    remaining
                        .iter()
                        .filter_map(|it| clip(it, reached, Timestamp::MAX)),
                );
            }
            pending.sort_unstable_by_key(|segment| segment.from);
        }
        if !self.is_dense {
            pending.append(&mut untiled);
            pending.sort_unstable_by_key(|segment| segment.from);
        }
        Ok(pending)
    }
}

/// The part of a segment between two times, unless it is empty.
fn clip(segment: &Segment, from: Timestamp, until: Timestamp) -> Option<Segment> {
    let from = segment.from.max(from);
    let until = segment.until.min(until);
    (from < until).then_some(Segment {
        from,
        until,
        ..*segment
    })
}

/// Splits segments into ranges covered by whole tiles of this width, and the remaining edges.
fn split_by_width(segments: &[Segment], width: i64) -> (Vec<Segment>, Vec<Segment>) {
    let mut whole = Vec::new();
    let mut edges = Vec::new();
    for segment in segments {
        let from = segment.from.plus_micros(width - 1).floor_to(width);
        match clip(segment, from, segment.until.floor_to(width)) {
            None => edges.push(*segment),
            Some(middle) => {
                edges.extend(clip(segment, Timestamp::MIN, middle.from));
                edges.extend(clip(segment, middle.until, Timestamp::MAX));
                whole.push(middle);
            }
        }
    }
    (whole, edges)
}

/// Groups segments that are at most `max_gap` microseconds apart into one scan.
pub fn scans(segments: &[Segment], max_gap: i64) -> impl Iterator<Item = &[Segment]> {
    segments.chunk_by(move |one, next| next.from <= one.until.plus_micros(max_gap))
}
