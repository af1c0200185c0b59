//! Rewrites Parquet files for nodes: with row groups that can be read in chunks, and with the conventions of their columns.

use std::fs::File;
use std::sync::Arc;

use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::errors::ParquetError;

use crate::read_parquet_metadata;
use crate::writers::chunks::options;
use crate::writers::encode::EncodeError;

/// Files with row groups up to this uncompressed size are left unchanged.
const GROUP_BYTES_MAX: i64 = 24 << 20;
/// Target uncompressed size of a rewritten row group.
const GROUP_BYTES: i64 = 16 << 20;
/// Rows copied per batch.
const BATCH_ROWS: usize = 1_024;

/// Copies a file with smaller row groups and this additional schema metadata. Returns false, and writes nothing, if it needs neither.
pub fn regroup(from: File, to: File, metadata: Vec<(String, String)>) -> Result<bool, EncodeError> {
    regroup_with_limit(GROUP_BYTES_MAX, from, to, metadata)
}

fn regroup_with_limit(
    limit: i64,
    from: File,
    to: File,
    metadata: Vec<(String, String)>,
) -> Result<bool, EncodeError> {
    let builder =
        ParquetRecordBatchReaderBuilder::new_with_metadata(from.try_clone()?, read_parquet_metadata(&from)?);
    let groups = builder.metadata().row_groups();
    if metadata.is_empty() && groups.iter().all(|group| group.total_byte_size() <= limit) {
        return Ok(false);
    }
    let bytes: i64 = groups.iter().map(|group| group.total_byte_size()).sum();
    let rows = builder.metadata().file_metadata().num_rows().max(1);
    let row = (bytes / rows).max(1);
    let group_rows = usize::try_from(GROUP_BYTES.min(limit) / row).unwrap_or(1).max(1);
    let mut schema = builder.schema().as_ref().clone();
    schema.metadata.extend(metadata);
    let options = options(&schema, Some(group_rows))?;
    let mut writer = ArrowWriter::try_new_with_options(to, Arc::new(schema), options)?;
    for batch in builder.with_batch_size(BATCH_ROWS).build()? {
        writer.write(&batch.map_err(ParquetError::from)?)?;
    }
    writer.close()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use arrow_array::cast::AsArray as _;
    use arrow_array::types::Int64Type;
    use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};

    use super::*;
    use crate::writers::encode;

    #[test]
    fn a_large_row_group_becomes_several_with_the_same_rows() {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..5_000));
        let strings: ArrayRef = Arc::new(
            (0..5_000)
                .map(|n| Some(format!("row {n}")))
                .collect::<StringArray>(),
        );
        let batch = RecordBatch::try_from_iter([("number", numbers), ("text", strings)]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let from = directory.path().join("from");
        let to = directory.path().join("to");
        std::fs::write(&from, encode::parquet(&[batch]).unwrap()).unwrap();
        let copy = |limit| {
            regroup_with_limit(
                limit,
                File::open(&from).unwrap(),
                File::create(&to).unwrap(),
                Vec::new(),
            )
            .unwrap()
        };
        assert!(!copy(GROUP_BYTES_MAX), "it is small enough");
        assert_eq!(std::fs::metadata(&to).unwrap().len(), 0);
        assert!(copy(20_000));
        let copied = ParquetRecordBatchReaderBuilder::try_new(File::open(&to).unwrap()).unwrap();
        assert!(copied.metadata().num_row_groups() > 1);
        let batches = copied.build().unwrap().map(Result::unwrap);
        let mut next = 0;
        for batch in batches {
            for (row, number) in batch
                .column(0)
                .as_primitive::<Int64Type>()
                .values()
                .iter()
                .enumerate()
            {
                assert_eq!(*number, next);
                assert_eq!(
                    batch.column(1).as_string::<i32>().value(row),
                    format!("row {next}")
                );
                next += 1;
            }
        }
        assert_eq!(next, 5_000);
    }
}
