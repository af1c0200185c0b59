//! The values of a column without an allocation per value. Pure.

use covey_values::value::Content;
use covey_values::{DataType, Timestamp, Value};

/// The type tag of null.
const NULL: u8 = 0;

/// Values of any types.
#[derive(Debug, Clone, Default)]
pub(super) struct CompactColumn {
    types: Vec<u8>,
    /// A value's bits, or the length of its content.
    words: Vec<u64>,
    content: Vec<u8>,
}

impl CompactColumn {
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
        Self {
            types,
            words,
            content,
        }
    }

    pub(super) fn reserve(&mut self, values: usize, content_bytes: usize) {
        self.types.reserve(values);
        self.words.reserve(values);
        self.content.reserve(content_bytes);
    }

    pub(super) const fn content_bytes(&self) -> usize {
        self.content.len()
    }

    /// Where each value's content ends; empty if there is none.
    pub(super) fn ends(&self) -> Vec<usize> {
        if self.content.is_empty() {
            return Vec::new();
        }
        let (mut ends, mut end) = (Vec::with_capacity(self.words.len()), 0);
        for same in self.types.chunk_by(|one, other| one == other) {
            let fixed = DataType::from_tag(same[0]).and_then(|data_type| Value::from_bits(data_type, 0));
            for word in &self.words[ends.len()..][..same.len()] {
                // The word of a null is 0.
                end += if fixed.is_some() { 0 } else { *word as usize };
                ends.push(end);
            }
        }
        ends
    }

    /// Appends the values at `rows` of a column with these [`Self::ends`].
    pub(super) fn extend(&mut self, column: &Self, ends: &[usize], rows: &[usize]) {
        self.types.extend(rows.iter().map(|row| column.types[*row]));
        self.words.extend(rows.iter().map(|row| column.words[*row]));
        for row in rows.iter().take_while(|_| !ends.is_empty()) {
            let start = row.checked_sub(1).map_or(0, |previous| ends[previous]);
            self.content.extend_from_slice(&column.content[start..ends[*row]]);
        }
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.types);
        for word in self.words.iter().chain([&(self.content.len() as u64)]) {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        bytes.extend_from_slice(&self.content);
    }

    /// Consumes an encoded column of `rows` values.
    pub(super) fn decode(rows: usize, bytes: &mut &[u8]) -> Option<Self> {
        let types = bytes.split_off(..rows)?.to_vec();
        let (words, _) = bytes.split_off(..(rows + 1) * size_of::<u64>())?.as_chunks();
        let mut words: Vec<u64> = words.iter().copied().map(u64::from_le_bytes).collect();
        let content = bytes.split_off(..words.pop()? as usize)?.to_vec();
        Some(Self {
            types,
            words,
            content,
        })
    }

    pub(super) fn into_values(self) -> Vec<Value> {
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
