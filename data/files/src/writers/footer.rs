//! One footer for several Parquet files that are stored back to back.
//!
//! Readers find row groups by the offsets in the last footer and ignore all other bytes, so the files and this footer together
//! are a valid Parquet file. Page indexes and Bloom filters are dropped, because they hold offsets within their own file.

use bytes::Bytes;
use parquet::errors::ParquetError;
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, ParquetMetaData, ParquetMetaDataReader, ParquetMetaDataWriter,
    RowGroupMetaData,
};
use parquet::file::reader::ChunkReader;

use crate::writers::encode::EncodeError;

/// The maximum number of row groups, whose ordinals are 16-bit integers.
const ROW_GROUPS_MAX: usize = 32_767;
/// The maximum number of row groups times columns. Each takes about 100 bytes in the footer, and 400 in a reader's memory.
const COLUMN_CHUNKS_MAX: usize = 1_000_000;

/// The row groups of the files so far.
#[derive(Default)]
pub struct MergedFooter {
    first: Option<FileMetaData>,
    groups: Vec<RowGroupMetaData>,
}

impl MergedFooter {
    /// Adds a file that starts at byte `offset`, and returns its number of rows. Fails if its schema differs from the first
    /// file's, or if the footer would exceed its limits.
    pub fn add(&mut self, file: &impl ChunkReader, offset: u64) -> Result<u64, EncodeError> {
        let metadata = ParquetMetaDataReader::new().parse_and_finish(file)?;
        let own = metadata.file_metadata();
        let schema = self.first.get_or_insert_with(|| own.clone()).schema_descr_ptr();
        if schema.root_schema() != own.schema() {
            return Err(ParquetError::General("the parts have different columns".to_owned()).into());
        }
        let groups = self.groups.len() + metadata.num_row_groups();
        let columns = schema.num_columns();
        if groups > ROW_GROUPS_MAX || groups * columns > COLUMN_CHUNKS_MAX {
            return Err(ParquetError::General(format!(
                "{groups} row groups of {columns} columns exceed the limit of {ROW_GROUPS_MAX} row groups or \
                 {COLUMN_CHUNKS_MAX} column chunks; use fewer rows or columns"
            ))
            .into());
        }
        let offset = offset.cast_signed();
        for group in metadata.row_groups() {
            let columns = group.columns().iter().map(|column| shifted(column, offset));
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            let start = columns.first().map_or(0, |column| column.byte_range().0);
            let merged = RowGroupMetaData::builder(schema.clone())
                .set_num_rows(group.num_rows())
                .set_total_byte_size(group.total_byte_size())
                .set_file_offset(start.cast_signed())
                .set_ordinal(i16::try_from(self.groups.len()).unwrap_or(i16::MAX))
                .set_column_metadata(columns);
            self.groups.push(merged.build()?);
        }
        Ok(own.num_rows().unsigned_abs())
    }

    /// Encodes the footer, including its length and the magic bytes. Fails if no file was added.
    pub fn finish(self) -> Result<Bytes, EncodeError> {
        let no_parts = || ParquetError::General("there are no parts".to_owned());
        // The writer derives the number of rows from the row groups.
        let metadata = ParquetMetaData::new(self.first.ok_or_else(no_parts)?, self.groups);
        let mut footer = Vec::new();
        ParquetMetaDataWriter::new(&mut footer, &metadata).finish()?;
        Ok(footer.into())
    }
}

fn shifted(column: &ColumnChunkMetaData, offset: i64) -> Result<ColumnChunkMetaData, ParquetError> {
    column
        .clone()
        .into_builder()
        .set_data_page_offset(column.data_page_offset() + offset)
        .set_dictionary_page_offset(column.dictionary_page_offset().map(|at| at + offset))
        .set_index_page_offset(None)
        .set_bloom_filter_offset(None)
        .set_bloom_filter_length(None)
        .set_offset_index_offset(None)
        .set_offset_index_length(None)
        .set_column_index_offset(None)
        .set_column_index_length(None)
        .build()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use super::*;
    use crate::writers::encode::parquet as encode;

    fn batch(name: &str, rows: Range<i64>) -> RecordBatch {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(rows.clone()));
        let strings = rows.map(|row| (row % 3 != 0).then(|| format!("row {}", row % 7)));
        let strings: ArrayRef = Arc::new(strings.collect::<StringArray>());
        RecordBatch::try_from_iter_with_nullable([(name, numbers, true), ("text", strings, true)]).unwrap()
    }

    #[test]
    fn padded_files_with_a_merged_footer_are_one_file() {
        let parts = [
            encode(&[batch("n", 0..300), batch("n", 300..301)]).unwrap(),
            encode(&[batch("n", 301..301)]).unwrap(),
            encode(&[batch("n", 301..900)]).unwrap(),
        ];
        let mut footer = MergedFooter::default();
        let mut file = Vec::new();
        let mut rows = Vec::new();
        for part in &parts {
            rows.push(footer.add(part, file.len() as u64).unwrap());
            file.extend_from_slice(part);
            file.resize(file.len().next_multiple_of(4_096), 0);
        }
        assert_eq!(rows, [301, 0, 599]);
        file.extend_from_slice(&footer.finish().unwrap());
        let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file)).unwrap();
        assert_eq!(reader.metadata().file_metadata().num_rows(), 900);
        let read: Vec<RecordBatch> = reader.build().unwrap().map(Result::unwrap).collect();
        assert_eq!(read, [batch("n", 0..900)]);
    }

    #[test]
    fn file_with_other_columns_is_rejected() {
        let mut footer = MergedFooter::default();
        footer.add(&encode(&[batch("n", 0..3)]).unwrap(), 0).unwrap();
        let error = footer.add(&encode(&[batch("m", 0..3)]).unwrap(), 4_096);
        assert!(error.unwrap_err().to_string().contains("different columns"));
    }
}
