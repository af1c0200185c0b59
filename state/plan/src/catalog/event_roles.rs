//! Checks and keeps the roles of an entity's events; see [`covey_state::catalog::event_roles`].

use covey_state::catalog::Entity;
use covey_state::catalog::event_roles::{EventDefinition, KnownAt, annotation};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_text, ensure};
use covey_state::value::DataType;

/// The maximum number of names in each list.
const NAMES_MAX: usize = 1_000;

/// The roles to store with an entity. A definition without any keeps the stored ones: losing them would show late values to earlier reads.
pub(super) fn resolve(
    entity: &Entity,
    stored: Option<&Entity>,
) -> Result<Option<EventDefinition>, Rejection> {
    if let Some(adopted) = annotation(&entity.description) {
        return Ok(Some(adopted));
    }
    let Some(events) = entity.events.as_deref() else {
        return Ok(stored.and_then(Entity::event_definition));
    };
    check(entity, events)?;
    Ok(Some(events.clone()))
}

fn check(entity: &Entity, events: &EventDefinition) -> Result<(), Rejection> {
    check_limit(events.id.len(), NAMES_MAX, "ID columns of events")?;
    check_limit(events.known.len(), NAMES_MAX, "late columns of events")?;
    check_limit(events.long_names.len(), NAMES_MAX, "long names of events")?;
    let times = [&events.time].into_iter().chain(&events.arrived);
    let fixed: Vec<&String> = events.id.iter().chain(times).collect();
    for name in fixed.iter().copied().chain(&events.long_names) {
        check_text("events", name)?;
    }
    let is_generated = events.id.len() > 1;
    let has_text_key = matches!(entity.join_keys.as_slice(), [key] if key.data_type == DataType::String);
    ensure(!is_generated || has_text_key, "events.id", || {
        format!(
            "{} columns need an entity with one join key of type string, which is generated from them",
            events.id.len()
        )
    })?;
    for (column, known) in &events.known {
        check_text("events.known", column)?;
        ensure(!fixed.contains(&column), "events.known", || {
            format!("`{column}` is the ID, the time or the arrival of an event, so it cannot be known later")
        })?;
        match known {
            KnownAt::Delay(micros) => ensure(*micros >= 0, "events.known", || {
                format!("`{column}` has a negative delay of {micros} microseconds")
            })?,
            KnownAt::Column(time) => {
                check_text("events.known", time)?;
                ensure(!fixed.contains(&time), "events.known", || {
                    format!(
                        "`{column}` cannot become known at `{time}`; name a later time column, or a delay"
                    )
                })?;
            }
        }
    }
    Ok(())
}
