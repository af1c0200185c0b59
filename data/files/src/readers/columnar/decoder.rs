//! Decodes Parquet columns to Arrow in steps of bounded size.
//!
//! Strings and bytes are decoded as views into their pages, so a dictionary is never expanded. The page headers determine how many
//! rows are decoded at a time.

use std::fs::File;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::DataType as ArrowType;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::{Encoding, Type as PhysicalType};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};

use super::{pages, read_parquet_metadata, with_leaves};
use crate::{FileReadError, array};

/// The target size of the rows that are decoded at a time.
const STEP_BYTES: u64 = 8 << 20;
/// The maximum number of rows per step if a column has lists. Page headers give only their average length.
const LIST_STEP_ROWS_MAX: u64 = 128;
/// The size of a decoded value: a view, or at most a 128-bit number.
const VALUE_BYTES: u64 = 16;
/// The size of a list item, with its levels and its converted value.
const ITEM_BYTES: u64 = 64;
/// A file is rejected if decoding it needs more memory than this.
const DECODING_BYTES_MAX: u64 = 4 << 30;

/// Like [`read_parquet_metadata`], and also reads bytes as views.
pub(super) fn metadata(file: &File) -> Result<ArrowReaderMetadata, FileReadError> {
    let base = read_parquet_metadata(file).map_err(|error| FileReadError::corrupt(&error))?;
    let viewed = with_leaves(&base, |field, _| match field.data_type() {
        binary if array::is_binary(binary) => field.with_data_type(ArrowType::BinaryView),
        ArrowType::Dictionary(_, values) if array::is_binary(values) => {
            field.with_data_type(ArrowType::BinaryView)
        }
        _ => field,
    });
    // An unselected column of an unusual type must not prevent reading the file.
    Ok(viewed.unwrap_or(base))
}

/// Decodes some leaf columns of a file.
pub(super) struct Decoder {
    reader: ParquetRecordBatchReader,
    /// An estimate of its peak memory.
    pub(super) memory_bytes: u64,
}

impl Decoder {
    /// Reads the page headers of `leaves`, but no pages.
    pub(super) fn open(
        file: &Arc<File>,
        metadata: ArrowReaderMetadata,
        leaves: Vec<usize>,
        rows_max: usize,
    ) -> Result<Self, FileReadError> {
        let costs = leaves
            .iter()
            .map(|leaf| ColumnCost::of_column(file, metadata.metadata(), *leaf));
        let costs = costs.collect::<std::io::Result<Vec<_>>>();
        let costs = costs.map_err(|error| FileReadError::corrupt(&error))?;
        let row_bytes = costs
            .iter()
            .map(|cost| cost.row_bytes)
            .fold(0, u64::saturating_add);
        let mut rows = (STEP_BYTES / row_bytes.max(1)).min(rows_max as u64).max(1);
        if costs.iter().any(|cost| cost.has_lists) {
            rows = rows.min(LIST_STEP_ROWS_MAX);
        }
        let memory_bytes = costs
            .iter()
            .map(|cost| cost.memory_bytes(rows))
            .fold(0, u64::saturating_add);
        if memory_bytes > DECODING_BYTES_MAX {
            return Err(FileReadError::new(
                format!(
                    "decoding it needs {memory_bytes} bytes of memory; the limit is {DECODING_BYTES_MAX}"
                ),
                "write it with smaller pages and shorter lists",
            ));
        }
        let file = File::try_clone(file).map_err(|error| FileReadError::corrupt(&error))?;
        let mask = ProjectionMask::leaves(metadata.parquet_schema(), leaves);
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata)
            .with_projection(mask)
            .with_batch_size(usize::try_from(rows).unwrap_or(1))
            .build();
        Ok(Self {
            reader: reader.map_err(|error| FileReadError::corrupt(&error))?,
            memory_bytes,
        })
    }

    /// The next rows, or `None` at the end.
    pub(super) fn step(&mut self) -> Result<Option<RecordBatch>, FileReadError> {
        self.reader
            .next()
            .transpose()
            .map_err(|error| FileReadError::corrupt(&error))
    }
}

/// The memory that a leaf column needs, in its most demanding row group.
#[derive(Debug, Default)]
struct ColumnCost {
    dictionary_bytes: u64,
    page_bytes: u64,
    /// The memory per decoded row, including the page bytes that its views keep alive.
    row_bytes: u64,
    has_lists: bool,
}

impl ColumnCost {
    fn of_column(file: &Arc<File>, metadata: &ParquetMetaData, leaf: usize) -> std::io::Result<Self> {
        let mut cost = Self::default();
        for group in metadata.row_groups() {
            if let (Some(chunk), Ok(rows @ 1..)) =
                (group.columns().get(leaf), u64::try_from(group.num_rows()))
            {
                cost.add_chunk(file, chunk, rows)?;
            }
        }
        Ok(cost)
    }

    fn add_chunk(&mut self, file: &Arc<File>, chunk: &ColumnChunkMetaData, rows: u64) -> std::io::Result<()> {
        let column = chunk.column_descr();
        self.has_lists = column.max_rep_level() > 0;
        let width = u64::try_from(column.type_length()).unwrap_or(0).max(VALUE_BYTES);
        // Values that share prefixes are copied, and each can be as long as its page.
        let has_prefixes = chunk.column_type() == PhysicalType::BYTE_ARRAY
            && chunk
                .encodings()
                .any(|encoding| encoding == Encoding::DELTA_BYTE_ARRAY);
        let mut list_bytes = 0_u64;
        let mut value_bytes = 0_u64;
        pages::scan(file, chunk, |page| {
            let bytes = page.decompressed_bytes;
            if page.is_dictionary {
                let dictionary = bytes + page.compressed_bytes + page.values * VALUE_BYTES;
                self.dictionary_bytes = self.dictionary_bytes.max(dictionary);
                return;
            }
            self.page_bytes = self.page_bytes.max(bytes.max(page.compressed_bytes));
            list_bytes = list_bytes.saturating_add(bytes + page.values * (width + ITEM_BYTES));
            value_bytes = value_bytes.max(if has_prefixes { bytes } else { bytes / page.values.max(1) });
        })?;
        let row_bytes = if self.has_lists { list_bytes / rows } else { width + value_bytes };
        self.row_bytes = self.row_bytes.max(row_bytes);
        Ok(())
    }

    /// A step holds its own rows, or at least the previous page, while the next page is decompressed.
    fn memory_bytes(&self, rows: u64) -> u64 {
        let held = self.row_bytes.saturating_mul(rows).max(self.page_bytes);
        held.saturating_add(self.page_bytes + self.dictionary_bytes)
    }
}
