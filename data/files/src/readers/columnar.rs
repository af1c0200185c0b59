//! Reads the selected columns of a Parquet file.
//!
//! Invariant: an unselected column never prevents reading the file, whatever its type or codec, and even if it is corrupt.

mod decoder;
mod keys;
mod pages;
mod projection;
mod ranges;
mod rows;

use std::sync::Arc;

use arrow_schema::{DataType as ArrowType, Field, FieldRef, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::{LogicalType, Type as PhysicalType};
use parquet::errors::Result;
use parquet::file::reader::ChunkReader;
use parquet::schema::types::ColumnDescriptor;

use crate::array;
pub use keys::RowKeys;
pub use ranges::{column_ranges, footer_range};
pub(crate) use rows::ParquetRowReader;

/// Loads a file's metadata, set up to mark UUIDs, and to read strings as views and INT96 timestamps as microseconds, because
/// nanoseconds overflow in the year 2262.
pub fn read_parquet_metadata<T: ChunkReader>(file: &T) -> Result<ArrowReaderMetadata> {
    let original = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let adjusted = |with_views: bool| {
        with_leaves(&original, |field, column| match field.data_type().clone() {
            ArrowType::Timestamp(_, zone) if column.physical_type() == PhysicalType::INT96 => {
                field.with_data_type(ArrowType::Timestamp(TimeUnit::Microsecond, zone))
            }
            text if with_views && is_any_text(&text) => field.with_data_type(ArrowType::Utf8View),
            _ if column.logical_type_ref() == Some(&LogicalType::Uuid) => array::type_choice::as_uuid(&field),
            _ => field,
        })
    };
    // Fall back to the default string type if the reader does not support views here.
    adjusted(true).or_else(|_| adjusted(false))
}

/// The metadata with each leaf field changed, at any depth.
fn with_leaves(
    metadata: &ArrowReaderMetadata,
    change: impl Fn(Field, &ColumnDescriptor) -> Field,
) -> Result<ArrowReaderMetadata> {
    let schema = metadata.schema();
    let mut leaves = metadata.parquet_schema().columns().iter();
    let mut change = |field: Field| match leaves.next() {
        Some(column) => change(field, column),
        None => field,
    };
    let fields: Vec<FieldRef> = schema
        .fields()
        .iter()
        .map(|it| map_leaves(it, &mut change))
        .collect();
    let schema = Schema::new_with_metadata(fields, schema.metadata().clone());
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options)
}

/// A field with each of its leaves changed.
pub(crate) fn map_leaves(field: &FieldRef, change: &mut dyn FnMut(Field) -> Field) -> FieldRef {
    let mut map = |field: &FieldRef| map_leaves(field, change);
    let data_type = match field.data_type() {
        ArrowType::Struct(fields) => ArrowType::Struct(fields.iter().map(map).collect()),
        ArrowType::List(item) => ArrowType::List(map(item)),
        ArrowType::LargeList(item) => ArrowType::LargeList(map(item)),
        ArrowType::ListView(item) => ArrowType::ListView(map(item)),
        ArrowType::LargeListView(item) => ArrowType::LargeListView(map(item)),
        ArrowType::FixedSizeList(item, length) => ArrowType::FixedSizeList(map(item), *length),
        ArrowType::Map(entries, is_sorted) => ArrowType::Map(map(entries), *is_sorted),
        _ => return Arc::new(change(field.as_ref().clone())),
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}

fn is_any_text(arrow: &ArrowType) -> bool {
    match arrow {
        ArrowType::Dictionary(_, values) => is_any_text(values),
        other => array::is_text(other),
    }
}
