//! Window aggregates, assembled from tiles and raw rows.
//!
//! A [`WindowPlan`] is built once per read, a [`Cover`] once per read time, and [`Windows`] once per entity. A store may cache
//! [`WindowSums`], so that later reads scan only the last few minutes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::clock::GroupClock;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::key::Key;
use crate::read::cover::{Cover, Segment};
use crate::read::history::{History, typed};
use crate::read::row_scan::RowScan;
use crate::read::sums::{WindowSums, known_at};
use crate::read::visibility::{RowVisibility, ValidityRange};
use crate::read::window_plan::WindowPlan;
use crate::read::{AsOf, ReadTime, recompute_tile};
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};
use crate::tile::{StoredTile, Tile};
use crate::value::Value;
use crate::version::ClusterVersion;
use crate::window::Hop;

/// Maximum number of recomputed tiles to cache; the longest windows of a view have fewer.
const RECOMPUTED_TILES_MAX: usize = 1_024;

/// The values of the aggregates at positions `requested` of the view's definition, in that order. A position that the
/// definition does not have yields null.
pub fn aggregates(
    view: &dyn StateReader,
    installed: &InstalledView,
    entity: &EntityKey,
    as_of: AsOf,
    requested: &[usize],
) -> Result<Vec<Value>, Fault> {
    let plan = WindowPlan::new(view, installed, requested, &[])?;
    Windows::new(view, entity, &plan, as_of.through).at(&plan.cover(as_of.read_time))
}

/// One entity's windows, read at several points in time; cheapest from newest to oldest.
pub struct Windows<'a> {
    view: &'a dyn StateReader,
    entity: &'a EntityKey,
    plan: &'a WindowPlan<'a>,
    history: History<'a>,
    /// Tiles recomputed from rows, with their validity ranges. Nearby reads reuse most of them.
    recomputed: BTreeMap<(Hop, Timestamp), (ValidityRange, Tile)>,
    /// When the rows of legacy tiles were all known, loaded lazily.
    legacy_known_at: Cell<Option<Timestamp>>,
    /// The tile sums of the last read, if cached.
    cached: Option<CachedTileSums>,
    caches_tiles: bool,
    /// Whether to read and populate the store's [`WindowSums`] cache.
    uses_shared_cache: bool,
    /// Whether raw rows are tried before tiles.
    scans_rows: bool,
    newest: Option<Row>,
}

/// The sums of a cover's tiles. Nearby read times need the same tiles.
struct CachedTileSums {
    tiles: Vec<(Hop, Vec<Segment>)>,
    /// When the last row in them became known: they are valid for read times after it.
    known_at: Timestamp,
    parts: Vec<Tile>,
}

impl<'a> Windows<'a> {
    /// Reads rows up to the log index `through`; `None` for all rows.
    pub fn new(
        view: &'a dyn StateReader,
        entity: &'a EntityKey,
        plan: &'a WindowPlan<'a>,
        through: Option<u64>,
    ) -> Self {
        let columns = Columns::Only(&plan.columns);
        Self {
            view,
            entity,
            plan,
            history: History::new(view, (entity, plan.installed), (through, columns)),
            recomputed: BTreeMap::new(),
            legacy_known_at: Cell::new(None),
            cached: None,
            caches_tiles: false,
            uses_shared_cache: true,
            scans_rows: false,
            newest: None,
        }
    }

    /// Caches tile sums, which helps when the entity is read at several nearby times.
    #[must_use]
    pub const fn with_tile_cache(mut self) -> Self {
        self.caches_tiles = true;
        self.without_shared_cache()
    }

    /// Bypasses the store's cached sums, which are meant for read times that many reads share.
    #[must_use]
    pub const fn without_shared_cache(mut self) -> Self {
        self.uses_shared_cache = false;
        self
    }

    /// Scans raw rows instead of tiles while the entity has few, so that any number of windows needs one scan.
    #[must_use]
    pub const fn with_row_scan(mut self) -> Self {
        self.scans_rows = true;
        self
    }

    /// The entity's newest row at the last read time, if any, with the plan's columns.
    pub const fn newest(&self) -> Option<&Row> {
        self.newest.as_ref()
    }

    /// The plan's aggregate values at the read time of `cover`, which must come from the same plan.
    pub fn at(&mut self, cover: &Cover) -> Result<Vec<Value>, Fault> {
        let (plan, scope) = (self.plan, (self.entity, self.plan.installed.id));
        let use_cache = self.shares_sums(cover)?;
        let shared = match use_cache {
            true => self.view.window_sums(scope)?,
            false => None,
        };
        let mut parts = vec![Tile::empty(&plan.layout); cover.starts.len()];
        self.newest = None;
        if let Some(older) = shared.as_ref().and_then(|sums| sums.parts(plan, cover)) {
            self.aggregate_head(cover, &mut parts)?;
            merge_parts(&mut parts, older);
        } else {
            let (older, has_all_rows) = self.aggregate_cover(cover, &mut parts)?;
            merge_parts(&mut parts, &older);
            if use_cache && has_all_rows {
                let sums = WindowSums::with(shared, (plan, cover), older);
                self.view.keep_window_sums(scope, sums);
            }
        }
        Ok(plan.values(cover, parts))
    }

    /// Whether this read can share cached sums: it has a single read time and sees only current rows.
    fn shares_sums(&self, cover: &Cover) -> Result<bool, Fault> {
        let (read_time, through) = (cover.read_time, self.history.through);
        let is_online =
            through.is_none() && matches!(read_time, ReadTime::Before(_)) && self.uses_shared_cache;
        let visibility = RowVisibility::new(AsOf { read_time, through });
        Ok(is_online && !cover.starts.is_empty() && self.history.sees_all_replacements(&visibility)?)
    }

    /// Aggregates the rows in a cover's head, skipping the scan if the entity's newest row is older.
    fn aggregate_head(&mut self, cover: &Cover, parts: &mut [Tile]) -> Result<(), Fault> {
        // A row older than all windows may already have expired from history.
        let older = cover.starts[0]..cover.head_from();
        let is_older = |row: &Row| older.contains(&row.event_time) && cover.read_time.sees(row);
        let (entity, columns) = (self.entity, Columns::Only(&self.plan.columns));
        let (newest, mut is_empty) = (&mut self.newest, false);
        self.view
            .newest_rows((&[entity], self.plan.installed.id), columns, &mut |_, row| {
                is_empty = row.is_none_or(is_older);
                *newest = row.filter(|_| is_empty).cloned();
                Ok(())
            })?;
        if !is_empty {
            self.aggregate_rows(cover.read_time, &cover.head, parts, None)?;
        }
        Ok(())
    }

    /// Aggregates a cover's head. Returns each part's sums before the head, and whether they include every stored row.
    fn aggregate_cover(&mut self, cover: &Cover, parts: &mut [Tile]) -> Result<(Vec<Tile>, bool), Fault> {
        let mut row_scan = self.scans_rows.then(|| RowScan::new(cover, &self.plan.layout));
        let mut has_all_rows = self.aggregate_rows(cover.read_time, &cover.head, parts, row_scan.as_mut())?;
        if let Some(older) = row_scan.and_then(RowScan::finish) {
            return Ok((older, has_all_rows));
        }
        self.scans_rows = false;
        let (mut older, all_valid) = self.tile_sums(cover)?;
        for scan in cover.rows.iter().rev() {
            has_all_rows &= self.aggregate_rows(cover.read_time, scan, &mut older, None)?;
        }
        Ok((older, has_all_rows && all_valid))
    }

    /// Returns each part's tile sums, and whether all tiles were valid as stored.
    fn tile_sums(&mut self, cover: &Cover) -> Result<(Vec<Tile>, bool), Fault> {
        let is_same = |cached: &&CachedTileSums| {
            let is_known = cover.read_time.knows(cached.known_at);
            is_known && cached.parts.len() == cover.starts.len() && cached.tiles == cover.tiles
        };
        if let Some(cached) = self.cached.as_ref().filter(is_same) {
            return Ok((cached.parts.clone(), true));
        }
        let mut parts = vec![Tile::empty(&self.plan.layout); cover.starts.len()];
        let mut all_valid = true;
        for (hop, scan) in &cover.tiles {
            all_valid &= self.aggregate_tiles(cover.read_time, (*hop, scan), &mut parts)?;
        }
        if self.caches_tiles && all_valid {
            self.cached = Some(CachedTileSums {
                tiles: cover.tiles.clone(),
                known_at: known_at(&parts),
                parts: parts.clone(),
            });
        }
        Ok((parts, all_valid))
    }

    /// Aggregates one scan's rows, newest first, and passes older ones to `row_scan`. An empty scan only finds the newest row.
    /// Returns whether every row encountered was visible.
    fn aggregate_rows(
        &mut self,
        read_time: ReadTime,
        scan: &[Segment],
        parts: &mut [Tile],
        mut row_scan: Option<&mut RowScan<'_>>,
    ) -> Result<bool, Fault> {
        let (layout, newest) = (&self.plan.layout, &mut self.newest);
        let from = match scan.last() {
            Some(last) => last.until.plus_micros(-1),
            None => read_time.newest(),
        };
        let mut remaining = scan;
        let validity = self.history.visit(from, read_time, &mut |row| {
            newest.get_or_insert_with(|| row.clone());
            while let [older @ .., segment] = remaining {
                if segment.from <= row.event_time {
                    parts[segment.part].observe(row, layout);
                    return ControlFlow::Continue(());
                }
                remaining = older;
            }
            row_scan
                .as_mut()
                .map_or(ControlFlow::Break(()), |row_scan| row_scan.observe(row))
        })?;
        Ok(validity.is_unbounded())
    }

    /// Aggregates one scan's tiles. Returns whether all were valid as stored.
    fn aggregate_tiles(
        &mut self,
        read_time: ReadTime,
        (hop, scan): (Hop, &[Segment]),
        parts: &mut [Tile],
    ) -> Result<bool, Fault> {
        let (Some(first), Some(last)) = (scan.first(), scan.last()) else {
            return Ok(true);
        };
        let scope = (self.entity, self.plan.installed.id, hop);
        let mut remaining = scan;
        let mut changed = Vec::new();
        self.view
            .tiles(scope, first.from..last.until, &mut |start, tile| {
                while let [passed, rest @ ..] = remaining
                    && passed.until <= start
                {
                    remaining = rest;
                }
                if let Some(segment) = remaining.first().filter(|segment| segment.from <= start) {
                    match self.is_tile_valid(read_time, &tile)? {
                        true => tile.add_to(&mut parts[segment.part])?,
                        false => changed.push((start, segment.part)),
                    }
                }
                Ok(())
            })?;
        // A tile with rows that the read must not see, or without a column that was added later, is replaced by the narrower ones in
        // it, and the narrowest are computed from their rows.
        let narrower = self.plan.hops.iter().rev().find(|other| **other < hop);
        for (start, part) in changed.iter().copied().rev() {
            match narrower {
                None => parts[part].merge(self.recompute(read_time, (hop, start))?),
                Some(narrower) => {
                    let until = start.plus_micros(hop.micros());
                    let within = Segment {
                        from: start,
                        until,
                        part,
                    };
                    self.aggregate_tiles(read_time, (*narrower, &[within]), parts)?;
                }
            }
        }
        Ok(changed.is_empty())
    }

    /// A tile computed from the rows that were known, or the cached one if it is valid for this read time.
    fn recompute(&mut self, read_time: ReadTime, tile_key: (Hop, Timestamp)) -> Result<&Tile, Fault> {
        if self.recomputed.len() >= RECOMPUTED_TILES_MAX {
            self.recomputed.clear();
        }
        let count = || recompute_tile(&self.history, read_time, tile_key, &self.plan.layout);
        let (_, tile) = match self.recomputed.entry(tile_key) {
            Entry::Vacant(vacant) => vacant.insert(count()?),
            Entry::Occupied(cached) if cached.get().0.contains(read_time) => cached.into_mut(),
            Entry::Occupied(mut cached) => {
                cached.insert(count()?);
                cached.into_mut()
            }
        };
        Ok(tile)
    }

    /// Whether a tile is unchanged since the read time and has everything the view needs.
    fn is_tile_valid(&self, read_time: ReadTime, tile: &StoredTile<'_>) -> Result<bool, Fault> {
        let through = self.history.through;
        let was_complete = through.is_none_or(|through| tile.through() <= through)
            && tile.is_complete_for(&self.plan.layout);
        Ok(match read_time {
            ReadTime::Now(_) | ReadTime::AsOf(_) => was_complete,
            ReadTime::Before(_) if !was_complete => false,
            ReadTime::Before(_) => read_time.knows(match tile.known() {
                Some(known) => known,
                None => self.legacy_tiles_known_at()?,
            }),
        })
    }

    /// When the rows of legacy tiles were all known. These tiles predate the upgrade to version 2 and do not record it.
    fn legacy_tiles_known_at(&self) -> Result<Timestamp, Fault> {
        if let Some(known) = self.legacy_known_at.get() {
            return Ok(known);
        }
        let clock: Option<GroupClock> = self.view.get(&Key::Clock)?.map(typed).transpose()?;
        let upgraded = clock.filter(|clock| clock.version >= ClusterVersion::V2);
        let known = upgraded.map_or(Timestamp::MAX, |clock| clock.raised_at);
        self.legacy_known_at.set(Some(known));
        Ok(known)
    }
}

/// Merges `others` into `parts` element-wise.
fn merge_parts(parts: &mut [Tile], others: &[Tile]) {
    for (part, other) in parts.iter_mut().zip(others) {
        part.merge(other);
    }
}
