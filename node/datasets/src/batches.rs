//! Reads the rows of a Parquet file in order, in batches of any requested size.

use arrow_array::RecordBatch;
use arrow_schema::ArrowError;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

/// The unread part of a file.
pub struct Batches {
    reader: ParquetRecordBatchReader,
    /// Rows that were decoded but not requested yet.
    rest: Option<RecordBatch>,
}

impl Batches {
    /// All rows of the reader.
    pub fn new(reader: ParquetRecordBatchReader) -> Self {
        Self { reader, rest: None }
    }

    /// The next rows: at least one and at most `limit`; `None` at the end.
    pub fn next(&mut self, limit: usize) -> Result<Option<RecordBatch>, ArrowError> {
        let found = match self.rest.take() {
            Some(rest) => rest,
            None => match self.reader.next().transpose()? {
                Some(batch) => batch,
                None => return Ok(None),
            },
        };
        if found.num_rows() <= limit {
            return Ok(Some(found));
        }
        self.rest = Some(found.slice(limit, found.num_rows() - limit));
        Ok(Some(found.slice(0, limit)))
    }
}
