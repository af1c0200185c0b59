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
use crate::read::cover::{Cover, Stretch};
use crate::read::history::{History, typed};
use crate::read::known::{Known, Steady};
use crate::read::sums::{WindowSums, known_at};
use crate::read::walk::Walk;
use crate::read::window_plan::WindowPlan;
use crate::read::{AsOf, Moment, recounted_tile};
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};
use crate::tile::{StoredTile, Tile};
use crate::value::Value;
use crate::version::ClusterVersion;
use crate::window::Hop;

/// Maximum number of recomputed tiles to cache; the longest windows of a view have fewer.
const RECOUNTED_MAX: usize = 1_024;

/// The values of the aggregates at positions `wanted` of the view's definition, in that order. A position that the
/// definition does not have yields null.
pub fn aggregates(
    view: &dyn StateReader,
    installed: &InstalledView,
    entity: &EntityKey,
    as_of: AsOf,
    wanted: &[usize],
) -> Result<Vec<Value>, Fault> {
    let plan = WindowPlan::new(view, installed, wanted, &[])?;
    Windows::new(view, entity, &plan, as_of.through).at(&plan.cover(as_of.moment))
}

/// One entity's windows, read at several points in time; cheapest from newest to oldest.
pub struct Windows<'a> {
    view: &'a dyn StateReader,
    entity: &'a EntityKey,
    plan: &'a WindowPlan<'a>,
    history: History<'a>,
    /// Tiles recomputed from rows, with their validity ranges. Nearby reads reuse most of them.
    recounted: BTreeMap<(Hop, Timestamp), (Steady, Tile)>,
    /// When the rows of legacy tiles were all known, loaded lazily.
    early_known: Cell<Option<Timestamp>>,
    /// The tile sums of the last read, if cached.
    kept: Option<Kept>,
    keeps: bool,
    /// Whether to read and populate the store's [`WindowSums`] cache.
    shares: bool,
    /// Whether raw rows are tried before tiles.
    walks: bool,
    newest: Option<Row>,
}

/// The sums of a cover's tiles. Nearby read times need the same tiles.
struct Kept {
    tiles: Vec<(Hop, Vec<Stretch>)>,
    /// When the last row in them became known: they are valid for read times after it.
    known: Timestamp,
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
            recounted: BTreeMap::new(),
            early_known: Cell::new(None),
            kept: None,
            keeps: false,
            shares: true,
            walks: false,
            newest: None,
        }
    }

    /// Caches tile sums, which helps when the entity is read at several nearby times.
    #[must_use]
    pub const fn keeping(mut self) -> Self {
        self.keeps = true;
        self.unshared()
    }

    /// Bypasses the store's cached sums, which are meant for read times that many reads share.
    #[must_use]
    pub const fn unshared(mut self) -> Self {
        self.shares = false;
        self
    }

    /// Scans raw rows instead of tiles while the entity has few, so that any number of windows needs one scan.
    #[must_use]
    pub const fn walking(mut self) -> Self {
        self.walks = true;
        self
    }

    /// The entity's newest row at the last read time, if any, with the plan's columns.
    pub const fn newest(&self) -> Option<&Row> {
        self.newest.as_ref()
    }

    /// The plan's aggregate values at the read time of `cover`, which must come from the same plan.
    pub fn at(&mut self, cover: &Cover) -> Result<Vec<Value>, Fault> {
        let (plan, of) = (self.plan, (self.entity, self.plan.installed.id));
        let shares = self.shares_sums(cover)?;
        let shared = match shares {
            true => self.view.window_sums(of)?,
            false => None,
        };
        let mut parts = vec![Tile::empty(&plan.layout); cover.begins.len()];
        self.newest = None;
        if let Some(older) = shared.as_ref().and_then(|sums| sums.parts(plan, cover)) {
            self.count_head(cover, &mut parts)?;
            add(&mut parts, older);
        } else {
            let (older, has_all_rows) = self.count_cover(cover, &mut parts)?;
            add(&mut parts, &older);
            if shares && has_all_rows {
                let sums = WindowSums::with(shared, (plan, cover), older);
                self.view.keep_window_sums(of, sums);
            }
        }
        Ok(plan.values(cover, parts))
    }

    /// Whether this read can share cached sums: it has a single read time and sees only current rows.
    fn shares_sums(&self, cover: &Cover) -> Result<bool, Fault> {
        let (moment, through) = (cover.moment, self.history.through);
        let is_online = through.is_none() && matches!(moment, Moment::Before(_)) && self.shares;
        let known = Known::new(AsOf { moment, through });
        Ok(is_online && !cover.begins.is_empty() && self.history.knew_all_replacements(&known)?)
    }

    /// Aggregates the rows in a cover's head, skipping the scan if the entity's newest row is older.
    fn count_head(&mut self, cover: &Cover, parts: &mut [Tile]) -> Result<(), Fault> {
        // A row older than all windows may already have expired from history.
        let older = cover.begins[0]..cover.head_from();
        let is_older = |row: &Row| older.contains(&row.event_time) && cover.moment.sees(row);
        let (entity, columns) = (self.entity, Columns::Only(&self.plan.columns));
        let (newest, mut is_empty) = (&mut self.newest, false);
        self.view
            .newest_rows((&[entity], self.plan.installed.id), columns, &mut |_, row| {
                is_empty = row.is_none_or(is_older);
                *newest = row.filter(|_| is_empty).cloned();
                Ok(())
            })?;
        if !is_empty {
            self.count_rows(cover.moment, &cover.head, parts, None)?;
        }
        Ok(())
    }

    /// Aggregates a cover's head. Returns each part's sums before the head, and whether they include every stored row.
    fn count_cover(&mut self, cover: &Cover, parts: &mut [Tile]) -> Result<(Vec<Tile>, bool), Fault> {
        let mut walk = self.walks.then(|| Walk::new(cover, &self.plan.layout));
        let mut has_all_rows = self.count_rows(cover.moment, &cover.head, parts, walk.as_mut())?;
        if let Some(older) = walk.and_then(Walk::finish) {
            return Ok((older, has_all_rows));
        }
        self.walks = false;
        let (mut older, is_as_stored) = self.tile_sums(cover)?;
        for scan in cover.rows.iter().rev() {
            has_all_rows &= self.count_rows(cover.moment, scan, &mut older, None)?;
        }
        Ok((older, has_all_rows && is_as_stored))
    }

    /// Returns each part's tile sums, and whether all tiles were valid as stored.
    fn tile_sums(&mut self, cover: &Cover) -> Result<(Vec<Tile>, bool), Fault> {
        let is_same = |kept: &&Kept| {
            let is_known = cover.moment.knows(kept.known);
            is_known && kept.parts.len() == cover.begins.len() && kept.tiles == cover.tiles
        };
        if let Some(kept) = self.kept.as_ref().filter(is_same) {
            return Ok((kept.parts.clone(), true));
        }
        let mut parts = vec![Tile::empty(&self.plan.layout); cover.begins.len()];
        let mut is_as_stored = true;
        for (hop, scan) in &cover.tiles {
            is_as_stored &= self.count_tiles(cover.moment, (*hop, scan), &mut parts)?;
        }
        if self.keeps && is_as_stored {
            self.kept = Some(Kept {
                tiles: cover.tiles.clone(),
                known: known_at(&parts),
                parts: parts.clone(),
            });
        }
        Ok((parts, is_as_stored))
    }

    /// Aggregates one scan's rows, newest first, and passes older ones to `walk`. An empty scan only finds the newest row.
    /// Returns whether every row encountered was visible.
    fn count_rows(
        &mut self,
        moment: Moment,
        scan: &[Stretch],
        parts: &mut [Tile],
        mut walk: Option<&mut Walk<'_>>,
    ) -> Result<bool, Fault> {
        let (layout, newest) = (&self.plan.layout, &mut self.newest);
        let from = match scan.last() {
            Some(last) => last.until.plus_micros(-1),
            None => moment.newest(),
        };
        let mut left = scan;
        let steady = self.history.visit(from, moment, &mut |row| {
            newest.get_or_insert_with(|| row.clone());
            while let [older @ .., stretch] = left {
                if stretch.from <= row.event_time {
                    parts[stretch.part].observe(row, layout);
                    return ControlFlow::Continue(());
                }
                left = older;
            }
            walk.as_mut()
                .map_or(ControlFlow::Break(()), |walk| walk.count(row))
        })?;
        Ok(steady.has_no_end())
    }

    /// Aggregates one scan's tiles. Returns whether all were valid as stored.
    fn count_tiles(
        &mut self,
        moment: Moment,
        (hop, scan): (Hop, &[Stretch]),
        parts: &mut [Tile],
    ) -> Result<bool, Fault> {
        let (Some(first), Some(last)) = (scan.first(), scan.last()) else {
            return Ok(true);
        };
        let of = (self.entity, self.plan.installed.id, hop);
        let mut left = scan;
        let mut changed = Vec::new();
        self.view.tiles(of, first.from..last.until, &mut |start, tile| {
            while let [passed, rest @ ..] = left
                && passed.until <= start
            {
                left = rest;
            }
            if let Some(stretch) = left.first().filter(|stretch| stretch.from <= start) {
                match self.is_as_it_was(moment, &tile)? {
                    true => tile.add_to(&mut parts[stretch.part])?,
                    false => changed.push((start, stretch.part)),
                }
            }
            Ok(())
        })?;
        // A tile with rows that the read must not see, or without a column that was added later, is replaced by the narrower ones in
        // it, and the narrowest are computed from their rows.
        let narrower = self.plan.hops.iter().rev().find(|other| **other < hop);
        for (start, part) in changed.iter().copied().rev() {
            match narrower {
                None => parts[part].merge(self.recounted(moment, (hop, start))?),
                Some(narrower) => {
                    let until = start.plus_micros(hop.micros());
                    let within = Stretch {
                        from: start,
                        until,
                        part,
                    };
                    self.count_tiles(moment, (*narrower, &[within]), parts)?;
                }
            }
        }
        Ok(changed.is_empty())
    }

    /// A tile computed from the rows that were known, or the cached one if it is valid for this read time.
    fn recounted(&mut self, moment: Moment, place: (Hop, Timestamp)) -> Result<&Tile, Fault> {
        if self.recounted.len() >= RECOUNTED_MAX {
            self.recounted.clear();
        }
        let count = || recounted_tile(&self.history, moment, place, &self.plan.layout);
        let (_, tile) = match self.recounted.entry(place) {
            Entry::Vacant(free) => free.insert(count()?),
            Entry::Occupied(kept) if kept.get().0.holds(moment) => kept.into_mut(),
            Entry::Occupied(mut kept) => {
                kept.insert(count()?);
                kept.into_mut()
            }
        };
        Ok(tile)
    }

    /// Whether a tile is unchanged since the read time and has everything the view needs.
    fn is_as_it_was(&self, moment: Moment, tile: &StoredTile<'_>) -> Result<bool, Fault> {
        let through = self.history.through;
        let was_complete =
            through.is_none_or(|through| tile.through() <= through) && tile.fills(&self.plan.layout);
        Ok(match moment {
            Moment::Now(_) | Moment::AsOf(_) => was_complete,
            Moment::Before(_) if !was_complete => false,
            Moment::Before(_) => moment.knows(match tile.known() {
                Some(known) => known,
                None => self.early_tiles_known()?,
            }),
        })
    }

    /// When the rows of legacy tiles were all known. These tiles predate the upgrade to version 2 and do not record it.
    fn early_tiles_known(&self) -> Result<Timestamp, Fault> {
        if let Some(known) = self.early_known.get() {
            return Ok(known);
        }
        let clock: Option<GroupClock> = self.view.get(&Key::Clock)?.map(typed).transpose()?;
        let raised = clock.filter(|clock| clock.version >= ClusterVersion::V2);
        let known = raised.map_or(Timestamp::MAX, |clock| clock.raised_at);
        self.early_known.set(Some(known));
        Ok(known)
    }
}

/// Merges `others` into `parts` element-wise.
fn add(parts: &mut [Tile], others: &[Tile]) {
    for (part, other) in parts.iter_mut().zip(others) {
        part.merge(other);
    }
}
