//! Finds the entities whose newest stored row is not their current one yet, because a row or a correction takes effect in the future.
//!
//! A search ranks the newest rows, and reads these entities separately, as a feature read does.

use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::rows::event::Replacement;
use covey_state::rows::read::{self, AsOf, KeptValues, ReadTime};
use covey_state::{Fault, Key, Record, Row, StateReader, Timestamp, ViewId};

use super::spine::newest_schema;

/// The time after which reads see all of an entity's newest row.
pub fn settles_at(row: &Row) -> Timestamp {
    let kept = row.partial.iter().flat_map(|partial| &partial.kept);
    kept.map(|writer| writer.version.created_time)
        .fold(row.event_time.max(row.created_time), Ord::max)
}

/// An entity's newest row, and the time after which it is current.
pub fn newest_row(
    group: &dyn StateReader,
    entity: &EntityKey,
    view: ViewId,
) -> Result<(Option<Row>, Timestamp), Fault> {
    let row = group
        .get(&Key::Latest(entity.clone(), view))?
        .map(Row::try_from)
        .transpose()?;
    let replacement = group
        .get(&Key::Replacement(entity.clone(), view))?
        .map(Replacement::try_from)
        .transpose()?;
    let settled = row
        .as_ref()
        .map(settles_at)
        .max(replacement.map(|it| it.created_time));
    Ok((row, settled.unwrap_or(Timestamp::MIN)))
}

/// The entities with a correction or deletion that takes effect at or after `now`, each with the time of the last one.
pub fn pending_corrections(
    group: &dyn StateReader,
    view: ViewId,
    now: Timestamp,
) -> Result<Vec<(EntityKey, Timestamp)>, Fault> {
    let mut found = Vec::new();
    if newest_schema(group, view)?.is_none_or(|schema| schema.definition.event_key.is_empty()) {
        return Ok(found);
    }
    group.scan_borrowed(
        &Key::Replacement(EntityKey(Vec::new()), ViewId::new(0)),
        &mut |key, record| {
            let (Key::Replacement(entity, id), Record::Replacement(last)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if *id == view && last.created_time >= now {
                found.push((entity.clone(), last.created_time));
            }
            ControlFlow::Continue(())
        },
    )?;
    Ok(found)
}

/// An entity's row as a feature read at `now` has it; without a time, its newest row.
pub fn current_row(
    group: &dyn StateReader,
    entity: &EntityKey,
    view: ViewId,
    now: Option<Timestamp>,
) -> Result<Option<Row>, Fault> {
    let (newest, settled) = newest_row(group, entity, view)?;
    let Some(read_time) = now.filter(|now| settled >= *now).map(ReadTime::Before) else {
        return Ok(newest);
    };
    let Some(schema) = newest_schema(group, view)? else {
        return Ok(None);
    };
    let Some(row) = read::latest_row(
        group,
        entity,
        &schema,
        AsOf {
            read_time,
            through: None,
        },
    )?
    else {
        return Ok(None);
    };
    let columns: Vec<usize> = (0..schema.stored().columns.len()).collect();
    let mut kept = KeptValues::new(group, &schema, &columns, None);
    Ok(Some(kept.complete(entity, &row, read_time)?.into_owned()))
}
