//! Converts between frame columns and graph tensors.

use std::ops::Range;

use covey_ml::{ColumnValues, Error, Frame, ValueKind};

use super::message::ValueInfo;
use super::tensor::{Tensor, Values};
use crate::error::{ImportError, Result};
use crate::model::{Input, InputKind};

/// Maximum total input columns.
const COLUMNS_MAX: usize = 1 << 16;

/// A graph input, filled from consecutive columns.
#[derive(Debug, Clone)]
pub(super) struct Feed {
    name: String,
    kind: Kind,
    columns: Range<usize>,
    /// The shape of one row, filled in row-major order.
    row: Vec<usize>,
    /// Whether it takes one row at a time.
    pub(super) single_row: bool,
}

/// The type of its elements.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Float,
    Double,
    Int,
    Bool,
    Text,
}

/// Maps graph inputs to columns.
pub(super) fn feeds(inputs: &[ValueInfo<'_>]) -> Result<Vec<Feed>> {
    let unsupported = |input: &ValueInfo<'_>, what: &str| ImportError::Unsupported {
        format: "ONNX",
        what: format!("{what}, as in input {:?},", input.name),
    };
    let mut feeds = Vec::new();
    let mut start = 0_usize;
    for input in inputs {
        let kind = match input.element {
            1 => Kind::Float,
            11 => Kind::Double,
            6 | 7 => Kind::Int,
            9 => Kind::Bool,
            8 => Kind::Text,
            other => return Err(unsupported(input, &format!("the element type {other}"))),
        };
        let Some([rows, row @ ..]) = input.shape.as_deref() else {
            return Err(unsupported(input, "a shape without rows"));
        };
        let size = |size: &Option<i64>| usize::try_from((*size)?).ok().filter(|size| *size > 0);
        let Some(row) = row.iter().map(size).collect::<Option<Vec<usize>>>() else {
            return Err(unsupported(input, "a dynamic number of columns"));
        };
        let single_row = match *rows {
            None | Some(..=0) => false,
            Some(1) => true,
            Some(rows) => return Err(unsupported(input, &format!("a fixed batch of {rows} rows"))),
        };
        let end = start.saturating_add(row.iter().copied().fold(1, usize::saturating_mul));
        if end > COLUMNS_MAX {
            return Err(ImportError::Limit {
                what: "input columns",
                actual: end as u64,
                limit: COLUMNS_MAX as u64,
            });
        }
        feeds.push(Feed {
            name: input.name.to_owned(),
            kind,
            columns: start..end,
            row,
            single_row,
        });
        start = end;
    }
    Ok(feeds)
}

/// Rejects columns that do not fit the inputs.
pub(super) fn check(frame: &Frame, inputs: &[Input]) -> Result<()> {
    if frame.columns().len() != inputs.len() {
        return Err(ImportError::Rows(Error::Shape {
            what: "inputs of the model",
            expected: inputs.len(),
            actual: frame.columns().len(),
        }));
    }
    for (column, input) in frame.columns().iter().zip(inputs) {
        let expected = match input.kind {
            InputKind::Number => ValueKind::Float,
            InputKind::Category(_) | InputKind::Text => ValueKind::Text,
        };
        if column.values.kind() != expected {
            return Err(ImportError::Rows(Error::ColumnKind {
                name: column.name.clone(),
                expected,
                actual: column.values.kind(),
            }));
        }
    }
    Ok(())
}

impl Feed {
    /// The inputs of the model that it is filled from. The columns of a matrix have no names of their own.
    pub(super) fn inputs(&self, feeds: usize) -> impl Iterator<Item = Input> {
        let width = self.columns.len();
        let kind = match self.kind {
            Kind::Text => InputKind::Text,
            Kind::Float | Kind::Double | Kind::Int | Kind::Bool => InputKind::Number,
        };
        (0..width).map(move |index| Input {
            name: match (width, feeds) {
                (1, _) => Some(self.name.clone()),
                (_, 1) => None,
                _ => Some(format!("{}_{index}", self.name)),
            },
            kind: kind.clone(),
        })
    }

    fn shape(&self, rows: usize) -> Vec<usize> {
        [&[rows], &self.row[..]].concat()
    }

    /// Synthetic rows for shape inference: small numbers and empty strings.
    pub(super) fn synthetic_rows(&self, rows: usize) -> Tensor {
        let width = self.columns.len();
        let size = rows * width;
        let number = |index: usize| (index / width) as f32 * 0.3;
        let values = match self.kind {
            Kind::Float => Values::Float((0..size).map(number).collect()),
            Kind::Double => Values::Double((0..size).map(|index| f64::from(number(index))).collect()),
            Kind::Int => Values::Int(vec![0; size]),
            Kind::Bool => Values::Bool(vec![false; size]),
            Kind::Text => Values::Text(vec!["".into(); size]),
        };
        Tensor::new(self.shape(rows), values)
    }

    /// Builds the tensor for some rows of a validated frame. A missing string becomes empty, because ONNX has no null.
    pub(super) fn fill(&self, frame: &Frame, rows: Range<usize>) -> Result<Tensor> {
        let columns = &frame.columns()[self.columns.clone()];
        let shape = self.shape(rows.len());
        if self.kind == Kind::Text {
            let strings: Vec<_> = columns.iter().filter_map(|column| column.texts().ok()).collect();
            let row = |row: usize| {
                strings
                    .iter()
                    .map(move |strings| strings.at(row).unwrap_or_default().into())
            };
            return Ok(Tensor::new(shape, Values::Text(rows.flat_map(row).collect())));
        }
        let mut numbers = Vec::with_capacity(columns.len());
        for column in columns {
            if let ColumnValues::Float(values) = &column.values {
                if self.kind == Kind::Int {
                    check_integers(&column.name, &values[rows.clone()], rows.start)?;
                }
                numbers.push(&values[..]);
            }
        }
        let row = |row: usize| numbers.iter().map(move |numbers| numbers[row]);
        let numbers = rows.flat_map(row);
        let values = match self.kind {
            Kind::Float => Values::Float(numbers.map(|value| value as f32).collect()),
            Kind::Double => Values::Double(numbers.collect()),
            Kind::Int => Values::Int(numbers.map(|value| value as i64).collect()),
            Kind::Bool | Kind::Text => Values::Bool(numbers.map(|value| value != 0.0).collect()),
        };
        Ok(Tensor::new(shape, values))
    }
}

fn check_integers(name: &str, values: &[f64], start: usize) -> Result<()> {
    let is_integer = |value: &f64| value.fract() == 0.0 && value.abs() < 9.0e18;
    match values.iter().position(|value| !is_integer(value)) {
        None => Ok(()),
        Some(row) => Err(ImportError::Rows(Error::Value {
            name: name.to_owned(),
            row: start + row,
            value: values[row],
            expected: "an integer",
        })),
    }
}

/// Concatenates outputs into one row-major matrix.
pub(super) fn join(outputs: &[Tensor], rows: usize) -> Result<Vec<f64>> {
    let mut parts = Vec::with_capacity(outputs.len());
    for output in outputs {
        let numbers: Vec<f64> = match &output.values {
            Values::Float(list) => list.iter().map(|value| f64::from(*value)).collect(),
            Values::Double(list) => list.clone(),
            Values::Int(list) => list.iter().map(|value| *value as f64).collect(),
            Values::Bool(list) => list.iter().map(|value| f64::from(u8::from(*value))).collect(),
            Values::Text(_) => Vec::new(),
        };
        if output.shape.first() != Some(&rows) || numbers.is_empty() {
            return Err(ImportError::Corrupt {
                format: "ONNX",
                place: "the outputs".to_owned(),
                reason: format!(
                    "the shape {:?} does not have a row of numbers for each of {rows} rows",
                    output.shape
                ),
            });
        }
        parts.push(numbers);
    }
    let row = |row: usize| {
        parts.iter().flat_map(move |numbers| {
            let width = numbers.len() / rows;
            numbers[row * width..(row + 1) * width].iter().copied()
        })
    };
    Ok((0..rows).flat_map(row).collect())
}
