//! Writes typed values as the JSON that `covey-files` reads exactly, and decodes the logical types of Kafka Connect and Debezium.
//!
//! Invariant: a value that cannot be decoded never becomes another valid value. It fails only if a column selects it.

use apache_avro::{BigDecimal, Decimal};
use covey_files::value_from_json;
use covey_sources::kafka::{LocalTimes, TimeUnit};
use covey_state::{DataType, Value};
use serde_json::Value as Json;

/// The Debezium type of a decimal with its own scale.
pub(super) const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
/// The maximum scale of a decimal, and its maximum size in bytes.
const DECIMAL_SIZE_MAX: u64 = 1_000;

/// Decodes a base64 string.
pub(super) fn from_base64(json: &Json) -> Option<Box<[u8]>> {
    match value_from_json(json, Some(DataType::Bytes)) {
        Ok(Value::Bytes(bytes)) => Some(bytes),
        Ok(_) | Err(_) => None,
    }
}

/// A decimal as a string, so that it keeps all of its digits.
pub(super) fn decimal(number: &BigDecimal) -> Json {
    let (digits, scale) = number.as_bigint_and_exponent();
    if scale.unsigned_abs() <= DECIMAL_SIZE_MAX && digits.bits() <= 8 * DECIMAL_SIZE_MAX {
        number.to_plain_string().into()
    } else {
        "decimal (out of range)".into()
    }
}

/// A decimal from its unscaled value in big-endian two's complement.
pub(super) fn scaled_decimal(unscaled: &[u8], scale: i64) -> Json {
    match Decimal::new(unscaled) {
        Ok(unscaled) => decimal(&BigDecimal::new(unscaled.into(), scale)),
        // No bytes.
        Err(_) => "0".into(),
    }
}

/// Decodes an object with a `scale` and an unscaled `value` in base64.
pub(super) fn variable_scale_decimal(object: &Json) -> Option<Json> {
    Some(scaled_decimal(
        &from_base64(object.get("value")?)?,
        object.get("scale")?.as_i64()?,
    ))
}

/// Decodes the logical types in a value, as named by a Kafka Connect schema or by a JSON Schema that was derived from one.
pub(super) fn decode_connect_types(schema: &Json, value: &mut Json, local: LocalTimes) {
    decode_variants(Root { schema, local }, schema, value);
}

/// The schema of a whole value, and how its timestamps are passed on.
#[derive(Clone, Copy)]
struct Root<'a> {
    schema: &'a Json,
    local: LocalTimes,
}

/// Applies a schema, or each of its alternatives. References are followed once per value, so cycles end with the value.
fn decode_variants(root: Root<'_>, schema: &Json, value: &mut Json) {
    let schema = dereference(root.schema, schema);
    match schema["oneOf"].as_array() {
        None => decode_value(root, schema, value),
        Some(variants) => {
            // A nullable type. In other unions, the value does not say which alternative it has.
            let mut present = variants.iter().filter(|variant| variant["type"] != "null");
            if let (Some(variant), None) = (present.next(), present.next()) {
                decode_value(root, dereference(root.schema, variant), value);
            }
        }
    }
}

fn dereference<'a>(root: &'a Json, schema: &'a Json) -> &'a Json {
    let pointer = schema["$ref"]
        .as_str()
        .and_then(|target| target.strip_prefix('#'));
    pointer
        .and_then(|pointer| root.pointer(pointer))
        .unwrap_or(schema)
}

fn decode_value(root: Root<'_>, schema: &Json, value: &mut Json) {
    if let Some(decoded) = decode_named(schema, value, root.local) {
        *value = decoded;
        return;
    }
    match value {
        Json::Array(items) => {
            for item in items {
                decode_variants(root, &schema["items"], item);
            }
        }
        Json::Object(object) => {
            let fields = schema["fields"].as_array().into_iter().flatten();
            let fields = fields.filter_map(|field| Some((field["field"].as_str()?, field)));
            let properties = schema["properties"].as_object().into_iter().flatten();
            for (name, field) in fields.chain(properties.map(|(name, field)| (name.as_str(), field))) {
                if let Some(value) = object.get_mut(name) {
                    decode_variants(root, field, value);
                }
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

/// The decoded value, if the schema names a logical type and the value is in its encoding.
fn decode_named(schema: &Json, value: &Json, local: LocalTimes) -> Option<Json> {
    match schema["name"].as_str().or(schema["title"].as_str())? {
        "org.apache.kafka.connect.data.Decimal" if value.is_string() => {
            let parameters = schema.get("parameters").or(schema.get("connect.parameters"))?;
            let scale = parameters["scale"].as_str()?.parse().ok()?;
            Some(scaled_decimal(&from_base64(value)?, scale))
        }
        VARIABLE_SCALE_DECIMAL => variable_scale_decimal(value),
        name if TimeUnit::is_local(name) => {
            Some(local.to_json(TimeUnit::of_connect_type(name)?, value.as_i64()?))
        }
        name => Some(TimeUnit::of_connect_type(name)?.to_json(value.as_i64()?)),
    }
}

#[cfg(test)]
mod tests {
    use covey_files::format_timestamp;
    use serde_json::json;

    use super::*;

    fn decoded(schema: &Json, mut value: Json) -> Json {
        decode_connect_types(schema, &mut value, LocalTimes::Utc);
        value
    }

    #[test]
    fn connect_schema_decodes_dates_timestamps_and_decimals() {
        let schema = json!({"type": "struct", "fields": [
            {"field": "day", "name": "io.debezium.time.Date"},
            {"field": "early", "name": "io.debezium.time.Timestamp"},
            {"field": "fine", "name": "io.debezium.time.NanoTimestamp"},
            {"field": "price", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
            {"field": "plain", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
            {"field": "rate", "name": VARIABLE_SCALE_DECIMAL},
        ]});
        let value = json!({
            "day": -1, "early": 1_000, "fine": 2_000_001_999_i64, "price": "+x4=", "plain": 1.5,
            "rate": {"scale": 3, "value": "BQ=="},
        });
        let expected = json!({
            "day": "1969-12-31", "early": format_timestamp(1_000_000), "fine": format_timestamp(2_000_001),
            "price": "-12.50", "plain": 1.5, "rate": "0.005",
        });
        assert_eq!(decoded(&schema, value), expected);
    }

    #[test]
    fn json_schema_is_followed_through_references_and_nullable_types() {
        let schema = json!({
            "properties": {"after": {"oneOf": [{"type": "null"}, {"$ref": "#/definitions/row"}]}, "cycle": {"$ref": "#"}},
            "definitions": {"row": {"properties": {"day": {"title": "io.debezium.time.Date"}}}},
        });
        let value = json!({"after": {"day": 1}, "cycle": {"after": null}});
        assert_eq!(
            decoded(&schema, value),
            json!({"after": {"day": "1970-01-02"}, "cycle": {"after": null}})
        );
    }

    #[test]
    fn value_out_of_range_is_not_read_as_another_one() {
        let timestamp = TimeUnit::Millis.to_json(1_767_225_600_000_000_000);
        assert!(value_from_json(&timestamp, Some(DataType::Timestamp)).is_err());
        assert!(value_from_json(&scaled_decimal(&[1], i64::MIN), Some(DataType::Float64)).is_err());
    }
}
