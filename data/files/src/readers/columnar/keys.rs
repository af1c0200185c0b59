//! Comparable keys for the rows of a Parquet file, for Iceberg's equality deletes.
//!
//! Invariant: two keys are equal exactly if their values are, also if one file was written before a type promotion. Unlike in a
//! batch, no value is rounded, rejected or read as null.

use std::fs::File;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, RecordBatch};
use arrow_cast::cast;
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use arrow_schema::{ArrowError, DataType as ArrowType, TimeUnit};
use covey_values::Value;
use covey_values::value::Content;

use super::decoder::{self, Decoder};
use super::projection::{self, FileColumn};
use crate::FileReadError;
use crate::readers::table_layout::TableField;

/// The maximum number of rows that are decoded at a time.
const STEP_ROWS_MAX: usize = 1_024;
const NANOS_PER_DAY: i128 = 86_400_000_000_000;

/// Yields one key per row, in file order.
pub struct RowKeys {
    decoder: Decoder,
    columns: Vec<FileColumn>,
    pending: std::vec::IntoIter<Vec<u8>>,
}

impl RowKeys {
    /// Opens a Parquet file. A key consists of all `fields` that have no children, in their order.
    ///
    /// # Errors
    /// If the file is corrupt.
    pub fn open(file: &File, fields: &[TableField]) -> Result<Self, FileReadError> {
        let file = Arc::new(file.try_clone().map_err(|error| FileReadError::corrupt(&error))?);
        let metadata = decoder::metadata(&file)?;
        let columns = projection::key_columns(&metadata, fields);
        let leaves = projection::leaves(columns.iter());
        Ok(Self {
            decoder: Decoder::open(&file, metadata, leaves, STEP_ROWS_MAX)?,
            columns,
            pending: Vec::new().into_iter(),
        })
    }

    fn keys(&self, records: &RecordBatch) -> Result<Vec<Vec<u8>>, FileReadError> {
        let mut keys = vec![Vec::new(); records.num_rows()];
        for column in &self.columns {
            let stored = column.stored.as_ref().map(|stored| stored.extract(records));
            let (array, nulls) = stored.transpose()?.unzip();
            let parts = match (&column.default, array) {
                (None, Some(array)) => array_parts(&array).map_err(|error| FileReadError::corrupt(&error))?,
                (default, _) => vec![default.as_ref().and_then(value_part); keys.len()],
            };
            let nulls = nulls.flatten();
            for (row, (key, part)) in keys.iter_mut().zip(parts).enumerate() {
                let is_null = nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
                match part {
                    None => key.push(0),
                    Some(_) if is_null => key.push(0),
                    Some(bytes) => {
                        key.push(1);
                        key.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
                        key.extend_from_slice(&bytes);
                    }
                }
            }
        }
        Ok(keys)
    }
}

impl Iterator for RowKeys {
    type Item = Result<Vec<u8>, FileReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.pending.len() == 0 {
            let records = self.decoder.step().transpose()?;
            match records.and_then(|records| self.keys(&records)) {
                Ok(keys) => self.pending = keys.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.pending.next().map(Ok)
    }
}

/// The bytes of a value, or `None` for null.
type Part = Option<Vec<u8>>;

fn integer(number: i128) -> Vec<u8> {
    number.to_le_bytes().to_vec()
}

fn float(number: f64) -> Vec<u8> {
    let canonical = if number.is_nan() { f64::NAN } else { number };
    canonical.to_le_bytes().to_vec()
}

/// Dates and times count nanoseconds, and decimals are text.
fn array_parts(array: &dyn Array) -> Result<Vec<Part>, ArrowError> {
    let counts = |array: &dyn Array, factor: i128| -> Result<Vec<Part>, ArrowError> {
        let counts = cast(array, &ArrowType::Int64)?;
        let scaled = |count: i64| integer(i128::from(count) * factor);
        Ok(counts
            .as_primitive::<Int64Type>()
            .iter()
            .map(|count| count.map(scaled))
            .collect())
    };
    match array.data_type() {
        ArrowType::Null => Ok(vec![None; array.len()]),
        ArrowType::Dictionary(_, values) => array_parts(&cast(array, values)?),
        ArrowType::Date32 => counts(&cast(array, &ArrowType::Int32)?, NANOS_PER_DAY),
        ArrowType::Date64 | ArrowType::Timestamp(TimeUnit::Millisecond, _) => counts(array, 1_000_000),
        ArrowType::Timestamp(TimeUnit::Second, _) => counts(array, 1_000_000_000),
        ArrowType::Timestamp(TimeUnit::Microsecond, _) => counts(array, 1_000),
        ArrowType::Timestamp(TimeUnit::Nanosecond, _) | ArrowType::Time64(_) | ArrowType::Boolean => {
            counts(array, 1)
        }
        kind if kind.is_integer() => counts(array, 1),
        kind if kind.is_floating() => {
            let numbers = cast(array, &ArrowType::Float64)?;
            Ok(numbers
                .as_primitive::<Float64Type>()
                .iter()
                .map(|number| number.map(float))
                .collect())
        }
        kind if kind.is_decimal() => {
            let options = FormatOptions::default();
            let formatter = ArrayFormatter::try_new(array, &options)?;
            let text = |row: usize| {
                array
                    .is_valid(row)
                    .then(|| formatter.value(row).to_string().into_bytes())
            };
            Ok((0..array.len()).map(text).collect())
        }
        _ => {
            let bytes = cast(array, &ArrowType::Binary)?;
            Ok(bytes
                .as_binary::<i32>()
                .iter()
                .map(|bytes| bytes.map(<[u8]>::to_vec))
                .collect())
        }
    }
}

fn value_part(value: &Value) -> Part {
    Some(match value {
        Value::Bool(flag) => integer(i128::from(*flag)),
        Value::Int32(number) => integer(i128::from(*number)),
        Value::Int64(number) => integer(i128::from(*number)),
        Value::Float32(number) => float(f64::from(*number)),
        Value::Float64(number) => float(*number),
        Value::Date(days) => integer(i128::from(*days) * NANOS_PER_DAY),
        Value::Timestamp(at) => integer(i128::from(at.micros()) * 1_000),
        Value::Null | Value::String(_) | Value::Bytes(_) | Value::Vector(_) | Value::List(_) => {
            match value.content() {
                Content::Null | Content::Bits(_) => return None,
                Content::Text(text) => text.as_bytes().to_vec(),
                Content::Bytes(bytes) => bytes.to_vec(),
            }
        }
    })
}
