//! Skips rows that are stored already, for a command that adds only missing rows.
//!
//! Equal rows may be different events, so they are counted: of three equal rows in an upload, the third is stored unless three
//! are stored already. So an upload can be sent again after it was stored in whole or in part.
//!
//! Rows from two different named producers are never duplicates. A row without a producer may have come from any of them, so it
//! is compared with all rows. A recorded event is compared with all rows but other recorded ones, and needs no copy number.
//!
//! A row that only adds values for new columns replaces the stored row. The old version moves to [`Key::Replaced`], so earlier
//! training sets still rebuild.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::RowWarning;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::producer::ProducerId;
use covey_state::row::{Columns, Row, RowVersion};
use covey_state::rows::event::{Event, EventVersion, Replacement};
use covey_state::rows::history;
use covey_state::rows::read::event_of;

use super::events::{self, EventChanges};
use super::identity::{Relation, RowIdentity, fill};
use super::{Batch, ValidRow};
use crate::draft::Draft;

/// A search for stored rows seeks again after skipping this many.
const SKIPPED_ROWS_MAX: usize = 64;

/// An event time and a created time.
type Times = (Timestamp, Timestamp);

/// The stored and pushed rows of an entity that have the same event time and created time.
struct Simultaneous {
    /// Oldest first.
    stored: Vec<Row>,
    /// The pushed rows that fill stored ones, by index in `stored`.
    fills: BTreeMap<usize, Row>,
    /// The pushed rows that are new events.
    new: Vec<Row>,
}

/// Removes the rows that are stored already from the batch. `current` has the newest row of each entity.
pub(super) fn remove_duplicates(
    draft: &mut Draft<'_>,
    (schema, head, identity): (&InstalledView, &InstalledView, &RowIdentity),
    batch: &mut Batch,
    changes: &mut EventChanges,
    (current, copies): (&[Option<Row>], &[u32]),
) -> Result<(), Fault> {
    if !schema.definition.event_key.is_empty() {
        return Ok(());
    }
    let oldest = events::oldest(draft, head);
    // Most rows are newer than every stored row of their entity and need no search.
    let may_exist = |ValidRow { entity, row }: &mut ValidRow| {
        current[*entity]
            .as_ref()
            .is_some_and(|newest| times(newest) >= times(row) && row.event_time >= oldest)
    };
    let mut groups: BTreeMap<_, Vec<Row>> = BTreeMap::new();
    for ValidRow { entity, row } in batch.rows.extract_if(.., may_exist) {
        groups.entry((entity, times(&row))).or_default().push(row);
    }
    let mut replaced = BTreeSet::new();
    let mut stored = BTreeMap::new();
    let wanted: Vec<(usize, Times)> = groups.keys().copied().collect();
    for wanted in wanted.chunk_by(|one, next| one.0 == next.0) {
        find_stored(
            draft.view(),
            (&batch.entities[wanted[0].0], schema.id),
            wanted,
            &mut stored,
        )?;
    }
    for (place @ (entity, (event_time, _)), pushed) in groups {
        let scope = (&batch.entities[entity], schema.id);
        let mut stored: Vec<Row> = stored.remove(&place).unwrap_or_default();
        stored.reverse();
        let mut rows = Simultaneous {
            stored,
            fills: BTreeMap::new(),
            new: Vec::new(),
        };
        rows.classify(identity, pushed, copies, changes);
        if let Some(first) = rows.fills.keys().next().copied() {
            changes
                .removed
                .entry(entity)
                .or_default()
                .extend(rows.stored[first..].iter().map(Row::version));
            changes.changed.push((entity, event_time, replacement(draft)));
            rows.replace_from(first, draft, scope);
            replaced.insert(entity);
        }
        batch
            .rows
            .extend(rows.new.into_iter().map(|row| ValidRow { entity, row }));
    }
    // Replicas of all releases must add rows to tiles in the same order.
    batch.rows.sort_by_key(|valid| valid.row.ordinal);
    for entity in replaced {
        draft.put(
            Key::Replacement(batch.entities[entity].clone(), schema.id),
            replacement(draft),
        );
    }
    Ok(())
}

impl Simultaneous {
    /// Sorts the pushed rows into duplicates, fills and new events. Each stored row accounts for one pushed row.
    fn classify(
        &mut self,
        identity: &RowIdentity,
        pushed: Vec<Row>,
        copies: &[u32],
        changes: &mut EventChanges,
    ) {
        let copy =
            |row: &Row| (copies.get(row.ordinal as usize).copied().unwrap_or(0) as usize).checked_sub(1);
        let relation = |index: usize, row: &Row| match self.stored[index].producer.zip(row.producer) {
            Some((left, right)) if left.is_distinct_from(right) => Relation::Different,
            _ => identity.compare(&self.stored[index], row),
        };
        let is_recorded = |row: &Row| row.producer == Some(ProducerId::RECORDED);
        let mut matched = BTreeSet::new();
        let mut missing = Vec::new();
        let mut duplicates = Vec::new();
        for row in pushed {
            let mut same = (0..self.stored.len()).filter(|index| relation(*index, &row) == Relation::Same);
            let found = if is_recorded(&row) {
                same.find(|index| !matched.contains(index))
            } else {
                copy(&row).and_then(|copy| same.nth(copy))
            };
            match found {
                Some(index) => {
                    matched.insert(index);
                    duplicates.push(row);
                }
                None => missing.push(row),
            }
        }
        changes.duplicates += u32::try_from(duplicates.len()).unwrap_or(u32::MAX);
        if let Some(last) = duplicates.last()
            && missing.is_empty()
            && !self.is_in_effect(identity, last)
        {
            changes.warn(RowWarning::Superseded, last.ordinal);
        }
        for row in missing {
            let is_compared = is_recorded(&row) || copy(&row).is_some();
            let free = (0..self.stored.len()).filter(|index| is_compared && !matched.contains(index));
            let related = free.map(|index| (relation(index, &row), index));
            match related.filter(|(relation, _)| *relation != Relation::Same).min() {
                Some((Relation::Fills, index)) => {
                    matched.insert(index);
                    self.fills.insert(index, row);
                }
                Some((Relation::Ambiguous, _)) => {
                    changes.warn(RowWarning::DiffersByNull, row.ordinal);
                    self.new.push(row);
                }
                _ => self.new.push(row),
            }
        }
    }

    /// Whether the stored rows end with the values of a row that repeats one of them.
    fn is_in_effect(&self, identity: &RowIdentity, row: &Row) -> bool {
        let Some(newest) = self.stored.last() else {
            return true;
        };
        if newest.partial.is_none() && row.partial.is_none() {
            return identity.compare(newest, row) == Relation::Same;
        }
        let mut merged = newest.clone();
        self.stored
            .iter()
            .rev()
            .skip(1)
            .for_each(|earlier| merged.merge(earlier));
        row.agrees_with(&merged)
    }

    /// Writes new versions of the stored rows from index `first` on. Including the unchanged ones preserves their order.
    fn replace_from(&mut self, first: usize, draft: &mut Draft<'_>, (entity, view): (&EntityKey, ViewId)) {
        let mut rows = Vec::new();
        for (ordinal, old) in (0..).zip(self.stored.drain(first..)) {
            let mut row = Row {
                log_index: draft.position.index,
                ordinal,
                ..old.clone()
            };
            if let Some(pushed) = self.fills.remove(&(first + rows.len())) {
                fill(&mut row, pushed);
            }
            let mut event = Event::default();
            for row in [old.version(), row.version()] {
                event.insert(EventVersion { row, deleted: false });
            }
            let id = event_of(&old, None).expect("a row without an event key is its own event");
            draft.put(Key::Event(entity.clone(), view, id), event);
            draft.delete(Key::History(entity.clone(), view, Reverse(old.version())));
            draft.put(Key::Replaced(entity.clone(), view, Reverse(old.version())), old);
            rows.push(row);
        }
        rows.append(&mut self.new);
        (0..)
            .zip(&mut rows)
            .for_each(|(ordinal, row)| row.ordinal = ordinal);
        self.new = rows;
    }
}

/// A fill keeps the row's created time, so only reads bounded by a log index see the old version.
const fn replacement(draft: &Draft<'_>) -> Replacement {
    Replacement {
        created_time: Timestamp::MIN,
        log_index: draft.position.index,
    }
}

const fn times(row: &Row) -> Times {
    (row.event_time, row.created_time)
}

/// Collects one entity's stored rows with the `wanted` timestamps, which are ascending. Each list is newest first.
fn find_stored(
    view: &dyn StateReader,
    scope: (&EntityKey, ViewId),
    mut wanted: &[(usize, Times)],
    found: &mut BTreeMap<(usize, Times), Vec<Row>>,
) -> Result<(), Fault> {
    while let Some(&(_, (event_time, created_time))) = wanted.last() {
        let newest = RowVersion {
            created_time,
            ..RowVersion::newest_at(event_time)
        };
        let mut skipped = 0;
        history::rows(view, scope, newest, Columns::All, &mut |row| {
            while wanted.last().is_some_and(|(_, next)| *next > times(row)) {
                wanted.split_off_last();
            }
            match wanted.last() {
                None => return ControlFlow::Break(()),
                Some(place) if place.1 == times(row) => {
                    found.entry(*place).or_default().push(row.clone());
                    skipped = 0;
                }
                Some(_) => skipped += 1,
            }
            if skipped < SKIPPED_ROWS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if skipped < SKIPPED_ROWS_MAX {
            break;
        }
    }
    Ok(())
}
