//! The rows that wait in one lane, in a compact form without an allocation per value.

use covey_state::value::Content;
use covey_state::{DataType, Timestamp, Value};

use super::TaggedBatch;
use crate::batch::{BadCell, BadRow, Batch};

/// The values and rows of a full lane. A node reserves about 130 bytes per value, so even the smallest can hold four requests.
const VALUES_MAX: usize = 100_000;
const ROWS_MAX: usize = 30_000;
/// The strings, lists and error details of a full lane.
const CONTENT_BYTES_MAX: usize = 512 << 10;
/// The type tag of null.
const NULL: u8 = 0;

/// Rows from several batches with the same columns.
#[derive(Debug)]
pub struct Lane<T> {
    /// Everything but the values.
    batch: Batch,
    columns: Vec<CompactColumn>,
    copies: Vec<u32>,
    /// The tag of each input batch, with the position after its last row.
    tags: Vec<(usize, T)>,
    content_bytes: usize,
}

/// A batch's column in compact form. Lanes take their rows from it, because scattered reads of whole values miss the CPU cache.
#[derive(Debug)]
pub(super) struct SourceColumn {
    column: CompactColumn,
    /// Where each value's content ends; empty if there is none.
    ends: Vec<usize>,
}

#[derive(Debug, Clone, Default)]
struct CompactColumn {
    types: Vec<u8>,
    /// A value's bits, or the length of its content.
    words: Vec<u64>,
    content: Vec<u8>,
}

impl<T: Clone> Lane<T> {
    pub(super) fn new(names: &[String]) -> Self {
        Self {
            batch: Batch::with_columns(names.to_vec()),
            columns: vec![CompactColumn::default(); names.len()],
            copies: Vec::new(),
            tags: Vec::new(),
            content_bytes: 0,
        }
    }

    /// The rows, their copy numbers, and the tag of each input batch with the position after its last row.
    pub fn into_parts(mut self) -> (Batch, Vec<u32>, Vec<(usize, T)>) {
        self.batch.columns = self.columns.into_iter().map(CompactColumn::into_values).collect();
        (self.batch, self.copies, self.tags)
    }

    /// The approximate memory.
    pub fn bytes(&self) -> usize {
        let row = size_of_val(&self.batch.locations[..]) + size_of_val(&self.copies[..]);
        row + self.batch.rows() * self.columns.len() * (1 + size_of::<u64>()) + self.content_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.rows() == 0 && self.batch.bad_rows.is_empty()
    }

    /// Whether it is within its limits after `added` more rows, apart from their content.
    pub(super) fn has_capacity(&self, added: usize) -> bool {
        let rows = self.batch.rows() + added;
        rows <= ROWS_MAX && rows * self.columns.len() <= VALUES_MAX && self.content_bytes <= CONTENT_BYTES_MAX
    }

    pub(super) fn add_malformed(&mut self, rows: Vec<BadRow>) {
        let bytes = |row: &BadRow| size_of::<BadRow>() + row.raw.len() + row.reason.len();
        self.content_bytes += rows.iter().map(bytes).sum::<usize>();
        self.batch.bad_rows.extend(rows);
    }

    /// Appends the `rows` of a batch, which are ascending, with their cell `errors`. Takes their raw cells.
    pub(super) fn append(
        &mut self,
        (from, columns): (&mut TaggedBatch<T>, &[SourceColumn]),
        rows: &[usize],
        errors: Vec<BadCell>,
    ) {
        if rows.is_empty() {
            return;
        }
        for mut cell in errors {
            cell.row = self.batch.rows() + rows.partition_point(|row| *row < cell.row);
            self.content_bytes += size_of::<BadCell>() + cell.reason.len();
            self.batch.bad_cells.push(cell);
        }
        for (column, source) in self.columns.iter_mut().zip(columns) {
            let before = column.content.len();
            column.extend(source, rows);
            self.content_bytes += column.content.len() - before;
        }
        for row in rows {
            let location = from.batch.locations[*row];
            self.batch.locations.push(location);
            self.copies.extend(from.copies.get(*row));
            if let Some(cells) = from.batch.raw_rows.remove(&location.row) {
                let sizes = cells
                    .iter()
                    .map(|(name, cell)| name.len() + cell.to_string().len());
                self.content_bytes += sizes.sum::<usize>();
                self.batch.raw_rows.insert(location.row, cells);
            }
        }
        self.tags.push((self.batch.rows(), from.tag.clone()));
    }
}

impl SourceColumn {
    pub(super) fn new(values: &[Value]) -> Self {
        let mut content = Vec::new();
        let mut store = |bytes: &[u8]| {
            content.extend_from_slice(bytes);
            bytes.len() as u64
        };
        let words = values.iter().map(|value| match value.content() {
            Content::Null => 0,
            Content::Bits(bits) => bits,
            Content::Text(text) => store(text.as_bytes()),
            Content::Bytes(bytes) => store(bytes),
        });
        let words = words.collect();
        let types = values
            .iter()
            .map(|value| value.data_type().map_or(NULL, DataType::tag))
            .collect();
        let lengths = values
            .iter()
            .take_while(|_| !content.is_empty())
            .map(Value::content_bytes);
        let ends = lengths.scan(0, |end, length| {
            *end += length;
            Some(*end)
        });
        Self {
            ends: ends.collect(),
            column: CompactColumn {
                types,
                words,
                content,
            },
        }
    }
}

impl CompactColumn {
    fn extend(&mut self, SourceColumn { column, ends }: &SourceColumn, rows: &[usize]) {
        self.types.extend(rows.iter().map(|row| column.types[*row]));
        self.words.extend(rows.iter().map(|row| column.words[*row]));
        for row in rows.iter().take_while(|_| !ends.is_empty()) {
            let start = row.checked_sub(1).map_or(0, |previous| ends[previous]);
            self.content.extend_from_slice(&column.content[start..ends[*row]]);
        }
    }

    fn into_values(self) -> Vec<Value> {
        // A column of one fixed-size type needs no decision per value.
        let first = self
            .types
            .first()
            .filter(|first| self.types.iter().all(|tag| tag == *first));
        let integers = self.words.iter().map(|word| word.cast_signed());
        match first.and_then(|tag| DataType::from_tag(*tag)) {
            Some(DataType::Int64) => return integers.map(Value::Int64).collect(),
            Some(DataType::Bool) => return integers.map(|word| Value::Bool(word != 0)).collect(),
            Some(DataType::Timestamp) => {
                return integers
                    .map(Timestamp::from_micros)
                    .map(Value::Timestamp)
                    .collect();
            }
            Some(DataType::Float64) => {
                return self
                    .words
                    .iter()
                    .map(|word| Value::Float64(f64::from_bits(*word)))
                    .collect();
            }
            _ => {}
        }
        let mut content = self.content.as_slice();
        let value = |(tag, word): (&u8, &u64)| {
            if *tag == NULL {
                return Value::Null;
            }
            let fixed = DataType::from_tag(*tag).and_then(|data_type| Value::from_bits(data_type, *word));
            fixed
                .or_else(|| Value::from_bytes(*tag, content.split_off(..*word as usize)?))
                .expect("the column holds the content of valid values")
        };
        self.types.iter().zip(&self.words).map(value).collect()
    }
}
