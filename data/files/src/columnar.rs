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

use super::Fault;
use super::array::{self, cells, own_type};
use super::batch::{BadCell, Batch, Place};
use super::heading::Wanted;

/// Loads a file's metadata, set up to read strings as views and INT96 timestamps as microseconds, because nanoseconds overflow in
/// the year 2262.
pub fn head<T: ChunkReader>(file: &T) -> Result<ArrowReaderMetadata> {
    let found = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let parquet = found.parquet_schema();
    let is_wide_time = |position: usize| {
        let of_it = (0..parquet.num_columns()).filter(|leaf| parquet.get_column_root_idx(*leaf) == position);
        let mut types = of_it.map(|leaf| parquet.column(leaf).physical_type());
        types.next() == Some(PhysicalType::INT96) && types.next().is_none()
    };
    let schema = |with_views: bool| {
        let fields = found
            .schema()
            .fields()
            .iter()
            .enumerate()
            .map(|(position, field)| {
                let wanted = match field.data_type() {
                    ArrowType::Timestamp(_, zone) if is_wide_time(position) => {
                        ArrowType::Timestamp(TimeUnit::Microsecond, zone.clone())
                    }
                    text if with_views && is_any_text(text) => ArrowType::Utf8View,
                    _ => return Arc::clone(field),
                };
                Arc::new(field.as_ref().clone().with_data_type(wanted))
            });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    };
    let with = |schema| {
        let options = ArrowReaderOptions::new().with_schema(schema);
        ArrowReaderMetadata::try_new(Arc::clone(found.metadata()), options)
    };
    // Fall back to the default string type if the reader does not support views here.
    with(schema(true)).or_else(|_| with(schema(false)))
}

fn is_any_text(arrow: &ArrowType) -> bool {
    match arrow {
        ArrowType::Dictionary(_, values) => is_any_text(values),
        other => array::is_text(other),
    }
}

/// Reads rows from a Parquet file.
pub(super) struct Columnar {
    reader: ParquetRecordBatchReader,
    /// The column names in the file.
    pub(super) found: Vec<String>,
    /// For each column that is read, its name in the batch and its declared type.
    columns: Vec<(String, Option<DataType>)>,
    /// The total number of rows.
    pub(super) rows: Option<u64>,
    done: u64,
}

impl Columnar {
    pub(super) fn open(
        file: File,
        wanted: &Wanted,
        rows_per_batch: usize,
    ) -> std::result::Result<Self, Fault> {
        let damaged = |error| Fault::damaged(&error);
        let head = head(&file).map_err(damaged)?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
        let fields = builder.schema().fields();
        let found: Vec<String> = fields.iter().map(|field| field.name().clone()).collect();
        let (mut columns, mut places) = (Vec::new(), Vec::new());
        for (position, name) in wanted.names(&found)?.into_iter().enumerate() {
            let Some(name) = name else { continue };
            let (declared, arrow) = (wanted.types.get(&name).copied(), fields[position].data_type());
            match declared {
                None if own_type(arrow).is_none() => continue,
                Some(declared) if !array::is_read_as(arrow, declared) => {
                    return Err(Fault::new(
                        format!(
                            "column `{}` is {arrow}, which cannot be read as {declared}",
                            found[position]
                        ),
                        format!("write it as {declared}"),
                    ));
                }
                _ => {}
            }
            places.push(position);
            columns.push((name, declared));
        }
        let rows = u64::try_from(builder.metadata().file_metadata().num_rows()).ok();
        let mask = ProjectionMask::roots(builder.parquet_schema(), places);
        let reader = builder
            .with_projection(mask)
            .with_batch_size(rows_per_batch)
            .build();
        Ok(Self {
            reader: reader.map_err(damaged)?,
            found,
            columns,
            rows,
            done: 0,
        })
    }

    /// The next rows, or `None` at the end.
    pub(super) fn next(&mut self) -> std::result::Result<Option<Batch>, Fault> {
        let Some(read) = self.reader.next() else {
            return Ok(None);
        };
        let read = read.map_err(|error| Fault::damaged(&error))?;
        let mut batch = Batch::of(Vec::new());
        let rows = read.num_rows() as u64;
        batch.places = (self.done..self.done + rows)
            .map(|row| Place { row, line: row + 1 })
            .collect();
        self.done += rows;
        for ((name, wanted), array) in self.columns.iter().zip(read.columns()) {
            let cells = cells(array, *wanted).map_err(|error| Fault::damaged(&error))?;
            let values = cells.into_iter().enumerate().map(|(row, cell)| {
                cell.unwrap_or_else(|unread| {
                    let (column, reason) = (name.clone(), unread.reason);
                    batch.bad_cells.push(BadCell { row, column, reason });
                    Value::String(unread.text)
                })
            });
            batch.columns.push(values.collect());
            batch.names.push(name.clone());
        }
        Ok(Some(batch))
    }
}
