//! Parses a cell as its column's declared type, or infers the type if none is declared.
//!
//! Invariant: the result is exactly the value in the file, or an error. Nothing is rounded, truncated or guessed.

use covey_values::{DataType, Value};
use serde_json::Value as Json;

use crate::options::{DecimalSeparator, TimestampUnit};
use crate::parsing::cell_parser::{CellParser, ColumnParser, INFINITY_IS_MISSING, Origin};
use crate::parsing::conventions::{Conventions, Decimal, Notation, Unit, item_notation};
use crate::parsing::missing::is_missing;
use crate::parsing::number::NumberShape;
use crate::parsing::timestamp::Time;
use crate::parsing::{boolean, number, sequence, timestamp};

/// Maximum number of characters of an invalid value quoted in a message.
const QUOTED_MAX: usize = 60;
/// A smaller float is written with an exponent, instead of up to 323 zeros.
const POSITIONAL_MIN: f64 = 1e-15;

/// Parses a string that belongs to no column. The error includes a hint.
pub(crate) fn parse(text: &str, target: Option<DataType>) -> Result<Value, String> {
    parse_with(text, target, &Conventions::ALONE)
}

/// Parses a string by the conventions of its column.
pub(crate) fn parse_with(
    text: &str,
    target: Option<DataType>,
    conventions: &Conventions,
) -> Result<Value, String> {
    if is_missing(text, target) {
        return Ok(Value::Null);
    }
    let decimal = conventions.decimal;
    let value = match target {
        None => Ok(infer_value(text, decimal)),
        Some(DataType::String) => Ok(Value::String(text.to_owned())),
        Some(DataType::Bool) => boolean::parse(text).map(Value::Bool),
        Some(DataType::Int64) => number::parse_i64(text, decimal).map(Value::Int64),
        Some(DataType::Float64) => number::parse_f64(text, decimal).map(Value::Float64),
        Some(DataType::Int32) => number::parse_i32(text, decimal).map(Value::Int32),
        Some(DataType::Float32) => number::parse_f32(text, decimal).map(Value::Float32),
        Some(target @ (DataType::Timestamp | DataType::Date)) => {
            timestamp::parse_with(text, conventions).and_then(|time| time_value(time, target, conventions))
        }
        Some(DataType::Bytes) => sequence::parse_bytes(text),
        Some(target @ (DataType::Vector(_) | DataType::List(_))) => {
            let mut parser = CellParser::uniform(conventions.clone());
            return sequence::parse(text, target, &mut parser.column(""));
        }
    };
    value.map_err(|reason| format_error(text, &reason))
}

/// A time as a date if `target` is that, and otherwise as a timestamp.
pub(crate) fn time_value(time: Time, target: DataType, conventions: &Conventions) -> Result<Value, String> {
    let zone = conventions.zone.as_ref();
    match target {
        DataType::Date => time.days(zone).map(Value::Date),
        _ => time.timestamp(zone).map(Value::Timestamp),
    }
}

/// Prefixes `reason` with the truncated value.
pub(crate) fn format_error(value: &str, reason: &str) -> String {
    let rendered: String = value.chars().take(QUOTED_MAX).collect();
    let ellipsis = if rendered.len() < value.len() { "…" } else { "" };
    format!("`{rendered}{ellipsis}` {reason}")
}

/// Infers the type from the string. A number with leading zeros is a code, so it stays a string.
fn infer_value(text: &str, decimal: Decimal) -> Value {
    match text {
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    if decimal == Decimal::Given(DecimalSeparator::Comma) && number::shape(text) != NumberShape::Plain {
        let parsed = if text.contains(',') {
            number::parse_f64(text, decimal).map(Value::Float64)
        } else {
            number::parse_i64(text, decimal).map(Value::Int64)
        };
        return parsed.unwrap_or_else(|_| Value::String(text.to_owned()));
    }
    let digits = text.trim_start_matches(['-', '+']);
    let is_code = digits.starts_with('0') && digits.len() > 1 && !digits.starts_with("0.");
    let is_number = !is_code && digits.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    if is_number && let Ok(integer) = text.parse() {
        return Value::Int64(integer);
    }
    match text.parse::<f64>() {
        // An integer too large for int64 stays a string, because a float would lose digits.
        Ok(number) if is_number && number.is_finite() && text.contains(['.', 'e', 'E']) => {
            Value::Float64(number)
        }
        _ => Value::String(text.to_owned()),
    }
}

/// Converts a JSON value that belongs to no column.
pub fn value_from_json(json: &Json, target: Option<DataType>) -> Result<Value, String> {
    from_json(
        json,
        target,
        &mut CellParser::uniform(Conventions::ALONE).column(""),
    )
}

/// Converts a column of JSON values, by the conventions that it shows as a whole. `unit` sets that of numeric timestamps.
pub fn column_from_json(
    name: &str,
    column: &[Json],
    target: Option<DataType>,
    unit: Option<TimestampUnit>,
) -> Vec<Result<Value, String>> {
    let convert = |parser: &mut CellParser| {
        let mut parser = parser.column(name);
        column
            .iter()
            .map(|json| from_json(json, target, &mut parser))
            .collect()
    };
    let mut parser = CellParser::uniform(Conventions::new(
        Decimal::Unknown,
        unit.map_or(Unit::Unknown, Unit::Given),
    ));
    if item_notation(target) != Notation::Other {
        let _: Vec<_> = parser.observe(convert);
    }
    convert(&mut parser)
}

/// Converts a JSON value. Arrays and objects are rejected in scalar columns, except string and untyped ones, which store their
/// JSON text.
pub(crate) fn from_json(
    json: &Json,
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Value, String> {
    let value = match json {
        Json::Null => return Ok(Value::Null),
        Json::Bool(flag) => Value::Bool(*flag),
        Json::String(text) => return from_text(text, target, parser),
        Json::Number(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
            (Some(integer), ..) => Value::Int64(integer),
            (None, Some(large), _) => return parser.number(&large.to_string(), target),
            (None, None, Some(float)) if target == Some(DataType::String) && !has_lost_digits(float) => {
                Value::String(number.to_string())
            }
            (None, None, Some(float)) => Value::Float64(float),
            (None, None, None) => Value::String(number.to_string()),
        },
        Json::Array(items) if matches!(target, Some(DataType::Vector(_) | DataType::List(_))) => {
            return sequence::from_json(items, target, parser);
        }
        Json::Array(_) | Json::Object(_) if matches!(target, None | Some(DataType::String)) => {
            Value::String(json.to_string())
        }
        Json::Array(_) | Json::Object(_) => {
            return Err(format_error(
                &json.to_string(),
                "is not a scalar; give each value its own column",
            ));
        }
    };
    convert(&value, target, parser)
}

/// Converts a string of a typed format. Unlike a text cell, it is never missing in a string column.
pub(crate) fn from_text(
    text: &str,
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Value, String> {
    match target {
        None | Some(DataType::String) => Ok(Value::String(text.to_owned())),
        Some(_) => parser.text(text, target),
    }
}

/// Converts a value to JSON. Times and bytes use their text file form; non-finite numbers become null.
pub fn to_json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Int64(number) => (*number).into(),
        Value::Float64(number) => (*number).into(),
        Value::Int32(number) => (*number).into(),
        // Use the shortest representation that round-trips as f32, not all the digits of the f64.
        Value::Float32(number) => number.to_string().parse::<f64>().map_or(Json::Null, Json::from),
        Value::Vector(vector) => vector
            .numbers()
            .map(|number| to_json(&Value::Float32(number)))
            .collect(),
        Value::List(list) => list.values().map(|value| to_json(&value)).collect(),
        Value::String(_) | Value::Timestamp(_) | Value::Bytes(_) | Value::Date(_) => {
            format_value(value).into()
        }
    }
}

/// Converts a typed value to `target`: exactly, or to the nearest value of a float column. NaN is a missing value, as is usual in
/// numeric tables.
#[allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "a float column takes the nearest value"
)]
pub(crate) fn convert(
    value: &Value,
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Value, String> {
    let reject = |reason: &str| Err(format_error(&format_value(value), reason));
    let Some(target) = target.or(value.data_type()) else {
        return Ok(Value::Null);
    };
    match (value, target) {
        (Value::Null, _) => Ok(Value::Null),
        (Value::Float64(number), _) if number.is_nan() => Ok(Value::Null),
        (Value::Float64(number), _) if number.is_infinite() => match parser.origin() {
            Origin::Request => reject("is no finite number; replace it, or leave it empty for null"),
            Origin::File | Origin::Messages => {
                parser.report(INFINITY_IS_MISSING);
                Ok(Value::Null)
            }
        },
        (Value::Int32(_), DataType::Int32) => Ok(value.clone()),
        (Value::Int32(number), _) => convert(&Value::Int64((*number).into()), Some(target), parser),
        (Value::Float32(number), _) => convert(&Value::Float64((*number).into()), Some(target), parser),
        (Value::String(text), _) => from_text(text, Some(target), parser),
        _ if value.data_type() == Some(target) => Ok(value.clone()),
        (Value::Float64(number), DataType::Int64 | DataType::String) if has_lost_digits(*number) => {
            reject("is a float that has lost digits; write it as an integer or a string")
        }
        (Value::Float64(number), DataType::Int64) => match number::exact_integer(*number) {
            Some(integer) => Ok(Value::Int64(integer)),
            None => reject(&number::not_an_integer()),
        },
        (Value::Float64(number), DataType::Float32) if (*number as f32).is_finite() => {
            Ok(Value::Float32(*number as f32))
        }
        (Value::Int64(number), DataType::Float64) => Ok(Value::Float64(*number as f64)),
        (Value::Int64(number), DataType::Int32) if *number as i32 as i64 == *number => {
            Ok(Value::Int32(*number as i32))
        }
        (Value::Bool(flag), DataType::Float64) => Ok(Value::Float64(u8::from(*flag).into())),
        (Value::Bool(flag), DataType::Float32) => Ok(Value::Float32(u8::from(*flag).into())),
        (Value::Float64(number), DataType::String) if *number != 0.0 && number.abs() < POSITIONAL_MIN => {
            Ok(Value::String(format!("{number:e}")))
        }
        (Value::Bool(_) | Value::Int64(_) | Value::Float64(_) | Value::Timestamp(_), DataType::String) => {
            Ok(Value::String(format_value(value)))
        }
        (Value::Int64(_) | Value::Float64(_), _) => parser.number(&value.to_string(), Some(target)),
        (Value::Timestamp(at), DataType::Date) => {
            time_value(Time::Instant(*at), target, parser.given()).or_else(|reason| reject(&reason))
        }
        // Models read times so.
        (Value::Timestamp(at), DataType::Float64 | DataType::Float32) => {
            parser.report("times are read as microseconds since 1970, because the column is a float");
            convert(&Value::Int64(at.micros()), Some(target), parser)
        }
        _ => reject(&mismatch(value.data_type().unwrap_or(target), target)),
    }
}

/// The reason for a value of a type that never converts to `target`.
pub(crate) fn mismatch(found: impl std::fmt::Display, target: DataType) -> String {
    format!("is {found} but the column is {target}; write it as {target}")
}

/// Whether a float is an integer beyond 2^53, where neighboring integers share a float.
fn has_lost_digits(number: f64) -> bool {
    number.fract() == 0.0 && number::exact_integer(number).is_none()
}

/// A value as it would be written in a text file.
pub(crate) fn format_value(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Timestamp(at) => timestamp::to_text(at.micros()),
        Value::Date(days) => timestamp::format_date(*days),
        Value::Bytes(bytes) => sequence::format_bytes(bytes),
        Value::Vector(_) | Value::List(_) => to_json(value).to_string(),
        Value::Bool(_) | Value::Int64(_) | Value::Float64(_) | Value::Int32(_) | Value::Float32(_) => {
            value.to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_values::Timestamp;

    use super::*;

    fn text(text: &str) -> Value {
        Value::String(text.to_owned())
    }

    /// Each input with its expected value per column type; `-` means rejected.
    #[test]
    fn no_form_is_misread_in_a_column_of_any_type() {
        use DataType::{Bool, Float64, Int64, String, Timestamp as Time};
        let types = [Bool, Int64, Float64, String, Time];
        let rows = [
            ("", ["null", "null", "null", "null", "null"]),
            ("\\N", ["null", "null", "null", "null", "null"]),
            ("NA", ["null", "null", "null", r#""NA""#, "null"]),
            ("n/a", ["-", "-", "-", r#""n/a""#, "-"]),
            ("True", ["true", "-", "-", r#""True""#, "-"]),
            ("0", ["false", "0", "0", r#""0""#, "-"]),
            ("1.0", ["true", "1", "1", r#""1.0""#, "-"]),
            ("007", ["-", "7", "7", r#""007""#, "-"]),
            ("12.50", ["-", "-", "12.5", r#""12.50""#, "-"]),
            ("1,234", ["-", "1234", "-", r#""1,234""#, "-"]),
            ("1,234.50", ["-", "-", "1234.5", r#""1,234.50""#, "-"]),
            (
                "18446744073709551615",
                ["-", "-", "18446744073709552000", r#""18446744073709551615""#, "-"],
            ),
            ("1970-01-02", ["-", "-", "-", r#""1970-01-02""#, "86400000000us"]),
            ("03/04/2024", ["-", "-", "-", r#""03/04/2024""#, "-"]),
        ];
        for (input, expected) in rows {
            for (target, expected) in types.into_iter().zip(expected) {
                let found = parse(input, Some(target));
                let rendered = found.as_ref().map_or("-".to_owned(), Value::to_string);
                assert_eq!(rendered, expected, "`{input}` as {target}: {found:?}");
                let actual_type = found.ok().and_then(|value| value.data_type());
                assert!(
                    actual_type.is_none_or(|actual_type| actual_type == target),
                    "`{input}` as {target} is {actual_type:?}"
                );
            }
        }
    }

    /// Covers the types added in cluster version 2.
    #[test]
    fn narrow_numbers_dates_bytes_and_lists_are_exact_or_rejected() {
        let types = [
            "int32",
            "float32",
            "date",
            "bytes",
            "vector(2)",
            "list(int64)",
            "list(string)",
        ];
        let rows = [
            ("", ["null"; 7]),
            ("7", ["7", "7", "-", "-", "-", "-", "-"]),
            ("0.1", ["-", "0.1", "-", "-", "-", "-", "-"]),
            ("3000000000", ["-", "3000000000", "-", "-", "-", "-", "-"]),
            ("2024-03-01", ["-", "-", r#""2024-03-01""#, "-", "-", "-", "-"]),
            ("2024-03-01 08:00", ["-"; 7]),
            ("aGk=", ["-", "-", "-", r#""aGk=""#, "-", "-", "-"]),
            ("\\x6869", ["-", "-", "-", r#""aGk=""#, "-", "-", "-"]),
            (
                "[1, 2]",
                ["-", "-", "-", "-", "[1.0,2.0]", "[1,2]", r#"["1","2"]"#],
            ),
            ("[0.5]", ["-", "-", "-", "-", "-", "-", r#"["0.5"]"#]),
            ("[1, null]", ["-"; 7]),
            ("[]", ["-", "-", "-", "-", "-", "[]", "[]"]),
        ];
        for (input, expected) in rows {
            for (target, expected) in types.into_iter().zip(expected) {
                let target = target.parse().unwrap();
                let found = parse(input, Some(target));
                let rendered = found
                    .as_ref()
                    .map_or("-".to_owned(), |value| to_json(value).to_string());
                let rendered = if target == DataType::Float32 {
                    rendered.trim_end_matches(".0")
                } else {
                    &rendered
                };
                assert_eq!(rendered, expected, "`{input}` as {target}: {found:?}");
            }
        }
    }

    #[test]
    fn typed_values_convert_losslessly_or_are_rejected() {
        let float = Value::Float64;
        let convert = |value: Value, target| {
            convert(
                &value,
                target,
                &mut CellParser::uniform(Conventions::ALONE).column(""),
            )
        };
        assert_eq!(convert(float(3.0), Some(DataType::Int64)), Ok(Value::Int64(3)));
        assert_eq!(convert(float(f64::NAN), Some(DataType::Int64)), Ok(Value::Null));
        assert_eq!(convert(float(1.0), Some(DataType::Bool)), Ok(Value::Bool(true)));
        assert_eq!(convert(Value::Int64(17), Some(DataType::String)), Ok(text("17")));
        assert_eq!(convert(text("12.50"), Some(DataType::Float64)), Ok(float(12.5)));
        assert_eq!(convert(float(3.0), Some(DataType::String)), Ok(text("3")));
        assert_eq!(
            convert(Value::Bool(true), Some(DataType::Float64)),
            Ok(float(1.0))
        );
        for (value, target) in [
            (float(3.5), DataType::Int64),
            (float(1e300), DataType::Int64),
            (float(1e17), DataType::String),
            (float(f64::INFINITY), DataType::Float64),
            (float(1e300), DataType::Float32),
            (Value::Int64(7), DataType::Bytes),
            (Value::Int64(1234), DataType::Bytes),
            (Value::Bool(true), DataType::Int64),
            (Value::Int64(2), DataType::Bool),
        ] {
            assert!(
                convert(value.clone(), Some(target)).is_err(),
                "{value} as {target}"
            );
        }
    }

    #[test]
    fn untyped_values_are_inferred_and_codes_stay_strings() {
        assert_eq!(parse("7", None), Ok(Value::Int64(7)));
        assert_eq!(parse("7.5", None), Ok(Value::Float64(7.5)));
        assert_eq!(parse("true", None), Ok(Value::Bool(true)));
        for code in ["inf", "001", "18446744073709551615", "NA", "-"] {
            assert_eq!(parse(code, None), Ok(text(code)));
        }
    }

    #[test]
    fn json_numbers_keep_all_digits() {
        let large = serde_json::json!(u64::MAX);
        assert!(
            value_from_json(&large, Some(DataType::Int64))
                .unwrap_err()
                .contains("18446744073709551615")
        );
        assert_eq!(
            value_from_json(&large, Some(DataType::String)),
            Ok(text("18446744073709551615"))
        );
        assert_eq!(
            value_from_json(
                &serde_json::json!(1_709_281_800_000_i64),
                Some(DataType::Timestamp)
            ),
            Ok(Value::Timestamp(Timestamp::from_micros(1_709_281_800_000_000)))
        );
    }
}
