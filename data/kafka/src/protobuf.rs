//! Decodes Protobuf messages into JSON with a schema that is compiled at run time.
//!
//! Unlike Protobuf's JSON mapping, fields keep their declared names, 64-bit integers are numbers, and a field without presence has
//! its default value.

mod common_types;
mod editions;
mod imports;

use covey_sources::kafka::{TimeUnit, bytes_to_json, float_to_json};
use prost::encoding::decode_varint;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _,
    Value,
};
use protox::Compiler;
use serde_json::{Map, Value as Json};

use self::imports::Imports;
use super::logical;

/// The file name of the schema itself, which no import uses.
const ROOT_FILE: &str = "covey-root-schema.proto";

/// A compiled `.proto` file.
#[derive(Debug)]
pub(super) struct ProtobufSchema {
    file: FileDescriptor,
    /// Whether it has `map` fields, whose implicit entry types message indexes do not count.
    has_map_syntax: bool,
}

impl ProtobufSchema {
    /// Compiles a schema. Each reference is a file name and a schema.
    pub(super) fn compile(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let root = (ROOT_FILE.to_owned(), text.to_owned());
        let mut compiler =
            Compiler::with_file_resolver(Imports(references.iter().cloned().chain([root]).collect()));
        compiler.open_file(ROOT_FILE).map_err(|error| error.to_string())?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT_FILE);
        Ok(Self {
            file: file.ok_or("the schema is empty")?,
            has_map_syntax: text.contains("map<") || text.contains("map <"),
        })
    }

    /// Decodes a message that follows its message indexes.
    pub(super) fn decode(&self, mut bytes: &[u8]) -> Result<Json, String> {
        let descriptor = self.message_type(&mut bytes);
        let descriptor = descriptor.ok_or("its message indexes name no message type of the schema")?;
        let message = DynamicMessage::decode(descriptor, bytes).map_err(|error| error.to_string())?;
        Ok(from_message(&message))
    }

    /// Reads the path to a nested message type: a count and that many indexes. An empty path means the first type.
    fn message_type(&self, bytes: &mut &[u8]) -> Option<MessageDescriptor> {
        let depth = read_index(bytes)?;
        let first = if depth == 0 { 0 } else { read_index(bytes)? };
        let mut descriptor = self.file.messages().nth(first)?;
        for _ in 1..depth {
            let is_counted = |nested: &MessageDescriptor| !(self.has_map_syntax && nested.is_map_entry());
            let nested = descriptor
                .child_messages()
                .filter(is_counted)
                .nth(read_index(bytes)?);
            descriptor = nested?;
        }
        Some(descriptor)
    }
}

/// Reads a zigzag varint that is not negative.
fn read_index(bytes: &mut &[u8]) -> Option<usize> {
    let zigzag = decode_varint(bytes)
        .ok()
        .filter(|zigzag| zigzag.is_multiple_of(2))?;
    usize::try_from(zigzag / 2).ok()
}

fn from_message(message: &DynamicMessage) -> Json {
    let descriptor = message.descriptor();
    let field = |field: FieldDescriptor| {
        let has_default =
            !field.supports_presence() || field.field_descriptor_proto().default_value.is_some();
        let json = if has_default || message.has_field(&field) {
            from_value(&message.get_field(&field), &field.kind())
        } else {
            Json::Null
        };
        (field.name().to_owned(), json)
    };
    let fields = Json::Object(descriptor.fields().map(field).collect());
    from_common_type(descriptor.full_name(), message, &fields).unwrap_or(fields)
}

/// The scalar or JSON value that a well-known or common message type stands for.
fn from_common_type(name: &str, message: &DynamicMessage, fields: &Json) -> Option<Json> {
    let integer = |name: &str| fields[name].as_i64();
    match name {
        "google.protobuf.Timestamp" => {
            let micros = integer("seconds")?.checked_mul(1_000_000)?;
            Some(TimeUnit::Micros.to_json(micros.checked_add(integer("nanos")? / 1_000)?))
        }
        "google.protobuf.Duration" => {
            Some((fields["seconds"].as_f64()? + fields["nanos"].as_f64()? / 1e9).into())
        }
        "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue" => {
            let mut json = serde_json::to_value(message).ok()?;
            json.sort_all_objects();
            Some(json)
        }
        "google.type.Date" => {
            let year = integer("year")?;
            let month = integer("month")?;
            let day = integer("day")?;
            Some(format!("{year:04}-{month:02}-{day:02}").into())
        }
        "google.type.Decimal" => fields.get("value").cloned(),
        "confluent.type.Decimal" => logical::variable_scale_decimal(fields),
        wrapper if wrapper.starts_with("google.protobuf.") && wrapper.ends_with("Value") => {
            fields.get("value").cloned()
        }
        _ => None,
    }
}

fn from_value(value: &Value, kind: &Kind) -> Json {
    match value {
        Value::Bool(flag) => (*flag).into(),
        Value::I32(number) => (*number).into(),
        Value::I64(number) => (*number).into(),
        Value::U32(number) => (*number).into(),
        Value::U64(number) => (*number).into(),
        Value::F32(number) => float_to_json((*number).into()),
        Value::F64(number) => float_to_json(*number),
        Value::String(text) => text.as_str().into(),
        Value::Bytes(bytes) => bytes_to_json(bytes),
        Value::EnumNumber(number) => {
            let symbol = kind.as_enum().and_then(|symbols| symbols.get_value(*number));
            symbol.map_or_else(|| (*number).into(), |symbol| symbol.name().into())
        }
        Value::Message(message) => from_message(message),
        Value::List(items) => items.iter().map(|item| from_value(item, kind)).collect(),
        Value::Map(entries) => {
            let values = kind
                .as_message()
                .map(|entry| entry.map_entry_value_field().kind());
            let entry = |(key, value): (&MapKey, &Value)| {
                (key_text(key), from_value(value, values.as_ref().unwrap_or(kind)))
            };
            let mut object: Map<String, Json> = entries.iter().map(entry).collect();
            // A map in a string column must have the same text on a retry.
            object.sort_keys();
            Json::Object(object)
        }
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SCHEMA: &str = r#"syntax = "proto3";
        import "confluent/meta.proto";
        import "confluent/type/decimal.proto";
        import "google/type/date.proto";
        message First { int64 id = 1; optional string shop = 2; }
        message Outer {
          map<string, int32> counts = 1;
          message Inner {
            confluent.type.Decimal price = 1 [(confluent.field_meta) = { params: [{ key: "scale", value: "2" }] }];
            google.type.Date day = 2;
          }
        }"#;

    #[test]
    fn message_indexes_select_the_type_and_do_not_count_map_entries() {
        let schema = ProtobufSchema::compile(SCHEMA, &[]).unwrap();
        assert_eq!(schema.decode(b"\x00"), Ok(json!({"id": 0, "shop": null})));
        let inner = b"\x04\x02\x00\x0a\x05\x0a\x01\x7d\x18\x02\x12\x07\x08\xea\x0f\x10\x01\x18\x02";
        assert_eq!(
            schema.decode(inner),
            Ok(json!({"price": "1.25", "day": "2026-01-02"}))
        );
        for invalid in [b"\x02\x04".as_slice(), b"\x01", b"\x04\x02\x02", b"", b"\x00\x08"] {
            assert!(schema.decode(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn unknown_import_is_named() {
        let error = ProtobufSchema::compile("syntax = 'proto3'; import 'shop.proto';", &[]).unwrap_err();
        assert!(error.contains("shop.proto"), "{error}");
    }
}
