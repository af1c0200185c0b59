//! Numeric preprocessing operators in `ai.onnx.ml`: `Scaler`, `Imputer`, `Normalizer`, `Binarizer` and
//! `FeatureVectorizer`.

use super::message::Node;
use super::operator::{Compute, Inputs, OperatorContext, single_output, unsupported};
use super::tensor::{Meter, OperatorError, OperatorResult, Tensor, Values, wrong};

pub(super) fn read(node: &Node<'_>, _: &OperatorContext<'_>) -> OperatorResult<Option<Compute>> {
    let compute = match node.operator {
        "Scaler" => scaler(node),
        "Imputer" => imputer(node),
        "Normalizer" => normalizer(node),
        "Binarizer" => binarizer(node),
        "FeatureVectorizer" => vectorizer(node),
        _ => return Ok(None),
    };
    compute.map(Some)
}

/// `(x - offset) * scale`, in the precision of the input.
fn scaler(node: &Node<'_>) -> OperatorResult<Compute> {
    let offsets = node.floats("offset")?;
    let scales = node.floats("scale")?;
    if offsets.len() != scales.len() || scales.is_empty() {
        return wrong(format!("{} offsets and {} scales", offsets.len(), scales.len()));
    }
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let (_, width) = input.matrix_shape()?;
        if scales.len() != 1 && scales.len() != width {
            return wrong(format!("{} scales for {width} columns", scales.len()));
        }
        meter.reserve(&input.shape)?;
        let pairs = offsets.iter().zip(&scales).cycle();
        let values = match &input.values {
            Values::Double(list) => {
                let scaled = list.iter().zip(pairs).map(|(value, (offset, scale))| {
                    ((value - f64::from(*offset)) * f64::from(*scale)) as f32
                });
                scaled.collect()
            }
            _ => {
                let list = input.to_floats()?;
                let scaled = list
                    .iter()
                    .zip(pairs)
                    .map(|(value, (offset, scale))| (value - offset) * scale);
                scaled.collect()
            }
        };
        Ok(Tensor::floats(input.shape.clone(), values))
    })
}

/// Replaces one value, usually NaN, with the column's imputed value.
fn imputer(node: &Node<'_>) -> OperatorResult<Compute> {
    let floats = node.floats("imputed_value_floats")?;
    let ints = node.ints("imputed_value_int64s")?;
    let replaced_float = node.float("replaced_value_float")?.unwrap_or(0.0);
    let replaced_int = node.int("replaced_value_int64")?.unwrap_or(0);
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let (_, width) = input.matrix_shape()?;
        meter.reserve(&input.shape)?;
        macro_rules! replace {
            ($list:ident, $by:ident, $gone:expr) => {{
                if $by.is_empty() {
                    return wrong("it has no values of the type of its input");
                }
                let by = if $by.len() == width { &$by[..] } else { &$by[..1] };
                let replaced = $list.iter().zip(by.iter().cycle());
                replaced
                    .map(|(value, by)| if $gone(value) { *by } else { *value })
                    .collect()
            }};
        }
        let values = match &input.values {
            Values::Float(list) => {
                let gone =
                    |value: &f32| *value == replaced_float || value.is_nan() && replaced_float.is_nan();
                Values::Float(replace!(list, floats, gone))
            }
            Values::Int(list) => Values::Int(replace!(list, ints, |value: &i64| *value == replaced_int)),
            other => return unsupported(format!("Imputer of {}", other.kind())),
        };
        Ok(Tensor::new(input.shape.clone(), values))
    })
}

/// Divides each row by its maximum, L1 or L2 norm. A row of zeros is unchanged.
fn normalizer(node: &Node<'_>) -> OperatorResult<Compute> {
    let norm = match node.text("norm")?.unwrap_or("MAX") {
        "MAX" => |row: &mut [f32]| {
            let max = row
                .iter()
                .copied()
                .fold(f32::MIN, |best, next| if best < next { next } else { best });
            divide(row, max);
        },
        "L1" => |row: &mut [f32]| {
            let sum = row.iter().fold(0.0, |sum, value| sum + value.abs());
            divide(row, sum);
        },
        "L2" => |row: &mut [f32]| {
            let sum = row.iter().fold(0.0, |sum, value| sum + value * value);
            if sum != 0.0 {
                for value in row {
                    let part = (*value * *value / sum).sqrt();
                    *value = if *value < 0.0 { -part } else { part };
                }
            }
        },
        other => return unsupported(format!("Normalizer with the norm {other}")),
    };
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        let (_, width) = input.matrix_shape()?;
        meter.reserve(&input.shape)?;
        let Values::Float(list) = &input.values else {
            return unsupported(format!("Normalizer of {}", input.values.kind()));
        };
        let mut values = list.clone();
        values.chunks_mut(width.max(1)).for_each(norm);
        Ok(Tensor::floats(input.shape.clone(), values))
    })
}

fn divide(row: &mut [f32], by: f32) {
    if by != 0.0 {
        for value in row {
            *value /= by;
        }
    }
}

/// 1 above the threshold, else 0.
fn binarizer(node: &Node<'_>) -> OperatorResult<Compute> {
    let threshold = node.float("threshold")?.unwrap_or(0.0);
    single_output(move |inputs, meter| {
        let input = inputs.only()?;
        meter.reserve(&input.shape)?;
        let Values::Float(list) = &input.values else {
            return unsupported(format!("Binarizer of {}", input.values.kind()));
        };
        if list.iter().any(|value| value.is_nan()) {
            return Err(OperatorError::Row(covey_ml::Error::NotFinite {
                what: "a number that the model compares with a threshold",
            }));
        }
        let values = list.iter().map(|value| f32::from(*value > threshold)).collect();
        Ok(Tensor::floats(input.shape.clone(), values))
    })
}

/// Concatenates the columns of all inputs, each truncated or zero-padded to its declared width.
fn vectorizer(node: &Node<'_>) -> OperatorResult<Compute> {
    let widths = node.ints("inputdimensions")?;
    let widths: Option<Vec<usize>> = widths.iter().map(|width| usize::try_from(*width).ok()).collect();
    let Some(widths) = widths else {
        return wrong("a negative width");
    };
    single_output(move |inputs: &Inputs<'_>, meter: &Meter| {
        let inputs = inputs.all()?;
        let total = widths
            .iter()
            .try_fold(0_usize, |sum, width| sum.checked_add(*width));
        let (Some(total), Some(first)) = (total, inputs.first()) else {
            return wrong("it has no input, or widths that are too large");
        };
        let (rows, _) = first.matrix_shape()?;
        let mut values = vec![0.0; meter.reserve(&[rows, total])?];
        let mut start = 0;
        for (input, declared) in inputs.iter().zip(&widths) {
            let (input_rows, width) = input.matrix_shape()?;
            if input_rows != rows || inputs.len() != widths.len() {
                return wrong("its inputs differ in row count, or do not match its widths");
            }
            let copied = width.min(*declared);
            let list = input.to_floats()?;
            for row in 0..rows {
                let offset = row * total + start;
                values[offset..offset + copied].copy_from_slice(&list[row * width..row * width + copied]);
            }
            start += declared;
        }
        Ok(Tensor::floats(vec![rows, total], values))
    })
}
