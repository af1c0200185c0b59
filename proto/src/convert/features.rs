//! The catalog: entities, feature views and feature services; and the rejected rows of a push.

mod aggregate;
mod event_roles;

use covey_state::DataType;
use covey_state::access::project::DEFAULT_NAMESPACE;
use covey_state::catalog::joined::JoinedColumn;
use covey_state::catalog::{
    Annotations, Column, Entity, FeatureService, FeatureView, InstalledView, Phase, RequestFeature, Rule,
    ViewSelection,
};
use covey_state::entity::JoinKey;
use covey_state::machine::output::RefusedRow;
use covey_state::value::list::Element;

use super::{InvalidField, convert_all, data_type, required, try_convert_all};
use crate::v1;

impl TryFrom<v1::JoinKey> for JoinKey {
    type Error = InvalidField;

    fn try_from(key: v1::JoinKey) -> Result<Self, InvalidField> {
        Ok(Self {
            data_type: data_type(key.data_type, "data_type")?,
            name: key.name,
        })
    }
}

impl From<JoinKey> for v1::JoinKey {
    fn from(key: JoinKey) -> Self {
        Self {
            name: key.name,
            data_type: v1::DataType::from(key.data_type).into(),
        }
    }
}

impl TryFrom<v1::Entity> for Entity {
    type Error = InvalidField;

    fn try_from(entity: v1::Entity) -> Result<Self, InvalidField> {
        let join_keys = try_convert_all(entity.join_keys, "join_keys")?;
        Ok(Self {
            events: event_roles::declared(entity.events, &entity.description)?,
            name: entity.name,
            description: entity.description,
            join_keys,
            namespace: match entity.namespace.as_str() {
                "" => DEFAULT_NAMESPACE.to_owned(),
                _ => entity.namespace,
            },
            annotations: Annotations {
                owner: entity.owner,
                tags: entity.tags,
            },
        })
    }
}

impl From<Entity> for v1::Entity {
    fn from(entity: Entity) -> Self {
        Self {
            events: event_roles::of_entity(&entity),
            name: entity.name,
            description: entity.description,
            join_keys: convert_all(entity.join_keys),
            namespace: entity.namespace,
            owner: entity.annotations.owner,
            tags: entity.annotations.tags,
        }
    }
}

impl TryFrom<v1::Rule> for Rule {
    type Error = InvalidField;

    fn try_from(rule: v1::Rule) -> Result<Self, InvalidField> {
        match required(rule.kind, "kind")? {
            v1::rule::Kind::Min(bound) => finite(bound, "min").map(Self::Min),
            v1::rule::Kind::Max(bound) => finite(bound, "max").map(Self::Max),
            v1::rule::Kind::OneOf(list) => try_convert_all(list.values, "one_of").map(Self::OneOf),
        }
    }
}

fn finite(bound: f64, field: &str) -> Result<f64, InvalidField> {
    if bound.is_finite() {
        Ok(bound)
    } else {
        Err(InvalidField::new(field, format!("`{bound}` is not finite")))
    }
}

impl From<Rule> for v1::Rule {
    fn from(rule: Rule) -> Self {
        let kind = match rule {
            Rule::Min(bound) => v1::rule::Kind::Min(bound),
            Rule::Max(bound) => v1::rule::Kind::Max(bound),
            Rule::OneOf(values) => v1::rule::Kind::OneOf(v1::ValueList {
                values: convert_all(values),
            }),
        };
        Self { kind: Some(kind) }
    }
}

/// The `element` and `dimension` fields of a message with this type.
pub fn type_parameters(data_type: DataType) -> (i32, u32) {
    match data_type {
        DataType::List(element) => (v1::DataType::from(element.data_type()).into(), 0),
        DataType::Vector(dimension) => (v1::DataType::Unspecified.into(), dimension.into()),
        _ => (v1::DataType::Unspecified.into(), 0),
    }
}

/// Decodes the `data_type`, `element` and `dimension` fields of a message.
pub fn declared_type(number: i32, element: i32, dimension: u32) -> Result<DataType, InvalidField> {
    match v1::DataType::try_from(number) {
        Ok(v1::DataType::Vector) => {
            let too_large = |_| InvalidField::new("dimension", format!("`{dimension}` is too large"));
            u16::try_from(dimension).map(DataType::Vector).map_err(too_large)
        }
        Ok(v1::DataType::List) => {
            let element = Element::new(data_type(element, "element")?);
            Ok(DataType::List(
                element.expect("data_type returns only scalar types"),
            ))
        }
        _ => data_type(number, "data_type"),
    }
}

impl TryFrom<v1::Column> for Column {
    type Error = InvalidField;

    fn try_from(column: v1::Column) -> Result<Self, InvalidField> {
        let data_type = declared_type(column.data_type, column.element, column.dimension)?;
        let rules = try_convert_all(column.rules, "rules")?;
        Ok(Self {
            name: column.name,
            data_type,
            nullable: column.nullable,
            rules,
            pii: column.pii,
            renamed_from: super::non_empty(column.renamed_from),
            model_readers: column.model_readers,
        })
    }
}

impl From<Column> for v1::Column {
    fn from(column: Column) -> Self {
        let (element, dimension) = type_parameters(column.data_type);
        Self {
            name: column.name,
            data_type: v1::DataType::from(column.data_type).into(),
            nullable: column.nullable,
            rules: convert_all(column.rules),
            pii: column.pii,
            renamed_from: column.renamed_from.unwrap_or_default(),
            model_readers: column.model_readers,
            element,
            dimension,
        }
    }
}

impl TryFrom<v1::FeatureView> for FeatureView {
    type Error = InvalidField;

    fn try_from(view: v1::FeatureView) -> Result<Self, InvalidField> {
        Ok(Self {
            columns: try_convert_all(view.columns, "columns")?,
            indexes: try_convert_all(view.indexes, "indexes")?,
            aggregates: try_convert_all(view.aggregates, "aggregates")?,
            computed: try_convert_all(view.computed, "computed")?,
            joined: convert_all(view.joined),
            name: view.name,
            description: view.description,
            entity: view.entity,
            ttl_micros: (view.ttl_micros != 0).then_some(view.ttl_micros),
            future_tolerance_micros: view.future_tolerance_micros,
            retention_micros: (view.retention_micros != 0).then_some(view.retention_micros),
            stream: Some(view.stream).filter(|stream| !stream.is_empty()),
            event_key: view.event_key,
            annotations: Annotations {
                owner: view.owner,
                tags: view.tags,
            },
        })
    }
}

impl From<FeatureView> for v1::FeatureView {
    fn from(view: FeatureView) -> Self {
        Self {
            name: view.name,
            description: view.description,
            entity: view.entity,
            columns: convert_all(view.columns),
            indexes: convert_all(view.indexes),
            ttl_micros: view.ttl_micros.unwrap_or(0),
            future_tolerance_micros: view.future_tolerance_micros,
            aggregates: convert_all(view.aggregates),
            computed: convert_all(view.computed),
            joined: convert_all(view.joined),
            retention_micros: view.retention_micros.unwrap_or(0),
            stream: view.stream.unwrap_or_default(),
            event_key: view.event_key,
            owner: view.annotations.owner,
            tags: view.annotations.tags,
        }
    }
}

impl From<InstalledView> for v1::InstalledView {
    fn from(view: InstalledView) -> Self {
        Self {
            fill: None,
            backfill: view.backfill().map(|progress| v1::Backfill {
                features: progress.features.clone(),
                rows: progress.rows,
                groups_done: progress.groups,
                groups_total: view.span.groups,
            }),
            definition: Some(view.definition.into()),
            id: view.id.get(),
            schema_version: view.schema_version,
            active: match view.phase {
                Phase::Installing => false,
                Phase::Active => true,
            },
            changed_at_micros: view.changed_at.micros(),
            indexes: Vec::new(),
        }
    }
}

impl From<v1::ViewSelection> for ViewSelection {
    fn from(selection: v1::ViewSelection) -> Self {
        Self {
            view: selection.view,
            features: selection.features,
            role: (!selection.role.is_empty()).then_some(selection.role),
            keys: selection.keys,
            tolerance_micros: (selection.tolerance_micros != 0).then_some(selection.tolerance_micros),
            element: (selection.element != 0).then_some(selection.element),
        }
    }
}

impl From<ViewSelection> for v1::ViewSelection {
    fn from(selection: ViewSelection) -> Self {
        Self {
            view: selection.view,
            features: selection.features,
            role: selection.role.unwrap_or_default(),
            keys: selection.keys,
            tolerance_micros: selection.tolerance_micros.unwrap_or(0),
            element: selection.element.unwrap_or(0),
        }
    }
}

impl From<v1::JoinedColumn> for JoinedColumn {
    fn from(joined: v1::JoinedColumn) -> Self {
        Self {
            name: joined.name,
            view: joined.view,
            column: joined.column,
            keys: joined.keys,
            tolerance_micros: (joined.tolerance_micros != 0).then_some(joined.tolerance_micros),
        }
    }
}

impl From<JoinedColumn> for v1::JoinedColumn {
    fn from(joined: JoinedColumn) -> Self {
        Self {
            name: joined.name,
            view: joined.view,
            column: joined.column,
            keys: joined.keys,
            tolerance_micros: joined.tolerance_micros.unwrap_or(0),
        }
    }
}

impl TryFrom<v1::RequestFeature> for RequestFeature {
    type Error = InvalidField;

    fn try_from(feature: v1::RequestFeature) -> Result<Self, InvalidField> {
        Ok(Self {
            data_type: declared_type(feature.data_type, feature.element, feature.dimension)?,
            name: feature.name,
            pii: feature.pii,
        })
    }
}

impl From<RequestFeature> for v1::RequestFeature {
    fn from(feature: RequestFeature) -> Self {
        let (element, dimension) = type_parameters(feature.data_type);
        Self {
            name: feature.name,
            data_type: v1::DataType::from(feature.data_type).into(),
            element,
            dimension,
            pii: feature.pii,
        }
    }
}

impl TryFrom<v1::FeatureService> for FeatureService {
    type Error = InvalidField;

    fn try_from(service: v1::FeatureService) -> Result<Self, InvalidField> {
        let views = service.views.into_iter().map(ViewSelection::from).collect();
        let request = try_convert_all(service.request, "request")?;
        Ok(Self {
            name: service.name,
            description: service.description,
            views,
            request,
            transformations: try_convert_all(service.transformations, "transformations")?,
            annotations: Annotations {
                owner: service.owner,
                tags: service.tags,
            },
        })
    }
}

impl From<FeatureService> for v1::FeatureService {
    fn from(service: FeatureService) -> Self {
        Self {
            name: service.name,
            description: service.description,
            views: convert_all(service.views),
            request: convert_all(service.request),
            transformations: convert_all(service.transformations),
            owner: service.annotations.owner,
            tags: service.annotations.tags,
        }
    }
}

impl From<RefusedRow> for v1::RefusedRow {
    fn from(rejected: RefusedRow) -> Self {
        Self {
            row: u64::from(rejected.ordinal),
            reason: rejected.reason,
        }
    }
}

#[cfg(test)]
mod tests;
