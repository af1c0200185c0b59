//! Window filters: only rows that match are aggregated.
//!
//! Definitions give them as a string, such as `channel = 'online' and amount > 10`: column-to-constant comparisons joined by
//! `and`.

use std::cmp::Ordering;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::value::{DataType, Value};

/// Maximum number of comparisons per aggregate.
pub const CONDITIONS_MAX: usize = 16;

/// How a value is compared with a constant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Comparison {
    /// `=`
    #[n(0)]
    Equal,
    /// `!=`
    #[n(1)]
    NotEqual,
    /// `<`
    #[n(2)]
    Less,
    /// `<=`
    #[n(3)]
    AtMost,
    /// `>`
    #[n(4)]
    More,
    /// `>=`
    #[n(5)]
    AtLeast,
}

impl Comparison {
    /// The operator tokens. Longer ones come before their prefixes.
    const OPERATORS: [(&str, Self); 6] = [
        ("!=", Self::NotEqual),
        ("<=", Self::AtMost),
        (">=", Self::AtLeast),
        ("=", Self::Equal),
        ("<", Self::Less),
        (">", Self::More),
    ];

    const fn matches(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::AtMost => order.is_le(),
            Self::More => order.is_gt(),
            Self::AtLeast => order.is_ge(),
        }
    }
}

/// A comparison of a column with a constant. Null never matches.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Condition {
    #[n(0)]
    pub column: String,
    #[n(1)]
    pub comparison: Comparison,
    /// The constant operand.
    #[n(2)]
    pub constant: Value,
    /// The constant as a float32 column stores it, which counts as equal to it. Since cluster version 3, declaring a view sets this
    /// if the two differ and the column is or was float32.
    #[n(3)]
    #[serde(skip)]
    pub rounded: Option<f32>,
}

impl Condition {
    /// Rejects a constant that is not comparable with the column's type.
    pub fn check(&self, data_type: DataType) -> Result<(), String> {
        let compared = match data_type {
            DataType::Int32 => DataType::Int64,
            DataType::Float32 => DataType::Float64,
            other => other,
        };
        let constant = self.constant.widened(compared);
        if data_type != DataType::Timestamp && constant.data_type() == Some(compared) {
            return Ok(());
        }
        Err(format!(
            "`{}` is {data_type}, which cannot be compared with {}",
            self.column,
            format_constant(&self.constant)
        ))
    }

    /// Whether a column value matches.
    pub(crate) fn matches(&self, value: &Value) -> bool {
        if let Some(rounded) = self.rounded
            && value.as_number() == Some(f64::from(rounded))
        {
            return self.comparison.matches(Ordering::Equal);
        }
        let order = match (value, &self.constant) {
            (Value::Bool(value), Value::Bool(constant)) => Some(value.cmp(constant)),
            (Value::Int64(value), Value::Int64(constant)) => Some(value.cmp(constant)),
            (Value::Float64(value), Value::Float64(constant)) => value.partial_cmp(constant),
            // Validation accepts only constants that are exact as floats.
            #[allow(clippy::cast_precision_loss)]
            (Value::Float64(value), Value::Int64(constant)) => value.partial_cmp(&(*constant as f64)),
            (Value::Int32(value), Value::Int64(constant)) => Some(i64::from(*value).cmp(constant)),
            (Value::Float32(value), Value::Float64(constant)) => f64::from(*value).partial_cmp(constant),
            #[allow(clippy::cast_precision_loss)]
            (Value::Float32(value), Value::Int64(constant)) => {
                f64::from(*value).partial_cmp(&(*constant as f64))
            }
            (Value::String(value), Value::String(constant)) => Some(value.cmp(constant)),
            _ => None,
        };
        order.is_some_and(|order| self.comparison.matches(order))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut operators = Comparison::OPERATORS.iter();
        let operator = operators.find(|(_, comparison)| *comparison == self.comparison);
        let operator = operator.map_or("?", |(operator, _)| operator);
        let constant = format_constant(&self.constant);
        if self.column.chars().all(needs_no_quotes) {
            write!(f, "{} {operator} {constant}", self.column)
        } else {
            write!(
                f,
                "\"{}\" {operator} {constant}",
                self.column.replace('"', "\"\"")
            )
        }
    }
}

/// Formats conditions in definition syntax; empty if there are none.
pub fn to_text(conditions: &[Condition]) -> String {
    let parts: Vec<String> = conditions.iter().map(ToString::to_string).collect();
    parts.join(" and ")
}

/// Parses conditions; an empty string has none.
pub fn from_text(text: &str) -> Result<Vec<Condition>, String> {
    let mut conditions = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        if !conditions.is_empty() {
            let next = rest.strip_prefix("and");
            let next = next.filter(|next| next.is_empty() || next.starts_with(char::is_whitespace));
            rest = next.ok_or_else(|| syntax_error(rest, "`and`"))?;
        }
        let (condition, after) = parse_comparison(rest.trim_start())?;
        conditions.push(condition);
        rest = after.trim_start();
    }
    Ok(conditions)
}

/// Parses one comparison, and returns the remaining input.
fn parse_comparison(text: &str) -> Result<(Condition, &str), String> {
    let (column, rest) = if let Some(quoted) = text.strip_prefix('"') {
        unquote(quoted, '"').ok_or_else(|| format!("a double quote is missing at the end of {text}"))?
    } else {
        let end = text.find(|c: char| !needs_no_quotes(c));
        let (column, rest) = text.split_at(end.unwrap_or(text.len()));
        (column.to_owned(), rest)
    };
    if column.is_empty() {
        return Err(syntax_error(text, "a column"));
    }
    let rest = rest.trim_start();
    let mut operators = Comparison::OPERATORS.iter();
    let found =
        operators.find_map(|(operator, comparison)| Some((*comparison, rest.strip_prefix(operator)?)));
    let (comparison, rest) = found.ok_or_else(|| syntax_error(rest, "=, !=, <, <=, > or >="))?;
    let (constant, rest) = parse_constant(rest.trim_start())?;
    let condition = Condition {
        column,
        comparison,
        constant,
        rounded: None,
    };
    Ok((condition, rest))
}

/// Parses a single-quoted string (with `''` as an escaped quote), a number, `true` or `false`.
fn parse_constant(text: &str) -> Result<(Value, &str), String> {
    let expected = "a string in single quotes, a number, true or false";
    if let Some(quoted) = text.strip_prefix('\'') {
        let found = unquote(quoted, '\'').map(|(content, rest)| (Value::String(content), rest));
        return found.ok_or_else(|| format!("a single quote is missing at the end of {text}"));
    }
    let end = text.find(char::is_whitespace).unwrap_or(text.len());
    let (word, rest) = text.split_at(end);
    let number = || word.parse().ok().filter(|number: &f64| number.is_finite());
    let is_number = word.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '.'));
    let value = match (word, word.parse()) {
        ("true", _) => Some(Value::Bool(true)),
        ("false", _) => Some(Value::Bool(false)),
        (_, Ok(integer)) => Some(Value::Int64(integer)),
        _ if is_number => number().map(Value::Float64),
        _ => None,
    };
    value
        .map(|value| (value, rest))
        .ok_or_else(|| syntax_error(text, expected))
}

const fn needs_no_quotes(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-')
}

/// The text up to the closing quote, in which two quotes stand for one, and the remaining input.
fn unquote(mut rest: &str, quote: char) -> Option<(String, &str)> {
    let mut content = String::new();
    loop {
        let (part, after) = rest.split_once(quote)?;
        content.push_str(part);
        let Some(escaped) = after.strip_prefix(quote) else {
            return Some((content, after));
        };
        content.push(quote);
        rest = escaped;
    }
}

fn syntax_error(text: &str, expected: &str) -> String {
    if text.is_empty() {
        format!("unexpected end of input: expected {expected}")
    } else {
        format!("`{text}` does not begin with {expected}")
    }
}

/// Formats a constant in definition syntax.
fn format_constant(constant: &Value) -> String {
    match constant {
        Value::String(text) => format!("'{}'", text.replace('\'', "''")),
        // Keep the decimal point, so that it parses back as a float.
        Value::Float64(number) => format!("{number:?}"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_round_trip() {
        let text =
            "channel = 'o''clock and on' and amount >= 10 and rate < -0.5 and present != true and rate > 2.0";
        let conditions = from_text(text).unwrap();
        assert_eq!(to_text(&conditions), text);
        assert_eq!(conditions[0].constant, Value::String("o'clock and on".to_owned()));
        assert_eq!(conditions[1].constant, Value::Int64(10));
        assert_eq!(conditions[4].constant, Value::Float64(2.0));
        assert_eq!(from_text(" amount>10 ").unwrap()[0].comparison, Comparison::More);
        assert_eq!(from_text("  "), Ok(Vec::new()));
    }

    #[test]
    fn syntax_errors_name_the_expected_token() {
        for (text, reason) in [
            (
                "amount",
                "unexpected end of input: expected =, !=, <, <=, > or >=",
            ),
            ("= 1", "`= 1` does not begin with a column"),
            ("amount > 1 or x = 2", "`or x = 2` does not begin with `and`"),
            (
                "amount > ten",
                "`ten` does not begin with a string in single quotes, a number, true or false",
            ),
            (
                "amount > inf",
                "`inf` does not begin with a string in single quotes, a number, true or false",
            ),
            (
                "channel = 'online",
                "a single quote is missing at the end of 'online",
            ),
            ("amount > 1 and ", "unexpected end of input: expected a column"),
        ] {
            assert_eq!(from_text(text), Err(reason.to_owned()), "{text}");
        }
    }

    #[test]
    fn a_constant_is_compared_with_values_of_its_type_only() {
        let condition = |text: &str| from_text(text).unwrap().remove(0);
        assert_eq!(condition("x > 3").check(DataType::Float64), Ok(()));
        assert_eq!(
            condition("x > 3.5").check(DataType::Int64),
            Err("`x` is int64, which cannot be compared with 3.5".to_owned())
        );
        assert!(condition("x > 3").check(DataType::Timestamp).is_err());
        assert!(condition("x >= 3").matches(&Value::Float64(3.0)));
        assert!(!condition("x > 3").matches(&Value::Float64(3.0)));
        assert!(condition("x < 'b'").matches(&Value::String("a".to_owned())));
        assert!(
            !condition("x != 3").matches(&Value::Null),
            "a null meets no condition"
        );
    }
}
