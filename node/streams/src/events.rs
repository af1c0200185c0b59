//! Reads all versions of events in a stored stream: [`read_some`] queries the groups, and each replica runs [`read`].

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::catalog::computed::StreamRow;
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::machine::clock::GroupClock;
use covey_state::partial::ColumnSet;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::history;
use covey_state::rows::last_copies::{EventCopy, LostEvent, read_copy};
use covey_state::value::Value;
use covey_state::{Fault, GroupId, Key, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use crate::groups::unless_moved;
use crate::{Error, Groups};

/// The maximum number of events in a query to one group.
const QUERY_EVENTS_MAX: usize = 25_000;
/// The size at which a reply ends.
const REPLY_BYTES: usize = 4 << 20;
/// The number of events that are looked up at once.
const LOOKUP_EVENTS: usize = 256;

/// A version of an event with its values. A deletion has none, and neither has a row that has expired.
pub type StoredVersion = (EventVersion, Option<Vec<Value>>);

/// What one group has of some events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredEvents {
    /// The group's clock.
    pub time: Timestamp,
    /// The versions of the first requested events, oldest first. An unknown event has none.
    pub events: Vec<Vec<StoredVersion>>,
    /// What views have returned of these events after a recovery, by their positions. It travels separately, since cluster version 5.
    #[serde(skip)]
    pub lost: BTreeMap<usize, LostEvent>,
    /// Likewise, the history in which each [withheld](covey_state::rows::last_copies::Withheld) event is so.
    #[serde(skip)]
    pub withheld: BTreeMap<usize, u128>,
    /// Likewise, the lookups of the events that have any.
    #[serde(skip)]
    pub joined: BTreeMap<usize, JoinedValues>,
}

/// An event, as its stream had it at one time.
#[derive(Debug, Clone)]
pub struct StreamEvent {
    pub id: EntityKey,
    pub(crate) id_values: Vec<Value>,
    /// The clock of its group.
    pub(crate) time: Timestamp,
    /// Oldest first; empty if the stream lacks the event.
    pub versions: Vec<StoredVersion>,
    /// The versions that views have returned after a recovery, and that the stream could not rebuild.
    pub lost: Option<Box<LostEvent>>,
    /// See [`Event::withheld_in`].
    pub(crate) withheld_in: Option<u128>,
    pub joined: JoinedValues,
}

impl StreamEvent {
    /// The event times and values of all its rows, including lost ones. Their entities may have the event.
    pub fn rows(&self) -> impl Iterator<Item = (Timestamp, &Vec<Value>)> {
        let stored = self.versions.iter();
        let stored = stored.filter_map(|(version, values)| Some((version.row.event_time, values.as_ref()?)));
        let lost = self.lost.iter().flat_map(|lost| &lost.rows);
        stored.chain(lost.map(|(at, values)| (*at, values)))
    }

    /// One of its rows, with its lookups.
    pub(crate) fn row<'a>(&'a self, event_time: Timestamp, values: &'a [Value]) -> StreamRow<'a> {
        StreamRow {
            id: &self.id_values,
            values,
            event_time,
            joined: &self.joined,
        }
    }

    /// Its approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        // The ID is held in two forms.
        let values = self
            .rows()
            .flat_map(|(_, values)| values)
            .chain(&self.id_values)
            .chain(&self.id_values);
        let value_bytes: usize = values.map(|it| size_of::<Value>() + it.content_bytes()).sum();
        size_of::<Self>() + size_of_val(self.versions.as_slice()) + value_bytes + self.joined.bytes()
    }

    /// The row of its last version, if the stream has lost that and could not rebuild it.
    pub fn kept_row(&self) -> Option<RowVersion> {
        let current = self.versions.last().map(|(version, _)| version);
        let last = self.lost.as_ref()?.last(current)?;
        last.values.is_some().then_some(last.row)
    }

    /// The log index of its last write, which may be a lost one; 0 if the stream lacks the event.
    pub fn last_write(&self) -> u64 {
        let lost = self.lost.as_ref().map_or(0, |lost| lost.state);
        self.last_stored_write().max(lost)
    }

    /// Like [`Self::last_write`], without the lost versions.
    pub(crate) fn last_stored_write(&self) -> u64 {
        let indexes = self.versions.iter().map(|(version, _)| version.row.log_index);
        indexes.max().unwrap_or_default()
    }

    /// Its versions for a view that takes these columns.
    pub(crate) fn versions_for(&self, columns: &ColumnSet) -> Cow<'_, [StoredVersion]> {
        match &self.lost {
            Some(lost) => Cow::Owned(lost.versions_for(&self.versions, columns)),
            None => Cow::Borrowed(&self.versions),
        }
    }
}

/// Reads some of the `pending` events, a limited size from each group, and leaves the others there.
pub async fn read_some(
    groups: &dyn Groups,
    stream: &InstalledView,
    pending: &mut Vec<EntityKey>,
) -> Result<Vec<StreamEvent>, Error> {
    let catalog = groups.catalog();
    let slots = catalog.slots();
    let mut by_group = BTreeMap::<GroupId, Vec<EntityKey>>::new();
    for id in pending.drain(..) {
        let group = slots.group_of_entity(stream.span, &id);
        by_group.entry(group).or_default().push(id);
    }
    let queries = by_group.iter().map(|(group, ids)| {
        let first = ids.iter().take(QUERY_EVENTS_MAX).cloned().collect();
        (*group, first)
    });
    let replies = groups.read_events(stream.id, queries.collect()).await;
    let replies = unless_moved(groups, slots, replies).await?;
    let mut replies = replies.unwrap_or_default().into_iter();
    let mut events = Vec::new();
    for mut ids in by_group.into_values().map(Vec::into_iter) {
        if let Some(mut reply) = replies.next() {
            let read = reply.events.into_iter().zip(&mut ids).enumerate();
            events.extend(read.map(|(position, (versions, id))| StreamEvent {
                lost: reply.lost.remove(&position).map(Box::new),
                withheld_in: reply.withheld.remove(&position),
                joined: reply.joined.remove(&position).unwrap_or_default(),
                id_values: id.0.iter().map(Value::from).collect(),
                id,
                time: reply.time,
                versions,
            }));
        }
        pending.extend(ids);
    }
    Ok(events)
}

/// Reads the first of these events from one group's state. It does not check that the group owns them.
pub fn read(group: &dyn StateReader, stream: ViewId, ids: &[EntityKey]) -> Result<StoredEvents, Fault> {
    let clock = group.get(&Key::Clock)?.map(GroupClock::try_from).transpose()?;
    let mut events = Vec::new();
    let mut lost = BTreeMap::new();
    let mut withheld = BTreeMap::new();
    let mut joined = BTreeMap::new();
    let mut bytes = 0;
    'reply: for ids in ids.chunks(LOOKUP_EVENTS) {
        let lookup = |key: &dyn Fn(EntityKey) -> Key| {
            group.get_many(&ids.iter().cloned().map(key).collect::<Vec<_>>())
        };
        let records = lookup(&|id| Key::Event(id, stream, EntityKey(Vec::new())))?;
        let newest = lookup(&|id| Key::Latest(id, stream))?;
        for ((id, event), newest) in ids.iter().zip(records).zip(newest) {
            let event = event.map(Event::try_from).transpose()?.unwrap_or_default();
            let versions = versions(group, stream, id, &event, newest.map(Row::try_from).transpose()?)?;
            let returned = LostEvent::read(group, stream, id, &event, Timestamp::MIN)?;
            let rows = versions.iter().flat_map(|(_, values)| values);
            let lost_rows = returned.iter().flat_map(|it| &it.rows);
            let values = rows.chain(lost_rows.map(|(_, values)| values)).flatten();
            bytes += versions.len() * size_of::<StoredVersion>()
                + values
                    .map(|it| size_of::<Value>() + it.content_bytes())
                    .sum::<usize>();
            if let Some(returned) = returned {
                lost.insert(events.len(), returned);
            }
            if let Some(history) = event.withheld_in() {
                withheld.insert(events.len(), history);
            }
            if !event.joined.is_empty() {
                bytes += event.joined.bytes();
                joined.insert(events.len(), event.joined);
            }
            events.push(versions);
            if bytes >= REPLY_BYTES {
                break 'reply;
            }
        }
    }
    Ok(StoredEvents {
        time: clock.map(|it| it.now).unwrap_or_default(),
        events,
        lost,
        withheld,
        joined,
    })
}

/// Reads a derived view's copies of the first of these events, at least one, from a group's state. Each is named by its entity and its
/// event key. It does not check that the group owns them.
pub fn read_copies(
    group: &dyn StateReader,
    view: ViewId,
    events: &[(EntityKey, EntityKey)],
) -> Result<Vec<Option<EventCopy>>, Fault> {
    let mut copies = Vec::new();
    let mut bytes = 0;
    for (entity, event) in events {
        let copy = read_copy(group, view, entity, event)?;
        bytes += copy.as_ref().map_or(0, EventCopy::bytes);
        copies.push(copy);
        if bytes >= REPLY_BYTES {
            break;
        }
    }
    Ok(copies)
}

/// `newest` is the event's current row, which spares a search in history.
fn versions(
    group: &dyn StateReader,
    stream: ViewId,
    id: &EntityKey,
    event: &Event,
    mut newest: Option<Row>,
) -> Result<Vec<StoredVersion>, Fault> {
    let mut versions = Vec::with_capacity(event.versions().len());
    for version in event.versions() {
        let row = if version.deleted {
            None
        } else if event.current() != Some(version) {
            group
                .get(&Key::Replaced(id.clone(), stream, Reverse(version.row)))?
                .map(Row::try_from)
                .transpose()?
        } else if let Some(row) = newest
            .take()
            .filter(|it| it.version() == version.row && it.partial.is_none())
        {
            Some(row)
        } else {
            history::find(group, (id, stream), version.row)?
        };
        versions.push((*version, row.map(|it| it.values)));
    }
    Ok(versions)
}
