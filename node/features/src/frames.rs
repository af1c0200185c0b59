//! Converts training sets to model input frames: strings stay strings, and all other values become numbers.
//!
//! Invariant: serving converts a value to the same number or string.

use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatchReader};
use arrow_schema::ArrowError;
use arrow_schema::DataType as ArrowType;
use covey_files::{inputs, written_type};
use covey_ml::frame::{Column, Frame};
use covey_runtime::error::{BoxError, Failure};
use covey_state::DataType;
use covey_state::registry::FeatureKind;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::Type as PhysicalType;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::statistics::Statistics;

use crate::batches::Batches;

/// The file of a training set, opened but not read yet.
pub struct DatasetFile<T: ChunkReader + 'static>(ParquetRecordBatchReaderBuilder<T>);

impl<T: ChunkReader + 'static> DatasetFile<T> {
    /// Opens a file and reads its metadata.
    pub fn open(file: T) -> Result<Self, Failure> {
        let builder = ParquetRecordBatchReaderBuilder::try_new(file);
        builder.map(Self).map_err(|error| read_error(error.into()))
    }

    /// The memory that the frames will need.
    pub fn memory_bytes(&self) -> u64 {
        let groups = self.0.metadata().row_groups().iter();
        groups
            .flat_map(|group| group.columns())
            .map(column_memory_bytes)
            .sum()
    }

    /// One frame for each logical partition, with the sizes from the manifest.
    pub fn partitions(self, sizes: &[u64]) -> Result<Vec<Frame>, Failure> {
        let (rows, found) = (sizes.iter().sum::<u64>(), self.rows());
        if rows != found {
            let source = format!("the manifest lists {rows} rows, but the file has {found}");
            return Err(Failure::internal("reading a dataset", source));
        }
        read(self.0, sizes)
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
        let size = rows.end - rows.start;
        let count = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX);
        let builder = self.0.with_offset(count(rows.start)).with_limit(count(size));
        let mut frames = read(builder, &[size])?;
        frames.pop().ok_or_else(|| read_error("no frame was read".into()))
    }

    /// The smallest and the largest value of a time column, if the file has statistics.
    pub fn span(&self, column: &str) -> Option<(i64, i64)> {
        let groups = self.0.metadata().row_groups().iter();
        let chunks = groups.flat_map(|group| group.columns());
        let column_chunks = chunks.filter(|chunk| chunk.column_path().string() == column);
        let spans = column_chunks.filter_map(|chunk| match chunk.statistics()? {
            Statistics::Int64(stats) => Some((*stats.min_opt()?, *stats.max_opt()?)),
            _ => None,
        });
        spans.reduce(|all, next| (all.0.min(next.0), all.1.max(next.1)))
    }

    fn rows(&self) -> u64 {
        u64::try_from(self.0.metadata().file_metadata().num_rows()).unwrap_or(0)
    }
}

/// The memory size of a column: 0 for lists, which no model reads; 8 bytes per number; 24 per string, plus its length. Files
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

/// Reads the next rows into frames of these sizes, in order. Columns that no model reads are left out.
fn read<T: ChunkReader + 'static>(
    builder: ParquetRecordBatchReaderBuilder<T>,
    sizes: &[u64],
) -> Result<Vec<Frame>, Failure> {
    let fields = builder.schema().fields().iter().enumerate();
    let is_input = |data_type| written_type(data_type).is_none_or(|own| own.feature_kind().is_some());
    let inputs = fields.filter(|(_, field)| is_input(field.data_type()));
    let mask = ProjectionMask::roots(builder.parquet_schema(), inputs.map(|(position, _)| position));
    let reader = builder.with_projection(mask).build();
    let reader = reader.map_err(|error| read_error(error.into()))?;
    let schema = reader.schema();
    let mut batches = Batches::new(reader);
    let mut frames = Vec::with_capacity(sizes.len());
    for size in sizes {
        let size = usize::try_from(*size).unwrap_or(usize::MAX);
        let fields = schema.fields().iter();
        let mut columns = fields
            .map(|field| ColumnBuilder::new(field.name(), field.data_type(), size))
            .collect::<Result<Vec<_>, _>>()?;
        let mut missing = size;
        while missing > 0 {
            let batch = batches.next(missing).map_err(|error| read_error(error.into()))?;
            let batch = batch.ok_or_else(|| read_error("unexpected end of file".into()))?;
            for (column, array) in columns.iter_mut().zip(batch.columns()) {
                column.add(array).map_err(|error| read_error(error.into()))?;
            }
            missing -= batch.num_rows();
        }
        let columns = schema.fields().iter().zip(columns);
        let columns = columns.map(|(field, column)| column.finish(field.name()));
        frames.push(frame(columns.collect())?);
    }
    Ok(frames)
}

/// A column of a frame that is being read.
enum ColumnBuilder {
    Numbers(Vec<f64>),
    Strings(Vec<Option<String>>),
}

impl ColumnBuilder {
    fn new(name: &str, data_type: &ArrowType, rows: usize) -> Result<Self, Failure> {
        match written_type(data_type).and_then(DataType::feature_kind) {
            Some(FeatureKind::Categorical) => Ok(Self::Strings(Vec::with_capacity(rows))),
            Some(FeatureKind::Numeric) => Ok(Self::Numbers(Vec::with_capacity(rows))),
            None => Err(read_error(format!("column `{name}` is {data_type}").into())),
        }
    }

    /// Appends the values of an array with the column's type. A missing number becomes NaN.
    fn add(&mut self, array: &ArrayRef) -> Result<(), ArrowError> {
        match self {
            Self::Numbers(numbers) => {
                let inputs = inputs(array)?;
                numbers.extend(inputs.iter().map(|number| number.unwrap_or(f64::NAN)));
            }
            Self::Strings(strings) => {
                let array = array.as_string::<i32>();
                strings.extend(array.iter().map(|text| text.map(str::to_owned)));
            }
        }
        Ok(())
    }

    fn finish(self, name: &str) -> Column {
        match self {
            Self::Numbers(numbers) => Column::float(name, numbers),
            Self::Strings(strings) => Column::text(name, strings),
        }
    }
}

fn frame(columns: Vec<Column>) -> Result<Frame, Failure> {
    Frame::new(columns).map_err(|error| Failure::internal("framing features", error))
}
