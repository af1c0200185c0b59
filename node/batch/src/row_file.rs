//! The input file of a batch prediction, read one partition at a time.

use std::ops::Range;

use arrow_schema::SchemaRef;
use covey_datasets::batches::Batches;
use covey_runtime::artifacts::{CHUNK_CACHE_BYTES, LocalArtifact};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::Artifact;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};

/// The maximum rows per partition. A node failure loses one partition's work.
const PARTITION_ROWS_MAX: u64 = 65_536;
/// The target partition count for a small file, so that all nodes get work.
const TARGET_PARTITIONS: u64 = 64;
/// The minimum rows per partition, unless the rows are large.
const PARTITION_ROWS_MIN: u64 = 1_024;
/// The uncompressed size limit of a partition.
const PARTITION_BYTES: u64 = 16 << 20;
/// The maximum rows read and written in one step.
const STEP_ROWS_MAX: u64 = 1_024;
/// The uncompressed size limit of a step.
const STEP_BYTES: u64 = 4 << 20;

/// The file. Clones share it.
#[derive(Clone)]
pub(super) struct RowFile {
    file: LocalArtifact,
    head: ArrowReaderMetadata,
}

impl RowFile {
    /// Reads the footer of a multipart file. A node fetches only the rows of its own partitions.
    pub(super) async fn open(context: &Context, job: &str, parts: &[Artifact]) -> Result<Self, Failure> {
        if parts.is_empty() {
            let reason = "name a training set, or upload a file of rows";
            return Err(Failure::invalid("batch.file", reason));
        }
        let file = context.artifacts.of(job).open_lazy(parts)?;
        file.fetch_footer().await?;
        let open = move || covey_files::read_parquet_metadata(&file).map(|head| Self { file, head });
        let opened = context.compute.run(open).await;
        opened.map_err(|error| unreadable(&error))
    }

    pub(super) fn rows(&self) -> u64 {
        let rows = self.head.metadata().file_metadata().num_rows();
        u64::try_from(rows).unwrap_or(0)
    }

    /// The footer.
    pub(super) const fn head(&self) -> &ArrowReaderMetadata {
        &self.head
    }

    /// The schema that the file is read with.
    pub(super) fn schema(&self) -> &SchemaRef {
        self.head.schema()
    }

    pub(super) fn partition_rows(&self) -> u64 {
        partition_rows(self.rows(), self.bytes())
    }

    pub(super) fn step_rows(&self) -> usize {
        let rows = rows_within(STEP_BYTES, self.rows(), self.bytes());
        usize::try_from(rows.min(STEP_ROWS_MAX)).unwrap_or(1)
    }

    /// Fetches the row groups that hold a range to this node.
    pub(super) async fn fetch(&self, range: &Range<u64>) -> Result<(), Failure> {
        for group in overlapping_groups(&self.groups(), range).0 {
            let mut first = u64::MAX;
            let mut end = 0_u64;
            for column in self.head.metadata().row_group(group).columns() {
                let start = column.dictionary_page_offset().filter(|offset| *offset > 0);
                let start = start.unwrap_or(column.data_page_offset()).unsigned_abs();
                first = first.min(start);
                end = end.max(start.saturating_add(column.compressed_size().unsigned_abs()));
            }
            self.file.fetch(first..end).await?;
        }
        Ok(())
    }

    /// The rows of a range, in order.
    pub(super) fn read(&self, range: Range<u64>) -> Result<Batches, Failure> {
        let (groups, skipped) = overlapping_groups(&self.groups(), &range);
        let rows = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.clone(), self.head.clone());
        let reader = builder
            .with_row_groups(groups)
            .with_offset(skipped)
            .with_limit(rows)
            .with_batch_size(self.step_rows())
            .build();
        Ok(Batches::new(reader.map_err(|error| unreadable(&error))?))
    }

    /// The memory needed to read a range. Uses its largest row group, because the metadata has no page sizes.
    pub(super) fn memory_bytes(&self, range: &Range<u64>) -> u64 {
        let (groups, _) = overlapping_groups(&self.groups(), range);
        let groups = groups
            .into_iter()
            .map(|group| self.head.metadata().row_group(group));
        let bytes = groups.map(|group| u64::try_from(group.total_byte_size()).unwrap_or(0));
        bytes.max().unwrap_or(0) + CHUNK_CACHE_BYTES
    }

    /// The uncompressed size of all rows in bytes.
    fn bytes(&self) -> u64 {
        let groups = self.head.metadata().row_groups().iter();
        groups
            .map(|group| u64::try_from(group.total_byte_size()).unwrap_or(0))
            .sum()
    }

    /// The number of rows in each row group.
    fn groups(&self) -> Vec<u64> {
        let groups = self.head.metadata().row_groups().iter();
        groups
            .map(|group| u64::try_from(group.num_rows()).unwrap_or(0))
            .collect()
    }
}

pub(super) fn unreadable(error: &dyn std::error::Error) -> Failure {
    Failure::invalid("batch.file", format!("not a readable Parquet file: {error}"))
}

/// The number of rows in a partition of a file with this number of rows and bytes.
fn partition_rows(rows: u64, bytes: u64) -> u64 {
    let even = rows
        .div_ceil(TARGET_PARTITIONS)
        .clamp(PARTITION_ROWS_MIN, PARTITION_ROWS_MAX);
    even.min(rows_within(PARTITION_BYTES, rows, bytes))
}

/// The number of rows of average length within a limit in bytes, and at least one.
fn rows_within(limit: u64, rows: u64, bytes: u64) -> u64 {
    let row = (bytes / rows.max(1)).max(1);
    (limit / row).max(1)
}

/// The row groups that overlap the range, and the range's offset into them.
fn overlapping_groups(sizes: &[u64], range: &Range<u64>) -> (Vec<usize>, usize) {
    let mut start = 0;
    let mut first = None;
    let mut groups = Vec::new();
    for (group, size) in sizes.iter().enumerate() {
        let end = start + size;
        if *size > 0 && start < range.end && range.start < end {
            groups.push(group);
            first.get_or_insert(start);
        }
        start = end;
    }
    let skipped = first.map_or(0, |first| range.start.saturating_sub(first));
    (groups, usize::try_from(skipped).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_size_balances_parallelism_and_memory() {
        assert_eq!(partition_rows(500, 8_000), 1_024);
        assert_eq!(partition_rows(640_000, 6_400_000), 10_000);
        assert_eq!(partition_rows(100_000_000, 20_000_000_000), 65_536);
        assert_eq!(partition_rows(1_000, 1_000 * (8 << 20)), 2, "long rows");
        assert_eq!(partition_rows(3, 3 << 40), 1);
    }

    #[test]
    fn a_range_is_read_from_the_row_groups_that_have_it() {
        let sizes = [10, 0, 5, 20];
        assert_eq!(overlapping_groups(&sizes, &(0..10)), (vec![0], 0));
        assert_eq!(overlapping_groups(&sizes, &(9..11)), (vec![0, 2], 9));
        assert_eq!(overlapping_groups(&sizes, &(12..14)), (vec![2], 2));
        assert_eq!(overlapping_groups(&sizes, &(15..35)), (vec![3], 0));
        assert_eq!(overlapping_groups(&sizes, &(35..36)), (Vec::new(), 0));
    }
}
