//! Encodes Arrow arrays as Parquet.
//!
//! Invariant: output is deterministic. It uses fixed settings and one writer, and has no timestamp or version string.

use std::mem;

use arrow_array::RecordBatch;
use arrow_schema::{DataType as ArrowType, SchemaRef};
use bytes::Bytes;
use covey_values::DataType;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{
    EnabledStatistics, WriterProperties, WriterPropertiesBuilder, WriterVersion,
};
use parquet::schema::types::ColumnPath;

/// The `created_by` metadata, identical across releases to keep the output stable.
const CREATED_BY: &str = "covey";

/// In a part of a large training set, a string column is written without a dictionary once that has this size.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;

/// A Parquet encoding error.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// A column holds a value of another type.
    #[error("`{column}` is {data_type} but contains {found}")]
    Type {
        column: String,
        data_type: DataType,
        /// The value.
        found: String,
    },
    /// The Parquet writer failed.
    #[error(transparent)]
    Parquet(#[from] ParquetError),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] std::io::Error),
}

/// Writer properties shared by all output files.
pub(crate) fn properties() -> Result<WriterPropertiesBuilder, ParquetError> {
    Ok(WriterProperties::builder()
        .set_created_by(CREATED_BY.to_owned())
        .set_writer_version(WriterVersion::PARQUET_1_0)
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(3)?)))
}

/// Writes a Parquet file with one row group per batch.
pub struct DatasetWriter(ArrowWriter<Vec<u8>>);

impl DatasetWriter {
    /// Creates a writer for `schema`.
    pub fn new(schema: SchemaRef) -> Result<Self, EncodeError> {
        Self::with_properties(schema, properties()?)
    }

    /// Creates a writer for a part of a large training set. It is faster, because only strings with few distinct values are
    /// dictionary-encoded, and statistics are kept only for row groups.
    pub fn for_part(schema: SchemaRef) -> Result<Self, EncodeError> {
        let mut properties = properties()?
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_dictionary_enabled(false)
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX);
        for field in schema.fields() {
            let path = ColumnPath::new(vec![field.name().clone()]);
            properties = match field.data_type() {
                ArrowType::Utf8 | ArrowType::Utf8View | ArrowType::Binary => {
                    properties.set_column_dictionary_enabled(path, true)
                }
                ArrowType::Int64 | ArrowType::Timestamp(..) => {
                    properties.set_column_encoding(path, Encoding::DELTA_BINARY_PACKED)
                }
                _ => properties,
            };
        }
        Self::with_properties(schema, properties)
    }

    /// Creates a writer for the columns of an uploaded file. It also records the types that Parquet lacks.
    pub fn with_arrow_types(schema: SchemaRef) -> Result<Self, EncodeError> {
        let options = crate::writers::chunks::options(&schema, None)?;
        Ok(Self(ArrowWriter::try_new_with_options(
            Vec::new(),
            schema,
            options,
        )?))
    }

    fn with_properties(schema: SchemaRef, properties: WriterPropertiesBuilder) -> Result<Self, EncodeError> {
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_skip_arrow_metadata(true);
        Ok(Self(ArrowWriter::try_new_with_options(
            Vec::new(),
            schema,
            options,
        )?))
    }

    /// Writes a batch. Returns the bytes of the file that have been produced since the last call.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<Bytes, EncodeError> {
        self.0.write(batch)?;
        self.0.flush()?;
        // The buffer can be emptied, because the writer itself counts the bytes that it has written.
        Ok(mem::take(self.0.inner_mut()).into())
    }

    /// Finishes the file and returns the remaining bytes.
    pub fn finish(self) -> Result<Bytes, EncodeError> {
        Ok(self.0.into_inner()?.into())
    }
}

/// Encodes batches as a complete file.
pub fn parquet(batches: &[RecordBatch]) -> Result<Bytes, EncodeError> {
    let mut writer = DatasetWriter::new(batches[0].schema())?;
    let mut file = Vec::new();
    for batch in batches {
        file.extend_from_slice(&writer.write(batch)?);
    }
    file.extend_from_slice(&writer.finish()?);
    Ok(file.into())
}
