//! YAML definitions of entities and feature views.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_state::TimeSpan;
use covey_state::catalog::Column;
use covey_state::catalog::window::{ALL_ROWS, Function};
use covey_state::time_span::HOUR;
use covey_state::value::{DataType, Value};
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::aggregate::AggregateDefinition;
use super::document::empty_is_default;
use super::event_roles::EventsDefinition;
use super::service::TransformationDefinition;
use super::vector_index::IndexDefinition;

use crate::Kind;

/// Default limit for how far an event time may be ahead of the cluster's clock, in microseconds.
const FUTURE_TOLERANCE_DEFAULT: i64 = HOUR;

/// A name with a type.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TypedName {
    name: String,
    #[serde(rename = "type", deserialize_with = "data_type")]
    #[schemars(schema_with = "super::schema::data_type")]
    data_type: DataType,
}

/// Parses a type name such as `int64` or `list(string)`.
pub(super) fn data_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DataType, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(D::Error::custom)
}

/// `kind: Entity`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EntityDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    owner: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    tags: Vec<String>,
    join_keys: Vec<TypedName>,
    /// Empty for the namespace of its project.
    #[serde(default, deserialize_with = "empty_is_default")]
    namespace: String,
    events: Option<EventsDefinition>,
}

impl TryFrom<EntityDefinition> for v1::Entity {
    type Error = String;

    fn try_from(entity: EntityDefinition) -> Result<Self, String> {
        if entity.join_keys.is_empty() {
            return Err("field `join_keys` is empty; an entity needs at least one".to_owned());
        }
        for key in &entity.join_keys {
            if !key.data_type.can_be_key() {
                let name = &key.name;
                let found = key.data_type;
                return Err(format!(
                    "join key `{name}` has type {found}; only int64 and string can be joined on"
                ));
            }
        }
        let key = |key: TypedName| v1::JoinKey {
            name: key.name,
            data_type: wire(key.data_type),
        };
        let join_keys = entity.join_keys.into_iter().map(key).collect();
        Ok(Self {
            name: entity.name,
            description: entity.description,
            owner: entity.owner,
            tags: entity.tags,
            join_keys,
            namespace: entity.namespace,
            events: entity.events.map(TryInto::try_into).transpose()?,
        })
    }
}

pub(super) fn wire(data_type: DataType) -> i32 {
    v1::DataType::from(data_type).into()
}

/// A column of a view: its type, and the conditions that its values must meet.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ColumnDefinition {
    name: String,
    #[serde(rename = "type", deserialize_with = "data_type")]
    #[schemars(schema_with = "super::schema::data_type")]
    data_type: DataType,
    #[serde(default, deserialize_with = "empty_is_default")]
    nullable: bool,
    min: Option<f64>,
    max: Option<f64>,
    one_of: Option<Vec<serde_json::Value>>,
    #[serde(default, deserialize_with = "empty_is_default")]
    pii: bool,
    renamed_from: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    model_readers: Vec<String>,
}

impl ColumnDefinition {
    fn into_wire(self) -> Result<v1::Column, String> {
        let Self {
            name,
            data_type,
            nullable,
            min,
            max,
            one_of,
            pii,
            renamed_from,
            model_readers,
        } = self;
        let mut kinds = Vec::new();
        kinds.extend(min.map(v1::rule::Kind::Min));
        kinds.extend(max.map(v1::rule::Kind::Max));
        if let Some(allowed) = one_of {
            let value = |json: &serde_json::Value| {
                // YAML parses 010 as a number, which loses the original text.
                let is_lossy = data_type == DataType::String && !json.is_string();
                let read = covey_files::value_from_json(json, Some(data_type)).ok();
                read.filter(|value| !is_lossy && value.data_type() == Some(data_type))
                    .ok_or_else(|| {
                        format!("column `{name}`: `{json}` of `one_of` is not of type {data_type}")
                    })
            };
            let values: Vec<Value> = allowed.iter().map(value).collect::<Result<_, _>>()?;
            let values = values.into_iter().map(v1::Value::from).collect();
            kinds.push(v1::rule::Kind::OneOf(v1::ValueList { values }));
        }
        let rules = kinds
            .into_iter()
            .map(|kind| v1::Rule { kind: Some(kind) })
            .collect();
        let column = Column {
            name,
            data_type,
            nullable,
            rules: Vec::new(),
            pii,
            renamed_from,
            model_readers,
        };
        Ok(v1::Column {
            rules,
            ..column.into()
        })
    }
}

/// A column or join key that a derived view looks up in another view.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JoinedDefinition {
    name: String,
    view: String,
    /// Defaults to the name.
    column: Option<String>,
    /// Maps all join keys of the other view to columns of this one.
    keys: BTreeMap<String, String>,
    tolerance: Option<TimeSpan>,
}

impl JoinedDefinition {
    fn into_wire(self) -> Result<v1::JoinedColumn, String> {
        Ok(v1::JoinedColumn {
            column: self.column.unwrap_or_else(|| self.name.clone()),
            name: self.name,
            view: self.view,
            keys: self.keys,
            tolerance_micros: tolerance_micros(self.tolerance)?,
        })
    }
}

/// On the wire, 0 stands for no tolerance.
pub(super) fn tolerance_micros(tolerance: Option<TimeSpan>) -> Result<i64, String> {
    match tolerance.map(TimeSpan::micros) {
        Some(0) => Err("field `tolerance` is 0s, so no row would be joined; omit it for no limit".to_owned()),
        micros => Ok(micros.unwrap_or(0)),
    }
}

/// One name, or a list of them.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Names {
    One(String),
    Many(Vec<String>),
}

impl Names {
    fn into_list(self) -> Vec<String> {
        match self {
            Self::One(name) => vec![name],
            Self::Many(names) => names,
        }
    }
}

/// `kind: FeatureView`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ViewDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    owner: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    tags: Vec<String>,
    entity: String,
    ttl: Option<TimeSpan>,
    retention: Option<TimeSpan>,
    future_tolerance: Option<TimeSpan>,
    event_key: Option<Names>,
    stream: Option<String>,
    columns: Vec<ColumnDefinition>,
    /// In a derived view, the expressions of the columns and join keys that are computed.
    #[serde(default, deserialize_with = "empty_is_default")]
    computed: Vec<TransformationDefinition>,
    /// In a derived view, the columns and join keys that are looked up in other views.
    #[serde(default, deserialize_with = "empty_is_default")]
    joined: Vec<JoinedDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    aggregates: Vec<AggregateDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    indexes: Vec<IndexDefinition>,
}

impl TryFrom<ViewDefinition> for v1::FeatureView {
    type Error = String;

    fn try_from(view: ViewDefinition) -> Result<Self, String> {
        if view.columns.is_empty() {
            return Err("field `columns` is empty; a view needs at least one".to_owned());
        }
        for aggregate in &view.aggregates {
            let counts_rows = aggregate.column == ALL_ROWS && aggregate.function == Function::Count;
            if !counts_rows && !view.columns.iter().any(|column| column.name == aggregate.column) {
                return Err(format!(
                    "aggregate over `{}`, which is not one of the view's columns",
                    aggregate.column
                ));
            }
        }
        let columns = view
            .columns
            .into_iter()
            .map(ColumnDefinition::into_wire)
            .collect::<Result<_, _>>()?;
        let mut aggregates = Vec::new();
        for aggregate in &view.aggregates {
            aggregates.extend(aggregate.to_wire()?);
        }
        let joined = view.joined.into_iter().map(JoinedDefinition::into_wire);
        let joined = joined.collect::<Result<_, _>>()?;
        let computed = view.computed.into_iter().map(|it| it.into_wire("computed field"));
        let computed = computed.collect::<Result<_, _>>()?;
        Ok(Self {
            name: view.name,
            description: view.description,
            owner: view.owner,
            tags: view.tags,
            entity: view.entity,
            columns,
            ttl_micros: view.ttl.map_or(0, TimeSpan::micros),
            retention_micros: view.retention.map_or(0, TimeSpan::micros),
            indexes: view.indexes.into_iter().map(Into::into).collect(),
            event_key: view.event_key.map_or_else(Vec::new, Names::into_list),
            stream: view.stream.unwrap_or_default(),
            future_tolerance_micros: view
                .future_tolerance
                .map_or(FUTURE_TOLERANCE_DEFAULT, TimeSpan::micros),
            aggregates,
            computed,
            joined,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(aggregate: &str) -> Result<v1::FeatureView, String> {
        let text = format!(
            "kind: FeatureView\nname: v\nentity: e\ncolumns: [{{name: amount, type: float64}}]\naggregates: [{aggregate}]\n"
        );
        let definition: ViewDefinition = serde_saphyr::from_str(&text).map_err(|error| error.to_string())?;
        definition.try_into()
    }

    #[test]
    fn aggregate_accepts_all_fields() {
        let text = "{column: amount, function: quantile, quantile: 0.95, window: 1m, step: 1s, offset: 2s, name: high, where: amount>0}";
        let expected = v1::Aggregate {
            column: "amount".to_owned(),
            function: v1::AggregateFunction::Quantile.into(),
            window_micros: 60_000_000,
            condition: "amount > 0".to_owned(),
            quantile: 0.95,
            step_micros: 1_000_000,
            name: "high".to_owned(),
            offset_micros: 2_000_000,
            lifetime: false,
            count: 0,
            ..v1::Aggregate::default()
        };
        assert_eq!(view(text).unwrap().aggregates, [expected]);
        let count_of = |text| view(text).unwrap().aggregates[0].count;
        assert_eq!(count_of("{column: amount, function: top_k, k: 3, window: 1h}"), 3);
        assert_eq!(
            count_of("{column: amount, function: last_n, n: 5, window: 1h}"),
            5
        );
    }

    #[test]
    fn invalid_condition_error_names_the_aggregate() {
        let error = view("{column: amount, function: sum, window: 1h, where: amount}").unwrap_err();
        assert_eq!(
            error,
            "aggregate over `amount`: condition is invalid: unexpected end of input: expected =, !=, <, <=, > or >="
        );
    }

    #[test]
    fn a_view_can_be_read_in_a_role() {
        let text =
            "kind: FeatureService\nname: s\nviews: [{view: users, as: buyer, keys: {user_id: buyer_id}}]\n";
        let service: crate::yaml::service::ServiceDefinition = serde_saphyr::from_str(text).unwrap();
        let expected = v1::ViewSelection {
            view: "users".to_owned(),
            features: Vec::new(),
            role: "buyer".to_owned(),
            keys: [("user_id".to_owned(), "buyer_id".to_owned())].into(),
            ..v1::ViewSelection::default()
        };
        assert_eq!(v1::FeatureService::try_from(service).unwrap().views, [expected]);
    }
}
