//! Streams: a name that several feature views share, so that one push or source feeds them all.
//!
//! A stream has no record of its own. It exists while a view declares it. A view that has its stream's name *stores* the stream, with
//! the event ID as its join key. The other views are then [derived](crate::rows::derivation) from it.

use std::collections::BTreeSet;

use crate::access::project::{local_name, project_of};
use crate::catalog::{Column, Entity, FeatureView, InstalledView};
use crate::entity::{EntityKey, JoinKey};
use crate::machine::rejection::Rejection;
use crate::machine::validation::ensure;
use crate::row::DELETED;
use crate::value::{DataType, Value};

/// The maximum number of views per stream.
pub const STREAM_VIEWS_MAX: usize = 32;

/// Follows the entity in [`qualified_names`]. No column name has it. Exported suppression lists depend on it, so it must never change.
pub const QUALIFIER_END: char = '\u{1f}';

/// The names under which a suppression entry applies to one entity, and not to others with the same join keys.
pub fn qualified_names(entity: &str, names: &[String]) -> Vec<String> {
    let entity = local_name(entity);
    names
        .iter()
        .map(|name| format!("{entity}{QUALIFIER_END}{name}"))
        .collect()
}

/// Where the rows of a view have a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Field {
    /// The join key at this position.
    Key(usize),
    /// The stored column at this position.
    Column(usize),
}

impl Field {
    /// Its value in a row with these join keys and columns.
    pub fn value<'a>(self, key: &'a [Value], values: &'a [Value]) -> &'a Value {
        let value = match self {
            Self::Key(position) => key.get(position),
            Self::Column(position) => values.get(position),
        };
        value.unwrap_or(&Value::Null)
    }
}

impl InstalledView {
    /// Whether its rows come from a stored stream.
    pub const fn is_derived(&self) -> bool {
        self.derived_in.is_some()
    }

    /// Rejects rows for a derived view.
    ///
    /// # Errors
    /// Names the stream that takes them.
    pub fn check_writable(&self) -> Result<(), Rejection> {
        let name = &self.definition.name;
        let stream = self.definition.stream.as_deref().unwrap_or_default();
        ensure(!self.is_derived(), "view", || {
            format!("`{name}` is derived from the stored stream `{stream}`; write to `{stream}` instead")
        })
    }

    /// The join key or declared column with this current or former name, and its type.
    pub fn field(&self, name: &str) -> Option<(Field, DataType)> {
        let key = self
            .join_keys
            .iter()
            .enumerate()
            .find(|(_, key)| key.name == name);
        let key = key.map(|(position, key)| (Field::Key(position), key.data_type));
        key.or_else(|| {
            self.column(name)
                .map(|(position, column)| (Field::Column(position), column.data_type))
        })
    }

    /// The field of this stored stream that a column of a derived view takes; `None` for a computed or joined one.
    pub fn source_of(&self, view: &FeatureView, column: &Column) -> Option<(Field, DataType)> {
        if view.derives(&column.name) {
            return None;
        }
        self.field(&column.name)
            .or_else(|| self.field(view.former_name(column)?))
    }

    /// The ID in this stored stream of the event that a derived view has under an entity and an [event key](crate::Key::Event).
    pub fn event_id(&self, view: &Self, entity: &EntityKey, event: &EntityKey) -> Option<EntityKey> {
        let names = view
            .join_keys
            .iter()
            .map(|key| &key.name)
            .chain(view.definition.event_columns());
        let parts: Vec<_> = names.zip(entity.0.iter().chain(&event.0)).collect();
        let part = |key: &JoinKey| {
            parts
                .iter()
                .find(|(name, _)| **name == key.name)
                .map(|(_, part)| (*part).clone())
        };
        self.join_keys
            .iter()
            .map(part)
            .collect::<Option<_>>()
            .map(EntityKey)
    }

    /// The join key names of the other entities that the events of this stored stream refer to. Those of its derived views
    /// are also listed as [`qualified_names`].
    pub fn entity_keys<'a>(
        &self,
        entities: impl IntoIterator<Item = &'a Entity>,
        views: impl IntoIterator<Item = &'a Self>,
    ) -> Vec<Vec<String>> {
        let project = project_of(&self.definition.entity);
        let others = entities
            .into_iter()
            .filter(|it| project_of(&it.name) == project && it.join_keys != self.join_keys);
        let names = others.map(|it| {
            it.join_keys
                .iter()
                .map(|key| key.name.clone())
                .collect::<Vec<_>>()
        });
        let mut names: BTreeSet<Vec<String>> = names.filter(|it| self.key_fields(it).is_some()).collect();
        for view in views {
            if view.definition.is_fed_by(&self.definition.name)
                && view.definition.entity != self.definition.entity
            {
                let keys: Vec<String> = view.join_keys.iter().map(|key| key.name.clone()).collect();
                names.insert(qualified_names(&view.definition.entity, &keys));
            }
        }
        names.into_iter().collect()
    }

    /// The fields of a stored stream that have or had these names, which are the join keys of an entity. `None` if one is missing.
    pub fn key_fields(&self, names: &[String]) -> Option<Vec<Field>> {
        let former = |name: &String| {
            let features = self.storage.as_ref().and_then(|it| it.former_features.get(name));
            let dropped = self
                .stored()
                .columns
                .iter()
                .rposition(|it| it.last_name() == name);
            dropped.or_else(|| features?.first().copied()).map(Field::Column)
        };
        let find = |name: &String| self.field(name).map(|(field, _)| field).or_else(|| former(name));
        let find_qualified = |name: &String| find(&name.split_once(QUALIFIER_END)?.1.to_owned());
        names
            .iter()
            .map(|name| find(name).or_else(|| find_qualified(name)))
            .collect()
    }
}

impl FeatureView {
    /// Whether it stores the events of its stream.
    pub fn stores_stream(&self) -> bool {
        self.stream.as_ref() == Some(&self.name)
    }

    /// Whether a push or source with this destination writes to the view.
    pub fn is_fed_by(&self, destination: &str) -> bool {
        self.name == destination || self.stream.as_deref() == Some(destination)
    }

    /// The fields that the view takes from an event, other than its times, with their types. Includes former column names.
    pub fn event_fields<'a>(&'a self, keys: &'a [JoinKey]) -> Vec<(&'a str, DataType)> {
        let mut fields: Vec<_> = keys
            .iter()
            .map(|key| (key.name.as_str(), key.data_type))
            .collect();
        for column in &self.columns {
            fields.push((column.name.as_str(), column.data_type));
            fields.extend(self.former_name(column).map(|name| (name, column.data_type)));
        }
        if !self.event_key.is_empty() {
            fields.push((DELETED, DataType::Bool));
        }
        fields
    }

    /// The names of all fields that the view takes from an event.
    pub fn event_field_names<'a>(&'a self, keys: &'a [JoinKey]) -> Vec<&'a str> {
        let fields = self.event_fields(keys).into_iter().map(|(name, _)| name);
        fields.chain(["event_time", "created_time"]).collect()
    }
}

/// Those of `views` that declare a stream.
pub fn members<'a>(
    views: impl IntoIterator<Item = &'a InstalledView>,
    stream: &str,
) -> impl Iterator<Item = &'a InstalledView> {
    let views = views.into_iter();
    views.filter(move |view| view.definition.stream.as_deref() == Some(stream))
}

/// Those of `views` that are derived from a stored stream.
pub fn derived<'a>(
    views: impl IntoIterator<Item = &'a InstalledView>,
    stream: &str,
) -> impl Iterator<Item = &'a InstalledView> {
    members(views, stream).filter(|view| view.is_derived())
}

/// The type in which a field is decoded for two views; `None` if no type serves both.
pub fn common_type(one: DataType, other: DataType) -> Option<DataType> {
    use DataType::{Float32, Float64, Int32, Int64};
    match (one, other) {
        (Int32, Int64) | (Int64, Int32) => Some(Int64),
        (Float32, Float64) | (Float64, Float32) => Some(Float64),
        _ => (one == other).then_some(one),
    }
}

/// The join keys and columns of all views of a stream, as one declaration for decoding its events; `None` without views.
pub fn combine(stream: &str, views: &[(&[JoinKey], &FeatureView)]) -> Option<(Vec<JoinKey>, FeatureView)> {
    let mut combined = FeatureView {
        name: stream.to_owned(),
        columns: Vec::new(),
        aggregates: Vec::new(),
        ..views.first()?.1.clone()
    };
    let mut keys: Vec<JoinKey> = Vec::new();
    for key in views.iter().flat_map(|(keys, _)| keys.iter()) {
        if keys.iter().all(|known| known.name != key.name) {
            keys.push(key.clone());
        }
    }
    for (_, view) in views {
        combined.future_tolerance_micros = combined.future_tolerance_micros.min(view.future_tolerance_micros);
        for (name, data_type) in view.event_fields(&[]) {
            if keys.iter().any(|key| key.name == name) || name == DELETED && !view.event_key.is_empty() {
                continue;
            }
            match combined.columns.iter_mut().find(|known| known.name == name) {
                Some(known) => known.data_type = common_type(known.data_type, data_type).unwrap_or(data_type),
                None => combined.columns.push(Column {
                    name: name.to_owned(),
                    data_type,
                    nullable: true,
                    rules: Vec::new(),
                    pii: false,
                    renamed_from: None,
                    model_readers: Vec::new(),
                }),
            }
        }
    }
    Some((keys, combined))
}

/// Those of `views` that must be declared in one command: each stored stream with its views, and each view with those that it joins.
/// They are checked against each other.
pub fn declared_together<'a>(views: impl Iterator<Item = &'a FeatureView> + Clone) -> Vec<FeatureView> {
    let stored: BTreeSet<&String> = views
        .clone()
        .filter(|it| it.stores_stream())
        .map(|it| &it.name)
        .collect();
    let derived = views
        .clone()
        .filter(|it| !it.stores_stream())
        .filter_map(|it| it.stream.as_ref());
    let streams: BTreeSet<&String> = derived.filter(|it| stored.contains(it)).collect();
    let joined: BTreeSet<&String> = views
        .clone()
        .flat_map(|it| &it.joined)
        .map(|it| &it.view)
        .collect();
    let is_in_stream = |view: &FeatureView| view.stream.as_ref().is_some_and(|it| streams.contains(it));
    views
        .filter(|it| is_in_stream(it) || !it.joined.is_empty() || joined.contains(&it.name))
        .cloned()
        .collect()
}
