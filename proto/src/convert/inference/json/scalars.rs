//! Deserializes JSON directly into column values, without an intermediate tree.

use std::borrow::Cow;
use std::fmt;

use covey_state::Value;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, de};

use crate::convert::inference::error::InferError;

/// Maximum list nesting depth.
const NESTING_MAX: usize = 8;

/// Deserializes JSON into `T`.
pub(super) fn read<T: de::DeserializeOwned>(json: &[u8]) -> Result<T, InferError> {
    serde_json::from_slice(&without_nan(json)).map_err(|error| InferError::Json(error.to_string()))
}

/// Replaces bare `NaN` tokens, which many clients emit for missing numbers, with `null`.
pub fn without_nan(json: &[u8]) -> Cow<'_, [u8]> {
    const NAN: &[u8] = b"NaN";
    if !json.windows(NAN.len()).any(|word| word == NAN) {
        return Cow::Borrowed(json);
    }
    let mut clean = Vec::with_capacity(json.len() + json.len() / NAN.len());
    let mut in_string = false;
    let mut rest = json;
    while let Some((byte, following)) = rest.split_first() {
        match byte {
            b'\\' if in_string => {
                let (pair, following) = rest.split_at(rest.len().min(2));
                clean.extend_from_slice(pair);
                rest = following;
                continue;
            }
            b'"' => in_string = !in_string,
            b'N' if !in_string && rest.starts_with(NAN) => {
                clean.extend_from_slice(b"null");
                rest = &rest[NAN.len()..];
                continue;
            }
            _ => {}
        }
        clean.push(*byte);
        rest = following;
    }
    Cow::Owned(clean)
}

/// Tensor elements, as a flat or nested list.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Elements(pub(super) Vec<Value>);

/// A KServe V1 row.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Instance {
    /// Values in the order of the inputs.
    Positional(Vec<Value>),
    /// Values keyed by input name.
    Named(Vec<(String, Value)>),
}

/// A parsed JSON value.
enum Item {
    Scalar(Value),
    List(Vec<Value>),
    Object(Vec<(String, Value)>),
}

/// Deserializes a value, tracking the nesting depth.
#[derive(Clone, Copy)]
struct ItemVisitor {
    depth: usize,
}

impl<'de> Deserialize<'de> for Elements {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match (ItemVisitor { depth: 0 }).deserialize(deserializer)? {
            Item::List(values) => Ok(Self(values)),
            Item::Scalar(Value::Null) => Ok(Self::default()),
            Item::Scalar(_) | Item::Object(_) => Err(D::Error::custom("the data of a tensor must be a list")),
        }
    }
}

impl<'de> Deserialize<'de> for Instance {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match (ItemVisitor { depth: 0 }).deserialize(deserializer)? {
            Item::Scalar(value) => Self::Positional(vec![value]),
            Item::List(values) => Self::Positional(values),
            Item::Object(fields) => Self::Named(fields),
        })
    }
}

impl<'de> DeserializeSeed<'de> for ItemVisitor {
    type Value = Item;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Item, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = Item;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a number, a string, true, false, null or a list of these")
    }

    fn visit_unit<E>(self) -> Result<Item, E> {
        Ok(Item::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Item, E> {
        Ok(Item::Scalar(Value::Bool(flag)))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Item, E> {
        Ok(Item::Scalar(Value::Int64(number)))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Item, E> {
        let number = i64::try_from(number);
        let number = number.map_err(|_| E::custom(format!("an integer exceeds {}", i64::MAX)))?;
        Ok(Item::Scalar(Value::Int64(number)))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Item, E> {
        Ok(Item::Scalar(Value::Float64(number)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Item, E> {
        Ok(Item::Scalar(Value::String(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Item, A::Error> {
        if self.depth == NESTING_MAX {
            return Err(A::Error::custom(format!(
                "lists are nested more than {NESTING_MAX} times"
            )));
        }
        let inner = Self {
            depth: self.depth + 1,
        };
        let mut values = Vec::new();
        while let Some(item) = items.next_element_seed(inner)? {
            match item {
                Item::Scalar(value) => values.push(value),
                Item::List(mut list) => values.append(&mut list),
                Item::Object(_) => return Err(A::Error::custom("a tensor element cannot be an object")),
            }
        }
        Ok(Item::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Item, A::Error> {
        let mut named = Vec::new();
        while let Some(name) = fields.next_key::<String>()? {
            let value = match fields.next_value_seed(Self {
                depth: self.depth + 1,
            })? {
                Item::Scalar(value) => value,
                // Some clients send each value as a single-element list.
                Item::List(mut list) if list.len() == 1 => list.remove(0),
                Item::List(_) | Item::Object(_) => {
                    return Err(A::Error::custom(format!("`{name}` must have one value")));
                }
            };
            named.push((name, value));
        }
        Ok(Item::Object(named))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_may_be_nested_up_to_a_limit() {
        let read = |json: &str| read::<Elements>(json.as_bytes());
        let expected = vec![
            Value::Int64(1),
            Value::Float64(0.5),
            Value::Null,
            Value::Bool(true),
        ];
        for json in ["[1, 0.5, null, true]", "[[1, 0.5], [NaN, true]]"] {
            assert_eq!(read(json), Ok(Elements(expected.clone())));
        }
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(read(&nested(NESTING_MAX)).is_ok());
        let error = read(&nested(NESTING_MAX + 1)).unwrap_err().to_string();
        assert!(error.contains("nested more than 8 times"), "{error}");
        assert!(read("[18446744073709551615]").is_err());
        assert!(read("[{}]").is_err());
    }

    #[test]
    fn only_bare_nan_is_replaced() {
        let clean = |json: &str| String::from_utf8(without_nan(json.as_bytes()).into_owned()).unwrap();
        assert_eq!(
            clean(r#"[NaN, "NaN \"NaN", NaN]"#),
            r#"[null, "NaN \"NaN", null]"#
        );
        assert_eq!(clean(r#"["a\\", NaN, "\"#), r#"["a\\", null, "\"#);
        assert_eq!(clean("[1]"), "[1]");
    }
}
