//! Parses only the selected fields of a JSON object.
//!
//! Invariant: an unselected field is only checked for syntax, so its depth, numbers and escapes cannot cause an error.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use covey_values::DataType;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value as Json};

use crate::parsing::{json_text, number};
use crate::readers::selection::{ColumnSelection, UndeclaredColumns, nested_path};

/// The keys of an object in order, with their values. Unselected values are null.
pub(super) type ParsedFields<'a> = Vec<(Cow<'a, str>, Json)>;

/// The fields that a selection may read.
pub(super) struct SelectedFields {
    /// The top-level names in lower case, or `None` for all.
    names: Option<HashSet<String>>,
    /// The sources of renames that may be nested.
    paths: Vec<String>,
    /// The top-level names that are read as integers, in lower case.
    integers: HashSet<String>,
    /// The top-level names that are read as lists of anything but floats, in lower case.
    exact_lists: HashSet<String>,
}

impl SelectedFields {
    pub(super) fn new(selection: &ColumnSelection) -> Self {
        let sources = || selection.renames.iter().map(|(from, _)| from);
        let names = selection.types.keys().chain(sources());
        let names = names.map(|name| name.trim().to_lowercase());
        let read_as = |is_wanted: fn(DataType) -> bool| {
            let has_type = |name: &String| selection.types.get(name).copied().is_some_and(is_wanted);
            let renamed = selection.renames.iter().filter(|(_, to)| has_type(to));
            let own = selection.types.keys().filter(|name| has_type(name));
            let names = own.chain(renamed.map(|(from, _)| from));
            names
                .map(|name| name.trim().to_lowercase())
                .collect::<HashSet<String>>()
        };
        Self {
            integers: read_as(|it| matches!(it, DataType::Int32 | DataType::Int64)),
            exact_lists: read_as(|it| match it {
                DataType::List(element) => {
                    !matches!(element.data_type(), DataType::Float32 | DataType::Float64)
                }
                _ => false,
            }),
            names: (selection.undeclared == UndeclaredColumns::Ignore).then(|| names.collect()),
            paths: sources().filter(|from| from.contains('.')).cloned().collect(),
        }
    }

    /// Parses a text that holds exactly one object.
    pub(super) fn parse<'a>(&self, text: &'a [u8]) -> serde_json::Result<ParsedFields<'a>> {
        let mut input = serde_json::Deserializer::from_slice(text);
        let mut fields = input.deserialize_map(self)?;
        input.end()?;
        // Only its notation shows that `4.11111E+15` has lost digits. As a string, it is rejected like a CSV cell.
        for (key, value) in fields.iter_mut().filter(|(_, value)| value.is_f64()) {
            if let Some(token) = value
                .as_f64()
                .and_then(|float| number::rounded_token(text, float))
                && self.integers.contains(&key.trim().to_lowercase())
            {
                *value = Json::String(token.to_owned());
            } else if let Some(digits) = value.as_f64().and_then(|float| number::wide_integer(text, float)) {
                *value = Json::String(digits.to_owned());
            }
        }
        self.keep_list_digits(text, &mut fields);
        Ok(fields)
    }

    /// Replaces each array whose floats may have lost digits with its text, which converts like a CSV cell.
    fn keep_list_digits(&self, text: &[u8], fields: &mut ParsedFields<'_>) {
        if self.exact_lists.is_empty() {
            return;
        }
        let mut written: Option<Vec<&str>> = None;
        for (position, (key, value)) in fields.iter_mut().enumerate() {
            if value.is_array()
                && self.exact_lists.contains(&key.trim().to_lowercase())
                && value
                    .as_array()
                    .is_some_and(|items| items.iter().any(Json::is_f64))
            {
                let split = || {
                    str::from_utf8(text)
                        .map(json_text::field_values)
                        .unwrap_or_default()
                };
                if let Some(list) = written.get_or_insert_with(split).get(position) {
                    *value = Json::String((*list).to_owned());
                }
            }
        }
    }

    fn contains(&self, key: &str) -> bool {
        let is_known =
            |names: &HashSet<String>| names.contains(key) || names.contains(&key.trim().to_lowercase());
        self.names.as_ref().is_none_or(is_known)
    }
}

/// Borrows parsed fields.
pub(super) fn borrowed<'a>(fields: &'a [(Cow<'_, str>, Json)]) -> Vec<(&'a str, &'a Json)> {
    fields.iter().map(|(key, value)| (&**key, value)).collect()
}

impl<'de> Visitor<'de> for &SelectedFields {
    type Value = ParsedFields<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::with_capacity(self.names.as_ref().map_or(0, HashSet::len));
        while let Some(key) = map.next_key_seed(Key)? {
            let value = if self.contains(&key) {
                map.next_value::<Json>()?
            } else {
                next_nested(&mut map, &key, self.paths.iter().map(String::as_str))?.unwrap_or_default()
            };
            fields.push((key, value));
        }
        Ok(fields)
    }
}

/// Reads the parts of the value of `key` that `paths` lead to, or skips it if there are none.
fn next_nested<'de, 'p, A: MapAccess<'de>>(
    map: &mut A,
    key: &str,
    paths: impl Iterator<Item = &'p str>,
) -> Result<Option<Json>, A::Error> {
    let inner: Vec<&str> = paths.filter_map(|path| nested_path(path, key)).collect();
    if inner.is_empty() {
        map.next_value::<IgnoredAny>().map(|_| None)
    } else {
        map.next_value_seed(Nested(&inner)).map(Some)
    }
}

/// A key, which is borrowed unless it has escapes.
struct Key;

impl<'de> DeserializeSeed<'de> for Key {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Cow<'de, str>, D::Error> {
        input.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for Key {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_borrowed_str<E: Error>(self, key: &'de str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Borrowed(key))
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Owned(key.to_owned()))
    }
}

/// An object reduced to these paths. Any other value has no fields, and reads as null.
struct Nested<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for Nested<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Json, D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Nested<'_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut object = Map::new();
        while let Some(key) = map.next_key_seed(Key)? {
            let value = if self.0.iter().any(|path| **path == *key) {
                Some(map.next_value::<Json>()?)
            } else {
                next_nested(&mut map, &key, self.0.iter().copied())?
            };
            if let Some(value) = value {
                object.insert(key.into_owned(), value);
            }
        }
        Ok(Json::Object(object))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Json, A::Error> {
        IgnoredAny.visit_seq(items).map(|_| Json::Null)
    }

    fn visit_unit<E: Error>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Json, E> {
        Ok(Json::Null)
    }
}
