//! Reads the selected columns of a Parquet file.
//!
//! Invariant: an unselected column never prevents reading the file, whatever its type or codec, and even if it is corrupt.

mod decoder;
mod keys;
mod pages;
mod projection;
mod rows;

use std::sync::Arc;

use arrow_schema::{DataType as ArrowType, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::Type as PhysicalType;
use parquet::errors::Result;
use parquet::file::reader::ChunkReader;

use super::array;
pub use keys::RowKeys;
pub(crate) use rows::ParquetRowReader;

/// Loads a file's metadata, set up to read strings as views and INT96 timestamps as microseconds, because nanoseconds overflow in
/// the year 2262.
pub fn read_parquet_metadata<T: ChunkReader>(file: &T) -> Result<ArrowReaderMetadata> {
    let original = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let parquet = original.parquet_schema();
    let is_int96 = |position: usize| {
        let leaves = (0..parquet.num_columns()).filter(|leaf| parquet.get_column_root_idx(*leaf) == position);
        let mut types = leaves.map(|leaf| parquet.column(leaf).physical_type());
        types.next() == Some(PhysicalType::INT96) && types.next().is_none()
    };
    let schema = |with_views: bool| {
        let fields = original
            .schema()
            .fields()
            .iter()
            .enumerate()
            .map(|(position, field)| {
                let target = match field.data_type() {
                    ArrowType::Timestamp(_, zone) if is_int96(position) => {
                        ArrowType::Timestamp(TimeUnit::Microsecond, zone.clone())
                    }
                    text if with_views && is_any_text(text) => ArrowType::Utf8View,
                    _ => return Arc::clone(field),
                };
                Arc::new(field.as_ref().clone().with_data_type(target))
            });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    };
    let with_schema = |schema| {
        let options = ArrowReaderOptions::new().with_schema(schema);
        ArrowReaderMetadata::try_new(Arc::clone(original.metadata()), options)
    };
    // Fall back to the default string type if the reader does not support views here.
    with_schema(schema(true)).or_else(|_| with_schema(schema(false)))
}

fn is_any_text(arrow: &ArrowType) -> bool {
    match arrow {
        ArrowType::Dictionary(_, values) => is_any_text(values),
        other => array::is_text(other),
    }
}
