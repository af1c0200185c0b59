//! The roles of a stored stream's columns: its ID, its time, its arrival, and when each column becomes known.
//!
//! The stream's entity [declares](covey_state::catalog::event_roles) them by the user's names, which are resolved here to the stream's columns.

use std::collections::BTreeMap;

use covey_files::EventColumns;
use covey_state::access::project::{project_of, qualify};
use covey_state::catalog::event_roles::{EventDefinition, KnownAt, annotation};
use covey_state::catalog::{Column, Entity, FeatureService, FeatureView, InstalledView};
use covey_state::governance::lifecycle::Declarations;
use covey_state::rows::event_rules::{EventRules, Known, Writer};
use covey_state::{DataType, Digest};
use serde::Deserialize;

use super::ControlState;
use crate::error::Failure;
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

/// The roles of all streams that declare them.
#[derive(Debug, Default)]
pub(super) struct RolesByStream {
    roles: BTreeMap<String, EventRoles>,
    /// See [`covey_state::governance::lineage::Catalog::key_parts`].
    key_parts: BTreeMap<String, Vec<String>>,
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
        let parts = |entity: &Entity| entity.event_definition().map(|it| it.id);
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

    /// Rejects declared roles that name a column which the stream will not have. A misspelled late column would be visible too early.
    pub fn check_event_roles(&self, declared: &Declarations) -> Result<(), Failure> {
        let is_declared = |name: &String| declared.views.iter().any(|it| it.name == *name);
        let stored = self.views.values().map(|it| &it.definition);
        let unchanged = stored.filter(|it| !is_declared(&it.name));
        let views: Vec<&FeatureView> = declared.views.iter().chain(unchanged).collect();
        for view in &views {
            let mut entity = declared.entities.iter().find(|it| it.name == view.entity);
            if !self.views.contains_key(&view.name) {
                entity = entity.or_else(|| self.entities.get(&view.entity));
            }
            // The Python client of release 0.4 does not know that a column has been dropped.
            let is_adopted = |it: &&Entity| annotation::<EventDefinition>(&it.description).is_some();
            let Some(entity) = entity.filter(|it| !is_adopted(it)) else {
                continue;
            };
            let Some(events) = entity.events.as_deref() else {
                continue;
            };
            let has_stream = || {
                views
                    .iter()
                    .any(|it| it.entity == view.entity && it.stores_stream())
            };
            if view.stores_stream() {
                check_columns(entity, events, view)?;
            } else if *events != EventDefinition::default() && !has_stream() {
                let reason = format!(
                    "`{}` is not a stored stream, so it would ignore the roles of its entity",
                    view.name
                );
                return Err(Failure::invalid("events", reason));
            }
        }
        Ok(())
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
                let Some(declaration) = entity.and_then(Entity::event_definition) else {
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
    fn new(stream: &InstalledView, declaration: &EventDefinition) -> Self {
        let column = |name: &String| find_column(&stream.definition, name).map(|it| it.name.clone());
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

fn check_columns(entity: &Entity, events: &EventDefinition, stream: &FeatureView) -> Result<(), Failure> {
    let require = |field: &str, name: &str| {
        let reason = format!("`{name}` is not a column of the stream `{}`", stream.name);
        find_column(stream, name).ok_or_else(|| Failure::invalid(field, reason))
    };
    let mut times = Vec::new();
    if !events.time.is_empty() {
        times.push(("events.time", &events.time));
    }
    times.extend(events.arrived.iter().map(|it| ("events.arrived", it)));
    for (column, known) in &events.known {
        require("events.known", column)?;
        if let KnownAt::Column(time) = known {
            times.push(("events.known", time));
        }
    }
    for (field, name) in times {
        let data_type = require(field, name)?.data_type;
        if data_type != DataType::Timestamp {
            return Err(Failure::invalid(
                field,
                format!("`{name}` is {data_type}, not a timestamp"),
            ));
        }
    }
    match events.id.as_slice() {
        [name] if entity.join_keys.iter().any(|key| is_named(&key.name, name)) => Ok(()),
        [name] => Err(Failure::invalid(
            "events.id",
            format!("`{name}` is not a join key of the entity"),
        )),
        parts => parts.iter().try_for_each(|it| require("events.id", it).map(drop)),
    }
}

/// The column that a user calls `name`.
fn find_column<'a>(stream: &'a FeatureView, name: &str) -> Option<&'a Column> {
    let has_name = |it: &&Column| {
        is_named(&it.name, name)
            || stream
                .former_name(it)
                .is_some_and(|former| is_named(former, name))
    };
    stream.columns.iter().find(has_name)
}

/// Whether a declared name stands for the user's `name`. A client escapes reserved names, and shortens long ones.
fn is_named(declared: &str, name: &str) -> bool {
    if let Some(escaped) = declared.strip_prefix(ESCAPE) {
        return percent_encoding::percent_decode_str(escaped).eq(name.bytes());
    }
    if declared == name {
        return true;
    }
    let hash = Digest::of(format!("('{name}',)").as_bytes()).to_string();
    declared.ends_with(&hash[..HASH_DIGITS])
}
