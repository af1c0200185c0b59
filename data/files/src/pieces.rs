//! Parquet files written in chunks by parallel writers, then concatenated without re-encoding.
//!
//! Invariant: the result has the chunks' rows in order, and the schema of the first chunk.

use std::mem;
use std::sync::Arc;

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

use crate::encode::{EncodeError, properties};

/// Writes one chunk: a Parquet file with a single row group.
pub struct PieceWriter(ArrowWriter<Vec<u8>>);

impl PieceWriter {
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
    let types = encode_arrow_schema(&plain(schema));
    let types = KeyValue::new(ARROW_SCHEMA_META_KEY.to_owned(), types);
    let properties = with(properties()?, vec![types])
        .set_max_row_group_row_count(group_rows)
        .build();
    Ok(ArrowWriterOptions::new()
        .with_properties(properties)
        .with_skip_arrow_metadata(true))
}

/// Replaces string views with plain strings, because not every reader supports views.
fn plain(schema: &Schema) -> Schema {
    let field = |field: &Arc<Field>| match field.data_type() {
        ArrowType::Utf8View => Arc::new(field.as_ref().clone().with_data_type(ArrowType::Utf8)),
        _ => Arc::clone(field),
    };
    Schema::new(schema.fields().iter().map(field).collect::<Vec<_>>())
}

fn with(properties: WriterPropertiesBuilder, notes: Vec<KeyValue>) -> WriterPropertiesBuilder {
    properties.set_key_value_metadata(Some(notes))
}

/// Concatenates chunks into one file.
#[derive(Default)]
pub struct Joined(Option<SerializedFileWriter<Vec<u8>>>);

impl Joined {
    /// Adds a chunk. Returns the bytes of the file that have been produced since the last call.
    pub fn add(&mut self, piece: &impl ChunkReader) -> Result<Bytes, EncodeError> {
        let metadata = ParquetMetaDataReader::new().parse_and_finish(piece)?;
        let of_file = metadata.file_metadata();
        let mut file = match self.0.take() {
            Some(file) => file,
            None => {
                let notes = of_file.key_value_metadata().cloned().unwrap_or_default();
                let properties = with(properties()?, notes).build();
                let schema = of_file.schema_descr().root_schema_ptr();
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
                joined.append_column(piece, copied)?;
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
    use arrow_array::{Array as _, ArrayRef, DurationMicrosecondArray, Int64Array, StringViewArray};
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use super::*;

    fn batch(from: i64, to: i64) -> RecordBatch {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(from..to));
        let texts = (from..to).map(|number| (number % 3 != 0).then(|| format!("row {number}")));
        let lasted = DurationMicrosecondArray::from_iter_values(from..to);
        RecordBatch::try_from_iter_with_nullable([
            ("number", numbers, true),
            ("text", Arc::new(texts.collect::<StringViewArray>()), true),
            ("lasted", Arc::new(lasted), true),
        ])
        .unwrap()
    }

    fn piece(batches: &[RecordBatch]) -> Bytes {
        let mut piece = PieceWriter::new(batches[0].schema()).unwrap();
        batches.iter().for_each(|batch| piece.write(batch).unwrap());
        assert!(piece.memory() > 0);
        piece.finish().unwrap()
    }

    fn join(pieces: &[Bytes]) -> Bytes {
        let mut joined = Joined::default();
        let mut whole = Vec::new();
        for piece in pieces {
            whole.extend_from_slice(&joined.add(piece).unwrap());
        }
        whole.extend_from_slice(&joined.finish().unwrap());
        whole.into()
    }

    #[test]
    fn the_rows_of_all_pieces_come_back_in_their_order_and_with_their_types() {
        let pieces = [
            piece(&[batch(0, 1_000), batch(1_000, 1_500)]),
            piece(&[batch(1_500, 1_501)]),
            piece(&[batch(1_501, 4_000)]),
        ];
        let whole = join(&pieces);
        assert_eq!(whole, join(&pieces), "the same chunks give the same bytes");
        let file = ParquetRecordBatchReaderBuilder::try_new(whole).unwrap();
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
        let whole = arrow_select::concat::concat_batches(&batches[0].schema(), &batches).unwrap();
        let numbers = whole.column(0).as_any().downcast_ref::<Int64Array>().unwrap();
        assert!(numbers.values().iter().copied().eq(0..4_000));
        let texts = whole
            .column(1)
            .as_any()
            .downcast_ref::<arrow_array::StringArray>()
            .unwrap();
        assert!(texts.is_null(3_999) && texts.value(3_998) == "row 3998");
    }

    #[test]
    fn a_piece_with_other_columns_is_refused() {
        let other = RecordBatch::try_from_iter([("other", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]);
        let mut joined = Joined::default();
        joined.add(&piece(&[batch(0, 2)])).unwrap();
        assert!(joined.add(&piece(&[other.unwrap()])).is_err());
    }
}
