//! The lists of pandas categories at the end of a LightGBM model, which the Python package adds as JSON.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

use super::text::{corrupt, unsupported};
use crate::error::{ImportError, Result};

/// Maximum categories per model, to bound memory.
const CATEGORIES_MAX: usize = 1 << 20;

/// Prefix of the line with the lists.
const LINE_PREFIX: &str = "pandas_categorical:";

/// The categories of one column, by their position in the training data.
#[derive(Debug, PartialEq)]
pub(super) enum Labels {
    Strings(Vec<String>),
    /// Numbers, and booleans as 0 and 1.
    Numbers(Vec<f64>),
}

impl Labels {
    /// Reads the lists from the last line; empty if there is no such line or training did not use a data frame.
    pub(super) fn read(tail: &str) -> Result<Vec<Labels>> {
        let last = tail.trim_end().lines().next_back().unwrap_or("");
        let Some(json) = last.strip_prefix(LINE_PREFIX) else {
            if !last.is_empty() && LINE_PREFIX.starts_with(last) {
                return Err(corrupt(
                    "end",
                    format!("there is only {last:?}: the file is truncated"),
                ));
            }
            return Ok(Vec::new());
        };
        let commas = json.bytes().filter(|byte| *byte == b',').count();
        if commas >= CATEGORIES_MAX {
            return Err(ImportError::Limit {
                what: "pandas categories",
                actual: commas as u64 + 1,
                limit: CATEGORIES_MAX as u64,
            });
        }
        let lists: Option<Vec<Vec<Label>>> = serde_json::from_str(json).map_err(|error| {
            corrupt(
                "pandas_categorical",
                format!("it is not a list of lists: {error}"),
            )
        })?;
        lists
            .unwrap_or_default()
            .into_iter()
            .map(Labels::from_values)
            .collect()
    }

    fn from_values(labels: Vec<Label>) -> Result<Labels> {
        let mut strings = Vec::new();
        let mut numbers = Vec::new();
        for label in labels {
            match label {
                Label::Text(text) => strings.push(text),
                Label::Number(number) => numbers.push(number),
            }
        }
        match (strings.is_empty(), numbers.is_empty()) {
            (false, false) => Err(unsupported(
                "pandas categories of strings and numbers in one column",
            )),
            (_, true) => Ok(Labels::Strings(strings)),
            (true, false) => Ok(Labels::Numbers(numbers)),
        }
    }

    /// The number of categories.
    pub(super) fn len(&self) -> usize {
        match self {
            Labels::Strings(strings) => strings.len(),
            Labels::Numbers(numbers) => numbers.len(),
        }
    }
}

/// One category.
enum Label {
    Text(String),
    Number(f64),
}

impl<'de> Deserialize<'de> for Label {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Label, D::Error> {
        deserializer.deserialize_any(LabelVisitor)
    }
}

struct LabelVisitor;

impl Visitor<'_> for LabelVisitor {
    type Value = Label;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, a number or a boolean")
    }

    fn visit_str<E: Error>(self, text: &str) -> std::result::Result<Label, E> {
        Ok(Label::Text(text.to_owned()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> std::result::Result<Label, E> {
        Ok(Label::Number(f64::from(u8::from(value))))
    }

    fn visit_f64<E: Error>(self, number: f64) -> std::result::Result<Label, E> {
        // Adding 0 normalizes -0.
        Ok(Label::Number(number + 0.0))
    }

    fn visit_i64<E: Error>(self, number: i64) -> std::result::Result<Label, E> {
        let float = number as f64;
        // Larger integers are not exact as floats.
        if number.unsigned_abs() > 1 << 53 {
            return Err(E::custom(format!("{number} has too many digits for a category")));
        }
        Ok(Label::Number(float))
    }

    fn visit_u64<E: Error>(self, number: u64) -> std::result::Result<Label, E> {
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        self.visit_i64(number)
    }
}
