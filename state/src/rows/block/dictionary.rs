//! Builds the dictionary of a [column](super::column): its distinct variable-length values, in the order of their first use.

use std::collections::BTreeMap;

use super::packing;

/// The number of cached entries, a power of two.
const CACHED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct DictionaryWriter<'a> {
    /// The entries of up to seven bytes, as integers with a leading 1 that marks their length.
    short: BTreeMap<u64, i64>,
    /// Some of those, by a hash. Empty until there is one.
    cached: Vec<(u64, i64)>,
    long: BTreeMap<&'a [u8], i64>,
    ends: Vec<i64>,
    heap: Vec<u8>,
}

impl<'a> DictionaryWriter<'a> {
    /// The index of a value, which is added if it is new.
    #[inline]
    pub(super) fn index(&mut self, bytes: &'a [u8]) -> i64 {
        let add = || {
            self.heap.extend_from_slice(bytes);
            self.ends.push(self.heap.len() as i64);
            self.ends.len() as i64 - 1
        };
        if bytes.len() >= size_of::<u64>() {
            return *self.long.entry(bytes).or_insert_with(add);
        }
        if self.cached.is_empty() {
            self.cached = vec![(0, 0); CACHED_MAX];
        }
        let word = bytes
            .iter()
            .fold(1_u64, |word, byte| (word << 8) | u64::from(*byte));
        let hash = word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - CACHED_MAX.ilog2());
        let cached = &mut self.cached[hash as usize];
        if cached.0 != word {
            *cached = (word, *self.short.entry(word).or_insert_with(add));
        }
        cached.1
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        packing::write_varint(self.ends.len() as u64, out);
        if !self.ends.is_empty() {
            packing::write(&self.ends, out);
            out.extend_from_slice(&self.heap);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn values_are_numbered_by_their_first_use(values in prop::collection::vec(prop::collection::vec(0..2_u8, 0..10), 0..200)) {
            let mut dictionary = DictionaryWriter::default();
            let mut distinct = Vec::<Vec<u8>>::new();
            for value in &values {
                if !distinct.contains(value) {
                    distinct.push(value.clone());
                }
                prop_assert_eq!(&distinct[dictionary.index(value) as usize], value);
            }
            prop_assert_eq!(dictionary.heap, distinct.concat());
        }
    }
}
