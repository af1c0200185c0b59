//! Converts the selected columns of a Parquet file to batches. Rows are measured before they are converted.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use arrow_select::filter::filter_record_batch;
use covey_values::{DataType, Value};

use super::decoder::{self, Decoder};
use super::projection::{self, FileColumn};
use crate::FileReadError;
use crate::array::reading::{self, Cell};
use crate::array::type_choice;
use crate::batch::{BadCell, Batch, RowLocation};
use crate::options::ReadOptions;
use crate::parsing::cell_parser::CellParser;
use crate::payload::row_payloads;
use crate::readers::constants;
use crate::readers::read_state::Capacity;
use crate::readers::selection::ColumnSelection;
use crate::readers::table_layout::ExcludedRows;

/// Reads rows from a Parquet file.
pub(crate) struct ParquetRowReader {
    decoder: Decoder,
    /// The names of the top-level columns.
    pub(crate) file_columns: Vec<String>,
    /// Those names, and the paths of the nested fields that renames select.
    pub(crate) selectable: Vec<String>,
    columns: Vec<SelectedColumn>,
    excluded: Option<ExcludedRows>,
    /// The total number of rows, unless some are excluded.
    pub(crate) rows: Option<u64>,
    rows_decoded: u64,
    pending: Option<DecodedRows>,
}

struct SelectedColumn {
    /// Its name in the batch.
    name: String,
    target: Option<DataType>,
    column: FileColumn,
}

/// Decoded rows that are not all in a batch yet.
struct DecodedRows {
    records: RecordBatch,
    /// Each row's position in the file, and its payload in bytes.
    positions: Vec<u64>,
    payloads: Vec<usize>,
    next: usize,
}

impl ParquetRowReader {
    pub(crate) fn open(
        file: &Arc<File>,
        selection: &ColumnSelection,
        options: &ReadOptions,
    ) -> Result<Self, FileReadError> {
        let metadata = decoder::metadata(file)?;
        let all = projection::selectable(&metadata, options.fields.as_deref(), selection);
        let top_level = all.iter().filter(|column| !column.is_nested);
        let file_columns: Vec<String> = top_level.map(|column| column.name.clone()).collect();
        let names: Vec<String> = all.iter().map(|column| column.name.clone()).collect();
        let mut columns = Vec::new();
        for (column, name) in all.into_iter().zip(selection.names(&names)?) {
            if let Some(name) = name {
                let target = selection.types.get(&name).copied();
                columns.extend(SelectedColumn::new(name, target, column, options)?);
            }
        }
        let rows = u64::try_from(metadata.metadata().file_metadata().num_rows()).ok();
        let leaves = projection::leaves(columns.iter().map(|selected| &selected.column));
        Ok(Self {
            decoder: Decoder::open(file, metadata, leaves, options.batch_rows)?,
            file_columns,
            selectable: names,
            columns,
            excluded: options.excluded.clone(),
            rows: if options.excluded.is_none() { rows } else { None },
            rows_decoded: 0,
            pending: None,
        })
    }

    /// An estimate of the memory for decoding, in bytes.
    pub(crate) const fn memory_bytes(&self) -> u64 {
        self.decoder.memory_bytes
    }

    /// Reads rows until `capacity` is full or the file ends.
    pub(crate) fn next_batch(
        &mut self,
        parser: &mut CellParser,
        capacity: &mut Capacity,
    ) -> Result<Batch, FileReadError> {
        let mut batch = Batch::with_columns(self.columns.iter().map(|column| column.name.clone()).collect());
        while !capacity.is_full() {
            let mut rows = match self.pending.take() {
                Some(rows) => rows,
                None => match self.decoder.step()? {
                    Some(records) => self.measure(records)?,
                    None => break,
                },
            };
            let start = rows.next;
            while rows.next < rows.positions.len() && !capacity.is_full() {
                capacity.charge(rows.payloads[rows.next]);
                rows.next += 1;
            }
            self.append(&rows, start..rows.next, &mut batch, parser)?;
            self.pending = (rows.next < rows.positions.len()).then_some(rows);
        }
        Ok(batch)
    }

    /// Drops the excluded rows, and measures the others.
    fn measure(&mut self, mut records: RecordBatch) -> Result<DecodedRows, FileReadError> {
        let range = self.rows_decoded..self.rows_decoded + records.num_rows() as u64;
        self.rows_decoded = range.end;
        let mut positions: Vec<u64> = range.collect();
        if let Some(excluded) = &self.excluded {
            let is_kept: Vec<bool> = positions
                .iter()
                .map(|position| !excluded.contains(*position))
                .collect();
            let kept = positions.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept);
            positions = kept.map(|(position, _)| *position).collect();
            records = filter_record_batch(&records, &BooleanArray::from(is_kept)).map_err(corrupt)?;
        }
        let mut payloads = vec![0; positions.len()];
        for selected in &self.columns {
            let sizes = match (&selected.column.default, &selected.column.stored) {
                (Some(value), _) => vec![crate::batch::payload_bytes(value); positions.len()],
                (None, Some(stored)) => row_payloads(&stored.extract(&records)?.0).unwrap_or_default(),
                (None, None) => Vec::new(),
            };
            payloads
                .iter_mut()
                .zip(sizes)
                .for_each(|(total, size)| *total += size);
        }
        Ok(DecodedRows {
            records,
            positions,
            payloads,
            next: 0,
        })
    }

    fn append(
        &self,
        rows: &DecodedRows,
        range: Range<usize>,
        batch: &mut Batch,
        parser: &mut CellParser,
    ) -> Result<(), FileReadError> {
        let first_row = batch.rows();
        let records = rows.records.slice(range.start, range.len());
        let locations = rows.positions[range]
            .iter()
            .map(|&row| RowLocation { row, line: row + 1 });
        batch.locations.extend(locations);
        for (selected, values) in self.columns.iter().zip(&mut batch.columns) {
            if selected.append_unconverted(&records, values, parser)? {
                continue;
            }
            let cells = selected.read(&records, parser)?;
            values.reserve(cells.len());
            for (row, cell) in (first_row..).zip(cells) {
                values.push(cell.unwrap_or_else(|error| {
                    let column = selected.name.clone();
                    let reason = error.reason;
                    batch.bad_cells.push(BadCell { row, column, reason });
                    error.placeholder
                }));
            }
        }
        Ok(())
    }
}

impl SelectedColumn {
    /// `None` for an undeclared column whose type cannot be read.
    fn new(
        name: String,
        target: Option<DataType>,
        mut column: FileColumn,
        options: &ReadOptions,
    ) -> Result<Option<Self>, FileReadError> {
        if let Some(default) = &mut column.default {
            *default = constants::typed(name.as_str(), &*default, target, &options.format)?;
        } else if let Some(stored) = &column.stored {
            let arrow = type_choice::type_name(&stored.field);
            match target {
                None if type_choice::file_type(&stored.field).is_none() => return Ok(None),
                Some(declared) if !type_choice::is_readable_as(&stored.field, declared) => {
                    let hint = if column.has_children {
                        format!(
                            "select one of its fields with a rename from `{}.FIELD`",
                            column.name
                        )
                    } else {
                        format!("write it as {declared}")
                    };
                    let message = format!(
                        "column `{}` is {arrow}, which cannot be read as {declared}",
                        column.name
                    );
                    return Err(FileReadError::new(message, hint));
                }
                _ => {}
            }
        }
        Ok(Some(Self { name, target, column }))
    }

    /// See [`reading::append_unconverted`].
    fn append_unconverted(
        &self,
        records: &RecordBatch,
        values: &mut Vec<Value>,
        parser: &mut CellParser,
    ) -> Result<bool, FileReadError> {
        let is_plain = self.column.default.is_none() && !self.column.is_nested;
        if !is_plain {
            return Ok(false);
        }
        let Some(stored) = self.column.stored.as_ref() else {
            return Ok(false);
        };
        let array = stored.extract(records)?.0;
        let parser = parser.column(&self.name);
        Ok(reading::append_unconverted(&array, self.target, &parser, values))
    }

    fn read(&self, records: &RecordBatch, parser: &mut CellParser) -> Result<Vec<Cell>, FileReadError> {
        let stored = self.column.stored.as_ref().map(|stored| stored.extract(records));
        let (array, nulls) = stored.transpose()?.unzip();
        let mut cells = match (&self.column.default, array.zip(self.column.stored.as_ref())) {
            (None, Some((array, stored))) => {
                let parser = &mut parser.column(&self.name);
                reading::read(&stored.field, &array, self.target, parser).map_err(corrupt)?
            }
            (default, _) => vec![Ok(default.clone().unwrap_or(Value::Null)); records.num_rows()],
        };
        // A required field has an arbitrary value where its struct is null.
        if let Some(nulls) = nulls.flatten()
            && self.column.is_nested
        {
            let null_cells = cells
                .iter_mut()
                .zip(nulls.iter())
                .filter(|(_, is_valid)| !is_valid);
            null_cells.for_each(|(cell, _)| *cell = Ok(Value::Null));
        }
        Ok(cells)
    }
}

fn corrupt(error: ArrowError) -> FileReadError {
    FileReadError::corrupt(&error)
}
