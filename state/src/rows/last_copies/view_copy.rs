//! Reads an event from a derived view, and translates it to the columns of its stream.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Content, CopiedVersion, EventCopy, KnownValues};
use crate::catalog::InstalledView;
use crate::catalog::stream::Field;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::clock::GroupClock;
use crate::machine::state_reader::{Fault, StateReader};
use crate::row::Row;
use crate::rows::event::{Event, EventVersion};
use crate::rows::history;
use crate::value::Value;

/// An entity's copy of an event, in the stored columns of the view; `None` if it has none. A row knows the columns of the schema
/// version that wrote it.
pub fn read_copy(
    group: &dyn StateReader,
    view: ViewId,
    entity: &EntityKey,
    event: &EntityKey,
) -> Result<Option<EventCopy>, Fault> {
    let record = group.get(&Key::Event(entity.clone(), view, event.clone()))?;
    let Some(event) = record.map(Event::try_from).transpose()? else {
        return Ok(None);
    };
    let Some(state) = event.derived_from else {
        return Ok(None);
    };
    let oldest = stored_since(group, view)?;
    let mut versions = BTreeMap::new();
    for version in event.versions() {
        // Before cluster version 5, a view did not note why it lacks a version. Only the last one is taken for a deletion, which the
        // copy of another entity then overrides.
        let is_deletion =
            version.deleted && event.current() == Some(version) && version.row.event_time >= oldest;
        let content = if is_deletion {
            Content::Deletion
        } else {
            read_content(group, view, entity, &event, version)?
        };
        let copied = CopiedVersion {
            event_time: version.row.event_time,
            created_time: version.row.created_time,
            content,
        };
        versions.insert(copied.created_time, copied);
    }
    for absence in event.notes.iter().flat_map(|notes| &notes.absences) {
        let copied = CopiedVersion {
            event_time: absence.event_time,
            created_time: absence.created_time,
            content: if absence.is_deletion { Content::Deletion } else { Content::Unknown },
        };
        versions.insert(copied.created_time, copied);
    }
    if let Some(last) = event.notes.as_ref().and_then(|notes| notes.last_created_time) {
        versions.retain(|created_time, _| *created_time <= last);
    }
    Ok(Some(EventCopy {
        state: state.index,
        read_at: state.time,
        versions: versions.into_values().collect(),
    }))
}

/// A copy from [`read_copy`] in the columns of the stream.
///
/// `is_filled` says that the event was derived for all current columns of the view. A row from before a column was added then stands for a
/// null in it.
pub fn copy_for_stream(
    stream: &InstalledView,
    view: &InstalledView,
    entity: &EntityKey,
    mut copy: EventCopy,
    is_filled: bool,
) -> EventCopy {
    for version in &mut copy.versions {
        let Content::Row(row) = &mut version.content else {
            continue;
        };
        let mut translated = KnownValues::default();
        for (key, part) in view.join_keys.iter().zip(&entity.0) {
            if let Some((Field::Column(target), _)) = stream.field(&key.name) {
                translated.set(target, Value::from(part));
            }
        }
        for (position, column) in view.columns() {
            if let Some((Field::Column(target), data_type)) = stream.source_of(&view.definition, column)
                && (is_filled || row.known.contains(position))
            {
                // A view's column may be wider than the stream's, so this conversion is exact.
                translated.set(target, row.value(position).clone().read_as(data_type));
            }
        }
        *row = translated;
    }
    copy
}

/// The entity's row for a version, if it has one.
fn read_content(
    group: &dyn StateReader,
    view: ViewId,
    entity: &EntityKey,
    event: &Event,
    version: &EventVersion,
) -> Result<Content, Fault> {
    let row = if version.deleted {
        None
    } else if event.current() == Some(version) {
        history::find(group, (entity, view), version.row)?
    } else {
        let record = group.get(&Key::Replaced(entity.clone(), view, Reverse(version.row)))?;
        record.map(Row::try_from).transpose()?
    };
    let Some(row) = row else {
        return Ok(Content::Unknown);
    };
    let mut values = KnownValues::default();
    if let Some(schema) = read_schema(group, view, row.schema_version)? {
        values.known = schema.columns().map(|(position, _)| position).collect();
    }
    values.values = row.values;
    Ok(Content::Row(values))
}

/// The event time from which the view stores rows.
fn stored_since(group: &dyn StateReader, view: ViewId) -> Result<Timestamp, Fault> {
    let clock = group.get(&Key::Clock)?.map(GroupClock::try_from).transpose()?;
    let now = clock.map(|it| it.now).unwrap_or_default();
    let head = group
        .get(&Key::SchemaHead(view))?
        .map(u64::try_from)
        .transpose()?;
    let head = head.and_then(|it| u32::try_from(it).ok()).unwrap_or_default();
    let schema = read_schema(group, view, head)?;
    Ok(schema.map_or(Timestamp::MIN, |it| it.stored_since(now)))
}

fn read_schema(group: &dyn StateReader, view: ViewId, version: u32) -> Result<Option<InstalledView>, Fault> {
    let record = group.get(&Key::Schema(view, version))?;
    Ok(record.map(InstalledView::try_from).transpose()?)
}
