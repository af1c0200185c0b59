//! Values with several encodings in CatBoost files. Each is deserialized directly, without buffering.

use std::fmt;
use std::marker::PhantomData;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// A number, a list of numbers, or null.
#[derive(Debug)]
pub(super) struct Numbers(pub Vec<f64>);

impl<'de> Deserialize<'de> for Numbers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Numbers, D::Error> {
        deserializer.deserialize_any(NumbersVisitor)
    }
}

struct NumbersVisitor;

impl<'de> Visitor<'de> for NumbersVisitor {
    type Value = Numbers;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a number or a list of numbers")
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Numbers, E> {
        Ok(Numbers(vec![value]))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Numbers, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Numbers, E> {
        self.visit_f64(value as f64)
    }

    fn visit_unit<E: Error>(self) -> Result<Numbers, E> {
        Ok(Numbers(Vec::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Numbers, A::Error> {
        let mut numbers = Vec::new();
        while let Some(number) = list.next_element()? {
            numbers.push(number);
        }
        Ok(Numbers(numbers))
    }
}

/// A label of any kind, as a string.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Label(pub String);

impl<'de> Deserialize<'de> for Label {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Label, D::Error> {
        deserializer.deserialize_any(LabelVisitor)
    }
}

struct LabelVisitor;

impl Visitor<'_> for LabelVisitor {
    type Value = Label;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a label: a string, a number, true or false")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Label, E> {
        Ok(Label(value.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Label, E> {
        Ok(Label(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Label, E> {
        Ok(Label(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Label, E> {
        Ok(Label(value.to_string()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Label, E> {
        Ok(Label(value.to_owned()))
    }
}

/// An object, or a string that contains it as JSON.
#[derive(Debug)]
pub(super) struct Quoted<T>(pub T);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Quoted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Quoted<T>, D::Error> {
        deserializer.deserialize_any(QuotedVisitor(PhantomData))
    }
}

struct QuotedVisitor<T>(PhantomData<T>);

impl<'de, T: DeserializeOwned> Visitor<'de> for QuotedVisitor<T> {
    type Value = Quoted<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or a JSON string")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Quoted<T>, E> {
        serde_json::from_str(value).map(Quoted).map_err(E::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Quoted<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(Quoted)
    }
}

/// An entry in a count table: a combination hash as a string, or one of its counts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Entry {
    Hash(u64),
    Number(f64),
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entry, D::Error> {
        deserializer.deserialize_any(EntryVisitor)
    }
}

struct EntryVisitor;

impl Visitor<'_> for EntryVisitor {
    type Value = Entry;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a hash as a string, or a number")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Entry, E> {
        let hash = value.parse();
        hash.map(Entry::Hash)
            .map_err(|_| E::invalid_value(serde::de::Unexpected::Str(value), &self))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Entry, E> {
        Ok(Entry::Number(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Entry, E> {
        Ok(Entry::Number(value as f64))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Entry, E> {
        Ok(Entry::Number(value as f64))
    }
}
