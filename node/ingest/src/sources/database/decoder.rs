//! Converts the Arrow batches of a result to a view's types. Pure.
//!
//! Invariant: a row converts alike in every result, because no convention is inferred from other rows.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use arrow_array::{Array, RecordBatch};
use arrow_schema::{DataType as ArrowType, Field, Schema, TimeUnit};
use covey_files::{
    Batch, ColumnTypes, Converter, FileReadError, RowLocation, arrow_array, cells, check_type, file_type,
};
use covey_sources::database::Dialect;
use covey_state::time_span::DAY;
use covey_state::{DataType, Value};

use super::statement::{Statement, postgres_type};

/// A time this many days from 1970 is infinite. The PostgreSQL driver overflows to such values for `infinity` and `-infinity`.
const INFINITE_DAYS: i64 = 100_000_000;

pub(super) struct Decoder {
    dialect: Dialect,
    columns: Vec<(String, DataType)>,
    converter: Converter,
}

impl Decoder {
    pub(super) fn new(
        statement: &Statement,
        types: &ColumnTypes,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, FileReadError> {
        let mut metadata: HashMap<String, String> = options
            .iter()
            .map(|(name, value)| (format!("covey.{name}"), value.clone()))
            .collect();
        for (name, field) in &statement.columns {
            if matches!(postgres_type(field), Some("numeric" | "money")) {
                metadata.insert(format!("covey.decimal_separator.{name}"), "dot".to_owned());
            }
        }
        Ok(Self {
            dialect: statement.driver.dialect,
            columns: statement
                .columns
                .iter()
                .map(|(name, _)| (name.clone(), types[name]))
                .collect(),
            converter: Converter::new(&Schema::empty().with_metadata(metadata)).map_err(unreadable)?,
        })
    }

    /// The view's columns, for rows that begin at this position of the result, and the warnings about their values.
    pub(super) fn rows(
        &self,
        records: &RecordBatch,
        first: u64,
    ) -> Result<(Batch, Vec<String>), FileReadError> {
        let mut converter = self.converter.clone();
        let mut batch = Batch::default();
        let positions = first..first + records.num_rows() as u64;
        batch
            .locations
            .extend(positions.map(|row| RowLocation { row, line: 0 }));
        for (index, (name, target)) in self.columns.iter().enumerate() {
            let array = records.column(index).as_ref();
            let mut values = Vec::new();
            let mut append = |field: Field, array: &dyn Array| {
                check_type(&field, Some(*target)).map_err(unreadable)?;
                converter
                    .append(&field, *target, array, &mut values, &mut batch.bad_cells)
                    .map_err(unreadable)
            };
            if self.dialect == Dialect::Sqlite {
                for run in literals(array)?.chunk_by(|one, other| one.data_type() == other.data_type()) {
                    let own = run[0].data_type().unwrap_or(DataType::String);
                    let typed = arrow_array(name, own, run).map_err(unreadable)?;
                    append(Field::new(name, typed.data_type().clone(), true), typed.as_ref())?;
                }
            } else {
                append(records.schema_ref().field(index).clone().with_name(name), array)?;
            }
            for row in infinite_rows(array) {
                // A row is rejected only if a value does not fit its column.
                values[row] = if *target == DataType::String {
                    Value::Bytes(Box::default())
                } else {
                    Value::String("infinity".to_owned())
                };
                batch.mark_invalid(row, name, "is an infinite date or time; replace it in a `query`");
            }
            batch.names.push(name.clone());
            batch.columns.push(values);
        }
        Ok((batch, converter.notes()))
    }

    /// The cursor values as the database compares them; none if there is no cursor.
    pub(super) fn cursors(&self, records: &RecordBatch) -> Result<Vec<Value>, FileReadError> {
        match records.columns().get(self.columns.len()) {
            None => Ok(Vec::new()),
            Some(array) => self.cursor_values(array.as_ref()),
        }
    }

    /// The values of a column that selects the cursor, or its maximum.
    pub(super) fn cursor_values(&self, array: &dyn Array) -> Result<Vec<Value>, FileReadError> {
        if self.dialect == Dialect::Sqlite {
            literals(array)
        } else {
            own_values(array)
        }
    }
}

/// The values of an array in its own type. Those that do not fit it are null.
fn own_values(array: &dyn Array) -> Result<Vec<Value>, FileReadError> {
    let field = Field::new("cursor", array.data_type().clone(), true);
    let read = cells(&field, array, file_type(&field)).map_err(unreadable)?;
    let mut values: Vec<Value> = read.into_iter().map(|cell| cell.unwrap_or(Value::Null)).collect();
    for row in infinite_rows(array) {
        values[row] = Value::Null;
    }
    Ok(values)
}

fn infinite_rows(array: &dyn Array) -> Vec<usize> {
    let rows = (0..array.len()).filter(|row| array.is_valid(*row));
    match array.data_type() {
        ArrowType::Date32 => {
            let days = array.as_primitive::<Date32Type>();
            rows.filter(|row| i64::from(days.value(*row)).abs() > INFINITE_DAYS)
                .collect()
        }
        ArrowType::Timestamp(TimeUnit::Microsecond, _) => {
            let micros = array.as_primitive::<TimestampMicrosecondType>();
            rows.filter(|row| (micros.value(*row) / DAY).abs() > INFINITE_DAYS)
                .collect()
        }
        ArrowType::List(item) if item.data_type().is_temporal() => {
            let lists = array.as_list::<i32>();
            rows.filter(|row| !infinite_rows(lists.value(*row).as_ref()).is_empty())
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Parses the results of SQLite's `quote` function.
fn literals(array: &dyn Array) -> Result<Vec<Value>, FileReadError> {
    let values: Option<Vec<Value>> = array
        .as_string_opt::<i32>()
        .and_then(|texts| texts.iter().map(|text| literal(text?)).collect());
    values.ok_or_else(|| unreadable("SQLite returned an unknown literal"))
}

fn literal(text: &str) -> Option<Value> {
    Some(match text.split_once('\'') {
        Some(("", rest)) => Value::String(rest.strip_suffix('\'')?.replace("''", "'")),
        Some((_, rest)) => Value::Bytes(hex::decode(rest.strip_suffix('\'')?).ok()?.as_slice().into()),
        None if text == "NULL" => Value::Null,
        None => text
            .parse()
            .map(Value::Int64)
            .or_else(|_| text.parse().map(Value::Float64))
            .ok()?,
    })
}

fn unreadable(error: impl Display) -> FileReadError {
    FileReadError::new(
        error.to_string(),
        "cast the column in a `query`, or change its type in the view",
    )
}
