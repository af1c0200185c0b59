//! The JSON Schema of a YAML document, derived from the parser's types.

use covey_state::DataType;
use covey_state::access::{Action, ObjectKind};
use covey_state::monitoring::alerting::AlertSignal;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value as Json, json};

use super::{
    access, alert, catalog, local, monitor, namespace, operation, program, project, service, source,
};
use crate::Kind;

/// The schema, in the draft that most editors support. It checks structure and types, but not the rules between fields.
pub fn json_schema() -> Json {
    let settings = SchemaSettings::draft07().with(|it| (it.inline_subschemas, it.meta_schema) = (true, None));
    let generator = settings
        .with_transform(RecursiveTransform(as_parsed))
        .into_generator();
    let case = |kind: Kind| {
        let mut fields = of_kind(kind, generator.clone()).to_value();
        fields["properties"]["kind"] = json!({"const": kind.to_string()});
        fields["title"] = json!(kind.to_string());
        json!({"if": {"required": ["kind"], "properties": {"kind": {"const": kind.to_string()}}}, "then": fields})
    };
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Covey definition",
        "type": "object",
        "required": ["kind"],
        "properties": {"kind": {"enum": Kind::ALL.map(|it| it.to_string())}},
        "allOf": Kind::ALL.map(case),
    })
}

fn of_kind(kind: Kind, generator: SchemaGenerator) -> Schema {
    match kind {
        Kind::Namespace => generator.into_root_schema_for::<namespace::NamespaceDefinition>(),
        Kind::Project => generator.into_root_schema_for::<project::ProjectDefinition>(),
        Kind::Entity => generator.into_root_schema_for::<catalog::EntityDefinition>(),
        Kind::FeatureView => generator.into_root_schema_for::<catalog::ViewDefinition>(),
        Kind::Share => generator.into_root_schema_for::<project::ShareDefinition>(),
        Kind::FeatureService => generator.into_root_schema_for::<service::ServiceDefinition>(),
        Kind::Source => generator.into_root_schema_for::<source::SourceDefinition>(),
        Kind::Model => generator.into_root_schema_for::<local::ModelDefinition>(),
        Kind::Dataset => generator.into_root_schema_for::<operation::DatasetDefinition>(),
        Kind::Training => generator.into_root_schema_for::<operation::TrainingDefinition>(),
        Kind::Pipeline => generator.into_root_schema_for::<operation::PipelineDefinition>(),
        Kind::Deployment => generator.into_root_schema_for::<operation::DeploymentDefinition>(),
        Kind::Monitor => generator.into_root_schema_for::<monitor::MonitorDefinition>(),
        Kind::AlertRule => generator.into_root_schema_for::<alert::AlertDefinition>(),
        Kind::Role => generator.into_root_schema_for::<access::RoleDefinition>(),
        Kind::RoleBinding => generator.into_root_schema_for::<access::BindingDefinition>(),
        Kind::BatchPrediction => generator.into_root_schema_for::<local::BatchDefinition>(),
        Kind::Job => generator.into_root_schema_for::<program::JobDefinition>(),
    }
}

/// Accepts what the parser does: `field:` without a value for an optional field, and an unquoted number or boolean for a string.
fn as_parsed(schema: &mut Schema) {
    // These only describe Rust types.
    schema.remove("format");
    let is_free = ["pattern", "enum", "const"]
        .iter()
        .all(|it| schema.get(*it).is_none());
    if is_free && let Some(kinds) = schema.get_mut("type") {
        if *kinds == "string" {
            *kinds = json!(["string", "number", "boolean"]);
        } else if *kinds == json!(["string", "null"]) {
            *kinds = json!(["string", "number", "boolean", "null"]);
        }
    }
    let required = schema
        .get("required")
        .and_then(Json::as_array)
        .cloned()
        .unwrap_or_default();
    let properties = schema.get_mut("properties").and_then(Json::as_object_mut);
    for (name, property) in properties.into_iter().flatten() {
        if required.contains(&json!(name)) {
            continue;
        }
        if let Some(kind) = property.get_mut("type").filter(|it| it.is_string()) {
            *kind = json!([kind.take(), "null"]);
        }
        if let Some(values) = property.get_mut("enum").and_then(Json::as_array_mut)
            && !values.contains(&Json::Null)
        {
            values.push(Json::Null);
        }
    }
}

/// Adds the other names of a field, which the derived schema omits.
pub(super) fn aliases(field: &'static str, others: &'static [&'static str]) -> impl FnMut(&mut Schema) {
    move |schema| {
        if let Some(properties) = schema.get_mut("properties") {
            for other in others {
                properties[other] = properties[field].clone();
            }
        }
    }
}

pub(super) fn data_type(_: &mut SchemaGenerator) -> Schema {
    let scalar = DataType::SCALARS.map(|it| it.to_string()).join("|");
    json_schema!({"type": "string", "pattern": format!(r"^({scalar}|vector\( *[0-9]+ *\)|list\( *({scalar}) *\))$")})
}

pub(super) fn signal(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"enum": AlertSignal::ALL.map(AlertSignal::name)})
}

pub(super) fn actions(_: &mut SchemaGenerator) -> Schema {
    list_of(Action::ALL.iter().map(|it| it.name()).collect())
}

pub(super) fn kinds(_: &mut SchemaGenerator) -> Schema {
    list_of(ObjectKind::ALL.iter().map(|it| it.name()).collect())
}

fn list_of(names: Vec<&str>) -> Schema {
    json_schema!({"type": "array", "items": {"enum": names}})
}
