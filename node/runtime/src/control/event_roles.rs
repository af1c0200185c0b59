//! The roles of a stored stream's columns: its ID, its time, its arrival, and when each column becomes known.
//!
//! `client.events` declares them as JSON after a marker in the description of the stream's entity. Clients of release 0.4 write and read
//! the same text, so their streams need no migration.

use std::collections::BTreeMap;

use covey_files::EventColumns;
use covey_state::Digest;
use covey_state::access::project::{project_of, qualify};
use covey_state::catalog::{Entity, FeatureService, InstalledView};
use covey_state::rows::event_rules::{EventRules, Known, Writer};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::ControlState;

/// Precedes the JSON in the description of a generated object.
const MARKER: &str = "covey.expressions: ";
/// Precedes the percent-encoded form of a column name that has another meaning in Covey.
const ESCAPE: char = '~';
/// The number of hexadecimal digits of the hash that ends a shortened name.
const HASH_DIGITS: usize = 10;

/// The roles of one stream's columns, by their names in its definition.
#[derive(Debug, Clone, Default)]
pub struct EventRoles {
    /// The ID and the time.
    pub columns: EventColumns,
    /// The column with the time at which an event was received.
    pub arrived: Option<String>,
    /// The columns whose values become known after their event.
    pub late: BTreeMap<String, KnownAt>,
}

/// When a late column becomes known.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum KnownAt {
    /// This many microseconds after the event.
    Delay(i64),
    /// At the time in this column.
    Column(String),
}

/// The roles of all streams that declare them.
#[derive(Debug, Default)]
pub(super) struct RolesByStream {
    roles: BTreeMap<String, EventRoles>,
    /// See [`covey_state::governance::lineage::Catalog::key_parts`].
    key_parts: BTreeMap<String, Vec<String>>,
}

/// The arguments of `client.events`, with the user's column names.
#[derive(Deserialize)]
struct Declaration {
    id: Vec<String>,
    time: String,
    arrived: Option<String>,
    known: BTreeMap<String, KnownAt>,
}

/// The annotation of a generated service.
#[derive(Deserialize)]
struct ServiceOrigin {
    source: String,
}

impl ControlState {
    /// The roles of a stored stream's columns, if it declares any.
    pub fn event_roles(&self, view: &InstalledView) -> Option<&EventRoles> {
        if !view.definition.stores_stream() {
            return None;
        }
        self.roles_by_stream().roles.get(&view.definition.name)
    }

    /// By stream, the columns that its join key is generated from.
    pub(crate) fn key_parts(&self) -> &BTreeMap<String, Vec<String>> {
        &self.roles_by_stream().key_parts
    }

    /// The streams whose generated key would no longer be traced to its parts if their entity became this one.
    pub fn streams_losing_key_parts(&self, entity: &Entity) -> Vec<&InstalledView> {
        let parts = |entity: &Entity| annotation::<Declaration>(&entity.description).map(|it| it.id);
        if self
            .entities
            .get(&entity.name)
            .is_none_or(|stored| parts(stored) == parts(entity))
        {
            return Vec::new();
        }
        let streams = self.key_parts().keys().filter_map(|name| self.views.get(name));
        streams.filter(|it| it.definition.entity == entity.name).collect()
    }

    /// The stream of events that a generated service was built for. Its columns describe the service's requests.
    pub fn events_of(&self, service: &FeatureService) -> Option<&str> {
        let origin: ServiceOrigin = annotation(&service.description)?;
        let stream = self
            .views
            .get(&qualify(project_of(&service.name), &origin.source))?;
        self.event_roles(stream)?;
        Some(&stream.definition.name)
    }

    fn roles_by_stream(&self) -> &RolesByStream {
        self.lookups.event_roles.get_or_init(|| {
            let mut all = RolesByStream::default();
            for (name, view) in self.views.iter().filter(|(_, it)| it.definition.stores_stream()) {
                let entity = self.entities.get(&view.definition.entity);
                let Some(declaration) = entity.and_then(|it| annotation(&it.description)) else {
                    continue;
                };
                let roles = EventRoles::new(view, &declaration);
                if !roles.columns.key_parts.is_empty() {
                    all.key_parts
                        .insert(name.clone(), roles.columns.key_parts.clone());
                }
                all.roles.insert(name.clone(), roles);
            }
            all
        })
    }
}

impl EventRoles {
    /// Leaves out the roles of columns that the stream no longer has.
    fn new(stream: &InstalledView, declaration: &Declaration) -> Self {
        let column = |name: &String| find_column(stream, name);
        let mut late = BTreeMap::new();
        for (name, known) in &declaration.known {
            let known = match known {
                KnownAt::Delay(micros) => KnownAt::Delay(*micros),
                KnownAt::Column(time) => KnownAt::Column(column(time).unwrap_or_default()),
            };
            // The time itself shows that a value has arrived.
            if let KnownAt::Column(time) = &known {
                late.entry(time.clone()).or_insert_with(|| known.clone());
            }
            late.extend(column(name).map(|name| (name, known)));
        }
        let parts = if declaration.id.len() > 1 { declaration.id.as_slice() } else { &[] };
        let key = stream.join_keys.first();
        Self {
            columns: EventColumns {
                key: key.map(|it| it.name.clone()).unwrap_or_default(),
                key_parts: parts
                    .iter()
                    .map(|it| column(it).unwrap_or_else(|| it.clone()))
                    .collect(),
                time: column(&declaration.time),
            },
            arrived: declaration.arrived.as_ref().and_then(column),
            late,
        }
    }

    /// The rules for a command with rows of this schema; `None` if they would change nothing. A partial update always has them, because
    /// they let it reach the later versions of a restored event.
    pub fn rules(&self, stream: &InstalledView, writer: Writer, is_partial: bool) -> Option<EventRules> {
        let position = |name: &String| stream.column(name).map(|(position, _)| position);
        let mut late = BTreeMap::new();
        for (name, known) in &self.late {
            let known = match known {
                KnownAt::Delay(micros) => Known::After(*micros),
                // Without its time column, a value is known from when it is written.
                KnownAt::Column(time) => position(time).map_or(Known::After(i64::MAX), Known::At),
            };
            late.extend(position(name).map(|position| (position, known)));
        }
        let arrived = self.arrived.as_ref().and_then(position);
        if writer == Writer::Push && !is_partial && arrived.is_none() && late.is_empty() {
            return None;
        }
        Some(EventRules {
            writer,
            arrived,
            late,
            masked: [].into(),
        })
    }
}

fn annotation<T: DeserializeOwned>(description: &str) -> Option<T> {
    serde_json::from_str(description.split_once(MARKER)?.1).ok()
}

/// The declared name of the column that a user calls `name`. A client escapes reserved names, and shortens long ones.
fn find_column(stream: &InstalledView, name: &str) -> Option<String> {
    let hash = Digest::of(format!("('{name}',)").as_bytes()).to_string();
    let is_named = |stored: &str| match stored.strip_prefix(ESCAPE) {
        Some(escaped) => percent_encoding::percent_decode_str(escaped).eq(name.bytes()),
        None => stored == name || stored.ends_with(&hash[..HASH_DIGITS]),
    };
    let definition = &stream.definition;
    let mut columns = definition.columns.iter();
    let found = columns.find(|it| is_named(&it.name) || definition.former_name(it).is_some_and(is_named));
    found.map(|it| it.name.clone())
}
