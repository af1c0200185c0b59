//! A string column in one contiguous buffer, with eight bytes of overhead per value and no per-value allocation.
//!
//! Invariant: it serializes as a list of optional strings, and equality does not depend on how it was built.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Flag in an end offset that marks a missing value. No real offset has this bit set.
const MISSING: usize = 1 << (usize::BITS - 1);

/// One optional string per row.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Texts {
    joined: String,
    /// The end offset of each value.
    ends: Vec<usize>,
}

impl Texts {
    /// Creates an empty column with capacity for `rows` offsets.
    pub fn with_capacity(rows: usize) -> Texts {
        Texts {
            joined: String::new(),
            ends: Vec::with_capacity(rows),
        }
    }

    /// Appends a value.
    pub fn push(&mut self, text: Option<&str>) {
        self.joined.push_str(text.unwrap_or_default());
        let mark = if text.is_some() { 0 } else { MISSING };
        self.ends.push(self.joined.len() | mark);
    }

    /// Releases unused capacity.
    pub fn shrink_to_fit(&mut self) {
        self.joined.shrink_to_fit();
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
        let start = row
            .checked_sub(1)
            .map_or(0, |before| self.ends[before] & !MISSING);
        let end = self.ends[row];
        (end & MISSING == 0).then(|| &self.joined[start..end])
    }

    /// Iterates over the values in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Option<&str>> + Clone {
        (0..self.len()).map(|row| self.at(row))
    }
}

impl<T: AsRef<str>> Extend<Option<T>> for Texts {
    fn extend<I: IntoIterator<Item = Option<T>>>(&mut self, texts: I) {
        let texts = texts.into_iter();
        self.ends.reserve(texts.size_hint().0);
        texts.for_each(|text| self.push(text.as_ref().map(AsRef::as_ref)));
    }
}

impl<T: AsRef<str>> FromIterator<Option<T>> for Texts {
    fn from_iter<I: IntoIterator<Item = Option<T>>>(texts: I) -> Texts {
        let mut all = Texts::default();
        all.extend(texts);
        all.shrink_to_fit();
        all
    }
}

impl From<Vec<Option<String>>> for Texts {
    fn from(texts: Vec<Option<String>>) -> Texts {
        let mut all = Texts::with_capacity(texts.len());
        all.joined
            .reserve_exact(texts.iter().flatten().map(String::len).sum());
        all.extend(texts);
        all
    }
}

impl<const ROWS: usize> PartialEq<[Option<String>; ROWS]> for &Texts {
    fn eq(&self, other: &[Option<String>; ROWS]) -> bool {
        self.iter().eq(other.iter().map(Option::as_deref))
    }
}

impl fmt::Debug for Texts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for Texts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Texts, D::Error> {
        Vec::<Option<String>>::deserialize(deserializer).map(Texts::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_text_is_not_an_empty_one_and_both_are_written_as_in_a_list() {
        let list = [None, Some(""), Some("Zürich"), None, None, Some("é"), Some("")];
        let texts: Texts = list.into_iter().collect();
        assert!(texts.iter().eq(list));
        let written = postcard::to_allocvec(&texts).unwrap();
        assert_eq!(written, postcard::to_allocvec(&list[..]).unwrap());
        assert_eq!(postcard::from_bytes::<Texts>(&written).unwrap(), texts);
    }

    #[test]
    fn short_texts_do_not_take_many_times_their_length() {
        let mut kept = None;
        let taken = allocation_counter::measure(|| {
            let towns = (0..10_000).map(|row| Some(format!("{:04}", row % 2_000)));
            kept = Some(Texts::from(towns.collect::<Vec<_>>()));
        });
        assert_eq!(kept.map(|texts| texts.len()), Some(10_000));
        assert_eq!((taken.count_current, taken.bytes_current), (2, 10_000 * (8 + 4)));
    }
}
