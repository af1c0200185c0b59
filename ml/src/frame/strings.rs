//! A string column in one contiguous buffer, with eight bytes of overhead per value and no per-value allocation.
//!
//! Invariant: it serializes as a list of optional strings, and equality does not depend on how it was built.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Flag in an end offset that marks a missing value. No real offset has this bit set.
const MISSING: usize = 1 << (usize::BITS - 1);

/// One optional string per row.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct StringValues {
    buffer: String,
    /// The end offset of each value.
    ends: Vec<usize>,
}

impl StringValues {
    /// Creates an empty column with capacity for `rows` offsets.
    pub fn with_capacity(rows: usize) -> StringValues {
        StringValues {
            buffer: String::new(),
            ends: Vec::with_capacity(rows),
        }
    }

    /// Appends a value.
    #[inline]
    pub fn push(&mut self, text: Option<&str>) {
        self.buffer.push_str(text.unwrap_or_default());
        let mark = if text.is_some() { 0 } else { MISSING };
        self.ends.push(self.buffer.len() | mark);
    }

    /// Appends consecutive values of another column.
    pub(super) fn extend_from(&mut self, other: &StringValues, rows: Range<usize>) {
        let start = other.start(rows.start);
        let base = self.buffer.len();
        self.buffer.push_str(&other.buffer[start..other.start(rows.end)]);
        // Moving an offset keeps its flag.
        self.ends
            .extend(other.ends[rows].iter().map(|end| end - start + base));
    }

    /// The offset of a row, or of the end.
    #[inline]
    fn start(&self, row: usize) -> usize {
        row.checked_sub(1)
            .map_or(0, |previous| self.ends[previous] & !MISSING)
    }

    /// Releases unused capacity.
    pub fn shrink_to_fit(&mut self) {
        self.buffer.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    /// Number of values.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The string at `row`, or `None` if it is missing.
    ///
    /// # Panics
    /// If there is no such row.
    #[inline]
    pub fn at(&self, row: usize) -> Option<&str> {
        let start = self.start(row);
        let end = self.ends[row];
        (end & MISSING == 0).then(|| &self.buffer[start..end])
    }

    /// Iterates over the values in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Option<&str>> + Clone {
        (0..self.len()).map(|row| self.at(row))
    }
}

impl<T: AsRef<str>> Extend<Option<T>> for StringValues {
    fn extend<I: IntoIterator<Item = Option<T>>>(&mut self, texts: I) {
        let texts = texts.into_iter();
        self.ends.reserve(texts.size_hint().0);
        texts.for_each(|text| self.push(text.as_ref().map(AsRef::as_ref)));
    }
}

impl<T: AsRef<str>> FromIterator<Option<T>> for StringValues {
    fn from_iter<I: IntoIterator<Item = Option<T>>>(texts: I) -> StringValues {
        let mut column = StringValues::default();
        column.extend(texts);
        column.shrink_to_fit();
        column
    }
}

impl From<Vec<Option<String>>> for StringValues {
    fn from(texts: Vec<Option<String>>) -> StringValues {
        let mut column = StringValues::with_capacity(texts.len());
        column
            .buffer
            .reserve_exact(texts.iter().flatten().map(String::len).sum());
        column.extend(texts);
        column
    }
}

impl<const ROWS: usize> PartialEq<[Option<String>; ROWS]> for &StringValues {
    fn eq(&self, other: &[Option<String>; ROWS]) -> bool {
        self.iter().eq(other.iter().map(Option::as_deref))
    }
}

impl fmt::Debug for StringValues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for StringValues {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for StringValues {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StringValues, D::Error> {
        Vec::<Option<String>>::deserialize(deserializer).map(StringValues::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_is_appended_with_its_missing_values() {
        let texts = [None, Some("é"), Some(""), None, Some("abc")];
        let source: StringValues = texts.into_iter().collect();
        for rows in (0..=texts.len()).flat_map(|end| (0..=end).map(move |start| start..end)) {
            let mut joined = source.clone();
            joined.extend_from(&source, rows.clone());
            assert!(joined.iter().eq(texts.iter().chain(&texts[rows]).copied()));
        }
    }

    #[test]
    fn missing_and_empty_strings_differ_and_serialize_as_a_list() {
        let list = [None, Some(""), Some("Zürich"), None, None, Some("é"), Some("")];
        let texts: StringValues = list.into_iter().collect();
        assert!(texts.iter().eq(list));
        let written = postcard::to_allocvec(&texts).unwrap();
        assert_eq!(written, postcard::to_allocvec(&list[..]).unwrap());
        assert_eq!(postcard::from_bytes::<StringValues>(&written).unwrap(), texts);
    }

    #[test]
    fn short_strings_have_eight_bytes_of_overhead() {
        let mut column = None;
        let allocations = allocation_counter::measure(|| {
            let towns = (0..10_000).map(|row| Some(format!("{:04}", row % 2_000)));
            column = Some(StringValues::from(towns.collect::<Vec<_>>()));
        });
        assert_eq!(column.map(|texts| texts.len()), Some(10_000));
        assert_eq!(
            (allocations.count_current, allocations.bytes_current),
            (2, 10_000 * (8 + 4))
        );
    }
}
