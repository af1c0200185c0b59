//! String interning for low-cardinality columns.
//!
//! Invariant: indices follow the order of first appearance, so hashes affect only speed.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::frame::strings::StringValues;

/// Marks a key that does not identify its string.
const HASHED: u64 = 1 << 63;
/// A small dictionary has a sparse table, because each collision is a mispredicted branch.
const SLOTS_MIN: usize = 1_024;

/// Maps distinct strings to indices.
#[derive(Debug, Default)]
pub(crate) struct Dictionary<'a> {
    strings: Vec<&'a str>,
    /// The [`key`] of each string.
    keys: Vec<u64>,
    /// The hash table. A slot holds an index plus 1, or 0 if empty. At most half full.
    slots: Vec<u32>,
}

impl<'a> Dictionary<'a> {
    /// Returns the index of a string, inserting it if it is new.
    pub(crate) fn intern(&mut self, text: &'a str) -> usize {
        if self.slots.len() <= 2 * self.strings.len() {
            self.grow();
        }
        let slot = self.slot(text);
        if self.slots[slot] == 0 {
            self.strings.push(text);
            self.keys.push(key(text));
            self.slots[slot] = self.strings.len() as u32;
        }
        self.slots[slot] as usize - 1
    }

    /// Returns the index of a string, if present.
    pub(crate) fn find(&self, text: &str) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        (self.slots[self.slot(text)] as usize).checked_sub(1)
    }

    /// The strings in index order.
    pub(crate) fn into_strings(self) -> Vec<&'a str> {
        self.strings
    }

    /// The slot that holds, or would hold, a string.
    fn slot(&self, text: &str) -> usize {
        let key = key(text);
        let mask = self.slots.len() - 1;
        let holds =
            |index: usize| self.keys[index] == key && (key & HASHED == 0 || self.strings[index] == text);
        let product = u128::from(key) * 0x9e37_79b9_7f4a_7c15;
        let mut slot = ((product >> 32) ^ (product >> 64)) as usize & mask;
        while self.slots[slot] > 0 && !holds(self.slots[slot] as usize - 1) {
            slot = (slot + 1) & mask;
        }
        slot
    }

    fn grow(&mut self) {
        self.slots = vec![0; (4 * self.strings.len()).next_power_of_two().max(SLOTS_MIN)];
        for index in 0..self.strings.len() {
            let slot = self.slot(self.strings[index]);
            self.slots[slot] = index as u32 + 1;
        }
    }
}

/// A short string itself, after a leading 1, or the hash of a longer one.
fn key(text: &str) -> u64 {
    if text.len() < size_of::<u64>() {
        return text.bytes().fold(1, |key, byte| key << 8 | u64::from(byte));
    }
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish() | HASHED
}

/// The count of each string, in no particular order.
pub(crate) fn counts(values: &StringValues) -> Vec<(&str, u64)> {
    let mut dictionary = Dictionary::default();
    let mut counts = Vec::new();
    for text in values.iter().flatten() {
        let index = dictionary.intern(text);
        if index == counts.len() {
            counts.push(0);
        }
        counts[index] += 1;
    }
    dictionary.into_strings().into_iter().zip(counts).collect()
}

/// The index of each value in the sorted `names`, or `None` if it is missing or unknown.
pub(crate) fn lookup_indices<'a>(
    names: &'a [String],
    values: &'a StringValues,
) -> impl Iterator<Item = Option<usize>> + 'a {
    let mut dictionary = Dictionary::default();
    // For fewer rows, binary search is as fast as building the table.
    if values.len() >= names.len().max(32) {
        names.iter().for_each(|name| {
            dictionary.intern(name);
        });
    }
    let use_table = !dictionary.strings.is_empty();
    values.iter().map(move |value| match value {
        None => None,
        Some(text) if use_table => dictionary.find(text),
        Some(text) => names.binary_search_by(|name| name.as_str().cmp(text)).ok(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn values(rows: usize) -> StringValues {
        let value = |row: usize| (!row.is_multiple_of(11)).then(|| format!("{}", row * row % 97));
        (0..rows).map(value).collect()
    }

    #[test]
    fn counts_match_a_btree_map() {
        let values = values(5_000);
        let mut expected: BTreeMap<&str, u64> = BTreeMap::new();
        for value in values.iter().flatten() {
            *expected.entry(value).or_default() += 1;
        }
        let actual = counts(&values);
        assert_eq!(actual.len(), expected.len());
        assert_eq!(actual.into_iter().collect::<BTreeMap<_, _>>(), expected);
        assert!(counts(&vec![None].into()).is_empty());
    }

    #[test]
    fn zero_bytes_and_lengths_distinguish_strings() {
        let texts = [
            "",
            "\0",
            "\0\0",
            "\u{1}",
            "a",
            "\0a",
            "a\0",
            "1234567",
            "\u{1}1234567",
            "12345678",
            "123456789",
        ];
        let mut dictionary = Dictionary::default();
        for (index, text) in texts.iter().enumerate().chain(texts.iter().enumerate()) {
            assert_eq!(dictionary.intern(text), index);
        }
    }

    #[test]
    fn lookup_is_correct_for_small_and_large_columns() {
        let names: Vec<String> = ["1", "16", "4", "x", "é"].map(str::to_owned).to_vec();
        for rows in [3, 5_000] {
            let values = values(rows);
            let expected = values
                .iter()
                .map(|value| names.iter().position(|name| Some(name.as_str()) == value));
            assert!(lookup_indices(&names, &values).eq(expected), "{rows} rows");
        }
        assert_eq!(
            lookup_indices(&[], &vec![Some("a".to_owned())].into()).next(),
            Some(None)
        );
    }
}
