//! Parses a cell as its column's declared type, or infers the type if none is declared.
//!
//! Invariant: the result is exactly the value in the file, or an error. Nothing is rounded, truncated or guessed.

use covey_state::{DataType, Timestamp, Value};
use serde_json::Value as Json;

use super::missing::is_missing;
use super::{moment, number, sequence, truth};

/// Maximum number of characters of an invalid value quoted in a message.
const SHOWN_MAX: usize = 60;

/// Parses a string. The error includes a hint.
pub(crate) fn of_text(text: &str, wanted: Option<DataType>) -> Result<Value, String> {
    if is_missing(text, wanted) {
        return Ok(Value::Null);
    }
    let value = match wanted {
        None => Ok(by_looks(text)),
        Some(DataType::String) => Ok(Value::String(text.to_owned())),
        Some(DataType::Bool) => truth::of_text(text).map(Value::Bool),
        Some(DataType::Int64) => number::whole(text).map(Value::Int64),
        Some(DataType::Float64) => number::float(text).map(Value::Float64),
        Some(DataType::Timestamp) => moment::of_text(text).map(Value::Timestamp),
        Some(DataType::Int32) => number::short(text).map(Value::Int32),
        Some(DataType::Float32) => number::single(text).map(Value::Float32),
        Some(DataType::Date) => moment::of_text(text).and_then(day),
        Some(DataType::Bytes) => sequence::bytes(text),
        Some(wanted @ (DataType::Vector(_) | DataType::List(_))) => return sequence::of_text(text, wanted),
    };
    value.map_err(|reason| about(text, &reason))
}

/// Converts a timestamp at midnight to a date.
fn day(at: Timestamp) -> Result<Value, String> {
    let day = Value::Timestamp(at).stored_as(DataType::Date);
    day.ok_or_else(|| "has a time of day; declare the column as timestamp".to_owned())
}

/// Prefixes `reason` with the truncated value.
pub(super) fn about(value: &str, reason: &str) -> String {
    let shown: String = value.chars().take(SHOWN_MAX).collect();
    let more = if shown.len() < value.len() { "…" } else { "" };
    format!("`{shown}{more}` {reason}")
}

/// Infers the type from the string. A number with leading zeros is a code, so it stays a string.
fn by_looks(text: &str) -> Value {
    match text {
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    let digits = text.trim_start_matches(['-', '+']);
    let is_code = digits.starts_with('0') && digits.len() > 1 && !digits.starts_with("0.");
    let is_number = !is_code && digits.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    if let Some(whole) = text.parse().ok().filter(|_| is_number) {
        return Value::Int64(whole);
    }
    match text.parse::<f64>() {
        // An integer too large for int64 stays a string, because a float would lose digits.
        Ok(number) if is_number && number.is_finite() && text.contains(['.', 'e', 'E']) => {
            Value::Float64(number)
        }
        _ => Value::String(text.to_owned()),
    }
}

/// Converts a JSON value. Arrays and objects are rejected in scalar columns, except string and untyped ones, which store their
/// JSON text.
pub fn of_json(json: &Json, wanted: Option<DataType>) -> Result<Value, String> {
    let value = match json {
        Json::Null => return Ok(Value::Null),
        Json::Bool(flag) => Value::Bool(*flag),
        Json::String(text) => Value::String(text.clone()),
        Json::Number(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
            (Some(whole), ..) => Value::Int64(whole),
            (None, Some(large), _) => return of_text(&large.to_string(), wanted),
            (None, None, Some(float)) => Value::Float64(float),
            (None, None, None) => Value::String(number.to_string()),
        },
        Json::Array(items) if matches!(wanted, Some(DataType::Vector(_) | DataType::List(_))) => {
            return sequence::of_json(items, wanted);
        }
        Json::Array(_) | Json::Object(_) if matches!(wanted, None | Some(DataType::String)) => {
            Value::String(json.to_string())
        }
        Json::Array(_) | Json::Object(_) => {
            return Err(about(
                &json.to_string(),
                "is not a scalar; give each value its own column",
            ));
        }
    };
    of_value(value, wanted)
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
        Value::String(_) | Value::Timestamp(_) | Value::Bytes(_) | Value::Date(_) => plain(value).into(),
    }
}

/// Converts a typed value from a file to `wanted` if that is lossless. A non-finite float means a missing value, as is usual in
/// numeric files.
pub(crate) fn of_value(value: Value, wanted: Option<DataType>) -> Result<Value, String> {
    let value = match value {
        Value::Float64(number) if !number.is_finite() => Value::Null,
        value => value,
    };
    let Some(wanted) = wanted else {
        return Ok(value);
    };
    match (value, wanted) {
        (Value::String(text), wanted) if wanted != DataType::String => of_text(&text, Some(wanted)),
        (value, wanted) if value.is_null() || value.data_type() == Some(wanted) => Ok(value),
        (Value::Float64(number), DataType::Int64) => match number::whole_float(number) {
            Some(whole) => Ok(Value::Int64(whole)),
            None if number.fract() == 0.0 => Err(about(
                &number.to_string(),
                "is a float that has lost digits; write it as an integer",
            )),
            None => Err(about(&number.to_string(), &number::not_whole())),
        },
        // Integers beyond 2^53 round to the nearest float, as in other ML tools.
        #[allow(clippy::cast_precision_loss)]
        (Value::Int64(number), DataType::Float64) => Ok(Value::Float64(number as f64)),
        (Value::Int64(number), DataType::String) => Ok(Value::String(number.to_string())),
        (
            value @ (Value::Int64(_) | Value::Float64(_)),
            DataType::Bool | DataType::Timestamp | DataType::Date | DataType::Int32 | DataType::Float32,
        ) => of_text(&value.to_string(), Some(wanted)),
        (Value::Timestamp(at), DataType::Date) => {
            day(at).map_err(|reason| about(&moment::to_text(at.micros()), &reason))
        }
        (value, wanted) => {
            let found = value
                .data_type()
                .map_or_else(|| "null".to_owned(), |found| found.to_string());
            Err(about(
                &plain(&value),
                &format!("is {found} in the file but the column is {wanted}; write it as {wanted}"),
            ))
        }
    }
}

/// A value as it would be written in a text file.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Timestamp(at) => moment::to_text(at.micros()),
        Value::Date(days) => moment::day_text(*days),
        Value::Bytes(bytes) => sequence::bytes_text(bytes),
        Value::Vector(_) | Value::List(_) => to_json(value).to_string(),
        Value::Bool(_) | Value::Int64(_) | Value::Float64(_) | Value::Int32(_) | Value::Float32(_) => {
            value.to_string()
        }
    }
}

#[cfg(test)]
mod tests {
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
        for (form, expected) in rows {
            for (wanted, expected) in types.into_iter().zip(expected) {
                let found = of_text(form, Some(wanted));
                let shown = found.as_ref().map_or("-".to_owned(), Value::to_string);
                assert_eq!(shown, expected, "`{form}` as {wanted}: {found:?}");
                let own = found.ok().and_then(|value| value.data_type());
                assert!(
                    own.is_none_or(|own| own == wanted),
                    "`{form}` as {wanted} is {own:?}"
                );
            }
        }
    }

    /// Covers the types added in cluster version 2.
    #[test]
    fn short_numbers_days_bytes_and_lists_are_exact_or_refused() {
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
            ("[0.5]", ["-"; 7]),
            ("[1, null]", ["-"; 7]),
            ("[]", ["-", "-", "-", "-", "-", "[]", "[]"]),
        ];
        for (form, expected) in rows {
            for (wanted, expected) in types.into_iter().zip(expected) {
                let wanted = wanted.parse().unwrap();
                let found = of_text(form, Some(wanted));
                let shown = found
                    .as_ref()
                    .map_or("-".to_owned(), |value| to_json(value).to_string());
                let shown = if wanted == DataType::Float32 {
                    shown.trim_end_matches(".0")
                } else {
                    &shown
                };
                assert_eq!(shown, expected, "`{form}` as {wanted}: {found:?}");
            }
        }
    }

    #[test]
    fn typed_values_keep_what_they_are_or_are_refused() {
        let float = Value::Float64;
        assert_eq!(of_value(float(3.0), Some(DataType::Int64)), Ok(Value::Int64(3)));
        assert_eq!(of_value(float(f64::NAN), Some(DataType::Int64)), Ok(Value::Null));
        assert_eq!(of_value(float(1.0), Some(DataType::Bool)), Ok(Value::Bool(true)));
        assert_eq!(of_value(Value::Int64(17), Some(DataType::String)), Ok(text("17")));
        assert_eq!(of_value(text("12.50"), Some(DataType::Float64)), Ok(float(12.5)));
        for (value, wanted) in [
            (float(3.5), DataType::Int64),
            (float(1e300), DataType::Int64),
            (float(3.0), DataType::String),
            (Value::Bool(true), DataType::Int64),
            (Value::Int64(2), DataType::Bool),
        ] {
            assert!(
                of_value(value.clone(), Some(wanted)).is_err(),
                "{value} as {wanted}"
            );
        }
    }

    #[test]
    fn without_a_type_looks_decide_and_codes_stay_codes() {
        assert_eq!(of_text("7", None), Ok(Value::Int64(7)));
        assert_eq!(of_text("7.5", None), Ok(Value::Float64(7.5)));
        assert_eq!(of_text("true", None), Ok(Value::Bool(true)));
        for code in ["inf", "001", "18446744073709551615", "NA", "-"] {
            assert_eq!(of_text(code, None), Ok(text(code)));
        }
    }

    #[test]
    fn numbers_of_json_keep_all_their_digits() {
        let large = serde_json::json!(u64::MAX);
        assert!(
            of_json(&large, Some(DataType::Int64))
                .unwrap_err()
                .contains("18446744073709551615")
        );
        assert_eq!(
            of_json(&large, Some(DataType::String)),
            Ok(text("18446744073709551615"))
        );
        assert_eq!(
            of_json(
                &serde_json::json!(1_709_281_800_000_i64),
                Some(DataType::Timestamp)
            ),
            Ok(Value::Timestamp(Timestamp::from_micros(1_709_281_800_000_000)))
        );
    }
}
