//! Operators that turn categories into numbers or other categories: `OneHotEncoder`, `LabelEncoder`; and `ZipMap`, which only names
//! numbers.

use std::collections::HashMap;
use std::sync::Arc;

use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::tensor::{OperatorError, OperatorResult, Tensor, Values, each_type, wrong};

pub(super) fn read(node: &Node<'_>, context: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "OneHotEncoder" => one_hot(node),
        "LabelEncoder" if context.version < 2 => old_label_encoder(node),
        "LabelEncoder" => label_encoder(node),
        "ZipMap" => single_output(|inputs, meter| {
            let input = inputs.only()?;
            meter.reserve(&input.shape)?;
            Ok(input.clone())
        }),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// Keys with their positions.
#[derive(Debug)]
enum Keys {
    Int(HashMap<i64, usize>),
    Text(HashMap<Arc<str>, usize>),
    /// Keyed by bits. All NaNs are one key, and so are both zeros.
    Float(HashMap<u32, usize>),
}

impl Keys {
    fn from_values(keys: &Values) -> OperatorResult<Keys> {
        fn first<T: Eq + std::hash::Hash>(keys: impl Iterator<Item = T>) -> HashMap<T, usize> {
            let mut indices = HashMap::new();
            for (index, key) in keys.enumerate() {
                indices.entry(key).or_insert(index);
            }
            indices
        }
        match keys {
            Values::Int(keys) => Ok(Keys::Int(first(keys.iter().copied()))),
            Values::Text(keys) => Ok(Keys::Text(first(keys.iter().cloned()))),
            Values::Float(keys) => Ok(Keys::Float(first(keys.iter().map(|key| bits(*key))))),
            other => unsupported(format!("keys of type {}", other.kind())),
        }
    }

    /// The key index of each element, or `None` if it is not a key.
    fn find(&self, values: &Values) -> OperatorResult<Vec<Option<usize>>> {
        Ok(match (self, values) {
            (Keys::Int(keys), Values::Int(list)) => {
                list.iter().map(|value| keys.get(value).copied()).collect()
            }
            (Keys::Text(keys), Values::Text(list)) => {
                list.iter().map(|value| keys.get(value).copied()).collect()
            }
            (Keys::Float(keys), Values::Float(list)) => list
                .iter()
                .map(|value| keys.get(&bits(*value)).copied())
                .collect(),
            (_, values) => return wrong(format!("it has no keys of type {}", values.kind())),
        })
    }
}

fn bits(value: f32) -> u32 {
    if value.is_nan() { f32::NAN.to_bits() } else { (value + 0.0).to_bits() }
}

/// One-hot encodes each element. Numbers are truncated to integers first.
fn one_hot(node: &Node<'_>) -> OperatorResult<Compute> {
    let ints = node.ints("cats_int64s")?;
    let strings = node.strings("cats_strings")?;
    let count = ints.len().max(strings.len());
    let categories = if ints.is_empty() {
        Values::Text(strings.into_iter().map(Into::into).collect())
    } else {
        Values::Int(ints)
    };
    let categories = Keys::from_values(&categories)?;
    let zeros = node.int("zeros")?.unwrap_or(1) != 0;
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let shape = [&input.shape[..], &[count]].concat();
        let mut values = vec![0.0; meter.reserve(&shape)?];
        let found = match &input.values {
            Values::Float(list) => {
                categories.find(&Values::Int(list.iter().map(|value| *value as i64).collect()))
            }
            Values::Double(list) => {
                categories.find(&Values::Int(list.iter().map(|value| *value as i64).collect()))
            }
            values => categories.find(values),
        };
        for (position, found) in found?.into_iter().enumerate() {
            match found {
                Some(category) => values[position * count + category] = 1.0,
                None if zeros || meter.trial => {}
                None => {
                    let value = each_type!(&input.values, list => list[position..=position].to_vec());
                    return Err(OperatorError::Row(covey_ml::Error::Setting {
                        name: "a categorical input",
                        value: format!("{value:?}"),
                        expected: "one that the model was trained with",
                    }));
                }
            }
        }
        Ok(Tensor::floats(shape, values))
    })
}

/// Replaces keys by values, and everything else by a default.
fn label_encoder(node: &Node<'_>) -> OperatorResult<Compute> {
    let lists = |strings: &str, ints: &str, floats: &str, tensor: &str| -> OperatorResult<Values> {
        if node.has(strings) {
            return Ok(Values::Text(
                node.strings(strings)?.into_iter().map(Into::into).collect(),
            ));
        }
        if node.has(ints) {
            return Ok(Values::Int(node.ints(ints)?));
        }
        if node.has(floats) {
            return Ok(Values::Float(node.floats(floats)?));
        }
        match node.tensor(tensor)? {
            Some(tensor) => Ok(tensor.values),
            None => wrong("it has no keys or no values"),
        }
    };
    let keys = lists("keys_strings", "keys_int64s", "keys_floats", "keys_tensor")?;
    let mut values = lists(
        "values_strings",
        "values_int64s",
        "values_floats",
        "values_tensor",
    )?;
    if keys.len() != values.len() {
        return wrong(format!("{} keys and {} values", keys.len(), values.len()));
    }
    // The default is appended to the values.
    let default = values.len();
    match (
        &mut values,
        node.tensor("default_tensor")?.map(|tensor| tensor.values),
    ) {
        (Values::Text(list), Some(Values::Text(default))) => list.extend(default),
        (Values::Int(list), Some(Values::Int(default))) => list.extend(default),
        (Values::Float(list), Some(Values::Float(default))) => list.extend(default),
        (Values::Double(list), Some(Values::Double(default))) => list.extend(default),
        (Values::Text(list), None) => list.push(node.text("default_string")?.unwrap_or("_Unused").into()),
        (Values::Int(list), None) => list.push(node.int("default_int64")?.unwrap_or(-1)),
        (Values::Float(list), None) => list.push(node.float("default_float")?.unwrap_or(-0.0)),
        _ => return unsupported("LabelEncoder whose default and values differ in type"),
    }
    if values.len() <= default {
        return wrong("its default is empty");
    }
    lookup(Keys::from_values(&keys)?, values, default)
}

/// Version 1, which maps strings to their indices.
fn old_label_encoder(node: &Node<'_>) -> OperatorResult<Compute> {
    let classes: Vec<Arc<str>> = node
        .strings("classes_strings")?
        .into_iter()
        .map(Into::into)
        .collect();
    let mut numbers: Vec<i64> = (0..classes.len() as i64).collect();
    numbers.push(node.int("default_int64")?.unwrap_or(-1));
    let default = classes.len();
    lookup(
        Keys::from_values(&Values::Text(classes))?,
        Values::Int(numbers),
        default,
    )
}

fn lookup(keys: Keys, values: Values, default: usize) -> OperatorResult<Compute> {
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        meter.reserve(&input.shape)?;
        let found = keys.find(&input.values)?;
        let indices: Vec<usize> = found.into_iter().map(|index| index.unwrap_or(default)).collect();
        Ok(Tensor::new(input.shape.clone(), values.pick(&indices)))
    })
}
