//! Handles rows in a view with an event key: a row replaces its event's earlier version, and a deletion removes the event.
//!
//! An event's current version is stored in history, and the others separately (see [`crate::event`]). Rows are processed event by
//! event, then each key is written once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::event::{Event, EventVersion, Replacement};
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::plan::draft::{Draft, Stop};
use crate::plan::rows::present::has_same_values;
use crate::plan::rows::{Batch, GoodRow};
use crate::read::event_of;
use crate::record::Record;
use crate::row::{Row, RowVersion};
use crate::state_reader::{Fault, StateReader};

/// A command's changes other than the rows it adds to history.
#[derive(Default)]
pub(super) struct Settled {
    /// The row versions that the command has superseded, by their entity's position in the batch.
    pub(super) removed: BTreeMap<usize, BTreeSet<RowVersion>>,
    /// Event times of replaced versions: a tile that covers one cannot serve a read from before the replacement.
    pub(super) changed: Vec<(usize, Timestamp, Replacement)>,
    /// Rows that repeat a known version.
    pub(super) present: u32,
    /// Accepted rows that do not become current: deletions, and versions older than the current one.
    pub(super) beside: u32,
}

/// Visits an entity's history rows that remain current, newest first, starting at event time `newest`.
pub(super) fn left(
    view: &dyn StateReader,
    (entity, schema): (&EntityKey, &InstalledView),
    newest: Timestamp,
    removed: &BTreeSet<RowVersion>,
    visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let from = Key::history_from(entity.clone(), schema.id, newest);
    view.glance(&from, &mut |key, record| match (key, record) {
        (Key::History(of, in_view, version), Record::Row(row)) if of == entity && *in_view == schema.id => {
            match removed.contains(&version.0) {
                true => ControlFlow::Continue(()),
                false => visit(row),
            }
        }
        _ => ControlFlow::Break(()),
    })
}

/// An event that the command updates.
struct Told {
    entity: usize,
    key: Key,
    event: Event,
    /// The version that history holds.
    was_in_force: Option<RowVersion>,
    /// Its stored rows.
    stored: Vec<Row>,
    /// Its new rows.
    new: Vec<Row>,
}

/// Keeps in the batch only the rows that are current after the command, and writes all other versions and the events themselves.
pub(super) fn settle(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    batch: &mut Batch,
    deleted: &BTreeSet<u32>,
) -> Result<Settled, Stop> {
    let positions = schema.definition.event_positions();
    if positions.is_empty() {
        return Ok(Settled::default());
    }
    let mut settled = Settled::default();
    let mut told = known(draft, schema.id, batch, &positions)?;
    for GoodRow { entity, row } in std::mem::take(&mut batch.rows) {
        let event = event_of(&row, &positions).unwrap_or(EntityKey(Vec::new()));
        let told = told
            .get_mut(&(entity, event))
            .expect("every row's event was looked up");
        let is_deletion = deleted.contains(&row.ordinal);
        settled.present += u32::from(!told.tell(row, is_deletion));
    }
    let mut replacements: BTreeMap<usize, Replacement> = BTreeMap::new();
    for told in told.into_values().filter(|told| !told.new.is_empty()) {
        let entity = told.entity;
        if let Some(replacement) = told.write(draft, (schema.id, batch), &mut settled) {
            let last = replacements.entry(entity).or_insert(replacement);
            *last = last.or_later(replacement);
        }
    }
    for (entity, replacement) in replacements {
        let key = Key::Replacement(batch.entities[entity].clone(), schema.id);
        let last = draft.get::<Replacement>(&key)?;
        draft.put(key, last.map_or(replacement, |last| last.or_later(replacement)));
    }
    Ok(settled)
}

type Events = BTreeMap<(usize, EntityKey), Told>;

/// Loads the stored state of the batch's events.
fn known(draft: &Draft<'_>, view: ViewId, batch: &Batch, positions: &[usize]) -> Result<Events, Stop> {
    let event = |good: &GoodRow| {
        (
            good.entity,
            event_of(&good.row, positions).unwrap_or(EntityKey(Vec::new())),
        )
    };
    let events: BTreeSet<(usize, EntityKey)> = batch.rows.iter().map(event).collect();
    let key = |(entity, event): &(usize, EntityKey)| {
        Key::Event(batch.entities[*entity].clone(), view, event.clone())
    };
    let keys: Vec<Key> = events.iter().map(key).collect();
    let stored = draft.get_many::<Event>(&keys)?;
    let mut known = Events::new();
    for (((entity, event), key), stored) in events.into_iter().zip(keys).zip(stored) {
        let stored = stored.unwrap_or_default();
        let rows: Vec<Key> = row_keys(&batch.entities[entity], view, &stored);
        let told = Told {
            entity,
            key,
            stored: draft.get_many::<Row>(&rows)?.into_iter().flatten().collect(),
            was_in_force: stored.in_force().map(|version| version.row),
            event: stored,
            new: Vec::new(),
        };
        known.insert((entity, event), told);
    }
    Ok(known)
}

/// The keys of an event's stored rows.
fn row_keys(entity: &EntityKey, view: ViewId, event: &Event) -> Vec<Key> {
    let in_force = event.in_force().map(|version| version.row);
    let told = event.versions().iter().filter(|version| !version.deleted);
    told.map(|version| row_key(entity, view, version.row, Some(version.row) == in_force))
        .collect()
}

fn row_key(entity: &EntityKey, view: ViewId, row: RowVersion, is_in_force: bool) -> Key {
    match is_in_force {
        true => Key::History(entity.clone(), view, Reverse(row)),
        false => Key::Replaced(entity.clone(), view, Reverse(row)),
    }
}

impl Told {
    /// Adds a row as a version of the event. Returns `false` if it repeats a known version.
    fn tell(&mut self, mut row: Row, is_deletion: bool) -> bool {
        let says_when_made = row.created_time != row.event_time;
        let in_force = self.event.in_force().copied();
        let is_known = match is_deletion {
            true if says_when_made => {
                let mut deletions = self.event.versions().iter().filter(|known| known.deleted);
                deletions.any(|known| known.row.created_time == row.created_time)
            }
            true => in_force.is_some_and(|known| known.deleted),
            false => self.stored.iter().chain(&self.new).any(|known| {
                known.event_time == row.event_time
                    && (!says_when_made || known.created_time == row.created_time)
                    && has_same_values(known, &row)
            }),
        };
        if is_known {
            return false;
        }
        // A row without its own created time is treated as no older than the version it corrects.
        if let (false, Some(known)) = (says_when_made, in_force) {
            row.created_time = row.created_time.max(known.row.created_time);
        }
        self.event.tell(EventVersion {
            row: row.version(),
            deleted: is_deletion,
        });
        self.new.push(row);
        true
    }

    /// Writes the event and its rows, except the new current row, which stays in the batch. Returns the replacement if
    /// the event has more than one version.
    fn write(
        self,
        draft: &mut Draft<'_>,
        (view, batch): (ViewId, &mut Batch),
        settled: &mut Settled,
    ) -> Option<Replacement> {
        let (place, entity) = (self.entity, batch.entities[self.entity].clone());
        let in_force = self.event.in_force().expect("a version was just added").row;
        let version = |row: &Row| {
            self.event
                .versions()
                .iter()
                .find(|known| known.row == row.version())
        };
        for row in self.stored {
            let (was_in_force, is_kept) = (Some(row.version()) == self.was_in_force, version(&row).is_some());
            if was_in_force && row.version() != in_force {
                draft.delete(row_key(&entity, view, row.version(), was_in_force));
                settled.removed.entry(place).or_default().insert(row.version());
                if is_kept {
                    draft.put(row_key(&entity, view, row.version(), false), row);
                }
            } else if !was_in_force && !is_kept {
                draft.delete(row_key(&entity, view, row.version(), false));
            }
        }
        for row in self.new {
            match version(&row) {
                Some(known) if known.row == in_force && !known.deleted => {
                    batch.rows.push(GoodRow { entity: place, row });
                    continue;
                }
                Some(known) if !known.deleted => draft.put(row_key(&entity, view, known.row, false), row),
                Some(_) | None => {}
            }
            settled.beside += 1;
        }
        let replacement = Replacement {
            created_time: in_force.created_time,
            log_index: draft.position.index,
        };
        let was_replaced = self.event.versions().len() > 1;
        if was_replaced {
            let times = self.event.versions().iter().map(|version| version.row.event_time);
            settled.changed.extend(times.map(|at| (place, at, replacement)));
        }
        draft.put(self.key, self.event);
        was_replaced.then_some(replacement)
    }
}
