//! Converts file rows to model inputs: the required columns with their types, and each row's timestamp.
//!
//! Invariant: an invalid value fails only its own row, which records the reason.

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use arrow_cast::cast;
use arrow_schema::{DataType as ArrowType, Schema};
use covey_features::push::EVENT_TIME;
use covey_files::{ColumnSelection, ColumnTypes, Converter, check_type, infer_type};
use covey_runtime::error::Failure;
use covey_runtime::memory::STRING_COPIES;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::jobs::job::{BatchPrediction, RowTime};
use covey_state::{DataType, Timestamp, Value};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;

/// The columns of a file that are needed.
#[derive(Debug, Clone)]
pub(super) struct InputColumns {
    columns: Vec<Column>,
    /// The timestamp column, or one timestamp for all rows.
    time: Result<Column, Timestamp>,
    converter: Converter,
}

/// A column that is read.
#[derive(Debug, Clone, PartialEq)]
struct Column {
    name: String,
    data_type: DataType,
    /// Its position in the file.
    position: usize,
}

/// A batch of parsed input rows.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct InputRows {
    /// The values that the model needs. A value that could not be read is null.
    pub(super) rows: TableRows,
    /// One timestamp per row, or one for all rows.
    pub(super) at: Vec<Timestamp>,
    /// Each row's parse error, which is empty for valid rows.
    pub(super) errors: Vec<String>,
}

impl InputColumns {
    /// Finds the columns in a file. `submitted` is the default timestamp.
    pub(super) fn new(
        types: &ColumnTypes,
        batch: &BatchPrediction,
        submitted: Timestamp,
        head: &ArrowReaderMetadata,
    ) -> Result<Self, Failure> {
        let schema = head.schema();
        let mut columns = find(types, schema)?;
        if batch.raw {
            for column in &mut columns {
                let field = schema.field(column.position);
                column.data_type = match column.data_type {
                    // A model's date input may also be given as its number of days.
                    DataType::Date if !field.data_type().is_temporal() => DataType::Float64,
                    declared => covey_files::model_input_type(field, declared),
                };
            }
        }
        let time = |name: &str| -> Result<Option<Column>, Failure> {
            let wanted = ColumnTypes::from([(name.to_owned(), DataType::Timestamp)]);
            Ok(find(&wanted, schema)?.pop())
        };
        let time = match &batch.as_of {
            Some(RowTime::Fixed(at)) => Err(*at),
            Some(RowTime::Column(name)) => Ok(time(name)?.ok_or_else(|| {
                let names = schema.fields().iter().map(|field| field.name().as_str());
                let names: Vec<&str> = names.collect();
                let reason = format!(
                    "the file has no column `{name}` with the time of a row; given: {}",
                    quoted(&names)
                );
                Failure::invalid("batch.as_of", reason)
            })?),
            None if types.contains_key(EVENT_TIME) => Err(submitted),
            None => time(EVENT_TIME)?.ok_or(submitted),
        };
        let read = columns.iter().chain(time.as_ref().ok());
        let read = read.map(|column| (column.name.as_str(), column.position, Some(column.data_type)));
        let mut converter =
            Converter::for_parquet(head, read).map_err(|it| Failure::invalid("batch.file", it))?;
        if let Ok(column) = &time {
            converter.set_row_time(&column.name);
        }
        Ok(Self {
            columns,
            time,
            converter,
        })
    }

    /// A table with the columns and without rows.
    pub(super) fn empty_table(&self) -> Result<TableRows, Failure> {
        let names = self.columns.iter().map(|column| column.name.clone());
        TableRows::new(
            "batch.file",
            names.collect(),
            vec![Vec::new(); self.columns.len()],
        )
    }

    /// The memory of the strings in the needed columns, once they are copied.
    pub(super) fn memory_bytes(&self, batch: &RecordBatch) -> u64 {
        let columns = self.columns.iter().chain(self.time.as_ref().ok());
        let arrays = columns.map(|column| batch.column(column.position));
        arrays.map(|array| STRING_COPIES * text_bytes(array)).sum()
    }

    /// Parses a batch that has all columns of the file.
    pub(super) fn parse(&self, batch: &RecordBatch) -> Result<InputRows, Failure> {
        let mut errors = vec![String::new(); batch.num_rows()];
        let mut columns = Vec::with_capacity(self.columns.len());
        let mut converter = self.converter.clone();
        for column in &self.columns {
            columns.push(column.read(batch, &mut converter, &mut errors)?);
        }
        let at = match &self.time {
            Err(at) => vec![*at],
            Ok(column) => {
                let values = column.read(batch, &mut converter, &mut errors)?;
                let timestamp = |(value, row_error): (Value, &mut String)| match value {
                    Value::Timestamp(at) => at,
                    _ => {
                        if row_error.is_empty() {
                            *row_error =
                                format!("column `{}`: it is empty; a timestamp is required", column.name);
                        }
                        Timestamp::default()
                    }
                };
                values.into_iter().zip(&mut errors).map(timestamp).collect()
            }
        };
        let names = self.columns.iter().map(|column| column.name.clone());
        Ok(InputRows {
            rows: TableRows::new("batch.file", names.collect(), columns)?,
            at,
            errors,
        })
    }
}

impl InputRows {
    /// The indexes, values and timestamps of the valid rows in a range.
    pub(super) fn valid_rows(
        &self,
        range: std::ops::Range<usize>,
    ) -> (Vec<usize>, TableRows, Vec<Timestamp>) {
        let rows: Vec<usize> = range.filter(|row| self.errors[*row].is_empty()).collect();
        let at = match self.at.as_slice() {
            [one] => vec![*one],
            each => rows.iter().map(|row| each[*row]).collect(),
        };
        let table = self.rows.select(&rows);
        (rows, table, at)
    }
}

impl Column {
    /// The values of the column. The reasons for those that cannot be read are added to `errors`.
    fn read(
        &self,
        batch: &RecordBatch,
        converter: &mut Converter,
        errors: &mut [String],
    ) -> Result<Vec<Value>, Failure> {
        let unreadable = |error| Failure::invalid("batch.file", format!("column `{}`: {error}", self.name));
        let field = batch.schema_ref().field(self.position);
        let array = batch.column(self.position);
        let cells = converter
            .cells(&self.name, field, array, Some(self.data_type))
            .map_err(unreadable)?;
        let value = |(cell, row_error): (covey_files::Cell, &mut String)| {
            cell.unwrap_or_else(|invalid| {
                let separator = if row_error.is_empty() { "" } else { "; " };
                row_error.push_str(&format!("{separator}column `{}`: {}", self.name, invalid.reason));
                Value::Null
            })
        };
        Ok(cells.into_iter().zip(errors).map(value).collect())
    }
}

/// The columns of these names that the file has.
fn find(types: &ColumnTypes, schema: &Schema) -> Result<Vec<Column>, Failure> {
    let found: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    let wanted = ColumnSelection::declared(types.clone(), Vec::new());
    let names = wanted.names(&found);
    let names = names.map_err(|error| Failure::invalid("batch.file", error.to_string()))?;
    let mut columns = Vec::new();
    for (position, name) in names.into_iter().enumerate() {
        let Some(name) = name else { continue };
        let data_type = types[&name];
        let checked = check_type(schema.field(position), Some(data_type));
        checked.map_err(|reason| Failure::invalid("batch.file", reason))?;
        columns.push(Column {
            data_type,
            name,
            position,
        });
    }
    Ok(columns)
}

/// The total length of the strings in an array, which may share their bytes.
pub(super) fn text_bytes(array: &dyn Array) -> u64 {
    if infer_type(array.data_type()) != Some(DataType::String) {
        return 0;
    }
    match cast(array, &ArrowType::Utf8View) {
        Ok(strings) => {
            let lengths = strings.as_string_view().lengths();
            lengths.map(u64::from).sum()
        }
        // The error is reported when the column is read.
        Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, BooleanArray, Int64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    fn rows() -> RecordBatch {
        let amounts = StringArray::from(vec![Some("20"), Some("n/a"), None]);
        let times = TimestampMicrosecondArray::from(vec![Some(5), Some(6), None]);
        RecordBatch::try_from_iter_with_nullable([
            ("Amount", Arc::new(amounts) as ArrayRef, true),
            ("note", Arc::new(Int64Array::from(vec![1, 2, 3])), true),
            ("event_time", Arc::new(times), true),
            (
                "known",
                Arc::new(BooleanArray::from(vec![true, false, true])),
                true,
            ),
        ])
        .unwrap()
    }

    fn batch(raw: bool, as_of: Option<RowTime>) -> BatchPrediction {
        BatchPrediction {
            deployment: "live".to_owned(),
            version: 0,
            file: Vec::new(),
            rows: 0,
            partition_rows: 0,
            service: None,
            pinned_deployment: None,
            sources: Vec::new(),
            input: None,
            replay: None,
            raw,
            as_of,
        }
    }

    fn parse_rows(
        types: &[(&str, DataType)],
        raw: bool,
        as_of: Option<RowTime>,
    ) -> Result<InputRows, Failure> {
        let types = types
            .iter()
            .map(|(name, kind)| ((*name).to_owned(), *kind))
            .collect();
        let now = Timestamp::from_micros(99);
        let file = covey_files::encode::parquet(&[rows()]).unwrap();
        let head = covey_files::read_parquet_metadata(&file).unwrap();
        InputColumns::new(&types, &batch(raw, as_of), now, &head)?.parse(&rows())
    }

    #[test]
    fn invalid_value_fails_only_its_row() {
        let parsed = parse_rows(&[("amount", DataType::Float64)], false, None).unwrap();
        let amounts = [Value::Float64(20.0), Value::Null, Value::Null];
        assert_eq!(parsed.rows.column("amount").unwrap(), amounts);
        assert_eq!(parsed.rows.names().len(), 1);
        assert_eq!(parsed.errors[0], "");
        assert!(
            parsed.errors[1].starts_with("column `amount`: `n/a`"),
            "{parsed:?}"
        );
        assert!(parsed.errors[2].contains("`event_time`"), "{parsed:?}");
        let (rows, table, at) = parsed.valid_rows(0..3);
        assert_eq!((rows, table.len()), (vec![0], 1));
        assert_eq!(at, [Timestamp::from_micros(5)]);
    }

    #[test]
    fn rows_without_a_time_of_their_own_share_one() {
        let at = |micros| vec![Timestamp::from_micros(micros)];
        let timestamp = RowTime::Fixed(Timestamp::from_micros(7));
        let parsed = parse_rows(&[("note", DataType::Int64)], false, Some(timestamp)).unwrap();
        assert_eq!((parsed.at.clone(), parsed.valid_rows(1..3).2), (at(7), at(7)));
        let model_inputs = [("event_time", DataType::Timestamp)];
        assert_eq!(
            parse_rows(&model_inputs, false, None).unwrap().at,
            at(99),
            "it is an input"
        );
        let missing = parse_rows(&[], false, Some(RowTime::Column("paid_at".to_owned())));
        let reason = missing.unwrap_err().to_string();
        assert!(
            reason.contains("no column `paid_at`") && reason.contains("`note`"),
            "{reason}"
        );
    }

    #[test]
    fn boolean_is_accepted_as_a_raw_numeric_input() {
        let parsed = parse_rows(&[("known", DataType::Float64)], true, None).unwrap();
        assert_eq!(parsed.rows.column("known").unwrap()[0], Value::Float64(1.0));
    }
}
