//! Parquet files written in chunks by parallel writers, then concatenated without re-encoding.
//!
//! Invariant: the result has the chunks' rows in order, and the schema of the first chunk.

use std::mem;

use arrow_array::RecordBatch;
use arrow_schema::{DataType as ArrowType, Field, Schema, SchemaRef};
use bytes::Bytes;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ARROW_SCHEMA_META_KEY, ArrowWriter, encode_arrow_schema};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};
use parquet::file::properties::WriterPropertiesBuilder;
use parquet::file::reader::ChunkReader;
use parquet::file::writer::SerializedFileWriter;

use crate::readers::columnar::map_leaves;
use crate::writers::encode::{EncodeError, properties};

/// Writes one chunk: a Parquet file with a single row group.
pub struct ParquetChunkWriter(ArrowWriter<Vec<u8>>);

impl ParquetChunkWriter {
    /// Creates a writer for `schema`.
    pub fn new(schema: SchemaRef) -> Result<Self, EncodeError> {
        let options = options(&schema, None)?;
        let writer = ArrowWriter::try_new_with_options(Vec::new(), schema, options)?;
        Ok(Self(writer))
    }

    /// Adds rows.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), EncodeError> {
        Ok(self.0.write(batch)?)
    }

    /// Current memory usage in bytes.
    pub fn memory(&self) -> usize {
        self.0.memory_size() + self.0.inner().len()
    }

    /// Returns the encoded chunk.
    pub fn finish(self) -> Result<Bytes, EncodeError> {
        Ok(self.0.into_inner()?.into())
    }
}

/// Writer options for `schema`, with at most `group_rows` rows per row group.
pub(crate) fn options(
    schema: &Schema,
    group_rows: Option<usize>,
) -> Result<ArrowWriterOptions, ParquetError> {
    // The Arrow schema preserves types that Parquet lacks, such as durations.
    let types = encode_arrow_schema(&without_views(schema));
    let types = KeyValue::new(ARROW_SCHEMA_META_KEY.to_owned(), types);
    let properties = with_metadata(properties()?, vec![types])
        .set_max_row_group_row_count(group_rows)
        .build();
    Ok(ArrowWriterOptions::new()
        .with_properties(properties)
        .with_skip_arrow_metadata(true))
}

/// Replaces string views with plain strings, because not every reader supports views.
fn without_views(schema: &Schema) -> Schema {
    let mut plain = |field: Field| match field.data_type() {
        ArrowType::Utf8View => field.with_data_type(ArrowType::Utf8),
        _ => field,
    };
    let fields = schema.fields().iter().map(|field| map_leaves(field, &mut plain));
    Schema::new_with_metadata(fields.collect::<Vec<_>>(), schema.metadata().clone())
}

fn with_metadata(properties: WriterPropertiesBuilder, key_values: Vec<KeyValue>) -> WriterPropertiesBuilder {
    properties.set_key_value_metadata(Some(key_values))
}

/// Concatenates chunks into one file.
#[derive(Default)]
pub struct ParquetConcatenator(Option<SerializedFileWriter<Vec<u8>>>);

impl ParquetConcatenator {
    /// Adds a chunk. Returns the bytes of the file that have been produced since the last call.
    pub fn add(&mut self, chunk: &impl ChunkReader) -> Result<Bytes, EncodeError> {
        let metadata = ParquetMetaDataReader::new().parse_and_finish(chunk)?;
        let file_metadata = metadata.file_metadata();
        let mut file = match self.0.take() {
            Some(file) => file,
            None => {
                let key_values = file_metadata.key_value_metadata().cloned().unwrap_or_default();
                let properties = with_metadata(properties()?, key_values).build();
                let schema = file_metadata.schema_descr().root_schema_ptr();
                SerializedFileWriter::new(Vec::new(), schema, properties.into())?
            }
        };
        for group in metadata.row_groups() {
            let mut joined = file.next_row_group()?;
            for column in group.columns() {
                let copied = ColumnCloseResult {
                    bytes_written: u64::try_from(column.compressed_size()).unwrap_or(0),
                    rows_written: u64::try_from(group.num_rows()).unwrap_or(0),
                    metadata: column.clone(),
                    bloom_filter: None,
                    column_index: None,
                    offset_index: None,
                };
                joined.append_column(chunk, copied)?;
            }
            joined.close()?;
        }
        file.flush()?;
        // The buffer can be emptied, because the writer itself counts the bytes that it has written.
        let bytes = mem::take(file.inner_mut());
        self.0 = Some(file);
        Ok(bytes.into())
    }

    /// Finishes the file and returns the remaining bytes.
    pub fn finish(self) -> Result<Bytes, EncodeError> {
        match self.0 {
            Some(file) => Ok(file.into_inner()?.into()),
            None => Ok(Bytes::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Array as _, ArrayRef, DurationMicrosecondArray, Int64Array, StringViewArray};
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use super::*;

    fn batch(from: i64, to: i64) -> RecordBatch {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(from..to));
        let strings = (from..to).map(|number| (number % 3 != 0).then(|| format!("row {number}")));
        let durations = DurationMicrosecondArray::from_iter_values(from..to);
        RecordBatch::try_from_iter_with_nullable([
            ("number", numbers, true),
            ("text", Arc::new(strings.collect::<StringViewArray>()), true),
            ("lasted", Arc::new(durations), true),
        ])
        .unwrap()
    }

    fn write_chunk(batches: &[RecordBatch]) -> Bytes {
        let mut writer = ParquetChunkWriter::new(batches[0].schema()).unwrap();
        batches.iter().for_each(|batch| writer.write(batch).unwrap());
        assert!(writer.memory() > 0);
        writer.finish().unwrap()
    }

    fn join(chunks: &[Bytes]) -> Bytes {
        let mut joined = ParquetConcatenator::default();
        let mut merged = Vec::new();
        for chunk in chunks {
            merged.extend_from_slice(&joined.add(chunk).unwrap());
        }
        merged.extend_from_slice(&joined.finish().unwrap());
        merged.into()
    }

    #[test]
    fn concatenation_preserves_row_order_and_types() {
        let chunks = [
            write_chunk(&[batch(0, 1_000), batch(1_000, 1_500)]),
            write_chunk(&[batch(1_500, 1_501)]),
            write_chunk(&[batch(1_501, 4_000)]),
        ];
        let merged = join(&chunks);
        assert_eq!(merged, join(&chunks), "the same chunks give the same bytes");
        let file = ParquetRecordBatchReaderBuilder::try_new(merged).unwrap();
        assert_eq!(file.metadata().num_row_groups(), 3);
        let types: Vec<ArrowType> = file
            .schema()
            .fields()
            .iter()
            .map(|field| field.data_type().clone())
            .collect();
        assert_eq!(
            types,
            [
                ArrowType::Int64,
                ArrowType::Utf8,
                ArrowType::Duration(arrow_schema::TimeUnit::Microsecond)
            ]
        );
        let batches: Vec<RecordBatch> = file.build().unwrap().map(Result::unwrap).collect();
        let merged = arrow_select::concat::concat_batches(&batches[0].schema(), &batches).unwrap();
        let numbers = merged.column(0).as_any().downcast_ref::<Int64Array>().unwrap();
        assert!(numbers.values().iter().copied().eq(0..4_000));
        let strings = merged
            .column(1)
            .as_any()
            .downcast_ref::<arrow_array::StringArray>()
            .unwrap();
        assert!(strings.is_null(3_999) && strings.value(3_998) == "row 3998");
    }

    #[test]
    fn chunk_with_different_columns_is_rejected() {
        let other = RecordBatch::try_from_iter([("other", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]);
        let mut joined = ParquetConcatenator::default();
        joined.add(&write_chunk(&[batch(0, 2)])).unwrap();
        assert!(joined.add(&write_chunk(&[other.unwrap()])).is_err());
    }
}
