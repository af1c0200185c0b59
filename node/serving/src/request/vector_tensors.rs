//! Reads vector request features from tensors, whose elements are scalars.

use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::registry::embedding;
use covey_state::{DataType, Value};

/// The number of columns that an input takes in a tensor with all inputs.
pub(crate) fn width(data_type: DataType) -> usize {
    match data_type {
        DataType::Vector(dimension) => dimension.into(),
        _ => 1,
    }
}

/// Names the columns of a tensor with all inputs, and joins those of each vector. They must match the [`width`] of the inputs.
pub(crate) fn join(rows: &TableRows, inputs: &[(String, DataType)]) -> Result<TableRows, Failure> {
    let mut rest = rows.columns();
    let mut columns = Vec::new();
    for (name, data_type) in inputs {
        let (own, others) = rest.split_at(width(*data_type));
        rest = others;
        let DataType::Vector(dimension) = *data_type else {
            columns.push(own[0].clone());
            continue;
        };
        let value = |row: usize| {
            let number = |column: &Vec<Value>| {
                if column[row].is_null() { Some(f64::NAN) } else { column[row].as_input() }
            };
            let numbers: Option<Vec<f64>> = own.iter().map(number).collect();
            numbers.and_then(|it| vector(&it, dimension)).ok_or_else(|| {
                let reason = format!("`{name}` of row {row} must be {dimension} finite numbers, or all NaN");
                Failure::invalid("inputs", reason)
            })
        };
        columns.push((0..rows.len()).map(value).collect::<Result<Vec<_>, _>>()?);
    }
    let names = inputs.iter().map(|(name, _)| name.clone());
    TableRows::new("inputs", names.collect(), columns)
}

/// Converts a string such as `[0.5, 1]` to a vector of its length. Other values are unchanged, and are validated later.
pub(crate) fn parse(value: Value) -> Value {
    let from_text = |text: &str| {
        let items = text.trim().strip_prefix('[')?.strip_suffix(']')?.split(',');
        let numbers: Vec<f64> = items
            .map(|it| it.trim().parse::<f64>().ok())
            .collect::<Option<_>>()?;
        vector(&numbers, u16::try_from(numbers.len()).ok()?)
    };
    let parsed = match &value {
        Value::String(text) => from_text(text),
        _ => None,
    };
    parsed.unwrap_or(value)
}

/// A vector, or null if all components are NaN. `None` if only some are finite.
fn vector(numbers: &[f64], dimension: u16) -> Option<Value> {
    let value = embedding::values(numbers, dimension).pop()?;
    (!value.is_null() || numbers.iter().all(|number| number.is_nan())).then_some(value)
}
