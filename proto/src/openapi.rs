//! Generates an OpenAPI 3.1 document for the unary RPCs from the `.proto` descriptors and comments.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use bytes::Bytes;
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value as Json, json};

use crate::SERVICES;
use crate::json::SCHEMA;
use crate::metadata::REQUEST_ID;

/// The document's top-level description.
const DESCRIPTION: &str = "Each call is a POST with a JSON object, using the Connect protocol. Field names may also be written as in the \
    `.proto` files. Responses encode 64-bit integers as strings and omit fields with default values. Streaming calls are \
    available over gRPC only.";

/// The document, as JSON.
pub static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| document().to_string().into());

/// The `.proto` comments, by file and source path.
struct Comments(HashMap<(String, Vec<i32>), String>);

impl Comments {
    fn read() -> Self {
        let mut comments = HashMap::new();
        for file in SCHEMA.file_descriptor_protos() {
            let locations = file.source_code_info.iter().flat_map(|info| &info.location);
            for location in locations.filter(|location| location.leading_comments.is_some()) {
                let lines = location.leading_comments().lines().map(str::trim);
                let text = lines.collect::<Vec<_>>().join(" ");
                comments.insert(
                    (file.name().to_owned(), location.path.clone()),
                    text.trim().to_owned(),
                );
            }
        }
        Self(comments)
    }

    fn at(&self, file: &str, path: &[i32]) -> Option<&str> {
        let location = (file.to_owned(), path.to_vec());
        self.0.get(&location).map(String::as_str)
    }
}

fn document() -> Json {
    let comments = Comments::read();
    let mut paths = Map::new();
    let mut tags = Vec::new();
    let mut schemas = Schemas::new(&comments);
    let services = SERVICES
        .iter()
        .filter_map(|name| SCHEMA.get_service_by_name(name));
    for service in services {
        let description = comments.at(service.parent_file().name(), service.path());
        // Fall back to the file's comment.
        let description = description.or_else(|| comments.at(service.parent_file().name(), &[2]));
        tags.push(json!({ "name": service.full_name(), "description": description.unwrap_or_default() }));
        let is_unary =
            |method: &MethodDescriptor| !method.is_client_streaming() && !method.is_server_streaming();
        for method in service.methods().filter(is_unary) {
            let path = format!("/{}/{}", service.full_name(), method.name());
            paths.insert(
                path,
                json!({ "post": operation(&method, &comments, &mut schemas) }),
            );
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Covey", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION },
        "servers": [{ "url": "/" }],
        "security": [{}, { "token": [] }],
        "tags": tags,
        "paths": paths,
        "components": components(schemas.finish()),
    })
}

fn operation(method: &MethodDescriptor, comments: &Comments, schemas: &mut Schemas<'_>) -> Json {
    let description = comments.at(method.parent_file().name(), method.path());
    let content = |schema: Json| json!({ "application/json": { "schema": schema } });
    json!({
        "operationId": method.full_name(),
        "description": description.unwrap_or_default(),
        "tags": [method.parent_service().full_name()],
        "parameters": [
            { "$ref": "#/components/parameters/timeout" },
            { "$ref": "#/components/parameters/request_id" },
        ],
        "requestBody": { "required": true, "content": content(schemas.message(&method.input())) },
        "responses": {
            "200": { "description": "The response.", "content": content(schemas.message(&method.output())) },
            "default": { "$ref": "#/components/responses/refusal" },
        },
    })
}

fn components(schemas: Map<String, Json>) -> Json {
    let header = |name: &str, description: &str, schema: Json| json!({ "name": name, "in": "header", "description": description, "schema": schema });
    json!({
        "schemas": schemas,
        "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        "parameters": {
            "timeout": header(
                "Connect-Timeout-Ms",
                "The request timeout in milliseconds.",
                json!({ "type": "integer", "minimum": 0, "maximum": 9_999_999_999_u64 }),
            ),
            "request_id": header(
                REQUEST_ID,
                "The request ID. Retrying a write with the same ID is idempotent.",
                json!({ "type": "string", "format": "uuid" }),
            ),
        },
        "responses": { "refusal": {
            "description": "The error response.",
            "content": { "application/json": { "schema": {
                "type": "object",
                "required": ["code", "message"],
                "properties": {
                    "code": { "type": "string", "description": "For instance `invalid_argument`." },
                    "message": { "type": "string" },
                    "details": { "type": "array", "items": {
                        "type": "object",
                        "required": ["type", "value"],
                        "properties": {
                            "type": { "type": "string", "description": "For instance `google.rpc.BadRequest`." },
                            "value": { "type": "string", "contentEncoding": "base64" },
                            "debug": { "description": "The value as JSON." },
                        },
                    } },
                },
            } } },
        } },
    })
}

/// The messages and enums that the calls use.
struct Schemas<'c> {
    comments: &'c Comments,
    definitions: BTreeMap<String, Json>,
}

impl<'c> Schemas<'c> {
    const fn new(comments: &'c Comments) -> Self {
        Self {
            comments,
            definitions: BTreeMap::new(),
        }
    }

    fn finish(self) -> Map<String, Json> {
        self.definitions.into_iter().collect()
    }

    /// Defines a message and its dependencies, and returns a reference to it.
    fn message(&mut self, descriptor: &MessageDescriptor) -> Json {
        let name = descriptor.full_name();
        if !self.definitions.contains_key(name) {
            // A message may contain itself.
            self.definitions.insert(name.to_owned(), Json::Null);
            let fields: Map<String, Json> = descriptor
                .fields()
                .map(|field| (field.json_name().to_owned(), self.field(&field)))
                .collect();
            let mut schema = json!({ "type": "object", "properties": fields });
            self.describe(&mut schema, descriptor.parent_file().name(), descriptor.path());
            self.definitions.insert(name.to_owned(), schema);
        }
        reference(name)
    }

    fn enumeration(&mut self, values: &EnumDescriptor) -> Json {
        let name = values.full_name();
        if !self.definitions.contains_key(name) {
            let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
            let mut schema = json!({ "type": "string", "enum": names });
            self.describe(&mut schema, values.parent_file().name(), values.path());
            self.definitions.insert(name.to_owned(), schema);
        }
        reference(name)
    }

    fn field(&mut self, field: &FieldDescriptor) -> Json {
        let mut schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let value = self.value(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": value })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.value(&kind) }),
            kind => self.value(&kind),
        };
        self.describe(&mut schema, field.parent_file().name(), field.path());
        let oneof = field.containing_oneof().filter(|oneof| !oneof.is_synthetic());
        if let Some(oneof) = oneof {
            let names: Vec<String> = oneof
                .fields()
                .map(|field| format!("`{}`", field.json_name()))
                .collect();
            let description = schema["description"].as_str().unwrap_or_default();
            let description = format!("{description} At most one of {}.", names.join(", "));
            schema["description"] = description.trim().into();
        }
        schema
    }

    fn value(&mut self, kind: &Kind) -> Json {
        match kind {
            Kind::Message(descriptor) => self.message(descriptor),
            Kind::Enum(values) => self.enumeration(values),
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
            // Non-finite values are strings.
            Kind::Double => json!({ "type": ["number", "string"], "format": "double" }),
            Kind::Float => json!({ "type": ["number", "string"], "format": "float" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 | Kind::Fixed32 => json!({ "type": "integer", "minimum": 0 }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": ["string", "integer"], "format": "int64" })
            }
            Kind::Uint64 | Kind::Fixed64 => json!({ "type": ["string", "integer"], "minimum": 0 }),
        }
    }

    fn describe(&self, schema: &mut Json, file: &str, path: &[i32]) {
        if let Some(description) = self.comments.at(file, path) {
            schema["description"] = description.into();
        }
    }
}

fn reference(name: &str) -> Json {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{CLIENT_STREAMS, SERVER_STREAMS};

    /// Visits every object in a document.
    fn visit(json: &Json, visitor: &mut impl FnMut(&Map<String, Json>)) {
        match json {
            Json::Object(object) => {
                visitor(object);
                object.values().for_each(|value| visit(value, visitor));
            }
            Json::Array(items) => items.iter().for_each(|item| visit(item, visitor)),
            _ => {}
        }
    }

    #[test]
    fn exactly_the_public_unary_calls_are_documented() {
        let document = document();
        let described: BTreeSet<&str> = document["paths"]
            .as_object()
            .unwrap()
            .keys()
            .map(String::as_str)
            .collect();
        for service in SCHEMA.services() {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let streams = [CLIENT_STREAMS, SERVER_STREAMS].concat().contains(&path.as_str());
                let expected = SERVICES.contains(&service.full_name()) && !streams;
                assert_eq!(described.contains(path.as_str()), expected, "{path}");
            }
        }
    }

    #[test]
    fn every_reference_resolves() {
        let document = document();
        let mut references = BTreeSet::new();
        visit(&document, &mut |object| {
            if let Some(Json::String(reference)) = object.get("$ref") {
                references.insert(reference.clone());
            }
        });
        assert!(references.len() > 100, "{references:?}");
        for reference in references {
            let location = reference.strip_prefix('#').unwrap();
            assert!(
                document.pointer(location).is_some_and(|found| !found.is_null()),
                "{reference}"
            );
        }
    }

    #[test]
    fn proto_comments_become_descriptions() {
        let document = document();
        let predict = &document["paths"]["/covey.v1.Serving/Predict"]["post"];
        let description = predict["description"].as_str().unwrap();
        assert!(
            description.starts_with("Reads features and scores them in one call"),
            "{description}"
        );
        let schemas = &document["components"]["schemas"];
        let raw = &schemas["covey.v1.PredictRequest"]["properties"]["asOfMicros"];
        assert_eq!(
            raw["description"],
            "One event time per row, or one for all, or none for now."
        );
        let alias = &schemas["covey.v1.DeploymentSpec"]["properties"]["alias"];
        assert_eq!(alias["description"], "At most one of `alias`, `version`.");
        let described = |service: &Json| service["description"] != "";
        assert!(
            document["tags"].as_array().unwrap().iter().all(described),
            "{}",
            document["tags"]
        );
    }
}
