//! Window aggregates, assembled from tiles and rows.
//!
//! A [`WindowPlan`] is built once per read, a [`Cover`] once per read time, and [`Windows`] once per entity. A store may cache
//! [`WindowSums`], so that later reads scan only the last few minutes.
//!
//! A busy range has a tile and a quiet one has few rows, so the cost of a read does not grow with the entity's traffic.

use std::cell::Cell;
use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::clock::GroupClock;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::ClusterFeature;
use crate::row::{Columns, Row};
use crate::rows::read::cover::{Cover, Segment};
use crate::rows::read::history::{History, typed};
use crate::rows::read::sums::WindowSums;
use crate::rows::read::tiling::{Tiling, scans};
use crate::rows::read::visibility::RowVisibility;
use crate::rows::read::window_plan::WindowPlan;
use crate::rows::read::{AsOf, ReadTime};
use crate::rows::tile::{StoredTile, TILE_ROWS_MIN, Tile};
use crate::time_span::DAY;
use crate::value::Value;

/// A row scan switches to tiles after this many rows of one day, because the day then probably has a tile.
const DAY_ROWS_MAX: usize = TILE_ROWS_MIN * 3 / 2;
/// The same limit for all days together, until a view is converted: its rows are not in blocks, and all have tiles.
const UNCONVERTED_ROWS_MAX: usize = 16;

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
    pub(super) history: History<'a>,
    /// When the rows of legacy tiles were all known, loaded lazily.
    legacy_known_at: Cell<Option<Timestamp>>,
    /// Whether to read and populate the store's [`WindowSums`] cache.
    uses_shared_cache: bool,
    /// Whether rows are tried before tiles.
    scans_rows: bool,
    newest: Option<Row>,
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
            history: History::new(view, (entity, plan.installed), through, columns),
            legacy_known_at: Cell::new(None),
            uses_shared_cache: true,
            scans_rows: false,
            newest: None,
        }
    }

    /// Bypasses the store's cached sums, which are meant for read times that many reads share.
    #[must_use]
    pub const fn without_shared_cache(mut self) -> Self {
        self.uses_shared_cache = false;
        self
    }

    /// Scans rows instead of tiles while the entity has few, so that any number of windows needs one scan.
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
        let plan = self.plan;
        let scope = (self.entity, self.plan.installed.id);
        let count = cover.starts.len();
        let use_cache = self.shares_sums(cover)?;
        let shared = if use_cache { self.view.window_sums(scope)? } else { None };
        self.newest = None;
        let cached = shared.as_ref().and_then(|sums| sums.parts(plan, cover));
        // Empty tiles allocate nothing until a row falls into them.
        let mut parts = vec![Tile::EMPTY; 2 * count];
        let has_all_rows = match cached {
            Some(_) if self.has_empty_head(cover)? => true,
            Some(_) => self.aggregate(cover.read_time, cover.head(), &mut parts)?,
            None => self.aggregate(cover.read_time, &cover.segments, &mut parts)?,
        };
        let (older, totals) = parts.split_at_mut(count);
        for (total, older) in totals.iter_mut().zip(cached.unwrap_or(older)) {
            total.merge(older);
        }
        let values = plan.values(cover, totals);
        if use_cache && has_all_rows && cached.is_none() {
            parts.truncate(count);
            parts.shrink_to_fit();
            self.view
                .keep_window_sums(scope, WindowSums::with(shared, plan, cover, parts));
        }
        Ok(values)
    }

    /// Whether this read can share cached sums: it has a single read time and sees only current rows.
    fn shares_sums(&self, cover: &Cover) -> Result<bool, Fault> {
        let read_time = cover.read_time;
        let through = self.history.through;
        let is_online = through.is_none()
            && matches!(read_time, ReadTime::Before(_) | ReadTime::Late(..))
            && self.uses_shared_cache;
        let visibility = RowVisibility::new(AsOf { read_time, through });
        Ok(is_online && !cover.starts.is_empty() && self.history.sees_all_replacements(&visibility)?)
    }

    /// Whether the entity's newest row is older than the cover's head. If so, it is the result of [`Self::newest`].
    fn has_empty_head(&mut self, cover: &Cover) -> Result<bool, Fault> {
        // A row older than all windows may already have expired from history.
        let older = cover.starts[0]..cover.head_from;
        let is_older = |row: &Row| older.contains(&row.event_time) && cover.read_time.sees(row);
        let entity = self.entity;
        let columns = Columns::Only(&self.plan.columns);
        let newest = &mut self.newest;
        let mut is_empty = false;
        self.view
            .newest_rows((&[entity], self.plan.installed.id), columns, &mut |_, row| {
                is_empty = row.is_none_or(is_older);
                *newest = if is_empty { row.cloned() } else { None };
                Ok(())
            })?;
        Ok(is_empty)
    }

    /// Aggregates adjacent segments that end at the read time, and finds the newest row. Returns whether the sums include every
    /// stored row.
    fn aggregate(
        &mut self,
        read_time: ReadTime,
        segments: &[Segment],
        parts: &mut [Tile],
    ) -> Result<bool, Fault> {
        if let Some(has_all_rows) = self.scan_rows(read_time, segments, parts)? {
            return Ok(has_all_rows);
        }
        parts.fill(Tile::EMPTY);
        let (untiled, mut has_all_rows) = self.add_tiles(read_time, segments, parts)?;
        for mut scan in scans(&untiled, 0) {
            let newest = scan[scan.len() - 1].until.plus_micros(-1);
            has_all_rows &= self.history.visit(newest, read_time, &mut |row| {
                let Some(part) = Segment::part_at(&mut scan, row.event_time) else {
                    return ControlFlow::Break(());
                };
                parts[part].observe(row, &self.plan.layout);
                ControlFlow::Continue(())
            })?;
        }
        Ok(has_all_rows)
    }

    /// Like [`Self::aggregate`], from rows alone. Returns `None` if it stopped because they are too many.
    fn scan_rows(
        &mut self,
        read_time: ReadTime,
        mut segments: &[Segment],
        parts: &mut [Tile],
    ) -> Result<Option<bool>, Fault> {
        let is_columnar = self.plan.tiling == Tiling::COLUMNAR;
        let rows_max = match (self.scans_rows, is_columnar) {
            (false, _) => 0,
            (true, true) => DAY_ROWS_MAX,
            (true, false) => UNCONVERTED_ROWS_MAX,
        };
        let layout = &self.plan.layout;
        let newest = &mut self.newest;
        let mut day = Timestamp::MAX;
        let mut rows = 0;
        let has_all_rows = self.history.visit(read_time.newest(), read_time, &mut |row| {
            newest.get_or_insert_with(|| row.clone());
            let Some(part) = Segment::part_at(&mut segments, row.event_time) else {
                return ControlFlow::Break(());
            };
            if is_columnar && row.event_time < day {
                day = row.event_time.floor_to(DAY);
                rows = 0;
            }
            rows += 1;
            if rows > rows_max {
                return ControlFlow::Break(());
            }
            parts[part].observe(row, layout);
            ControlFlow::Continue(())
        })?;
        Ok((rows <= rows_max).then_some(has_all_rows))
    }

    /// Adds the tiles that are valid at `read_time`. Returns the ranges that remain, and whether all tiles were valid.
    pub(super) fn add_tiles(
        &self,
        read_time: ReadTime,
        segments: &[Segment],
        parts: &mut [Tile],
    ) -> Result<(Vec<Segment>, bool), Fault> {
        let scope = (self.entity, self.plan.installed.id);
        let mut all_valid = true;
        let untiled = self
            .plan
            .tiling
            .cover(self.view, scope, segments, &mut |range, tile| {
                let is_valid = self.is_tile_valid(read_time, tile)?;
                if is_valid {
                    tile.add_to(&mut parts[range.part])?;
                }
                all_valid &= is_valid;
                Ok(is_valid)
            })?;
        Ok((untiled, all_valid))
    }

    /// Whether a tile is unchanged since the read time and has everything the view needs.
    fn is_tile_valid(&self, read_time: ReadTime, tile: &StoredTile<'_>) -> Result<bool, Fault> {
        let through = self.history.through;
        let was_complete = through.is_none_or(|through| tile.through() <= through)
            && tile.is_complete_for(&self.plan.layout);
        Ok(match read_time {
            ReadTime::Now(_) | ReadTime::AsOf(_) => was_complete,
            ReadTime::Before(_) | ReadTime::Late(..) if !was_complete => false,
            ReadTime::Before(_) | ReadTime::Late(..) => read_time.knows(match tile.known() {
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
        let upgraded = clock.filter(|clock| clock.version.supports(ClusterFeature::StrictAsOf));
        let known = upgraded.map_or(Timestamp::MAX, |clock| clock.raised_at);
        self.legacy_known_at.set(Some(known));
        Ok(known)
    }
}
