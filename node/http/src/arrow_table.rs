//! Arrow-encoded tables. The API layer converts them to and from value columns, so no other layer handles this format.
//!
//! Invariant: both formats have the same semantics.

mod lz4;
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
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_state::value::Content;
use covey_state::{DataType, Rejection, Value};

use stream::{COPIES, Dictionaries, Stream};

/// The maximum size of a table once it is decompressed, of the strings that its dictionary keys and views refer to, and of a
/// stream's dictionaries.
const DECODED_BYTES_MAX: u64 = 64 << 20;
/// A stream's dictionaries may take at most the caller's memory divided by this, so that its batches still fit.
const DICTIONARY_SHARE: u64 = 4;
const UNPACKING: Purpose = Purpose {
    what: "reading these Arrow rows",
    hint: "send smaller batches, with fewer rows",
};
/// The purpose of the memory that [`packing_bytes`] estimates.
pub const PACKING: Purpose = Purpose {
    what: "writing this response as Arrow",
    hint: "request fewer rows at a time",
};
/// The memory needed to encode one byte of a value: as a list item, in an array and in the output stream.
const PACKING_FACTOR: u64 = 9;

/// The table format of a request and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableFormat {
    /// Protobuf columns.
    Columns,
    /// An Arrow IPC stream.
    Arrow,
}

/// Converts an Arrow table in `field` to columns, charging the memory to the request. Returns the original format.
pub fn unpack(
    (budget, caller): (&Budget, &Caller),
    field: &str,
    table: &mut Option<v1::Table>,
) -> Result<TableFormat, Failure> {
    let Some(table) = table.as_mut().filter(|table| !table.arrow.is_empty()) else {
        return Ok(TableFormat::Columns);
    };
    let (stream, mut dictionaries) = (open(field, table)?, Dictionaries::default());
    caller.reserve(budget, UNPACKING, stream.memory_bytes(&dictionaries))?;
    let batches = stream
        .batches(&mut dictionaries)
        .map_err(|reason| invalid(field, reason))?;
    caller.reserve(budget, UNPACKING, expansion_bytes(&batches)?)?;
    *table = columns(field, &stream, &batches)?;
    Ok(TableFormat::Arrow)
}

/// Like [`unpack`], for a stream message. Waits for memory, and holds it only during the conversion.
pub async fn unpack_queued(
    memory: (&Budget, &Caller),
    field: &str,
    table: &mut Option<v1::Table>,
) -> Result<(), Failure> {
    if let Some(table) = table.as_mut().filter(|table| !table.arrow.is_empty()) {
        let (stream, mut dictionaries) = (open(field, table)?, Dictionaries::default());
        let (unpacked, _) = read_queued(memory, field, &stream, &mut dictionaries).await?;
        *table = unpacked;
    }
    Ok(())
}

/// Converts the messages of one Arrow stream that arrive separately, as in Flight. It keeps the dictionaries between them.
#[derive(Default)]
pub struct MessageDecoder {
    dictionaries: Dictionaries,
    memory: Option<Lease>,
}

impl MessageDecoder {
    /// Like [`unpack_queued`], for a table that holds the schema and one message. Returns `None` if that is a dictionary.
    pub async fn unpack(
        &mut self,
        (budget, caller): (&Budget, &Caller),
        field: &str,
        table: &v1::Table,
    ) -> Result<Option<v1::Table>, Failure> {
        let stream = open(field, table)?;
        let (unpacked, batches) =
            read_queued((budget, caller), field, &stream, &mut self.dictionaries).await?;
        if batches > 0 {
            return Ok(Some(unpacked));
        }
        let (bytes, limit) = (
            self.dictionaries.bytes(),
            DECODED_BYTES_MAX.min(budget.caller_limit() / DICTIONARY_SHARE),
        );
        if bytes > limit {
            let what = "send smaller batches with their own dictionaries: the dictionary bytes".to_owned();
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        self.memory = None;
        let holder = LeaseOwner::unique(&caller.by);
        self.memory = Some(
            budget
                .reserve_or_wait(holder, UNPACKING, bytes, caller.deadline)
                .await?,
        );
        Ok(None)
    }
}

/// Converts a stream once there is memory for it. Also returns its number of record batches.
async fn read_queued(
    (budget, caller): (&Budget, &Caller),
    field: &str,
    stream: &Stream<'_>,
    dictionaries: &mut Dictionaries,
) -> Result<(v1::Table, usize), Failure> {
    let reserve =
        |bytes| budget.reserve_or_wait(LeaseOwner::unique(&caller.by), UNPACKING, bytes, caller.deadline);
    let bytes = stream.memory_bytes(dictionaries);
    let memory = reserve(bytes).await?;
    let batches = stream
        .batches(dictionaries)
        .map_err(|reason| invalid(field, reason))?;
    let expansion = expansion_bytes(&batches)?;
    let _memory = match memory.grow(UNPACKING, expansion).is_ok() {
        true => memory,
        false => {
            // Requests that wait while they hold memory could block each other.
            drop(memory);
            reserve(bytes + expansion).await?
        }
    };
    Ok((columns(field, stream, &batches)?, batches.len()))
}

/// Opens and validates a table's Arrow stream.
fn open<'a>(field: &str, table: &'a v1::Table) -> Result<Stream<'a>, Failure> {
    let reject = |reason| invalid(field, reason);
    if !table.columns.is_empty() {
        return Err(reject("`columns` is also set; set only one of them".to_owned()));
    }
    let stream = Stream::open(&table.arrow).map_err(reject)?;
    let mut fields = stream.schema().fields().iter();
    fields
        .try_for_each(|field| values::check(field))
        .map_err(reject)?;
    check_decoded_size(stream.bytes())?;
    match stream.rows() {
        rows if rows > PUSH_ROWS_MAX as u64 => Err(reject(format!(
            "it has {rows} rows; the limit is {PUSH_ROWS_MAX}, so send smaller batches"
        ))),
        _ => Ok(stream),
    }
}

/// The memory for expanding the dictionaries and views of the batches.
fn expansion_bytes(batches: &[RecordBatch]) -> Result<u64, Failure> {
    let arrays = batches.iter().flat_map(RecordBatch::columns);
    let bytes = arrays
        .map(|array| values::referenced_bytes(array))
        .fold(0, u64::saturating_add);
    check_decoded_size(bytes)?;
    Ok(COPIES * bytes)
}

fn check_decoded_size(bytes: u64) -> Result<(), Failure> {
    match bytes > DECODED_BYTES_MAX {
        true => Err(Failure::Rejected(Rejection::Limit {
            what: format!("send smaller batches: this batch of {bytes} decoded bytes"),
            limit: DECODED_BYTES_MAX,
        })),
        false => Ok(()),
    }
}

fn columns(field: &str, stream: &Stream<'_>, batches: &[RecordBatch]) -> Result<v1::Table, Failure> {
    let mut table = v1::Table::default();
    for (index, column) in stream.schema().fields().iter().enumerate() {
        let (name, mut values) = (column.name().clone(), Vec::new());
        for batch in batches {
            let read = values::append(column, batch.column(index), &mut values);
            read.map_err(|reason| invalid(field, format!("column `{name}`: {reason}")))?;
        }
        table.columns.push(v1::TableColumn { name, values });
    }
    Ok(table)
}

fn invalid(field: &str, reason: String) -> Failure {
    Failure::invalid(format!("{field}.arrow"), reason)
}

impl TableFormat {
    /// Encodes a response table in this format. A column has the type of its values, or `Float64` if they are mixed.
    pub fn encode(self, table: Option<v1::Table>) -> Result<Option<v1::Table>, Failure> {
        match (self, table) {
            (TableFormat::Arrow, Some(table)) => {
                let (names, columns) = table::from_wire_unchecked(table);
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
            (TableFormat::Arrow | TableFormat::Columns, table) => Ok(table),
        }
    }
}

/// The extra memory that [`pack`] needs for a column. Null vectors take their full size.
pub fn packing_bytes(data_type: DataType, values: &[Value]) -> u64 {
    let bytes = |value: &Value| match (data_type, value.content()) {
        (DataType::Vector(length), _) => usize::from(length) * size_of::<f32>(),
        (DataType::List(_), Content::Bytes(items)) => items.len(),
        _ => 0,
    };
    PACKING_FACTOR * values.iter().map(bytes).sum::<usize>() as u64
}

/// Encodes named, typed columns as Arrow. An untyped column becomes all nulls.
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
    let arrow = batch.and_then(|batch| write_ipc(&batch)).map_err(encode_error)?;
    Ok(v1::Table {
        arrow: arrow.into(),
        ..v1::Table::default()
    })
}

/// Lists use Arrow's default list type, and vectors use fixed-size lists.
fn array(name: &str, data_type: DataType, values: &[Value]) -> Result<ArrayRef, Failure> {
    let array = covey_files::arrow_array(name, data_type, values).map_err(encode_error)?;
    let ArrowType::List(item) = array.data_type() else {
        return Ok(array);
    };
    let item = Arc::new(Field::new_list_field(item.data_type().clone(), true));
    let target_type = match data_type {
        DataType::Vector(length) => ArrowType::FixedSizeList(item, length.into()),
        _ => ArrowType::List(item),
    };
    cast(&array, &target_type).map_err(encode_error)
}

fn write_ipc(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(batch)?;
    writer.into_inner()
}

fn encode_error(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    Failure::internal("writing a response as Arrow", error)
}
