//! Handles the steps of a backfill. See [`crate::backfill`].
//!
//! The first pass computes tiles from current rows. The second marks the new tiles in which an event was replaced, so that reads
//! from before the replacement bypass them.
//!
//! Invariant: expired rows never affect a step, because replicas delete them at different times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::backfill::BackfillCursor;
use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::event::Replacement;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::output::CommandOutput;
use crate::plan::catalog::newest_schema;
use crate::plan::draft::{Draft, PlanError, PlanResult};
use crate::read::{AsOf, rebuild_tile};
use crate::record::Record;
use crate::row::{Columns, Row, RowVersion};
use crate::state_reader::Fault;
use crate::tile::{Layout, Tile};
use crate::window::{DAY, Hop};

/// Entity records are scanned in pages of this size.
const PAGE_ENTITIES: usize = 16;
/// Maximum number of pages per step.
const STEP_PAGES: usize = 32;

/// Starts or restarts the group's backfill if `next` needs tiles that `previous` does not maintain.
pub(super) fn begin(
    draft: &mut Draft<'_>,
    previous: &InstalledView,
    next: &InstalledView,
) -> Result<(), Fault> {
    let (before, after) = (previous.stored(), next.stored());
    let mut has_new_parts = Layout::of(before).shape() != Layout::of(after).shape();
    let mut new_hops = after.hops();
    new_hops.retain(|hop| !before.hops().contains(hop));
    if new_hops.is_empty() && !has_new_parts {
        return Ok(());
    }
    let key = Key::Backfill(next.id);
    if let Some(running) = draft.get::<BackfillCursor>(&key)? {
        new_hops.extend(running.new_hops);
        has_new_parts |= running.has_new_parts;
    }
    let (entity, newest) = (EntityKey(Vec::new()), Timestamp::MAX);
    draft.put(
        key,
        BackfillCursor {
            new_hops,
            has_new_parts,
            is_second_pass: false,
            entity,
            newest,
        },
    );
    Ok(())
}

/// Performs one step of about `rows` rows. Returns the number read, or `Done` if no backfill is running.
pub(super) fn step(draft: &mut Draft<'_>, id: ViewId, rows: u64) -> PlanResult {
    let key = Key::Backfill(id);
    let head = newest_schema(draft, id, draft.get(&Key::SchemaHead(id))?)?;
    let Some((cursor, view)) = draft.get::<BackfillCursor>(&key)?.zip(head) else {
        return Ok(CommandOutput::Done);
    };
    let mut hops = view.stored().hops();
    hops.retain(|hop| cursor.new_hops.contains(hop) || cursor.has_new_parts && !cursor.is_second_pass);
    let oldest = view
        .retained_since(draft.now)
        .map_or(Timestamp::MIN, |since| since.floor_to(DAY));
    let layout = Layout::of(view.stored());
    let columns: BTreeSet<usize> = layout.positions().collect();
    let mut step = Step {
        view: &view,
        layout,
        columns: columns.into_iter().collect(),
        cursor: &cursor,
        hops,
        oldest,
        rows: 0,
        rows_max: rows.max(1),
    };
    let (next, rows) = (step.run(draft)?, step.rows);
    match next {
        Some((entity, newest)) => draft.put(
            key,
            BackfillCursor {
                entity,
                newest,
                ..cursor
            },
        ),
        None if cursor.is_second_pass => draft.delete(key),
        None => {
            let (entity, newest) = (EntityKey(Vec::new()), Timestamp::MAX);
            draft.put(
                key,
                BackfillCursor {
                    is_second_pass: true,
                    entity,
                    newest,
                    ..cursor
                },
            );
        }
    }
    Ok(CommandOutput::Number(rows))
}

/// Records a view's progress in the control group. A report about an earlier schema version is ignored.
pub(super) fn report(
    draft: &mut Draft<'_>,
    (name, version): (&str, u32),
    rows: u64,
    groups: u64,
) -> PlanResult {
    let key = Key::View(name.to_owned());
    let mut view: InstalledView = draft.require(&key, "feature view", name)?;
    if view.schema_version == version
        && let Some(storage) = &mut view.storage
        && let Some(progress) = &mut storage.backfill
    {
        (progress.rows, progress.groups) = (rows, groups);
        storage.backfill.take_if(|_| groups >= view.span.groups);
        draft.put(key, view);
    }
    Ok(CommandOutput::Done)
}

type Tiles = BTreeMap<(Hop, Timestamp), Tile>;

struct Step<'a> {
    view: &'a InstalledView,
    layout: Layout<'a>,
    /// The positions of the aggregated and filter columns.
    columns: Vec<usize>,
    cursor: &'a BackfillCursor,
    hops: Vec<Hop>,
    /// The oldest event time that every replica still stores.
    oldest: Timestamp,
    rows: u64,
    /// The step ends at the first day boundary after this many rows.
    rows_max: u64,
}

impl Step<'_> {
    /// Returns where the next step continues; `None` at the end of the pass.
    fn run(&mut self, draft: &mut Draft<'_>) -> Result<Option<(EntityKey, Timestamp)>, PlanError> {
        let mut first = self.cursor.entity.clone();
        for _ in 0..STEP_PAGES {
            let (entities, next) = self.entities(draft, &first)?;
            for entity in entities {
                let newest = if entity == self.cursor.entity {
                    self.cursor.newest
                } else {
                    Timestamp::MAX
                };
                let (tiles, remaining) = self.aggregate(draft, &entity, newest)?;
                self.write(draft, &entity, tiles)?;
                if let Some(newest) = remaining {
                    return Ok(Some((entity, newest)));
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
        let id = self.view.id;
        let from = match self.cursor.is_second_pass {
            false => Key::Latest(first.clone(), id),
            true => Key::Replacement(first.clone(), id),
        };
        let (mut entities, mut next, mut scanned) = (Vec::new(), None, 0);
        draft.view().glance(&from, &mut |key, _| {
            let (Key::Latest(entity, view) | Key::Replacement(entity, view)) = key else {
                return ControlFlow::Break(());
            };
            scanned += 1;
            if scanned > PAGE_ENTITIES && entity != first && entities.last() != Some(entity) {
                next = Some(entity.clone());
                return ControlFlow::Break(());
            }
            entities.extend((*view == id).then(|| entity.clone()));
            ControlFlow::Continue(())
        })?;
        Ok((entities, next))
    }

    /// Aggregates whole days of an entity, newest first. Also returns the newest event time that remains.
    fn aggregate(
        &mut self,
        draft: &Draft<'_>,
        entity: &EntityKey,
        newest: Timestamp,
    ) -> Result<(Tiles, Option<Timestamp>), Fault> {
        let (mut tiles, mut remaining, mut last_day) = (Tiles::new(), None, None);

        let mut visit = |row: &Row| {
            let day = row.event_time.floor_to(DAY);
            if row.event_time < self.oldest {
                return ControlFlow::Break(());
            }
            if last_day.replace(day) != Some(day) && self.rows >= self.rows_max {
                remaining = Some(day.plus_micros(DAY - 1));
                return ControlFlow::Break(());
            }
            self.rows += 1;
            for hop in &self.hops {
                let tile = tiles.entry((*hop, row.event_time.floor_to(hop.micros())));
                tile.or_insert_with(|| Tile::empty(&self.layout))
                    .observe(row, &self.layout);
            }
            ControlFlow::Continue(())
        };
        let id = self.view.id;
        if self.cursor.is_second_pass {
            let version = RowVersion {
                event_time: newest,
                created_time: Timestamp::MAX,
                log_index: u64::MAX,
                ordinal: u32::MAX,
            };
            let from = Key::Replaced(entity.clone(), id, Reverse(version));
            draft
                .view()
                .glance(&from, &mut |key, record| match (key, record) {
                    (Key::Replaced(owner, view, _), Record::Row(row)) if owner == entity && *view == id => {
                        visit(row)
                    }
                    _ => ControlFlow::Break(()),
                })?;
        } else {
            draft
                .view()
                .history((entity, id), newest, Columns::Only(&self.columns), &mut visit)?;
        }
        Ok((tiles, remaining))
    }

    fn write(&self, draft: &mut Draft<'_>, entity: &EntityKey, tiles: Tiles) -> Result<(), Fault> {
        let replacement = draft.get::<Replacement>(&Key::Replacement(entity.clone(), self.view.id))?;
        for ((hop, start), mut tile) in tiles {
            let key = Key::Tile(entity.clone(), self.view.id, hop, start);
            match replacement {
                Some(replacement) if self.cursor.is_second_pass => {
                    tile = rebuild_tile(
                        draft.view(),
                        (entity, self.view),
                        (hop, start),
                        &self.layout,
                        AsOf::EVERYTHING,
                    )?;
                    tile.replace(replacement);
                }
                Some(_) => draft
                    .get::<Tile>(&key)?
                    .iter()
                    .for_each(|stored| tile.keep_replacements_of(stored)),
                None => {}
            }
            draft.put(key, tile);
        }
        Ok(())
    }
}
