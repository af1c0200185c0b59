//! Decides what an erasure removes from each event that refers to its entities.
//!
//! For example, payment 7 was corrected from card 1 to card 2. Erasing card 2 removes the whole event. Erasing card 1 removes only the
//! first version, so the event *survives*. That also holds if the stream has lost the correction, and a view has returned it.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::Timestamp;
use covey_state::catalog::InstalledView;
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::derivation::EventRow;
use covey_state::rows::event::{Event, EventVersion};

use crate::{Error, Projection, StreamEvent};

/// Events of a view, each by its entity and its event key.
pub type Events = BTreeSet<(EntityKey, EntityKey)>;

/// The events that have left an entity, each with the log index of the stream's last write that the entity's own view has seen.
pub type Departures = BTreeMap<EntityKey, u64>;

/// The events of a stream that refer to the entities.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// The events that are erased with all their versions.
    pub whole: BTreeSet<EntityKey>,
    /// The versions that refer to the entities, by event.
    pub versions: BTreeMap<EntityKey, BTreeSet<RowVersion>>,
    /// The events that keep their last row. They get no tombstone.
    pub survivors: BTreeSet<EntityKey>,
    /// The events that an entity's own view has in a later state than the stream.
    named: BTreeSet<EntityKey>,
    /// See [`Self::new`].
    departures: Departures,
    /// Each event as it was when it was decided, unless the stream has lost versions of it.
    decided: BTreeMap<EntityKey, Decided>,
    /// All rows of these events.
    rows: Vec<EventRow>,
    /// The lookups of their events.
    joined: BTreeMap<EntityKey, JoinedValues>,
}

/// An event's record in the stream.
#[derive(Debug, Clone)]
struct Decided {
    /// The log index of its last write.
    last_write: u64,
    /// Oldest first.
    versions: Vec<EventVersion>,
}

/// What an entity's own view links to it, of one event.
#[derive(Debug, PartialEq, Eq)]
pub enum OwnCopy {
    /// The current version, which follows the stream's write with this log index.
    Current(u64),
    /// The versions with these created times. The event has since been moved or deleted.
    Earlier(BTreeSet<Timestamp>),
}

impl OwnCopy {
    /// Reads an event's record, for an erasure of the rows up to an event time.
    pub fn new(event: &Event, until: Timestamp) -> Self {
        let mut erased = BTreeSet::new();
        for version in event.versions() {
            let created_time = version.row.created_time;
            if !version.deleted && version.row.event_time <= until {
                erased.insert(created_time);
            } else {
                erased.remove(&created_time);
            }
        }
        if event
            .current()
            .is_some_and(|it| erased.contains(&it.row.created_time))
        {
            return Self::Current(event.derived_from.unwrap_or_default().index);
        }
        Self::Earlier(erased)
    }

    /// Whether the event was deleted while it was the entity's. The record may then be the last trace of that deletion.
    pub fn was_deleted(event: &Event, until: Timestamp) -> bool {
        let last_row = event.versions().iter().rfind(|it| !it.deleted);
        let Some(last_row) = last_row.filter(|it| it.row.event_time <= until) else {
            return false;
        };
        let absences = event.notes.iter().flat_map(|it| &it.absences);
        let mut later = absences
            .filter(|it| it.created_time >= last_row.row.created_time)
            .peekable();
        event.current().is_some_and(|it| it.deleted)
            && later.peek().is_some()
            && later.all(|it| it.is_deletion)
    }
}

impl Found {
    /// Begins with what the entities' own views know: the events that only they link to the entities, and those that have left them.
    pub fn new(named: BTreeSet<EntityKey>, departures: Departures) -> Self {
        Self {
            whole: named.clone(),
            named,
            departures,
            ..Self::default()
        }
    }

    /// Adds a row that refers to the entities. Call it for all of them before [`Self::decide`].
    pub fn add_match(&mut self, id: EntityKey, row: Row, is_current: bool) {
        self.versions.entry(id.clone()).or_default().insert(row.version());
        if is_current {
            self.whole.insert(id.clone());
        }
        self.rows.push(EventRow {
            id,
            event_time: row.event_time,
            values: row.values,
        });
    }

    /// The IDs of all events.
    pub fn ids(&self) -> BTreeSet<EntityKey> {
        self.whole.iter().chain(self.versions.keys()).cloned().collect()
    }

    /// Decides about an event. `fields` are where the stream has the entities' join keys.
    pub fn decide(&mut self, event: &StreamEvent, fields: &[Field]) {
        self.add_rows(event);
        let id = &event.id;
        if event.lost.is_none() {
            let decided = Decided {
                last_write: event.last_write(),
                versions: event.versions.iter().map(|(version, _)| *version).collect(),
            };
            self.decided.insert(id.clone(), decided);
        }
        let Some(erased) = self.versions.get(id).filter(|_| !self.named.contains(id)) else {
            return;
        };
        let stored = event.versions.iter().rfind(|(_, values)| values.is_some());
        let mut last = event.kept_row().or(stored.map(|(version, _)| version.row));
        if self.whole.contains(id) {
            // A lost version that lacks the key may still be the entity's, unless its own view has seen the event leave.
            let has_left = self
                .departures
                .get(id)
                .is_some_and(|it| *it >= event.last_write());
            last = if has_left { event.kept_row() } else { None };
        }
        if last_lost_row_with(event, fields)
            .or(last)
            .is_some_and(|it| !erased.contains(&it))
        {
            self.whole.remove(id);
            self.survivors.insert(id.clone());
        } else if event.kept_row().is_some() {
            self.whole.insert(id.clone());
        }
    }

    /// Notes that an entity's own view has seen an event leave, with this write.
    pub fn add_departure(&mut self, id: EntityKey, write: u64) {
        self.departures.insert(id, write);
    }

    /// Leaves these events to a repetition of the erasure.
    pub fn postpone(&mut self, ids: &BTreeSet<EntityKey>) {
        self.whole.retain(|id| !ids.contains(id));
        self.versions.retain(|id, _| !ids.contains(id));
        self.rows.retain(|row| !ids.contains(&row.id));
    }

    pub(super) fn last_write(&self, id: &EntityKey) -> Option<u64> {
        self.decided.get(id).map(|it| it.last_write)
    }

    /// Whether the stream keeps the row that reads of an event see as of a created time.
    pub(super) fn keeps_row_at(&self, id: &EntityKey, at: Timestamp) -> bool {
        if self.whole.contains(id) {
            return false;
        }
        let mut versions = self.decided.get(id).into_iter().flat_map(|it| &it.versions);
        let Some(visible) = versions.rfind(|it| it.row.created_time <= at) else {
            return false;
        };
        let is_erased = self.versions.get(id).is_some_and(|it| it.contains(&visible.row));
        !visible.deleted && !is_erased
    }

    /// Notes the entities that may have an event now.
    pub fn add_rows(&mut self, event: &StreamEvent) {
        let rows = event.rows().map(|(event_time, values)| EventRow {
            id: event.id.clone(),
            event_time,
            values: values.clone(),
        });
        self.rows.extend(rows);
        if !event.joined.is_empty() {
            self.joined.insert(event.id.clone(), event.joined.clone());
        }
    }

    /// The versions to erase of the events that are not erased whole.
    pub fn single_versions(&self) -> BTreeMap<EntityKey, BTreeSet<RowVersion>> {
        let mut versions = self.versions.clone();
        versions.retain(|id, _| !self.whole.contains(id));
        versions
    }

    /// What a derived view has of the events.
    pub fn events_in(&self, stream: &InstalledView, view: &InstalledView) -> Result<Events, Error> {
        let projection = Projection::new(stream, view)?;
        let mut events = Events::new();
        for row in &self.rows {
            let id = row.id_values();
            let entity = projection.entity(row.with_lookups(&id, &self.joined));
            events.extend(entity.map(|entity| (entity, projection.event(&id))));
        }
        Ok(events)
    }
}

/// The event's last row, if the stream has lost it and the views know these fields of it.
fn last_lost_row_with(event: &StreamEvent, fields: &[Field]) -> Option<RowVersion> {
    let lost = event.lost.as_ref()?;
    lost.last(event.versions.last().map(|(version, _)| version))?;
    let last = lost.versions.iter().rfind(|it| it.values.is_some())?;
    let values = last.values.as_ref()?;
    let stored = event.versions.iter().rfind(|(_, values)| values.is_some());
    let is_later = stored.is_none_or(|(it, _)| it.row.created_time <= last.row.created_time);
    let is_known = |field: &Field| match field {
        Field::Key(_) => true,
        Field::Column(position) => values.known.contains(*position),
    };
    (is_later && fields.iter().all(is_known)).then_some(last.row)
}
