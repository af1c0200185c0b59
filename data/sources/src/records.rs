//! Deserializes nested table metadata records from Parquet and Avro, by way of JSON.

use std::error::Error;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, RecordBatch, StructArray};
#[cfg(feature = "lake")]
use arrow_avro::reader::ReaderBuilder;
#[cfg(feature = "lake")]
use arrow_avro::schema::{AvroSchema, SCHEMA_METADATA_KEY};
use arrow_schema::ArrowError;
use arrow_schema::DataType;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

type Records<T> = Result<Vec<T>, Box<dyn Error + Send + Sync>>;

/// Reads the given columns of a Parquet file. Nested columns use dotted names.
pub(crate) async fn from_parquet<T: DeserializeOwned + Send + 'static>(
    bytes: Vec<u8>,
    columns: &'static [&str],
) -> Records<T> {
    let read = move || {
        let file = ParquetRecordBatchReaderBuilder::try_new(bytes::Bytes::from(bytes))?;
        let projection = ProjectionMask::columns(file.parquet_schema(), columns.iter().copied());
        records(file.with_projection(projection).build()?)
    };
    tokio::task::spawn_blocking(read).await?
}

/// Reads the named fields of an Avro file, at any depth.
#[cfg(feature = "lake")]
pub(crate) async fn of_avro<T: DeserializeOwned + Send + 'static>(
    bytes: Vec<u8>,
    fields: &'static [&str],
) -> Records<T> {
    let read = move || {
        let whole = ReaderBuilder::new().build(bytes.as_slice())?;
        let written = whole.avro_header().get(SCHEMA_METADATA_KEY).unwrap_or_default();
        let mut schema = serde_json::from_slice(written)?;
        retain_fields(&mut schema, fields);
        let wanted = ReaderBuilder::new().with_reader_schema(AvroSchema::new(schema.to_string()));
        records(wanted.build(bytes.as_slice())?)
    };
    tokio::task::spawn_blocking(read).await?
}

/// Removes all other fields from a record schema. Arrow cannot represent some of them, such as empty records.
#[cfg(feature = "lake")]
fn retain_fields(record: &mut Json, names: &[&str]) {
    if let Some(Json::Array(fields)) = record.get_mut("fields") {
        fields.retain(|field| field["name"].as_str().is_some_and(|name| names.contains(&name)));
        fields
            .iter_mut()
            .for_each(|field| retain_fields(&mut field["type"], names));
    }
}

#[cfg(not(feature = "lake"))]
pub(crate) async fn of_avro<T>(_bytes: Vec<u8>, _fields: &'static [&str]) -> Records<T> {
    Err("Avro needs the Cargo feature `lake`".into())
}

fn records<T: DeserializeOwned>(
    batches: impl Iterator<Item = Result<RecordBatch, ArrowError>>,
) -> Records<T> {
    let mut decoded = Vec::new();
    for batch in batches {
        let rows = StructArray::from(batch?);
        for row in 0..rows.len() {
            decoded.push(serde_json::from_value(json(&rows, row))?);
        }
    }
    Ok(decoded)
}

/// Converts a value to JSON. Unneeded data, such as statistics, becomes null, and null fields are omitted.
fn json(array: &dyn Array, row: usize) -> Json {
    if array.is_null(row) {
        return Json::Null;
    }
    match array.data_type() {
        DataType::Utf8 => array.as_string::<i32>().value(row).into(),
        DataType::LargeUtf8 => array.as_string::<i64>().value(row).into(),
        DataType::Utf8View => array.as_string_view().value(row).into(),
        DataType::Int32 => array.as_primitive::<Int32Type>().value(row).into(),
        DataType::Int64 => array.as_primitive::<Int64Type>().value(row).into(),
        DataType::List(item) if !item.data_type().is_nested() => {
            let items = array.as_list::<i32>().value(row);
            (0..items.len()).map(|item| json(&items, item)).collect()
        }
        DataType::Map(..) => {
            let pairs = array.as_map().value(row);
            let pair = |at| {
                Some((
                    json(pairs.column(0), at).as_str()?.to_owned(),
                    json(pairs.column(1), at),
                ))
            };
            (0..pairs.len()).filter_map(pair).collect()
        }
        DataType::Struct(fields) => {
            let columns = fields.iter().zip(array.as_struct().columns());
            let fields = columns.map(|(field, column)| (field.name().clone(), json(column, row)));
            fields.filter(|(_, value)| !value.is_null()).collect()
        }
        _ => Json::Null,
    }
}
