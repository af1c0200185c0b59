//! Converts training sets to model input frames: strings stay strings, vectors become their components, and all other values
//! become numbers.
//!
//! Invariant: serving converts a value to the same number or string.

mod components;

use std::collections::BTreeMap;
use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatchReader};
use arrow_schema::{DataType as ArrowType, Schema};
use covey_files::{inputs, written_type};
use covey_ml::frame::strings::StringValues;
use covey_ml::frame::{Column, ColumnValues, Frame};
use covey_runtime::error::{BoxError, Failure};
use covey_state::DataType;
use covey_state::value::FeatureKind;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type as PhysicalType;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::statistics::Statistics;

use self::components::Components;
use crate::batches::Batches;

/// The rows that are decoded at a time.
const BATCH_ROWS: usize = 8_192;

/// The file of a training set, opened but not read yet. Clones share the metadata.
#[derive(Clone)]
pub struct DatasetFile<T: ChunkReader + 'static> {
    file: T,
    footer: ArrowReaderMetadata,
    /// The only column to read, if not all.
    only: Option<String>,
    /// The columns to read as vectors, with their dimensions.
    vectors: BTreeMap<String, u16>,
}

impl<T: ChunkReader + 'static> DatasetFile<T> {
    /// Opens a file and reads its metadata.
    pub fn open(file: T) -> Result<Self, Failure> {
        let footer = ArrowReaderMetadata::load(&file, ArrowReaderOptions::default());
        Ok(Self {
            footer: footer.map_err(|error| read_error(error.into()))?,
            file,
            only: None,
            vectors: BTreeMap::new(),
        })
    }

    /// Leaves all other columns out of frames, sizes and byte ranges.
    #[must_use]
    pub fn only(mut self, column: &str) -> Self {
        self.only = Some(column.to_owned());
        self
    }

    /// Also reads these list columns, each as one column per component. Parquet does not record a vector's dimension. Names that are
    /// not list columns are ignored.
    #[must_use]
    pub fn with_vectors(mut self, mut vectors: BTreeMap<String, u16>) -> Self {
        let is_list = |name: &str| {
            let field = self.schema().field_with_name(name);
            field.is_ok_and(|field| field.data_type().is_nested())
        };
        vectors.retain(|name, _| is_list(name));
        self.vectors = vectors;
        self
    }

    /// The file's columns.
    pub fn schema(&self) -> &Schema {
        self.footer.schema()
    }

    /// The memory that the frames will need.
    pub fn memory_bytes(&self) -> u64 {
        let groups = 0..self.footer.metadata().num_row_groups();
        let chunks = groups.flat_map(|group| self.chunks(group));
        let components: u64 = self.vectors.values().copied().map(u64::from).sum();
        chunks.map(column_memory_bytes).sum::<u64>() + self.rows() * components * 8
    }

    /// The parts of the file that hold these rows, one per row group.
    pub fn byte_ranges(&self, rows: &Range<u64>) -> Vec<Range<u64>> {
        let bytes = |group: usize| {
            let ranges = self.chunks(group).map(ColumnChunkMetaData::byte_range);
            let ranges = ranges.map(|(start, length)| start..start + length);
            ranges.reduce(|all, next| all.start.min(next.start)..all.end.max(next.end))
        };
        self.row_groups(rows).0.into_iter().filter_map(bytes).collect()
    }

    /// Checks that the file has as many rows as its manifest lists.
    pub fn check_rows(&self, rows: u64) -> Result<(), Failure> {
        let found = self.rows();
        if rows != found {
            let source = format!("the manifest lists {rows} rows, but the file has {found}");
            return Err(Failure::internal("reading a dataset", source));
        }
        Ok(())
    }

    /// One frame for each logical partition, with the sizes from the manifest.
    pub fn partitions(self, sizes: &[u64]) -> Result<Vec<Frame>, Failure> {
        self.check_rows(sizes.iter().sum())?;
        let vectors = self.vectors.clone();
        read(self.into_builder(), sizes, &vectors)
    }

    /// All rows in one frame.
    pub fn read_all(self) -> Result<Frame, Failure> {
        let rows = self.rows();
        self.partitions(&[rows])?
            .pop()
            .ok_or_else(|| read_error("no frame was read".into()))
    }

    /// A frame with some of the rows.
    pub fn range(self, rows: Range<u64>) -> Result<Frame, Failure> {
        let found = self.rows();
        if rows.is_empty() || rows.end > found {
            let reason = format!("rows {} to {} of {found} do not exist", rows.start, rows.end);
            return Err(Failure::invalid("dataset", reason));
        }
        self.partition(rows)
    }

    /// A frame with the rows of a partition, which may be empty. Reads only their row groups.
    pub fn partition(self, rows: Range<u64>) -> Result<Frame, Failure> {
        let size = rows.end.saturating_sub(rows.start);
        let (groups, skipped) = self.row_groups(&rows);
        let count = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX);
        let vectors = self.vectors.clone();
        let builder = self.into_builder().with_row_groups(groups);
        let builder = builder.with_offset(count(skipped)).with_limit(count(size));
        let mut frames = read(builder, &[size], &vectors)?;
        frames.pop().ok_or_else(|| read_error("no frame was read".into()))
    }

    /// The smallest and the largest value of a time column, if the file has statistics.
    pub fn span(&self, column: &str) -> Option<(i64, i64)> {
        let groups = self.footer.metadata().row_groups().iter();
        let chunks = groups.flat_map(|group| group.columns());
        let column_chunks = chunks.filter(|chunk| chunk.column_path().string() == column);
        let spans = column_chunks.filter_map(|chunk| match chunk.statistics()? {
            Statistics::Int64(stats) => Some((*stats.min_opt()?, *stats.max_opt()?)),
            _ => None,
        });
        spans.reduce(|all, next| (all.0.min(next.0), all.1.max(next.1)))
    }

    fn rows(&self) -> u64 {
        u64::try_from(self.footer.metadata().file_metadata().num_rows()).unwrap_or(0)
    }

    /// The row groups that have any of these rows, and the number of rows to skip in the first one.
    fn row_groups(&self, rows: &Range<u64>) -> (Vec<usize>, u64) {
        let mut groups = Vec::new();
        let mut skipped = 0;
        let mut start = 0;
        for (number, group) in self.footer.metadata().row_groups().iter().enumerate() {
            let end = start + u64::try_from(group.num_rows()).unwrap_or(0);
            if start.max(rows.start) < end.min(rows.end) {
                skipped += rows.start.saturating_sub(start);
                groups.push(number);
            }
            start = end;
        }
        (groups, skipped)
    }

    /// The selected columns of a row group.
    fn chunks(&self, group: usize) -> impl Iterator<Item = &ColumnChunkMetaData> {
        let chunks = self.footer.metadata().row_group(group).columns().iter();
        chunks.filter(move |chunk| {
            self.only.is_none() || chunk.column_path().parts().first() == self.only.as_ref()
        })
    }

    /// A reader of the selected columns, without those that no model reads.
    fn into_builder(self) -> ParquetRecordBatchReaderBuilder<T> {
        let Self {
            file,
            footer,
            only,
            vectors,
        } = self;
        let fields = footer.schema().fields().iter().enumerate();
        let inputs = fields.filter(|(_, field)| {
            let is_scalar = written_type(field.data_type()).is_none_or(|own| own.feature_kind().is_some());
            (is_scalar || vectors.contains_key(field.name()))
                && only.as_ref().is_none_or(|name| name == field.name())
        });
        let mask = ProjectionMask::roots(footer.parquet_schema(), inputs.map(|(position, _)| position));
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, footer);
        builder.with_projection(mask).with_batch_size(BATCH_ROWS)
    }
}

/// The memory size of a column: 0 for lists, which are counted as vectors or not read; 8 bytes per number; 24 per string, plus its length. Files
/// written by Covey record the total string length; for other files this is a lower bound.
fn column_memory_bytes(column: &ColumnChunkMetaData) -> u64 {
    let is_list = column.column_path().parts().len() > 1;
    if is_list {
        return 0;
    }
    let bytes = |number: i64| u64::try_from(number).unwrap_or(0);
    let rows = bytes(column.num_values());
    if column.column_type() != PhysicalType::BYTE_ARRAY {
        return rows * 8;
    }
    let string_bytes = column.unencoded_byte_array_data_bytes();
    rows * 24 + bytes(string_bytes.unwrap_or_else(|| column.uncompressed_size()))
}

fn read_error(error: BoxError) -> Failure {
    Failure::internal("reading a dataset", error)
}

/// Reads the next rows into frames of these sizes, in order.
fn read<T: ChunkReader + 'static>(
    builder: ParquetRecordBatchReaderBuilder<T>,
    sizes: &[u64],
    vectors: &BTreeMap<String, u16>,
) -> Result<Vec<Frame>, Failure> {
    let reader = builder.build().map_err(|error| read_error(error.into()))?;
    let schema = reader.schema();
    let mut batches = Batches::new(reader);
    let mut frames = Vec::with_capacity(sizes.len());
    for size in sizes {
        let size = usize::try_from(*size).unwrap_or(usize::MAX);
        let fields = schema.fields().iter();
        let mut columns = fields
            .map(|field| match vectors.get(field.name()) {
                Some(dimension) => Ok(ColumnBuilder::Vectors(Components::new(
                    field.name(),
                    *dimension,
                    size,
                ))),
                None => ColumnBuilder::new(field.name(), field.data_type(), size),
            })
            .collect::<Result<Vec<_>, _>>()?;
        let mut missing = size;
        while missing > 0 {
            let batch = batches.next(missing).map_err(|error| read_error(error.into()))?;
            let batch = batch.ok_or_else(|| read_error("unexpected end of file".into()))?;
            for (column, array) in columns.iter_mut().zip(batch.columns()) {
                column.add(array)?;
            }
            missing -= batch.num_rows();
        }
        let columns = schema.fields().iter().zip(columns);
        let columns = columns.flat_map(|(field, column)| column.finish(field.name()));
        frames.push(frame(columns.collect())?);
    }
    Ok(frames)
}

/// A column of a frame that is being read.
enum ColumnBuilder {
    Numbers(Vec<f64>),
    Strings(StringValues),
    Vectors(Components),
}

impl ColumnBuilder {
    fn new(name: &str, data_type: &ArrowType, rows: usize) -> Result<Self, Failure> {
        match written_type(data_type).and_then(DataType::feature_kind) {
            Some(FeatureKind::Categorical) => Ok(Self::Strings(StringValues::with_capacity(rows))),
            Some(FeatureKind::Numeric) => Ok(Self::Numbers(Vec::with_capacity(rows))),
            None => Err(read_error(format!("column `{name}` is {data_type}").into())),
        }
    }

    /// Appends the values of an array with the column's type. A missing number becomes NaN.
    fn add(&mut self, array: &ArrayRef) -> Result<(), Failure> {
        match self {
            Self::Numbers(numbers) => {
                let inputs = inputs(array).map_err(|error| read_error(error.into()))?;
                match inputs.null_count() {
                    0 => numbers.extend_from_slice(inputs.values()),
                    _ => numbers.extend(inputs.iter().map(|number| number.unwrap_or(f64::NAN))),
                }
            }
            Self::Strings(strings) => {
                let array = array.as_string::<i32>();
                strings.extend(array.iter());
            }
            Self::Vectors(components) => components.add(array)?,
        }
        Ok(())
    }

    fn finish(self, name: &str) -> Vec<Column> {
        match self {
            Self::Numbers(numbers) => vec![Column::float(name, numbers)],
            Self::Strings(mut strings) => {
                strings.shrink_to_fit();
                vec![Column {
                    name: name.to_owned(),
                    values: ColumnValues::Text(strings),
                }]
            }
            Self::Vectors(components) => components.finish(),
        }
    }
}

fn frame(columns: Vec<Column>) -> Result<Frame, Failure> {
    Frame::new(columns).map_err(|error| Failure::internal("framing features", error))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Int64Array, RecordBatch};
    use bytes::Bytes;
    use parquet::arrow::ArrowWriter;

    use super::*;

    #[test]
    fn a_range_needs_only_the_bytes_of_its_row_groups_and_columns() {
        let batch = |first: i64| {
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(first..first + 10));
            RecordBatch::try_from_iter([("x", Arc::clone(&numbers)), ("y", numbers)]).unwrap()
        };
        let mut writer = ArrowWriter::try_new(Vec::new(), batch(0).schema(), None).unwrap();
        for first in [0, 10, 20, 30] {
            writer.write(&batch(first)).unwrap();
            writer.flush().unwrap();
        }
        let bytes = writer.into_inner().unwrap();
        let whole = DatasetFile::open(Bytes::from(bytes.clone())).unwrap().only("y");
        for (rows, groups) in [(13..27, 2), (10..20, 1), (39..40, 1), (15..15, 0)] {
            let ranges = whole.byte_ranges(&rows);
            assert_eq!(ranges.len(), groups);
            let mut fetched = vec![0; bytes.len()];
            for range in ranges {
                let range = range.start as usize..range.end as usize;
                fetched[range.clone()].copy_from_slice(&bytes[range]);
            }
            let mut file = whole.clone();
            file.file = Bytes::from(fetched);
            let expected = Column::float("y", rows.clone().map(|row| row as f64).collect());
            assert_eq!(file.partition(rows).unwrap().columns(), [expected]);
        }
    }
}
