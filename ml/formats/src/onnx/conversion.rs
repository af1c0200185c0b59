//! Operators that change the type or the range of numbers: `Cast` and `Clip`.

use std::sync::Arc;

use super::message::Node;
use super::operator::{Compute, OperatorContext, single_output, unsupported};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, Values, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    match node.operator {
        "Cast" => cast(node).map(Some),
        "Clip" => clip(node).map(Some),
        _ => Ok(None),
    }
}

fn cast(node: &Node<'_>) -> OperatorResult<Compute> {
    let to = node.int("to")?.unwrap_or(0);
    let convert = match to {
        1 => |values: &Values| numbers(values, |value| value as f32, |value| value as f32).map(Values::Float),
        11 => |values: &Values| numbers(values, |value| value, |value| value as f64).map(Values::Double),
        6 | 7 => |values: &Values| numbers(values, truncate_to_i64, |value| value).map(Values::Int),
        9 => |values: &Values| numbers(values, |value| value != 0.0, |value| value != 0).map(Values::Bool),
        8 => |values: &Values| to_strings(values).map(Values::Text),
        _ => return unsupported(format!("Cast to element type {to}")),
    };
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        meter.reserve(&input.shape)?;
        let values = match (&input.values, to) {
            // Parse strings directly to the target type to avoid double rounding.
            (Values::Text(list), 1) => Values::Float(parse(list, meter)?),
            (Values::Text(list), 11) => Values::Double(parse(list, meter)?),
            (Values::Text(list), 6 | 7) => Values::Int(parse(list, meter)?),
            (values, _) => convert(values)?,
        };
        Ok(Tensor::new(input.shape.clone(), values))
    })
}

/// Converts between numeric types. `float` round-trips exactly through `double`.
fn numbers<T>(values: &Values, from_double: fn(f64) -> T, from_int: fn(i64) -> T) -> OperatorResult<Vec<T>> {
    Ok(match values {
        Values::Float(list) => list.iter().map(|value| from_double(f64::from(*value))).collect(),
        Values::Double(list) => list.iter().map(|value| from_double(*value)).collect(),
        Values::Int(list) => list.iter().map(|value| from_int(*value)).collect(),
        Values::Bool(list) => list.iter().map(|value| from_int(i64::from(*value))).collect(),
        Values::Text(_) => return unsupported("Cast from string to bool"),
    })
}

/// Truncates toward zero. Out-of-range values become `i64::MIN`, as with the CPU instruction that ONNX Runtime uses.
fn truncate_to_i64(value: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&value) { value as i64 } else { i64::MIN }
}

fn to_strings(values: &Values) -> OperatorResult<Vec<Arc<str>>> {
    match values {
        Values::Int(list) => Ok(list.iter().map(|value| value.to_string().into()).collect()),
        Values::Text(list) => Ok(list.clone()),
        other => unsupported(format!("Cast from {} to string", other.kind())),
    }
}

fn parse<T: std::str::FromStr + Default>(texts: &[Arc<str>], meter: &Meter) -> OperatorResult<Vec<T>> {
    let numbers = texts.iter().map(|text| match text.trim().parse() {
        Ok(number) => Ok(number),
        Err(_) if meter.trial => Ok(T::default()),
        Err(_) => Err(OperatorError::Row(covey_ml::Error::Setting {
            name: "a string input",
            value: format!("{text:?}"),
            expected: "a number",
        })),
    });
    numbers.collect()
}

/// `Clip`, whose limits were attributes before version 11 and are inputs since. NaN is preserved.
fn clip(node: &Node<'_>) -> OperatorResult<Compute> {
    let least = node.float("min")?;
    let greatest = node.float("max")?;
    single_output(move |inputs, meter| {
        let input = inputs.get(0)?;
        meter.reserve(&input.shape)?;
        let limit = |position: usize, attribute: Option<f32>| match inputs.optional(position) {
            Some(limit) if limit.values.len() == 1 => Ok(Some(limit.values.clone())),
            Some(limit) => wrong(format!("a limit of shape {:?}", limit.shape)),
            None => Ok(attribute.map(|limit| Values::Float(vec![limit]))),
        };
        let least = limit(1, least)?;
        let greatest = limit(2, greatest)?;
        macro_rules! clip {
            ($kind:ident, $list:ident) => {{
                let single = |limit: Option<Values>| match limit {
                    None => Ok(None),
                    Some(Values::$kind(limit)) => Ok(Some(limit[0])),
                    Some(other) => wrong(format!("a limit of type {}", other.kind())),
                };
                let least = single(least)?;
                let greatest = single(greatest)?;
                let clip = |value: &_| {
                    let value = *value;
                    let value = least.filter(|least| value < *least).unwrap_or(value);
                    greatest
                        .filter(|greatest| value > *greatest)
                        .unwrap_or(value)
                };
                Values::$kind($list.iter().map(clip).collect())
            }};
        }
        let values = match &input.values {
            Values::Float(list) => clip!(Float, list),
            Values::Double(list) => clip!(Double, list),
            Values::Int(list) => clip!(Int, list),
            other => return wrong(format!("it takes numbers, not {}", other.kind())),
        };
        Ok(Tensor::new(input.shape.clone(), values))
    })
}
