//! Keeps and erases the lookups of a stream's events; see [`covey_state::catalog::joined_values`].

use std::cmp::Reverse;

use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{ROWS_MAX, check_limit, ensure};
use covey_state::row::Row;
use covey_state::rows::event::Event;
use covey_state::rows::history;
use covey_state::value::Value;

use super::{check_owned, is_open};
use crate::draft::{Draft, PlanResult};
use crate::rows::last_copies::require_stream;

/// An event that has been erased or has expired gets none.
pub(super) fn keep(
    draft: &mut Draft<'_>,
    stream: ViewId,
    events: &[(EntityKey, JoinedValues)],
) -> PlanResult {
    check_limit(events.len(), ROWS_MAX, "events of one command")?;
    ensure(
        events.is_sorted_by(|one, other| one.0 < other.0),
        "events",
        || "their IDs do not ascend".to_owned(),
    )?;
    if !is_open(draft, stream)? {
        return Ok(CommandOutput::Number(0));
    }
    let oldest = require_stream(draft, stream)?.stored_since(draft.now);
    check_owned(draft, events.iter().map(|(id, _)| id))?;
    let key_of = |(id, _): &(EntityKey, JoinedValues)| Key::Event(id.clone(), stream, EntityKey(Vec::new()));
    let keys: Vec<Key> = events.iter().map(key_of).collect();
    let records = draft.get_many::<Event>(&keys)?;
    let mut differing = 0;
    for ((key, record), (_, lookups)) in keys.into_iter().zip(records).zip(events) {
        let Some(mut event) = record.filter(|it| it.is_retained(oldest)) else {
            continue;
        };
        for lookup in lookups.iter() {
            differing += u64::from(!event.joined.keep(lookup));
        }
        draft.put(key, event);
    }
    Ok(CommandOutput::Number(differing))
}

/// Removes the lookups that none of an event's remaining rows needs, because they have the keys and attributes of erased ones.
pub(super) fn forget_unused(
    draft: &Draft<'_>,
    stream: ViewId,
    id: &EntityKey,
    event: &mut Event,
    oldest: Timestamp,
) -> Result<(), Fault> {
    if event.joined.is_empty() {
        return Ok(());
    }
    let mut rows = Vec::new();
    for version in event.versions() {
        if version.deleted || version.row.event_time < oldest {
            continue;
        }
        rows.extend(
            match draft.get::<Row>(&Key::Replaced(id.clone(), stream, Reverse(version.row)))? {
                Some(row) => Some(row),
                None => history::find(draft.view(), (id, stream), version.row)?,
            },
        );
    }
    let id: Vec<Value> = id.0.iter().map(Value::from).collect();
    event.joined.retain(|lookup| {
        rows.iter()
            .any(|row| lookup.is_for(&id, &row.values, row.event_time))
    });
    Ok(())
}
