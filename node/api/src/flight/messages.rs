//! Converts between tables, Arrow IPC streams and Flight messages, which carry metadata and body separately.

use arrow_array::RecordBatch;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_flight::{FlightData, FlightInfo};
use arrow_schema::{Schema, SchemaRef};
use bytes::{BufMut as _, Bytes};
use covey_http::arrow_table;
use covey_http::arrow_table::stream::{CONTINUATION_MARKER, next_message};
use covey_runtime::error::Failure;
use covey_state::{DataType, Value};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use tonic::Status;

use super::Replies;

/// Metadata is padded to a multiple of this.
const ALIGNMENT: usize = 8;

/// The names and types of a table's columns.
pub(super) type Columns = Vec<(String, DataType)>;

/// The schema of a `FlightInfo` for tables with these columns.
pub(super) fn table_schema(columns: &[(String, DataType)]) -> Result<Bytes, Failure> {
    Ok(join(encode(columns, vec![Vec::new(); columns.len()])?.first()))
}

/// The schema of a `FlightInfo` for record batches.
pub(super) fn batch_schema(schema: &Schema) -> Result<Bytes, Failure> {
    let info = FlightInfo::new().try_with_schema(schema);
    let info = info.map_err(|error| Failure::internal("writing a schema as Arrow", error))?;
    Ok(info.schema)
}

/// A response with the schema, followed by one record batch for each table.
pub(super) fn tables(
    columns: Columns,
    tables: impl Stream<Item = Result<Vec<Vec<Value>>, Failure>> + Send + 'static,
) -> Result<Replies<FlightData>, Failure> {
    let mut schema = encode(&columns, vec![Vec::new(); columns.len()])?;
    schema.truncate(1);
    let batches = tables.map(move |table| {
        let messages = encode(&columns, table?)?.into_iter().skip(1);
        Ok::<_, Status>(stream::iter(messages.map(Ok::<_, Status>)))
    });
    let schema = stream::iter(schema.into_iter().map(Ok::<_, Status>));
    Ok(Box::pin(schema.chain(batches.try_flatten())))
}

/// A response with the schema, followed by the rows of the batches.
pub(super) fn batches(
    schema: SchemaRef,
    batches: impl Stream<Item = Result<RecordBatch, Failure>> + Send + 'static,
) -> Replies<FlightData> {
    let batches = batches.map_err(|failure| FlightError::from(Status::from(failure)));
    let encoder = FlightDataEncoderBuilder::new().with_schema(schema);
    Box::pin(encoder.build(batches).map_err(Status::from))
}

/// Encodes a table as its schema and one record batch.
fn encode(columns: &[(String, DataType)], table: Vec<Vec<Value>>) -> Result<Vec<FlightData>, Failure> {
    let typed = columns.iter().cloned().zip(table);
    let typed = typed.map(|((name, data_type), values)| (name, Some(data_type), values));
    split(&arrow_table::pack(typed)?.arrow)
}

/// Joins messages into an IPC stream.
pub(super) fn join<'a>(messages: impl IntoIterator<Item = &'a FlightData>) -> Bytes {
    let mut stream = Vec::new();
    for FlightData {
        data_header,
        data_body,
        ..
    } in messages
    {
        let length = data_header.len().next_multiple_of(ALIGNMENT);
        stream.put_slice(&CONTINUATION_MARKER);
        stream.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
        stream.put_slice(data_header);
        stream.put_bytes(0, length - data_header.len());
        stream.put_slice(data_body);
    }
    stream.into()
}

/// The messages of a stream that this node has written.
fn split(stream: &Bytes) -> Result<Vec<FlightData>, Failure> {
    let mut rest = &stream[..];
    let mut messages = Vec::new();
    loop {
        let before = rest;
        let found = next_message(&mut rest)
            .map_err(|reason| Failure::internal("writing a response as Arrow", reason))?;
        let Some((_, body)) = found else {
            return Ok(messages);
        };
        let header =
            &before[CONTINUATION_MARKER.len() + size_of::<u32>()..before.len() - rest.len() - body.len()];
        messages.push(FlightData {
            data_header: stream.slice_ref(header),
            data_body: stream.slice_ref(body),
            ..FlightData::default()
        });
    }
}
