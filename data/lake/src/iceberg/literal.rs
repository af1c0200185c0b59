//! Single values in table metadata: partition values and initial defaults.

use apache_avro::types::Value as Avro;
use covey_files::{parse_timestamp, to_json};
use covey_state::{Timestamp, Value};
use serde_json::Value as Json;

/// The maximum scale of a decimal type.
const SCALE_MAX: usize = 38;

/// A partition value. Equal values are equal before and after a type promotion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Literal {
    Null,
    Boolean(bool),
    /// An integer, date, time or timestamp.
    Integer(i64),
    /// The bits of an `f64`.
    Float(u64),
    /// Without its scale.
    Decimal(i128),
    String(String),
    Bytes(Vec<u8>),
}

impl Literal {
    /// `None` for a type that no partition value has.
    pub(super) fn from_avro(value: Avro) -> Option<Self> {
        let float = |number: f64| Self::Float(if number.is_nan() { f64::NAN } else { number }.to_bits());
        Some(match value {
            Avro::Union(_, value) => return Self::from_avro(*value),
            Avro::Null => Self::Null,
            Avro::Boolean(flag) => Self::Boolean(flag),
            Avro::Int(number) | Avro::Date(number) => Self::Integer(number.into()),
            Avro::Long(number)
            | Avro::TimeMicros(number)
            | Avro::TimestampMicros(number)
            | Avro::TimestampNanos(number)
            | Avro::LocalTimestampMicros(number)
            | Avro::LocalTimestampNanos(number) => Self::Integer(number),
            Avro::Float(number) => float(number.into()),
            Avro::Double(number) => float(number),
            Avro::Decimal(decimal) => Self::Decimal(signed(&Vec::<u8>::try_from(decimal).ok()?)?),
            Avro::String(text) => Self::String(text),
            Avro::Bytes(bytes) | Avro::Fixed(_, bytes) => Self::Bytes(bytes),
            Avro::Uuid(uuid) => Self::Bytes(uuid.as_bytes().to_vec()),
            _ => return None,
        })
    }

    /// The value in a column of an Iceberg type. A decimal becomes a string, which keeps its digits.
    pub(super) fn to_value(&self, kind: &str) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Boolean(flag) => Value::Bool(*flag),
            Self::Integer(number) => match kind {
                "date" => i32::try_from(*number).map_or(Value::Int64(*number), Value::Date),
                "timestamp" | "timestamptz" => Value::Timestamp(Timestamp::from_micros(*number)),
                "timestamp_ns" | "timestamptz_ns" => Value::Timestamp(Timestamp::from_micros(number / 1_000)),
                _ => Value::Int64(*number),
            },
            Self::Float(bits) => match f64::from_bits(*bits) {
                number if number.is_finite() => Value::Float64(number),
                _ => Value::Null,
            },
            Self::Decimal(unscaled) => Value::String(decimal_text(*unscaled, scale(kind))),
            Self::String(text) => Value::String(text.clone()),
            Self::Bytes(bytes) => Value::Bytes(bytes.as_slice().into()),
        }
    }
}

/// Parses a default in the specification's JSON form. `None` if it is not a value of the type.
pub(super) fn default_value(default: &Json, kind: &str) -> Option<Value> {
    const MICROS_PER_DAY: i64 = 86_400_000_000;
    let name = kind.split(['(', '[']).next().unwrap_or(kind);
    Some(match (default, name) {
        // The fields of a struct have their own defaults.
        (Json::Null | Json::Object(_), _) => Value::Null,
        (Json::Array(_), _) => Value::String(default.to_string()),
        (Json::Bool(flag), _) => Value::Bool(*flag),
        (Json::Number(number), "int" | "long") => Value::Int64(number.as_i64()?),
        (Json::Number(number), "float") => Value::Float64(number.to_string().parse::<f32>().ok()?.into()),
        (Json::Number(number), _) => Value::Float64(number.as_f64()?),
        (Json::String(text), "date" | "timestamp" | "timestamptz" | "timestamp_ns" | "timestamptz_ns") => {
            match parse_timestamp(text) {
                Ok(at) if name == "date" => {
                    Value::Date(at.micros().div_euclid(MICROS_PER_DAY).try_into().ok()?)
                }
                Ok(at) => Value::Timestamp(at),
                // It is an error only if the column is read.
                Err(_) => Value::String(text.clone()),
            }
        }
        (Json::String(text), "uuid" | "fixed" | "binary") => {
            Value::Bytes(hex(&text.replace('-', ""))?.into())
        }
        (Json::String(text), _) => Value::String(text.clone()),
    })
}

/// A value as the string that is parsed back to it; `None` for null.
pub(super) fn to_text(value: &Value) -> Option<String> {
    match to_json(value) {
        Json::Null => None,
        Json::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

/// Decodes big-endian two's complement.
fn signed(bytes: &[u8]) -> Option<i128> {
    let fill = if bytes.first()?.cast_signed() < 0 { 0xff } else { 0 };
    let mut extended = [fill; 16];
    extended[16_usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
    Some(i128::from_be_bytes(extended))
}

/// The scale of `decimal(P, S)`.
fn scale(kind: &str) -> usize {
    let (_, scale) = kind.trim_end_matches(')').split_once(',').unwrap_or_default();
    scale.trim().parse::<usize>().unwrap_or(0).min(SCALE_MAX)
}

fn decimal_text(unscaled: i128, scale: usize) -> String {
    let digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if unscaled < 0 { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    format!("{sign}{whole}{point}{fraction}")
}

fn hex(digits: &str) -> Option<Vec<u8>> {
    let starts = (0..digits.len()).step_by(2);
    starts
        .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use apache_avro::Decimal;
    use serde_json::json;

    use super::*;

    #[test]
    fn partition_value_has_the_type_of_its_column() {
        let decimal = |bytes: &[u8]| Avro::Decimal(Decimal::new(bytes).unwrap());
        for (avro, kind, expected) in [
            (Avro::Date(1), "date", Some("1970-01-02")),
            (Avro::Long(1_000_000), "timestamptz", Some("1970-01-01T00:00:01Z")),
            (
                Avro::Long(2_000_000_000),
                "timestamp_ns",
                Some("1970-01-01T00:00:02Z"),
            ),
            (Avro::Union(1, Box::new(Avro::Int(7))), "long", Some("7")),
            (Avro::Union(0, Box::new(Avro::Null)), "string", None),
            (decimal(&[0xff, 0xfb]), "decimal(9, 2)", Some("-0.05")),
            (decimal(&[0x01, 0x00]), "decimal(9,0)", Some("256")),
        ] {
            let value = Literal::from_avro(avro).unwrap().to_value(kind);
            assert_eq!(to_text(&value).as_deref(), expected, "{kind}");
        }
    }

    #[test]
    fn default_has_the_type_of_its_column() {
        let second = Value::Timestamp(Timestamp::from_micros(1_000_000));
        for (default, kind, expected) in [
            (json!(3), "double", Some(Value::Float64(3.0))),
            (json!(0.1), "float", Some(Value::Float64(0.1_f32.into()))),
            (json!("1969-12-31"), "date", Some(Value::Date(-1))),
            (
                json!("1970-01-01T00:00:01.000000+00:00"),
                "timestamptz",
                Some(second),
            ),
            (json!("00fF"), "fixed[2]", Some(Value::Bytes([0, 255].into()))),
            (
                json!("14.20"),
                "decimal(4, 2)",
                Some(Value::String("14.20".to_owned())),
            ),
            (json!("0"), "binary", None),
            (json!(1.5), "int", None),
        ] {
            assert_eq!(default_value(&default, kind), expected, "{kind}");
        }
    }
}
