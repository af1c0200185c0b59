//! Tables that travel as Arrow. They become columns of values at the door, and answers become Arrow there, so nothing behind it knows of
//! this form.
//!
//! Invariant: a table means the same in both forms.

pub mod stream;
#[cfg(test)]
mod tests;
mod values;

use std::sync::Arc;

use arrow_array::{ArrayRef, NullArray, RecordBatch, RecordBatchOptions};
use arrow_cast::cast;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use arrow_schema::{DataType as ArrowType, Field, Schema};
use covey_features::push::PUSH_ROWS_MAX;
use covey_proto::convert::table;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Holder, Purpose};
use covey_state::value::Content;
use covey_state::{DataType, Value};

use stream::Stream;

const UNPACKING: Purpose = Purpose {
    what: "reading these Arrow rows",
    hint: "send fewer rows at a time",
};
/// The purpose of the memory that [`packing_weight`] names.
pub const PACKING: Purpose = Purpose {
    what: "writing this answer as Arrow",
    hint: "ask for fewer rows at a time",
};
/// The memory that each byte of a value takes on its way into a stream: as an item of a list, in an array, and written.
const PACKING_FACTOR: u64 = 9;

/// The form of the tables of a request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Protobuf columns.
    Columns,
    /// An Arrow IPC stream.
    Arrow,
}

/// Turns the table in `field` into columns if it came as Arrow, and says how it came. Their memory is that of the request.
pub fn unpack(
    (budget, caller): (&Budget, &Caller),
    field: &str,
    table: &mut Option<v1::Table>,
) -> Result<Form, Failure> {
    let Some(table) = table.as_mut().filter(|table| !table.arrow.is_empty()) else {
        return Ok(Form::Columns);
    };
    let stream = open(field, table)?;
    caller.take(budget, UNPACKING, stream.weight())?;
    *table = columns(field, &stream)?;
    Ok(Form::Arrow)
}

/// The same for a message of a stream, which waits for memory. It is reserved only while the columns are made.
pub async fn unpack_in_turn(
    (budget, caller): (&Budget, &Caller),
    field: &str,
    table: &mut Option<v1::Table>,
) -> Result<(), Failure> {
    if let Some(table) = table.as_mut().filter(|table| !table.arrow.is_empty()) {
        let (stream, holder) = (open(field, table)?, Holder::unnamed(&caller.by));
        let _memory = budget
            .take_in_turn(holder, UNPACKING, stream.weight(), caller.deadline)
            .await?;
        *table = columns(field, &stream)?;
    }
    Ok(())
}

/// The stream of a table, if it can be read.
fn open<'a>(field: &str, table: &'a v1::Table) -> Result<Stream<'a>, Failure> {
    let refused = |reason| invalid(field, reason);
    if !table.columns.is_empty() {
        return Err(refused("there are `columns`, too; give one of them".to_owned()));
    }
    let stream = Stream::open(&table.arrow).map_err(refused)?;
    let mut fields = stream.schema().fields().iter();
    fields
        .try_for_each(|field| values::check(field))
        .map_err(refused)?;
    match stream.rows() {
        rows if rows > PUSH_ROWS_MAX as u64 => Err(refused(format!(
            "it has {rows} rows, and no call takes more than {PUSH_ROWS_MAX}"
        ))),
        _ => Ok(stream),
    }
}

fn columns(field: &str, stream: &Stream<'_>) -> Result<v1::Table, Failure> {
    let batches = stream.batches().map_err(|reason| invalid(field, reason))?;
    let mut table = v1::Table::default();
    for (place, column) in stream.schema().fields().iter().enumerate() {
        let (name, mut values) = (column.name().clone(), Vec::new());
        for batch in &batches {
            let read = values::append(batch.column(place), &mut values);
            read.map_err(|reason| invalid(field, format!("column `{name}`: {reason}")))?;
        }
        table.columns.push(v1::TableColumn { name, values });
    }
    Ok(table)
}

fn invalid(field: &str, reason: String) -> Failure {
    Failure::invalid(format!("{field}.arrow"), reason)
}

impl Form {
    /// The table of an answer in this form. A column has the type of its values, and that of numbers if these have several.
    pub fn give(self, table: Option<v1::Table>) -> Result<Option<v1::Table>, Failure> {
        match (self, table) {
            (Form::Arrow, Some(table)) => {
                let (names, columns) = table::as_given(table);
                let column = |(name, mut values): (String, Vec<Value>)| {
                    let mut types = values.iter().filter_map(Value::data_type);
                    let first = types.next();
                    if types.all(|other| Some(other) == first) {
                        return (name, first, values);
                    }
                    for value in &mut values {
                        *value = value.as_input().map_or(Value::Null, Value::Float64);
                    }
                    (name, Some(DataType::Float64), values)
                };
                pack(names.into_iter().zip(columns).map(column)).map(Some)
            }
            (Form::Arrow | Form::Columns, table) => Ok(table),
        }
    }
}

/// The memory that [`pack`] takes for a column beyond that of any other answer. A vector takes its room where it is missing, too.
pub fn packing_weight(data_type: DataType, values: &[Value]) -> u64 {
    let bytes = |value: &Value| match (data_type, value.content()) {
        (DataType::Vector(length), _) => usize::from(length) * size_of::<f32>(),
        (DataType::List(_), Content::Bytes(items)) => items.len(),
        _ => 0,
    };
    PACKING_FACTOR * values.iter().map(bytes).sum::<usize>() as u64
}

/// Columns with their names and types as Arrow. One without a type gets nulls, whatever its values are.
pub fn pack(
    columns: impl Iterator<Item = (String, Option<DataType>, Vec<Value>)>,
) -> Result<v1::Table, Failure> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (name, data_type, values) in columns {
        let array = match data_type {
            Some(data_type) => array(&name, data_type, &values)?,
            None => Arc::new(NullArray::new(values.len())),
        };
        fields.push(Field::new(name, array.data_type().clone(), true));
        arrays.push(array);
    }
    let options =
        RecordBatchOptions::new().with_row_count(Some(arrays.first().map_or(0, |array| array.len())));
    let batch = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options);
    let arrow = batch.and_then(|batch| written(&batch)).map_err(unwritten)?;
    Ok(v1::Table {
        arrow: arrow.into(),
        ..v1::Table::default()
    })
}

/// Lists have the type that Arrow's libraries give theirs, and vectors have their length.
fn array(name: &str, data_type: DataType, values: &[Value]) -> Result<ArrayRef, Failure> {
    let array = covey_files::arrow_array(name, data_type, values).map_err(unwritten)?;
    let ArrowType::List(item) = array.data_type() else {
        return Ok(array);
    };
    let item = Arc::new(Field::new_list_field(item.data_type().clone(), true));
    let wanted = match data_type {
        DataType::Vector(length) => ArrowType::FixedSizeList(item, length.into()),
        _ => ArrowType::List(item),
    };
    cast(&array, &wanted).map_err(unwritten)
}

fn written(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(batch)?;
    writer.into_inner()
}

fn unwritten(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    Failure::internal("writing an answer as Arrow", error)
}
