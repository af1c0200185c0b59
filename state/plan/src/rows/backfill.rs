//! Handles the steps of a backfill. See [`covey_state::catalog::backfill`].
//!
//! A step takes an entity's newest remaining rows, seals them, and replaces the tiles that start among them. A conversion or the
//! clearing of a column has a second pass for entities whose events were all deleted, because they have no current row.
//!
//! Invariant: expired rows never affect a step, because replicas delete them at different times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use covey_state::catalog::InstalledView;
use covey_state::catalog::backfill::{BackfillCursor, BackfillProgress};
use covey_state::catalog::load::RetiredState;
use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::row::{Columns, Row};
use covey_state::rows::read::Tiling;
use covey_state::rows::tile::{Layout, TILE_ROWS_MIN, Tile};
use covey_state::time_span::SECOND;

use crate::catalog::backfill::{is_converted, start};
use crate::catalog::newest_schema;
use crate::draft::{Draft, PlanResult};
use crate::rows::clearing::ClearedColumns;
use crate::rows::sealing::Sealer;
use crate::rows::tile_builder::TileBuilder;

/// The bytes that clearing a row is assumed to free.
const CLEARED_ROW_BYTES: u64 = 8;

/// Entity records are scanned in pages of this size.
const PAGE_ENTITIES: usize = 16;
/// Maximum number of pages per step.
const STEP_PAGES: usize = 8;
/// Since cluster version 5, this many entity records of other views count as one of the view's own.
const OTHERS_PER_ENTITY: usize = 64;

/// Performs one step of about `rows` rows. Returns the number read, or `Done` if the view needs no backfill.
pub(crate) fn step(draft: &mut Draft<'_>, id: ViewId, rows: u64) -> PlanResult {
    let key = Key::Backfill(id);
    let is_converted = is_converted(draft, id)?;
    let head = newest_schema(draft, id, draft.get(&Key::SchemaHead(id))?)?;
    let is_retired = draft.view().get(&Key::Retired(id))?.is_some();
    let dropped = RetiredState::dropped_ids(draft.view())?;
    if dropped.contains(&id) {
        return Ok(CommandOutput::Done);
    }
    let cursor = draft.get::<BackfillCursor>(&key)?;
    let cursor = cursor.or_else(|| (!is_converted && !is_retired).then(|| start(Vec::new(), false)));
    let Some((cursor, view)) = cursor.zip(head) else {
        return Ok(CommandOutput::Done);
    };
    let mut step = Step {
        id,
        builder: TileBuilder::new(draft.view(), id, Layout::of(view.stored())),
        sealer: Sealer::new(&view, draft.now),
        cleared: ClearedColumns::of(&view),
        cursor: &cursor,
        dropped,
        rows: 0,
        rows_max: rows.max(1),
    };
    let next = step.run(draft)?;
    let rows = step.rows;
    let needs_second_pass = !is_converted || !step.cleared.is_empty();
    if view.cleared_in() == Some(view.schema_version) {
        draft.mark_deletion(CLEARED_ROW_BYTES * rows);
    }
    match next {
        Some((entity, newest)) => draft.put(
            key,
            BackfillCursor {
                entity,
                newest,
                ..cursor
            },
        ),
        None if !needs_second_pass || cursor.is_second_pass => {
            draft.delete(key);
            draft.put(Key::Columnar(id), Record::Marker);
        }
        None => draft.put(key, start(cursor.new_hops, true)),
    }
    Ok(CommandOutput::Number(rows))
}

/// Records a view's progress in the control group. A report about an earlier schema version is ignored.
pub(crate) fn report(draft: &mut Draft<'_>, name: &str, version: u32, rows: u64, groups: u64) -> PlanResult {
    // The leaders of the groups add to the count meanwhile.
    let is_counted = draft.version.supports(ClusterFeature::LeaderMaintenance);
    update_progress(draft, name, version, |progress| {
        progress.rows = if is_counted { progress.rows.max(rows) } else { rows };
        progress.groups = groups;
    })
}

/// Like [`report`], for further rows that one node has read.
pub(crate) fn count(draft: &mut Draft<'_>, name: &str, version: u32, rows: u64) -> PlanResult {
    update_progress(draft, name, version, |progress| {
        progress.rows = progress.rows.saturating_add(rows);
    })
}

fn update_progress(
    draft: &mut Draft<'_>,
    name: &str,
    version: u32,
    update: impl FnOnce(&mut BackfillProgress),
) -> PlanResult {
    let key = Key::View(name.to_owned());
    let mut view: InstalledView = draft.require(&key, "feature view", name)?;
    if view.schema_version == version
        && let Some(storage) = &mut view.storage
        && let Some(progress) = &mut storage.backfill
    {
        update(progress);
        if progress.groups >= view.span.groups {
            storage.backfill = None;
        }
        draft.put(key, view);
    }
    Ok(CommandOutput::Done)
}

struct Step<'a> {
    id: ViewId,
    builder: TileBuilder<'a>,
    sealer: Sealer,
    cleared: ClearedColumns,
    cursor: &'a BackfillCursor,
    /// The ids whose rows only some replicas still have.
    dropped: BTreeSet<ViewId>,
    rows: u64,
    /// The step ends at the first full second after this many rows.
    rows_max: u64,
}

impl Step<'_> {
    /// Returns where the next step continues; `None` at the end of the pass.
    fn run(&mut self, draft: &mut Draft<'_>) -> Result<Option<(EntityKey, Timestamp)>, Fault> {
        let mut first = self.cursor.entity.clone();
        for _ in 0..STEP_PAGES {
            let (entities, next) = self.entities(draft, &first)?;
            for entity in entities {
                if self.rows >= self.rows_max {
                    return Ok(Some((entity, Timestamp::MAX)));
                }
                let newest = if entity == self.cursor.entity { self.cursor.newest } else { Timestamp::MAX };
                let (rows, times) = self.next_rows(draft, &entity, newest)?;
                self.sealer.reseal(draft, &entity, &times, &self.cleared)?;
                if !self.cleared.is_empty() {
                    self.cleared.clear_copies(draft, &entity, self.id, &times)?;
                }
                if !self.builder.layout.is_empty() {
                    self.replace_tiles(draft, &entity, &rows, &times)?;
                }
                if times.start > self.sealer.oldest {
                    return Ok(Some((entity, times.start.plus_micros(-1))));
                }
            }
            let Some(next) = next else { return Ok(None) };
            first = next;
        }
        Ok(Some((first, Timestamp::MAX)))
    }

    /// A page of the pass's entities, and the one that follows them.
    fn entities(
        &self,
        draft: &Draft<'_>,
        first: &EntityKey,
    ) -> Result<(Vec<EntityKey>, Option<EntityKey>), Fault> {
        let id = self.id;
        let from = if self.cursor.is_second_pass {
            Key::Replacement(first.clone(), id)
        } else {
            Key::Latest(first.clone(), id)
        };
        let mut entities = Vec::new();
        let mut next = None;
        let mut scanned = 0;
        let skips_others = draft.version.supports(ClusterFeature::LeaderMaintenance);
        let own_weight = if skips_others { OTHERS_PER_ENTITY } else { 1 };
        draft.view().scan_borrowed(&from, &mut |key, _| {
            let (Key::Latest(entity, view) | Key::Replacement(entity, view)) = key else {
                return ControlFlow::Break(());
            };
            if self.dropped.contains(view) {
                return ControlFlow::Continue(());
            }
            scanned += if *view == id { own_weight } else { 1 };
            if scanned > PAGE_ENTITIES * own_weight && entity != first && entities.last() != Some(entity) {
                next = Some(entity.clone());
                return ControlFlow::Break(());
            }
            if *view == id {
                entities.push(entity.clone());
            }
            ControlFlow::Continue(())
        })?;
        Ok((entities, next))
    }

    /// An entity's next rows, newest first, and the range of event times in which it has no others.
    fn next_rows(
        &mut self,
        draft: &Draft<'_>,
        entity: &EntityKey,
        newest: Timestamp,
    ) -> Result<(Vec<Row>, Range<Timestamp>), Fault> {
        let mut rows = Vec::<Row>::new();
        let mut from = self.sealer.oldest;
        let columns = Columns::Only(&self.builder.columns);
        draft
            .view()
            .history((entity, self.id), newest, columns, &mut |row| {
                if row.event_time < from {
                    return ControlFlow::Break(());
                }
                let second = rows.last().map(|last| last.event_time.floor_to(SECOND));
                if let Some(second) =
                    second.filter(|second| self.rows >= self.rows_max && row.event_time < *second)
                {
                    from = second;
                    return ControlFlow::Break(());
                }
                self.rows += 1;
                rows.push(row.clone());
                ControlFlow::Continue(())
            })?;
        Ok((rows, from..newest.plus_micros(1).max(from)))
    }

    /// Replaces the tiles that start within `times`. The tiles after it are complete already.
    fn replace_tiles(
        &self,
        draft: &mut Draft<'_>,
        entity: &EntityKey,
        rows: &[Row],
        times: &Range<Timestamp>,
    ) -> Result<(), Fault> {
        let layout = &self.builder.layout;
        for hop in Hop::WIDEST_FIRST {
            let start_of = |at: Timestamp| at.floor_to(hop.micros());
            let mut tiles = BTreeMap::new();
            let last = start_of(times.end);
            if times.contains(&last) && times.end < Timestamp::MAX {
                let later = (entity, times.end..last.plus_micros(hop.micros()));
                tiles.insert(
                    last,
                    self.builder
                        .sum(later, Tiling::COLUMNAR.below(hop), &BTreeSet::new())?,
                );
            }
            for rows in rows.chunk_by(|one, next| start_of(one.event_time) == start_of(next.event_time)) {
                let start = start_of(rows[0].event_time);
                if start >= times.start && (rows.len() >= TILE_ROWS_MIN || tiles.contains_key(&start)) {
                    let tile = tiles.entry(start).or_insert_with(|| Tile::empty(layout));
                    rows.iter().for_each(|row| tile.observe(row, layout));
                }
            }
            tiles.retain(|_, tile| tile.rows >= TILE_ROWS_MIN as u64);
            let key = |start| Key::Tile(entity.clone(), self.id, hop, start);
            let mut obsolete = Vec::new();
            draft
                .view()
                .tiles((entity, self.id, hop), times.clone(), &mut |start, _| {
                    if !tiles.contains_key(&start) {
                        obsolete.push(start);
                    }
                    Ok(())
                })?;
            obsolete.into_iter().for_each(|start| draft.delete(key(start)));
            for (start, mut tile) in tiles {
                self.builder.mark_replacements(
                    entity,
                    &(start..start.plus_micros(hop.micros())),
                    &mut tile,
                )?;
                draft.put(key(start), tile);
            }
        }
        Ok(())
    }
}
