//! Reads the needed columns of a file of examples and converts them to values.

use std::ops::Range;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_cast::cast;
use arrow_schema::{DataType as ArrowType, FieldRef, Schema};
use covey_files::{self, ColumnSelection, ColumnTypes, Converter, check_type, file_type, infer_type};
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Lease};
use covey_runtime::rows::{TableRows, quoted};
use covey_state::{DataType, Value};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::file::reader::ChunkReader;

use super::super::examples::ExampleColumn;
use super::READING;
use crate::batches::Batches;

/// The maximum number of rows in a file.
const FILE_ROWS_MAX: usize = 20_000_000;
/// The maximum string length. Views reject longer strings, so these cannot match anything.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// A batch ends when its strings have this many bytes; the check happens after each `ROUND_ROWS` rows.
const BATCH_STRING_BYTES: u64 = 4 << 20;
const ROUND_ROWS: usize = 128;

/// The name of a needed column, and its type if one is declared.
pub(super) type RequiredColumn = (String, Option<DataType>);

/// A column that is read.
struct Column {
    name: String,
    data_type: DataType,
    field: FieldRef,
    /// Its index among the columns that are read.
    position: usize,
}

/// The needed columns of a Parquet file, read from the first row to the last.
pub(super) struct Columns {
    columns: Vec<Column>,
    pub(super) converter: Converter,
    /// The number of the next row in the file.
    done: usize,
    /// The reader's memory bound: the size of the needed columns in the largest row group, because the metadata has no page
    /// sizes.
    pub(super) pages: u64,
    batches: Batches,
}

impl Columns {
    /// Opens the columns with these names, for the rows in `range`.
    pub(super) fn open<T: ChunkReader + 'static>(
        file: T,
        required: &[RequiredColumn],
        range: Range<usize>,
    ) -> Result<Self, Failure> {
        let head = covey_files::read_parquet_metadata(&file).map_err(|error| unreadable(&error))?;
        let (columns, positions) = find(head.schema(), required)?;
        let read = columns.iter().zip(&positions);
        let read = read.map(|(column, position)| (column.name.as_str(), *position, Some(column.data_type)));
        let converter =
            Converter::for_parquet(&head, read).map_err(|it| Failure::invalid("spine.file", it))?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
        let metadata = builder.metadata();
        let rows = usize::try_from(metadata.file_metadata().num_rows()).unwrap_or(0);
        if rows > FILE_ROWS_MAX {
            let reason = format!("it has {rows} rows, more than {FILE_ROWS_MAX}");
            return Err(Failure::invalid("spine.file", reason));
        }
        let mask = ProjectionMask::roots(builder.parquet_schema(), positions);
        let groups = metadata.row_groups().iter().map(|group| {
            let read = (0..group.num_columns()).filter(|leaf| mask.leaf_included(*leaf));
            let bytes = read.map(|leaf| u64::try_from(group.column(leaf).uncompressed_size()).unwrap_or(0));
            bytes.sum::<u64>()
        });
        let pages = groups.max().unwrap_or(0);
        let mut selected = Vec::new();
        let mut skipped = 0;
        let mut first = 0_usize;
        for (index, group) in metadata.row_groups().iter().enumerate() {
            let end = first.saturating_add(usize::try_from(group.num_rows()).unwrap_or(0));
            if end <= range.start {
                skipped = end;
            } else if first < range.end {
                selected.push(index);
            }
            first = end;
        }
        let mut builder = builder.with_projection(mask).with_row_groups(selected);
        if range.start > skipped {
            builder = builder.with_offset(range.start - skipped);
        }
        if range.end < rows {
            builder = builder.with_limit(range.len());
        }
        let reader = builder.build();
        Ok(Self {
            columns,
            converter,
            done: range.start,
            pages,
            batches: Batches::new(reader.map_err(|error| unreadable(&error))?),
        })
    }

    /// The names and the types of the columns.
    pub(super) fn typed(&self) -> Vec<ExampleColumn> {
        let typed = |column: &Column| ExampleColumn {
            name: column.name.clone(),
            data_type: column.data_type,
        };
        self.columns.iter().map(typed).collect()
    }

    /// The next rows: at most `rows`, and fewer if their strings exceed [`BATCH_STRING_BYTES`]. The strings are charged to `memory`.
    pub(super) fn next(&mut self, rows: usize, memory: &Lease) -> Result<TableRows, Failure> {
        let mut values: Vec<Vec<Value>> = vec![Vec::new(); self.columns.len()];
        let mut missing = rows;
        let before = memory.bytes();
        while missing > 0 && memory.bytes() - before < memory::STRING_COPIES * BATCH_STRING_BYTES {
            let batch = self.batches.next(missing.min(ROUND_ROWS));
            let Some(batch) = batch.map_err(|error| unreadable(&error))? else {
                break;
            };
            missing -= batch.num_rows();
            for (column, values) in self.columns.iter().zip(&mut values) {
                let array = (batch.column(column.position).as_ref(), self.done);
                column.append(array, &mut self.converter, values, memory)?;
            }
            self.done += batch.num_rows();
        }
        let names = self.columns.iter().map(|column| column.name.clone());
        TableRows::new("spine.file", names.collect(), values)
    }
}

fn unreadable(error: &dyn std::error::Error) -> Failure {
    Failure::invalid("spine.file", format!("not a readable Parquet file: {error}"))
}

/// The needed columns, and their positions in the file.
fn find(schema: &Schema, required: &[RequiredColumn]) -> Result<(Vec<Column>, Vec<usize>), Failure> {
    let found: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    let declared = |(name, data_type): &RequiredColumn| Some((name.clone(), (*data_type)?));
    let untyped = required.iter().filter(|(_, data_type)| data_type.is_none());
    let selection = ColumnSelection::declared(
        required.iter().filter_map(declared).collect::<ColumnTypes>(),
        untyped.map(|(name, _)| (name.clone(), name.clone())).collect(),
    );
    let names = selection.names(&found);
    let names = names.map_err(|error| Failure::invalid("spine.file", error.to_string()))?;
    let mut positions = Vec::with_capacity(required.len());
    for (name, _) in required {
        let position = names
            .iter()
            .position(|candidate| candidate.as_ref() == Some(name));
        positions.push(position.ok_or_else(|| {
            let reason = format!("it has no column `{name}`; given: {}", quoted(&found));
            Failure::invalid("spine.file", reason)
        })?);
    }
    let column = |((name, declared), position): (&RequiredColumn, &usize)| {
        let field = schema.fields()[*position].clone();
        let data_type = declared.or_else(|| file_type(&field));
        check_type(&field, data_type).map_err(|reason| Failure::invalid("spine.file", reason))?;
        Ok(Column {
            name: name.clone(),
            data_type: data_type.expect("the type is checked"),
            field,
            position: positions.iter().filter(|other| *other < position).count(),
        })
    };
    let columns: Result<Vec<Column>, Failure> = required.iter().zip(&positions).map(column).collect();
    Ok((columns?, positions))
}

impl Column {
    /// Appends the values of an array, whose first value is in row `first` of the file.
    fn append(
        &self,
        (array, first): (&dyn Array, usize),
        converter: &mut Converter,
        values: &mut Vec<Value>,
        memory: &Lease,
    ) -> Result<(), Failure> {
        let name = &self.name;
        let unreadable = |error| Failure::invalid("spine.file", format!("column `{name}`: {error}"));
        if infer_type(array.data_type()) == Some(DataType::String) && self.data_type != DataType::Bytes {
            let strings = cast(array, &ArrowType::Utf8View).map_err(unreadable)?;
            self.reserve_strings(&strings, memory)?;
        }
        let appended = values.len();
        for (row, cell) in converter
            .cells(name, &self.field, array, Some(self.data_type))
            .map_err(unreadable)?
            .into_iter()
            .enumerate()
        {
            values.push(cell.map_err(|invalid| {
                let reason = format!("row {}, column `{name}`: {}", first + row + 1, invalid.reason);
                Failure::invalid("spine.file", reason)
            })?);
        }
        if self.data_type.is_sequence() {
            let bytes: usize = values[appended..].iter().map(Value::content_bytes).sum();
            memory.grow(READING, memory::STRING_COPIES * bytes as u64)?;
        }
        Ok(())
    }

    /// Reserves memory for strings, which are about to be copied.
    fn reserve_strings(&self, strings: &dyn Array, memory: &Lease) -> Result<(), Failure> {
        let strings = strings.as_string_view();
        if let Some(long) = strings.iter().flatten().find(|text| text.len() > TEXT_BYTES_MAX) {
            let reason = format!(
                "column `{}` holds a string of {} bytes, more than {TEXT_BYTES_MAX}",
                self.name,
                long.len()
            );
            return Err(Failure::invalid("spine.file", reason));
        }
        let bytes: usize = strings.iter().flatten().map(str::len).sum();
        memory.grow(READING, memory::STRING_COPIES * bytes as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::types::Int32Type;
    use arrow_array::{
        ArrayRef, Date32Array, DictionaryArray, Float32Array, Int32Array, LargeStringArray, RecordBatch,
        StringArray,
    };
    use bytes::Bytes;
    use covey_files::encode;
    use covey_runtime::memory::{Budget, LeaseOwner};
    use covey_state::Timestamp;

    use super::*;

    fn file() -> Bytes {
        let batch = RecordBatch::try_from_iter([
            ("id", Arc::new(Int32Array::from(vec![Some(7), None])) as ArrayRef),
            ("name", Arc::new(LargeStringArray::from(vec!["a", "b"]))),
            ("day", Arc::new(Date32Array::from(vec![0, 1]))),
            ("x", Arc::new(Float32Array::from(vec![0.5, f32::NAN]))),
        ]);
        encode::parquet(&[batch.unwrap()]).unwrap()
    }

    /// A file with the same long string in every row. Dictionary encoding keeps it small.
    fn repeated(bytes: usize, rows: usize) -> Bytes {
        let keys = Int32Array::from(vec![0; rows]);
        let strings = StringArray::from(vec!["k".repeat(bytes)]);
        let names = DictionaryArray::<Int32Type>::new(keys, Arc::new(strings));
        let batch = RecordBatch::try_from_iter([("name", Arc::new(names) as ArrayRef)]);
        encode::parquet(&[batch.unwrap()]).unwrap()
    }

    fn memory(bytes: u64) -> Lease {
        Budget::new("requests", bytes, bytes)
            .reserve(LeaseOwner::unique("test"), READING, 0)
            .unwrap()
    }

    fn open(file: Bytes, required: &[&str]) -> Result<Columns, Failure> {
        let required: Vec<RequiredColumn> = required.iter().map(|&name| (name.to_owned(), None)).collect();
        Columns::open(file, &required, 0..usize::MAX)
    }

    #[test]
    fn columns_are_read_by_name_and_typed_from_the_file() {
        let mut columns = open(file(), &["day", "id", "name", "x"]).unwrap();
        let types = [
            DataType::Timestamp,
            DataType::Int64,
            DataType::String,
            DataType::Float64,
        ];
        assert!(columns.columns.iter().map(|column| column.data_type).eq(types));
        let first = columns.next(1, &memory(1_000)).unwrap();
        assert_eq!(first.column("id").unwrap(), [Value::Int64(7)]);
        assert_eq!(first.column("x").unwrap(), [Value::Float64(0.5)]);
        let second = columns.next(10, &memory(1_000)).unwrap();
        let day = Timestamp::from_micros(covey_state::time_span::DAY);
        assert_eq!(second.column("day").unwrap(), [Value::Timestamp(day)]);
        assert_eq!(second.column("id").unwrap(), [Value::Null]);
        assert_eq!(second.column("name").unwrap(), [Value::String("b".to_owned())]);
        assert_eq!(second.column("x").unwrap(), [Value::Null]);
    }

    #[test]
    fn repeated_strings_are_charged_as_they_are_decoded() {
        let file = repeated(1_000, 100_000);
        assert!(file.len() < 10_000, "{} bytes", file.len());
        let mut columns = open(file, &["name"]).unwrap();
        assert!(columns.pages < 100_000, "{} bytes", columns.pages);
        let memory = memory(4 * BATCH_STRING_BYTES);
        let mut rows = 0;
        while rows < 100_000 {
            let count = columns.next(100_000, &memory).unwrap().len();
            assert!(
                (4_000..5_000).contains(&count) || rows + count == 100_000,
                "{count} rows"
            );
            assert!(memory.bytes() >= 1_000 * count as u64);
            memory.shrink_to(0);
            rows += count;
        }
        let mut columns = open(repeated(60_000, 1_000), &["name"]).unwrap();
        let message = columns.next(1_000, &memory).unwrap_err().to_string();
        assert!(
            message.contains("smaller row groups and shorter strings"),
            "{message}"
        );
    }

    #[test]
    fn range_is_read_across_row_groups() {
        let group = |first: i32| {
            let ids = Arc::new(Int32Array::from_iter_values(first..first + 4)) as ArrayRef;
            RecordBatch::try_from_iter([("id", ids)]).unwrap()
        };
        let file = encode::parquet(&[group(0), group(4), group(8)]).unwrap();
        for range in [0..3, 4..8, 5..11, 7..12] {
            let mut columns = Columns::open(file.clone(), &[("id".to_owned(), None)], range.clone()).unwrap();
            let expected: Vec<Value> = range.map(|id| Value::Int64(id as i64)).collect();
            assert_eq!(
                columns.next(20, &memory(1_000)).unwrap().column("id").unwrap(),
                expected
            );
        }
    }

    #[test]
    fn oversized_string_is_rejected() {
        let mut columns = open(repeated(TEXT_BYTES_MAX + 1, 2), &["name"]).unwrap();
        let message = columns.next(2, &memory(1 << 30)).unwrap_err().to_string();
        assert!(
            message.contains("`name` holds a string of 65537 bytes"),
            "{message}"
        );
    }

    #[test]
    fn missing_column_error_lists_the_available_columns() {
        assert_eq!(
            open(file(), &["late"]).err().unwrap().to_string(),
            "spine.file is invalid: it has no column `late`; given: `id`, `name`, `day`, `x`"
        );
    }

    #[test]
    fn non_parquet_input_is_rejected() {
        let error = open(Bytes::from_static(b"id,name"), &[])
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.starts_with("spine.file is invalid: not a readable Parquet file"),
            "{error}"
        );
    }

    #[test]
    fn values_are_cast_to_the_declared_type_and_errors_name_the_row() {
        let required = |data_type| [("X".to_owned(), Some(data_type))];
        let mut columns = Columns::open(file(), &required(DataType::Float64), 0..2).unwrap();
        assert_eq!(
            columns.next(2, &memory(1_000)).unwrap().column("X").unwrap()[0],
            Value::Float64(0.5)
        );
        let mut columns = Columns::open(file(), &required(DataType::Int64), 0..2).unwrap();
        let message = columns.next(2, &memory(1_000)).unwrap_err().to_string();
        assert!(
            message.contains("row 1, column `X`: `0.5` is not an integer"),
            "{message}"
        );
    }
}
