//! Reads the selected columns of a Parquet file.
//!
//! Invariant: an unselected column never prevents reading the file, whatever its type or codec, and even if it is corrupt.

use std::fs::File;
use std::sync::Arc;

use arrow_schema::{DataType as ArrowType, Schema, TimeUnit};
use covey_state::{DataType, Value};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type as PhysicalType;
use parquet::errors::Result;
use parquet::file::reader::ChunkReader;

use super::FileReadError;
use super::array::{self, cells, infer_type};
use super::batch::{BadCell, Batch, RowLocation};
use super::selection::ColumnSelection;

/// Loads a file's metadata, set up to read strings as views and INT96 timestamps as microseconds, because nanoseconds overflow in
/// the year 2262.
pub fn read_parquet_metadata<T: ChunkReader>(file: &T) -> Result<ArrowReaderMetadata> {
    let original = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let parquet = original.parquet_schema();
    let is_int96 = |position: usize| {
        let leaves = (0..parquet.num_columns()).filter(|leaf| parquet.get_column_root_idx(*leaf) == position);
        let mut types = leaves.map(|leaf| parquet.column(leaf).physical_type());
        types.next() == Some(PhysicalType::INT96) && types.next().is_none()
    };
    let schema = |with_views: bool| {
        let fields = original
            .schema()
            .fields()
            .iter()
            .enumerate()
            .map(|(position, field)| {
                let target = match field.data_type() {
                    ArrowType::Timestamp(_, zone) if is_int96(position) => {
                        ArrowType::Timestamp(TimeUnit::Microsecond, zone.clone())
                    }
                    text if with_views && is_any_text(text) => ArrowType::Utf8View,
                    _ => return Arc::clone(field),
                };
                Arc::new(field.as_ref().clone().with_data_type(target))
            });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    };
    let with_schema = |schema| {
        let options = ArrowReaderOptions::new().with_schema(schema);
        ArrowReaderMetadata::try_new(Arc::clone(original.metadata()), options)
    };
    // Fall back to the default string type if the reader does not support views here.
    with_schema(schema(true)).or_else(|_| with_schema(schema(false)))
}

fn is_any_text(arrow: &ArrowType) -> bool {
    match arrow {
        ArrowType::Dictionary(_, values) => is_any_text(values),
        other => array::is_text(other),
    }
}

/// Reads rows from a Parquet file.
pub(super) struct ParquetRowReader {
    reader: ParquetRecordBatchReader,
    /// The column names in the file.
    pub(super) file_columns: Vec<String>,
    /// For each column that is read, its name in the batch and its declared type.
    columns: Vec<(String, Option<DataType>)>,
    /// The total number of rows.
    pub(super) rows: Option<u64>,
    rows_read: u64,
}

impl ParquetRowReader {
    pub(super) fn open(
        file: File,
        selection: &ColumnSelection,
        rows_per_batch: usize,
    ) -> std::result::Result<Self, FileReadError> {
        let corrupt = |error| FileReadError::corrupt(&error);
        let head = read_parquet_metadata(&file).map_err(corrupt)?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
        let fields = builder.schema().fields();
        let file_columns: Vec<String> = fields.iter().map(|field| field.name().clone()).collect();
        let (mut columns, mut indices) = (Vec::new(), Vec::new());
        for (position, name) in selection.names(&file_columns)?.into_iter().enumerate() {
            let Some(name) = name else { continue };
            let (declared, arrow) = (selection.types.get(&name).copied(), fields[position].data_type());
            match declared {
                None if infer_type(arrow).is_none() => continue,
                Some(declared) if !array::is_readable_as(arrow, declared) => {
                    return Err(FileReadError::new(
                        format!(
                            "column `{}` is {arrow}, which cannot be read as {declared}",
                            file_columns[position]
                        ),
                        format!("write it as {declared}"),
                    ));
                }
                _ => {}
            }
            indices.push(position);
            columns.push((name, declared));
        }
        let rows = u64::try_from(builder.metadata().file_metadata().num_rows()).ok();
        let mask = ProjectionMask::roots(builder.parquet_schema(), indices);
        let reader = builder
            .with_projection(mask)
            .with_batch_size(rows_per_batch)
            .build();
        Ok(Self {
            reader: reader.map_err(corrupt)?,
            file_columns,
            columns,
            rows,
            rows_read: 0,
        })
    }

    /// The next rows, or `None` at the end.
    pub(super) fn next_batch(&mut self) -> std::result::Result<Option<Batch>, FileReadError> {
        let Some(records) = self.reader.next() else {
            return Ok(None);
        };
        let records = records.map_err(|error| FileReadError::corrupt(&error))?;
        let mut batch = Batch::with_columns(Vec::new());
        let rows = records.num_rows() as u64;
        batch.locations = (self.rows_read..self.rows_read + rows)
            .map(|row| RowLocation { row, line: row + 1 })
            .collect();
        self.rows_read += rows;
        for ((name, target), array) in self.columns.iter().zip(records.columns()) {
            let cells = cells(array, *target).map_err(|error| FileReadError::corrupt(&error))?;
            let values = cells.into_iter().enumerate().map(|(row, cell)| {
                cell.unwrap_or_else(|invalid| {
                    let (column, reason) = (name.clone(), invalid.reason);
                    batch.bad_cells.push(BadCell { row, column, reason });
                    Value::String(invalid.text)
                })
            });
            batch.columns.push(values.collect());
            batch.names.push(name.clone());
        }
        Ok(Some(batch))
    }
}
