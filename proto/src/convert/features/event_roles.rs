//! The roles of an entity's events.

use std::collections::BTreeMap;

use covey_state::catalog::Entity;
use covey_state::catalog::event_roles::{EventDefinition, KnownAt, annotation};

use crate::convert::InvalidField;
use crate::v1;
use crate::v1::known_column::When;

/// The roles that a request declares, unless they only repeat those in its description.
pub(super) fn declared(
    roles: Option<v1::EventRoles>,
    description: &str,
) -> Result<Option<Box<EventDefinition>>, InvalidField> {
    // A client may have changed the description of an entity that it has read.
    let Some(roles) = roles.filter(|it| !it.adopted) else {
        return Ok(None);
    };
    let events = EventDefinition::try_from(roles).map_err(|error| error.within("events"))?;
    match annotation::<EventDefinition>(description) {
        None => Ok(Some(Box::new(events))),
        Some(adopted) if adopted == events => Ok(None),
        Some(_) => Err(InvalidField::new(
            "events",
            "it differs from the `covey.expressions:` part of `description`; remove that part, or change both",
        )),
    }
}

/// The roles that are in effect.
pub(super) fn of_entity(entity: &Entity) -> Option<v1::EventRoles> {
    let events = entity.event_definition()?;
    let known = events.known.into_iter().map(|(column, known)| v1::KnownColumn {
        column,
        when: Some(match known {
            KnownAt::Delay(micros) => When::AfterMicros(micros),
            KnownAt::Column(time) => When::At(time),
        }),
    });
    Some(v1::EventRoles {
        id: events.id,
        time: events.time,
        arrived: events.arrived.unwrap_or_default(),
        known: known.collect(),
        long_names: events.long_names,
        adopted: annotation::<EventDefinition>(&entity.description).is_some(),
    })
}

impl TryFrom<v1::EventRoles> for EventDefinition {
    type Error = InvalidField;

    fn try_from(roles: v1::EventRoles) -> Result<Self, InvalidField> {
        let mut known = BTreeMap::new();
        for (position, v1::KnownColumn { column, when }) in roles.known.into_iter().enumerate() {
            let invalid = |reason| InvalidField::new(format!("known[{position}]"), reason);
            let when = match when {
                Some(When::AfterMicros(micros)) => KnownAt::Delay(micros),
                Some(When::At(time)) => KnownAt::Column(time),
                None => return Err(invalid(format!("`{column}` needs `after` or `at`"))),
            };
            if known.contains_key(&column) {
                return Err(invalid(format!("`{column}` is there twice")));
            }
            known.insert(column, when);
        }
        Ok(Self {
            id: roles.id,
            time: roles.time,
            arrived: Some(roles.arrived).filter(|it| !it.is_empty()),
            known,
            long_names: roles.long_names,
        })
    }
}
