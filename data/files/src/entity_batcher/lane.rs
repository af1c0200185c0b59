//! The rows that wait in one lane, in a compact form without an allocation per value.

use covey_state::value::Content;
use covey_state::{DataType, Value};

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
    pub(super) fn append(&mut self, from: &mut TaggedBatch<T>, rows: &[usize], errors: Vec<BadCell>) {
        if rows.is_empty() {
            return;
        }
        for mut cell in errors {
            cell.row = self.batch.rows() + rows.partition_point(|row| *row < cell.row);
            self.content_bytes += size_of::<BadCell>() + cell.reason.len();
            self.batch.bad_cells.push(cell);
        }
        for (column, values) in self.columns.iter_mut().zip(&from.batch.columns) {
            let before = column.content.len();
            rows.iter().for_each(|row| column.push(&values[*row]));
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

impl CompactColumn {
    fn push(&mut self, value: &Value) {
        let mut store = |bytes: &[u8]| {
            self.content.extend_from_slice(bytes);
            bytes.len() as u64
        };
        let word = match value.content() {
            Content::Null => 0,
            Content::Bits(bits) => bits,
            Content::Text(text) => store(text.as_bytes()),
            Content::Bytes(bytes) => store(bytes),
        };
        self.words.push(word);
        self.types.push(value.data_type().map_or(NULL, DataType::tag));
    }

    fn into_values(self) -> Vec<Value> {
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
