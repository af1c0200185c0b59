//! Converts the columns of an output to the types of a database table.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, RecordBatch, StringArray};
use arrow_cast::display::FormatOptions;
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use covey_sources::database::{Dialect, Driver, Ingestion, find_name};

/// The column that names the run of each row.
pub(super) const RUN_COLUMN: &str = "covey_run";

/// The columns of a table that an export fills, in the table's order.
pub(super) struct Mapping {
    pub(super) schema: SchemaRef,
    /// The position of each in the output; `None` for [`RUN_COLUMN`].
    sources: Vec<Option<usize>>,
}

/// The columns of the table that is created for an output: its own in order, and then [`RUN_COLUMN`].
pub(super) fn for_new_table(output: &Schema, dialect: Dialect) -> Result<SchemaRef, String> {
    let mut fields = Vec::new();
    for field in output.fields() {
        let name = field.name();
        let own = field.data_type();
        if name.eq_ignore_ascii_case(RUN_COLUMN) {
            return Err(format!(
                "the output has a column `{name}`, which is reserved; rename it in the input"
            ));
        }
        let unsupported = || format!("column `{name}` is {own}, which cannot be written to a table");
        fields.push(Field::new(
            name,
            stored_type(own, dialect).ok_or_else(unsupported)?,
            true,
        ));
    }
    fields.push(Field::new(RUN_COLUMN, DataType::Utf8, true));
    Ok(Arc::new(Schema::new(fields)))
}

impl Mapping {
    /// Matches the result of [`for_new_table`] to an existing table by name. That may lack [`RUN_COLUMN`], and have other columns.
    pub(super) fn new(wanted: &Schema, table: &Schema, driver: &Driver) -> Result<Self, String> {
        let names = table.fields().iter().map(|it| it.name().as_str());
        let mut columns = BTreeMap::new();
        for (source, field) in wanted.fields().iter().enumerate() {
            let name = field.name();
            let is_run = name == RUN_COLUMN;
            let position = match find_name(names.clone(), name) {
                Some(position) => position,
                None if is_run => continue,
                None => {
                    return Err(format!(
                        "it has no column `{name}`; add the column, or export to a new table"
                    ));
                }
            };
            let column = table.field(position);
            let sent = Field::new(column.name(), sent_type(field, column, driver)?, true);
            if columns
                .insert(position, (sent, (!is_run).then_some(source)))
                .is_some()
            {
                return Err(format!(
                    "two columns of the output match its column `{}`; export to a new table",
                    column.name()
                ));
            }
        }
        let (fields, sources): (Vec<Field>, _) = columns.into_values().unzip();
        Ok(Self {
            schema: Arc::new(Schema::new(fields)),
            sources,
        })
    }

    /// The table's name for [`RUN_COLUMN`], if it has one.
    pub(super) fn run_column(&self) -> Option<&str> {
        let position = self.sources.iter().position(Option::is_none)?;
        Some(self.schema.field(position).name())
    }

    /// Converts rows of the output. A value that does not fit is an error.
    pub(super) fn convert(&self, rows: &RecordBatch, run: &str) -> Result<RecordBatch, String> {
        let mut arrays: Vec<ArrayRef> = Vec::new();
        for (source, field) in self.sources.iter().zip(self.schema.fields()) {
            let Some(source) = source else {
                arrays.push(Arc::new(StringArray::from(vec![run; rows.num_rows()])));
                continue;
            };
            let converted = cast(rows.column(*source), field.data_type());
            arrays.push(
                converted
                    .map_err(|error| format!("a value does not fit column `{}`: {error}", field.name()))?,
            );
        }
        RecordBatch::try_new(self.schema.clone(), arrays).map_err(|error| error.to_string())
    }
}

/// The type in which a column of the output is sent to one of the table.
fn sent_type(field: &Field, column: &Field, driver: &Driver) -> Result<DataType, String> {
    let own = field.data_type();
    let stored = column.data_type();
    match (driver.dialect, driver.ingestion) {
        (Dialect::Postgres, _) => postgres_type(own, column).ok_or_else(|| {
            let name = column.name();
            let expected = postgres_name(own);
            format!("its column `{name}` has another type than the output; change it to `{expected}`, or export to a new table")
        }),
        (_, Ingestion::Atomic | Ingestion::Unknown | Ingestion::Unsupported) => Ok(own.clone()),
        // An `INSERT` would round a fraction, and convert a time in the zone of its session.
        (_, Ingestion::Staged) => Ok(match (own, stored) {
            (DataType::Timestamp(unit, _), DataType::Timestamp(_, zone)) => {
                DataType::Timestamp(*unit, zone.as_ref().map(|_| "UTC".into()))
            }
            _ if own.is_numeric() && stored.is_integer() => DataType::Int64,
            _ => own.clone(),
        }),
    }
}

fn stored_type(own: &DataType, dialect: Dialect) -> Option<DataType> {
    let is_typed = dialect != Dialect::Sqlite;
    if let Some(element) = element_type(own) {
        if element.is_nested() {
            return None;
        }
        let stored = stored_type(element, dialect)?;
        return Some(if is_typed { DataType::new_list(stored, true) } else { DataType::Utf8 });
    }
    Some(match own {
        DataType::Dictionary(_, values) => stored_type(values, dialect)?,
        DataType::Boolean | DataType::Float64 => own.clone(),
        DataType::Float16 | DataType::Float32 => DataType::Float32,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            DataType::Binary
        }
        DataType::Timestamp(_, zone) if is_typed => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.as_ref().map(|_| "UTC".into()))
        }
        DataType::Date32 | DataType::Date64 if is_typed => DataType::Date32,
        DataType::Decimal128(..) if is_typed => own.clone(),
        other if other.is_integer() => DataType::Int64,
        other if other.is_nested() => return None,
        _ => DataType::Utf8,
    })
}

fn element_type(list: &DataType) -> Option<&DataType> {
    match list {
        DataType::List(it) | DataType::LargeList(it) | DataType::FixedSizeList(it, _) => Some(it.data_type()),
        _ => None,
    }
}

/// The type in which values are sent to a PostgreSQL column, if it can hold them. The server reads their bytes as the column's type,
/// so the integer 5 would arrive in a `float8` column as 2.5e-323.
fn postgres_type(own: &DataType, column: &Field) -> Option<DataType> {
    // The driver reports types that Arrow lacks as strings, bytes or integers, and names them in the metadata.
    let tag = |key: &str| column.metadata().get(key).map(String::as_str);
    let opaque = tag("ADBC:postgresql:typname").or_else(|| tag("ARROW:extension:name"));
    match (own, column.data_type()) {
        (DataType::Decimal128(..), _) => (opaque == Some("numeric")).then(|| own.clone()),
        _ if opaque.is_some() || matches!(tag("POSTGRESQL:type"), Some("money" | "_money")) => None,
        (DataType::List(element), DataType::List(stored)) => {
            postgres_type(element.data_type(), stored).map(|it| DataType::new_list(it, true))
        }
        (DataType::Int64, DataType::Int16 | DataType::Int32) | (DataType::Float32, DataType::Float64) => {
            Some(column.data_type().clone())
        }
        (_, stored) => (own == stored).then(|| own.clone()),
    }
}

/// The name in PostgreSQL of a result of [`stored_type`].
fn postgres_name(stored: &DataType) -> String {
    let name = match stored {
        DataType::List(element) => return format!("{}[]", postgres_name(element.data_type())),
        DataType::Boolean => "boolean",
        DataType::Int64 => "bigint",
        DataType::Float32 => "real",
        DataType::Float64 => "double precision",
        DataType::Decimal128(..) => "numeric",
        DataType::Binary => "bytea",
        DataType::Date32 => "date",
        DataType::Timestamp(_, Some(_)) => "timestamptz",
        DataType::Timestamp(_, None) => "timestamp",
        _ => "text",
    };
    name.to_owned()
}

fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    // Timestamps of a fixed width sort as strings.
    let format_options = FormatOptions::new()
        .with_timestamp_format(Some("%Y-%m-%dT%H:%M:%S%.6f"))
        .with_timestamp_tz_format(Some("%Y-%m-%dT%H:%M:%S%.6f%:z"));
    let options = CastOptions {
        safe: false,
        format_options,
    };
    let (Some(element), DataType::Utf8) = (element_type(array.data_type()), to) else {
        let converted = cast_with_options(array, to, &options)?;
        let may_round = to.is_integer() && !array.data_type().is_integer();
        if may_round
            && cast_with_options(&converted, array.data_type(), &options)?.to_data() != array.to_data()
        {
            return Err(ArrowError::CastError("it is not an integer".to_owned()));
        }
        return Ok(converted);
    };
    let lists = cast_with_options(array, &DataType::new_list(DataType::Utf8, true), &options)?;
    let texts = lists
        .as_list::<i32>()
        .iter()
        .map(|list| list.map(|it| json_array(it.as_string::<i32>(), element)));
    Ok(Arc::new(texts.collect::<StringArray>()))
}

/// Joins formatted values of type `element`. JSON has no NaN or infinity, so those are strings.
fn json_array(values: &StringArray, element: &DataType) -> String {
    let is_literal = |text: &str| {
        *element == DataType::Boolean
            || (element.is_numeric() && text.parse::<f64>().is_ok_and(f64::is_finite))
    };
    let values = values.iter().map(|value| match value {
        Some(text) if is_literal(text) => text.to_owned(),
        other => serde_json::Value::from(other).to_string(),
    });
    format!("[{}]", values.collect::<Vec<_>>().join(","))
}
