//! Removes what compactions leave of a stored stream's expired events: the current rows.

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::validation::{ROWS_MAX, check_limit};
use covey_state::machine::version::ClusterFeature;
use covey_state::row::Row;
use covey_state::rows::event::Event;
use covey_state::value::Value;

use super::{check_owned, require_head};
use crate::draft::{Draft, PlanError};

/// Each event of a stream is its entity's current row, which compactions never drop.
pub(super) fn expire(draft: &mut Draft<'_>, stream: ViewId, events: &[EntityKey]) -> Result<(), PlanError> {
    check_limit(events.len(), ROWS_MAX, "events that expire at once")?;
    let head = require_head(draft, stream)?;
    if head.is_derived() && draft.version.supports(ClusterFeature::TargetedErasure) {
        return clear_expired_rows(draft, &head, events);
    }
    let oldest = if head.definition.stores_stream() {
        head.stored_since(draft.now)
    } else {
        Timestamp::MIN
    };
    check_owned(draft, events.iter())?;
    for id in events {
        let latest = Key::Latest(id.clone(), stream);
        if draft
            .get::<Row>(&latest)?
            .is_some_and(|row| row.event_time < oldest)
        {
            draft.delete(latest);
        }
        let event = draft.get::<Event>(&Key::Event(id.clone(), stream, EntityKey(Vec::new())))?;
        if oldest > Timestamp::MIN && event.is_none_or(|it| !it.is_retained(oldest)) {
            draft.delete(Key::Replacement(id.clone(), stream));
        }
    }
    Ok(())
}

/// A derived view keeps each entity's current row. Once the stream has lost its event, no erasure would find its values.
fn clear_expired_rows(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    entities: &[EntityKey],
) -> Result<(), PlanError> {
    check_owned(draft, entities.iter())?;
    let oldest = head.stored_since(draft.now);
    for entity in entities {
        let key = Key::Latest(entity.clone(), head.id);
        if let Some(mut row) = draft.get::<Row>(&key)?.filter(|it| it.event_time < oldest) {
            row.values.fill(Value::Null);
            draft.put(key, row);
        }
    }
    Ok(())
}
