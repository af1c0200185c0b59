//! The `events` of an entity.

use covey_proto::v1;
use covey_proto::v1::known_column::When;
use covey_state::TimeSpan;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

/// What the columns of the entity's stored stream mean.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsDefinition {
    #[serde(default, deserialize_with = "empty_is_default")]
    id: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    time: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    arrived: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    known: Vec<KnownDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    long_names: Vec<String>,
}

/// A column whose value becomes known after its event.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct KnownDefinition {
    column: String,
    after: Option<TimeSpan>,
    at: Option<String>,
}

impl TryFrom<EventsDefinition> for v1::EventRoles {
    type Error = String;

    fn try_from(events: EventsDefinition) -> Result<Self, String> {
        let mut known = Vec::new();
        for KnownDefinition { column, after, at } in events.known {
            let when = match (after, at) {
                (Some(delay), None) => When::AfterMicros(delay.micros()),
                (None, Some(time)) => When::At(time),
                _ => {
                    return Err(format!(
                        "`events.known` of `{column}` needs either `after` or `at`"
                    ));
                }
            };
            known.push(v1::KnownColumn {
                column,
                when: Some(when),
            });
        }
        // A node lists them in this order.
        known.sort_by(|one, other| one.column.cmp(&other.column));
        Ok(Self {
            id: events.id,
            time: events.time,
            arrived: events.arrived,
            known,
            long_names: events.long_names,
            adopted: false,
        })
    }
}
