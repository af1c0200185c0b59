//! Converts request tensors to columns.
//!
//! Invariant: time and memory are bounded by the data received, regardless of the declared shape.

use bytes::Bytes;
use covey_state::Value;

use super::datatype::Datatype;
use super::elements;
use super::error::{InferError, Input};
use crate::inference::InferTensorContents;

/// The maximum number of dimensions.
const DIMENSIONS_MAX: usize = 8;

/// A tensor of a request.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tensor {
    pub(super) name: String,
    /// The name of the element type.
    pub(super) datatype: String,
    pub(super) shape: Vec<i64>,
    pub(super) data: Data,
}

/// The elements of a tensor, in row-major order.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Data {
    /// Little-endian, without padding; strings are length-prefixed.
    Raw(Bytes),
    /// In the typed contents field.
    Typed(InferTensorContents),
    Json(Vec<Value>),
}

impl Tensor {
    /// The values, one list for each column: one per element of a row, in row-major order.
    pub(super) fn into_columns(self, model: &str) -> Result<Vec<Vec<Value>>, InferError> {
        let input = Input {
            name: self.name,
            model: model.to_owned(),
        };
        let Some(datatype) = Datatype::from_name(&self.datatype) else {
            let found = self.datatype;
            return Err(InferError::Datatype { input, found });
        };
        let (rows, width) = dimensions(&self.shape).ok_or_else(|| InferError::Shape {
            input: input.clone(),
            shape: format_shape(&self.shape),
        })?;
        let values = match self.data {
            Data::Raw(bytes) => elements::decode_raw(&input, datatype, &bytes, rows * width)?,
            Data::Typed(contents) => elements::decode_typed(&input, datatype, contents)?,
            Data::Json(values) => elements::decode_json(&input, datatype, values)?,
        };
        if values.len() != rows * width {
            return Err(InferError::Size {
                input,
                unit: "element count",
                expected: rows * width,
                actual: values.len(),
            });
        }
        Ok(transpose(values, rows, width))
    }
}

/// The number of rows, and of elements per row; `None` if the shape is invalid.
fn dimensions(shape: &[i64]) -> Option<(usize, usize)> {
    if shape.len() > DIMENSIONS_MAX {
        return None;
    }
    let (rows, sizes) = shape.split_first()?;
    let product = |width: i64, size: &i64| if *size > 0 { width.checked_mul(*size) } else { None };
    let width = sizes.iter().try_fold(1, product)?;
    let rows = usize::try_from(*rows).ok()?;
    let width = usize::try_from(width).ok()?;
    rows.checked_mul(width).map(|_| (rows, width))
}

/// Transposes row-major values into columns.
fn transpose(values: Vec<Value>, rows: usize, width: usize) -> Vec<Vec<Value>> {
    if width == 1 {
        return vec![values];
    }
    if rows == 0 {
        return vec![Vec::new()];
    }
    let mut columns: Vec<Vec<Value>> = (0..width).map(|_| Vec::with_capacity(rows)).collect();
    for (position, value) in values.into_iter().enumerate() {
        columns[position % width].push(value);
    }
    columns
}

/// Formats a shape in the protocol's notation.
fn format_shape(shape: &[i64]) -> String {
    let dimensions: Vec<String> = shape.iter().take(DIMENSIONS_MAX).map(i64::to_string).collect();
    let more = if shape.len() > DIMENSIONS_MAX { ",..." } else { "" };
    format!("[{}{more}]", dimensions.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tensor(shape: &[i64], data: Data) -> Tensor {
        Tensor {
            name: "x".to_owned(),
            datatype: "INT64".to_owned(),
            shape: shape.to_vec(),
            data,
        }
    }

    fn numbers(numbers: std::ops::Range<i64>) -> Vec<Value> {
        numbers.map(Value::Int64).collect()
    }

    #[test]
    fn a_tensor_of_rows_and_columns_is_read_row_by_row() {
        let columns = tensor(&[2, 3], Data::Json(numbers(0..6)))
            .into_columns("m")
            .unwrap();
        let column = |one, other| vec![Value::Int64(one), Value::Int64(other)];
        assert_eq!(columns, [column(0, 3), column(1, 4), column(2, 5)]);
        for shape in [&[6][..], &[6, 1]] {
            let columns = tensor(shape, Data::Json(numbers(0..6))).into_columns("m");
            assert_eq!(columns.unwrap(), [numbers(0..6)]);
        }
    }

    #[test]
    fn invalid_or_mismatched_shape_is_rejected_early() {
        for shape in [&[][..], &[-1], &[2, 0], &[1, -1, -6], &[i64::MAX, i64::MAX]] {
            let invalid = tensor(shape, Data::Json(numbers(0..6))).into_columns("m");
            assert!(matches!(invalid, Err(InferError::Shape { .. })), "{shape:?}");
        }
        let invalid = tensor(&[1_000_000_000_000], Data::Raw(Bytes::from_static(&[0; 16])));
        assert_eq!(
            invalid.into_columns("m").unwrap_err().to_string(),
            "input byte size mismatch for input 'x' for model 'm'. Expected 8000000000000, got 16"
        );
        let invalid = tensor(&[5], Data::Json(numbers(0..6))).into_columns("m");
        assert_eq!(
            invalid.unwrap_err().to_string(),
            "input element count mismatch for input 'x' for model 'm'. Expected 5, got 6"
        );
        assert_eq!(
            tensor(&[1, 0, 1], Data::Json(Vec::new()))
                .into_columns("m")
                .unwrap_err()
                .to_string(),
            "unexpected shape for input 'x' for model 'm'. Expected [-1,1], got [1,0,1]"
        );
    }
}
