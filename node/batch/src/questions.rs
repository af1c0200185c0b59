//! Converts file rows to model inputs: the required columns with their types, and each row's timestamp.
//!
//! Invariant: an invalid value fails only its own row, which records the reason.

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use arrow_cast::cast;
use arrow_schema::{DataType as ArrowType, Schema};
use covey_features::push::EVENT_TIME;
use covey_files::{Others, Types, Wanted, cells, own_type};
use covey_runtime::error::Failure;
use covey_runtime::memory::TEXT_COPIES;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::job::{BatchPrediction, RowTime};
use covey_state::{DataType, Timestamp, Value};

/// The columns of a file that are needed.
#[derive(Debug, Clone)]
pub(super) struct Questions {
    columns: Vec<Column>,
    /// The timestamp column, or one timestamp for all rows.
    time: Result<Column, Timestamp>,
}

/// A column that is read.
#[derive(Debug, Clone, PartialEq)]
struct Column {
    name: String,
    /// The declared type; without one, the values keep the type that they have in the file.
    data_type: Option<DataType>,
    /// Its position in the file.
    position: usize,
}

/// A batch of parsed input rows.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Asked {
    /// The values that the model needs. A value that could not be read is null.
    pub(super) rows: TableRows,
    /// One timestamp per row, or one for all rows.
    pub(super) at: Vec<Timestamp>,
    /// Each row's parse error, which is empty for valid rows.
    pub(super) faults: Vec<String>,
}

impl Questions {
    /// Finds the columns in a file. `submitted` is the default timestamp.
    pub(super) fn new(
        types: &Types,
        batch: &BatchPrediction,
        submitted: Timestamp,
        schema: &Schema,
    ) -> Result<Self, Failure> {
        let mut columns = find(types, schema)?;
        if batch.raw {
            // The model sees true as 1 and a timestamp as a number, as in training.
            for column in &mut columns {
                let own = own_type(schema.field(column.position).data_type());
                let is_numeric = column.data_type == Some(DataType::Float64);
                if is_numeric && matches!(own, Some(DataType::Bool | DataType::Timestamp)) {
                    column.data_type = None;
                }
            }
        }
        let time = |name: &str| -> Result<Option<Column>, Failure> {
            let wanted = Types::from([(name.to_owned(), DataType::Timestamp)]);
            Ok(find(&wanted, schema)?.pop())
        };
        let time = match &batch.as_of {
            Some(RowTime::Moment(at)) => Err(*at),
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
        Ok(Self { columns, time })
    }

    /// A table with the columns and without rows.
    pub(super) fn no_rows(&self) -> Result<TableRows, Failure> {
        let names = self.columns.iter().map(|column| column.name.clone());
        TableRows::new(
            "batch.file",
            names.collect(),
            vec![Vec::new(); self.columns.len()],
        )
    }

    /// The memory of the strings in the needed columns, once they are copied.
    pub(super) fn weight(&self, batch: &RecordBatch) -> u64 {
        let columns = self.columns.iter().chain(self.time.as_ref().ok());
        let arrays = columns.map(|column| batch.column(column.position));
        arrays.map(|array| TEXT_COPIES * text_bytes(array)).sum()
    }

    /// Parses a batch that has all columns of the file.
    pub(super) fn ask(&self, batch: &RecordBatch) -> Result<Asked, Failure> {
        let mut faults = vec![String::new(); batch.num_rows()];
        let mut columns = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            columns.push(column.read(batch, &mut faults)?);
        }
        let at = match &self.time {
            Err(at) => vec![*at],
            Ok(column) => {
                let values = column.read(batch, &mut faults)?;
                let moment = |(value, fault): (Value, &mut String)| match value {
                    Value::Timestamp(at) => at,
                    _ => {
                        if fault.is_empty() {
                            *fault = format!("column `{}`: it is empty; a timestamp is required", column.name);
                        }
                        Timestamp::default()
                    }
                };
                values.into_iter().zip(&mut faults).map(moment).collect()
            }
        };
        let names = self.columns.iter().map(|column| column.name.clone());
        Ok(Asked {
            rows: TableRows::new("batch.file", names.collect(), columns)?,
            at,
            faults,
        })
    }
}

impl Asked {
    /// The indexes, values and timestamps of the valid rows in a range.
    pub(super) fn readable(&self, range: std::ops::Range<usize>) -> (Vec<usize>, TableRows, Vec<Timestamp>) {
        let rows: Vec<usize> = range.filter(|row| self.faults[*row].is_empty()).collect();
        let at = match self.at.as_slice() {
            [one] => vec![*one],
            each => rows.iter().map(|row| each[*row]).collect(),
        };
        let table = self.rows.select(&rows);
        (rows, table, at)
    }
}

impl Column {
    /// The values of the column. The reasons for those that cannot be read are added to `faults`.
    fn read(&self, batch: &RecordBatch, faults: &mut [String]) -> Result<Vec<Value>, Failure> {
        let unreadable = |error| Failure::invalid("batch.file", format!("column `{}`: {error}", self.name));
        let cells = cells(batch.column(self.position), self.data_type).map_err(unreadable)?;
        let value = |(cell, fault): (covey_files::Cell, &mut String)| {
            cell.unwrap_or_else(|unread| {
                let separator = if fault.is_empty() { "" } else { "; " };
                fault.push_str(&format!("{separator}column `{}`: {}", self.name, unread.reason));
                Value::Null
            })
        };
        Ok(cells.into_iter().zip(faults).map(value).collect())
    }
}

/// The columns of these names that the file has.
fn find(types: &Types, schema: &Schema) -> Result<Vec<Column>, Failure> {
    let found: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    let wanted = Wanted {
        types: types.clone(),
        renames: Vec::new(),
        others: Others::LeaveOut,
    };
    let names = wanted.names(&found);
    let names = names.map_err(|fault| Failure::invalid("batch.file", fault.to_string()))?;
    let mut columns = Vec::new();
    for (position, name) in names.into_iter().enumerate() {
        let Some(name) = name else { continue };
        let arrow = schema.field(position).data_type();
        if own_type(arrow).is_none() {
            let reason = format!("column `{name}` is {arrow}, which is not supported");
            return Err(Failure::invalid("batch.file", reason));
        }
        columns.push(Column {
            data_type: types.get(&name).copied(),
            name,
            position,
        });
    }
    Ok(columns)
}

/// The total length of the strings in an array, which may share their bytes.
pub(super) fn text_bytes(array: &dyn Array) -> u64 {
    if own_type(array.data_type()) != Some(DataType::String) {
        return 0;
    }
    match cast(array, &ArrowType::Utf8View) {
        Ok(texts) => {
            let lengths = texts.as_string_view().lengths();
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
            piece_rows: 0,
            raw,
            as_of,
        }
    }

    fn ask(types: &[(&str, DataType)], raw: bool, as_of: Option<RowTime>) -> Result<Asked, Failure> {
        let types = types
            .iter()
            .map(|(name, kind)| ((*name).to_owned(), *kind))
            .collect();
        let now = Timestamp::from_micros(99);
        Questions::new(&types, &batch(raw, as_of), now, &rows().schema())?.ask(&rows())
    }

    #[test]
    fn a_value_that_cannot_be_read_costs_its_own_row() {
        let asked = ask(&[("amount", DataType::Float64)], false, None).unwrap();
        let amounts = [Value::Float64(20.0), Value::Null, Value::Null];
        assert_eq!(asked.rows.column("amount").unwrap(), amounts);
        assert_eq!(asked.rows.names().len(), 1);
        assert_eq!(asked.faults[0], "");
        assert!(asked.faults[1].starts_with("column `amount`: `n/a`"), "{asked:?}");
        assert!(asked.faults[2].contains("`event_time`"), "{asked:?}");
        let (rows, table, at) = asked.readable(0..3);
        assert_eq!((rows, table.len()), (vec![0], 1));
        assert_eq!(at, [Timestamp::from_micros(5)]);
    }

    #[test]
    fn rows_without_a_time_of_their_own_share_one() {
        let at = |micros| vec![Timestamp::from_micros(micros)];
        let moment = RowTime::Moment(Timestamp::from_micros(7));
        let asked = ask(&[("note", DataType::Int64)], false, Some(moment)).unwrap();
        assert_eq!((asked.at.clone(), asked.readable(1..3).2), (at(7), at(7)));
        let of_model = [("event_time", DataType::Timestamp)];
        assert_eq!(ask(&of_model, false, None).unwrap().at, at(99), "it is an input");
        let missing = ask(&[], false, Some(RowTime::Column("paid_at".to_owned())));
        let reason = missing.unwrap_err().to_string();
        assert!(
            reason.contains("no column `paid_at`") && reason.contains("`note`"),
            "{reason}"
        );
    }

    #[test]
    fn a_truth_value_is_a_number_to_a_model_that_is_given_its_inputs() {
        let asked = ask(&[("known", DataType::Float64)], true, None).unwrap();
        assert_eq!(asked.rows.column("known").unwrap()[0], Value::Bool(true));
    }
}
