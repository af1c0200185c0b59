//! Reads all versions of events in a stored stream.

use std::cmp::Reverse;

use covey_state::entity::EntityKey;
use covey_state::machine::clock::GroupClock;
use covey_state::row::Row;
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::history;
use covey_state::value::Value;
use covey_state::{Fault, Key, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

/// The size at which a reply ends.
const REPLY_BYTES: usize = 4 << 20;
/// The number of events that are looked up at once.
const LOOKUP_EVENTS: usize = 256;

/// A version of an event with its values. A deletion has none, and neither has a row that has expired.
pub type StoredVersion = (EventVersion, Option<Vec<Value>>);

/// The reply to [`super::Query::Events`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredEvents {
    /// The group's clock.
    pub time: Timestamp,
    /// The versions of the first requested events, oldest first. An unknown event has none.
    pub events: Vec<Vec<StoredVersion>>,
}

pub(super) fn read(
    group: &dyn StateReader,
    stream: ViewId,
    ids: &[EntityKey],
) -> Result<StoredEvents, Fault> {
    let clock = group.get(&Key::Clock)?.map(GroupClock::try_from).transpose()?;
    let mut events = Vec::new();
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
            let values = versions.iter().flat_map(|(_, values)| values).flatten();
            bytes += versions.len() * size_of::<StoredVersion>()
                + values
                    .map(|it| size_of::<Value>() + it.content_bytes())
                    .sum::<usize>();
            events.push(versions);
            if bytes >= REPLY_BYTES {
                break 'reply;
            }
        }
    }
    Ok(StoredEvents {
        time: clock.map(|it| it.now).unwrap_or_default(),
        events,
    })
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
