//! Reads a stored output in batches, within the memory budget for requests.

use arrow_array::{RecordBatch, RecordBatchReader as _};
use arrow_schema::SchemaRef;
use covey_runtime::artifacts::{CHUNK_CACHE_BYTES, LocalArtifact};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure};
use covey_runtime::memory::{Lease, LeaseOwner, Purpose};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::Length as _;

/// The target size of a decoded batch.
pub(super) const BATCH_BYTES: usize = 2 << 20;
/// One batch is decoded and converted, one is queued, and one is held, encoded and buffered for sending by the driver.
const BATCH_COPIES: u64 = 6;
/// The size of a Parquet page. The reader holds one per column.
const PAGE_BYTES: u64 = 1 << 20;
/// The allowance for the run's name in each row.
const RUN_BYTES: u64 = 64;
const EXPORTING: Purpose = Purpose {
    what: "exporting to a table",
    hint: "export to a directory or bucket",
};

pub(super) struct Rows {
    reader: ParquetRecordBatchReader,
    _memory: Lease,
}

impl Rows {
    pub(super) async fn open(ctx: &Context, caller: &Caller, file: LocalArtifact) -> Result<Self, Failure> {
        let cache = file.len().min(CHUNK_CACHE_BYTES);
        let open = covey_runtime::blocking::spawn(move || ParquetRecordBatchReaderBuilder::try_new(file));
        let builder = open.await.map_err(unreadable)?.map_err(unreadable)?;
        let groups = builder.metadata().row_groups();
        let row = groups.iter().map(row_bytes).max().unwrap_or(0) + RUN_BYTES;
        let pages = groups.iter().map(page_bytes).max().unwrap_or(0);
        let rows = (BATCH_BYTES as u64 / row).max(1);
        let bytes = cache + builder.metadata().memory_size() as u64 + pages + rows * row * BATCH_COPIES;
        let memory = ctx
            .memory
            .requests
            .reserve(LeaseOwner::unique(&caller.by), EXPORTING, bytes)?;
        let reader = builder
            .with_batch_size(rows as usize)
            .build()
            .map_err(unreadable)?;
        Ok(Self {
            reader,
            _memory: memory,
        })
    }

    pub(super) fn schema(&self) -> SchemaRef {
        self.reader.schema()
    }

    /// The next batch. It blocks.
    pub(super) fn read(&mut self) -> Result<Option<RecordBatch>, Failure> {
        self.reader.next().transpose().map_err(unreadable)
    }
}

/// The average size of a decoded row.
fn row_bytes(group: &RowGroupMetaData) -> u64 {
    let decoded = |column: &ColumnChunkMetaData| {
        let strings = column.unencoded_byte_array_data_bytes().unwrap_or(0);
        (strings + column.num_values() * 8)
            .max(column.uncompressed_size())
            .unsigned_abs()
    };
    group.columns().iter().map(decoded).sum::<u64>() / group.num_rows().unsigned_abs().max(1)
}

fn page_bytes(group: &RowGroupMetaData) -> u64 {
    group
        .columns()
        .iter()
        .map(|it| it.uncompressed_size().unsigned_abs().min(PAGE_BYTES))
        .sum()
}

fn unreadable(error: impl Into<BoxError>) -> Failure {
    Failure::internal("reading the output", error)
}
