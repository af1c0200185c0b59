//! Skips the rows that are stored already, in a view without an event key.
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

use super::decision::{Peers, Repeat, Rule, Verdict, decide};
use super::events::{self, EventChanges};
use super::identity::{Relation, RowIdentity, fill};
use super::write::Counting;
use super::{Batch, Comparison, ValidRow};
use crate::draft::Draft;

/// A search for stored rows seeks again after skipping this many.
const SKIPPED_ROWS_MAX: usize = 64;

/// The times of a row, in the order of history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Times {
    event: Timestamp,
    created: Timestamp,
}

/// The stored and pushed rows of an entity that have the same event time and created time.
struct Simultaneous {
    /// Oldest first.
    stored: Vec<Row>,
    /// The pushed rows that fill stored ones, by the version of those.
    fills: BTreeMap<RowVersion, Row>,
    /// The pushed rows that are new events.
    new: Vec<Row>,
}

/// Removes the rows that are stored already from the batch, unless the write counts every row.
pub(super) fn remove_duplicates(
    draft: &mut Draft<'_>,
    comparison: Comparison<'_>,
    batch: &mut Batch,
    changes: &mut EventChanges,
) -> Result<(), Fault> {
    if let Counting::EveryRow = comparison.write.counting() {
        return Ok(());
    }
    let schema = comparison.schemas.written;
    let current = comparison.current;
    let oldest = events::oldest(draft, comparison.schemas.head);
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
    for (place @ (entity, times), pushed) in groups {
        let mut stored: Vec<Row> = stored.remove(&place).unwrap_or_default();
        stored.reverse();
        let mut rows = Simultaneous {
            stored,
            fills: BTreeMap::new(),
            new: Vec::new(),
        };
        rows.classify(comparison, pushed, changes);
        if let Some(filled) = rows.fills.keys().next() {
            let first = rows.stored.partition_point(|row| row.version() < *filled);
            changes
                .removed
                .entry(entity)
                .or_default()
                .extend(rows.stored[first..].iter().map(Row::version));
            changes.changed.push((entity, times.event, replacement(draft)));
            rows.replace_from(first, draft, &batch.entities[entity], schema.id);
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
    /// Sorts the pushed rows into repeats, fills and new events. Each stored row accounts for one pushed row.
    ///
    /// Repeats are matched first, so that no row fills a stored row that a later one repeats.
    fn classify(&mut self, comparison: Comparison<'_>, pushed: Vec<Row>, changes: &mut EventChanges) {
        let verdict = |row: &Row, matched: &BTreeSet<RowVersion>| {
            let peers = Peers {
                identity: comparison.identity,
                rows: &self.stored,
                matched,
            };
            if row.producer == Some(ProducerId::RECORDED) {
                decide(row, Rule::Recorded(peers))
            } else {
                decide(row, Rule::CopyNumber(peers, comparison.write.copy(row.ordinal)))
            }
        };
        let mut matched = BTreeSet::new();
        let mut missing = Vec::new();
        let mut last_repeat = None;
        for row in pushed {
            if let Verdict::Repeat(Repeat::Of(stored)) = verdict(&row, &matched) {
                matched.insert(stored);
                changes.duplicates += 1;
                last_repeat = Some(row);
            } else {
                missing.push(row);
            }
        }
        if let Some(last) = last_repeat
            && missing.is_empty()
            && !self.is_in_effect(comparison.identity, &last)
        {
            changes.warn(RowWarning::Superseded, last.ordinal);
        }
        for row in missing {
            match verdict(&row, &matched) {
                Verdict::Replacement { fills: Some(stored) } => {
                    matched.insert(stored);
                    self.fills.insert(stored, row);
                }
                Verdict::New {
                    differs_by_null: true,
                } => {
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
    fn replace_from(&mut self, first: usize, draft: &mut Draft<'_>, entity: &EntityKey, view: ViewId) {
        let mut rows = Vec::new();
        for (ordinal, old) in (0..).zip(self.stored.drain(first..)) {
            let mut row = Row {
                log_index: draft.position.index,
                ordinal,
                ..old.clone()
            };
            if let Some(pushed) = self.fills.remove(&old.version()) {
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
    Times {
        event: row.event_time,
        created: row.created_time,
    }
}

/// Collects one entity's stored rows with the `wanted` timestamps, which are ascending. Each list is newest first.
fn find_stored(
    view: &dyn StateReader,
    scope: (&EntityKey, ViewId),
    mut wanted: &[(usize, Times)],
    found: &mut BTreeMap<(usize, Times), Vec<Row>>,
) -> Result<(), Fault> {
    while let Some(&(_, latest)) = wanted.last() {
        let newest = RowVersion {
            created_time: latest.created,
            ..RowVersion::newest_at(latest.event)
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
