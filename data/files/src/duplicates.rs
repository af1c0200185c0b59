//! Numbers duplicate rows within a file, so that a node can recognize the rows it already has.
//!
//! Invariant: a row is sent only after its duplicates in earlier batches have been acknowledged, because a node may treat the
//! second copy as present only if it has the first.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};

use covey_state::value::Content;
use covey_state::{DataType, Value};

use crate::batch::Batch;
use crate::row_filter::{CREATED_TIME, EVENT_TIME};

/// Counts duplicate rows by content hash, using 16 bytes per distinct row.
#[derive(Debug, Default)]
pub struct DuplicateCounter {
    hasher: RandomState,
    counts: HashMap<u64, u32, BuildHasherDefault<Prehashed>>,
}

/// The copy numbers of a batch's rows within the whole file.
#[derive(Debug, Default)]
pub struct CopyNumbers {
    /// Each row's one-based number among its duplicates.
    pub copies: Vec<u32>,
    /// Whether any row duplicates a row of an earlier batch.
    pub repeats_earlier: bool,
}

impl DuplicateCounter {
    /// Numbers the rows of the next batch.
    pub fn number(&mut self, batch: &Batch) -> CopyNumbers {
        let hashes = self.hashes(batch);
        let repeats_earlier = hashes.iter().any(|hash| self.counts.contains_key(hash));
        let copies = hashes.into_iter().map(|hash| {
            let count = self.counts.entry(hash).or_default();
            *count += 1;
            *count
        });
        CopyNumbers {
            copies: copies.collect(),
            repeats_earlier,
        }
    }

    /// Hashes the content of each row. Rows are equal regardless of the order of columns, and a missing column equals a null.
    fn hashes(&self, batch: &Batch) -> Vec<u64> {
        let mut hashes = vec![0_u64; batch.rows()];
        for (name, values) in batch.names.iter().zip(&batch.columns) {
            let seed = self.hasher.hash_one(name);
            let defaults = batch.column(EVENT_TIME).filter(|_| name == CREATED_TIME);
            for (row, (hash, value)) in hashes.iter_mut().zip(values).enumerate() {
                if defaults.is_none_or(|times| times[row] != *value) {
                    *hash = hash.wrapping_add(self.hash_value(seed, value));
                }
            }
        }
        hashes
    }

    /// The hash of a value in the column with this seed; 0 for null.
    fn hash_value(&self, seed: u64, value: &Value) -> u64 {
        let bits = match value.content() {
            Content::Null => return 0,
            Content::Bits(bits) => bits,
            Content::Text(text) => self.hasher.hash_one(text),
            Content::Bytes(bytes) => self.hasher.hash_one(bytes),
        };
        let tag = value.data_type().map_or(0, DataType::tag);
        mix(mix(bits ^ seed).wrapping_add(mix(seed.wrapping_add(tag.into()))))
    }
}

/// The SplitMix64 finalizer: a bijection in which every input bit affects every output bit.
const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A hasher for keys that are random hashes already.
#[derive(Debug, Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes
            .iter()
            .fold(self.0, |hash, byte| mix(hash ^ u64::from(*byte)));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::RowLocation;

    fn batch(names: &[&str], rows: &[&[Value]]) -> Batch {
        let column = |position: usize| rows.iter().map(|row| row[position].clone()).collect();
        Batch {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            columns: (0..names.len()).map(column).collect(),
            locations: vec![RowLocation { row: 0, line: 0 }; rows.len()],
            ..Batch::default()
        }
    }

    #[test]
    fn duplicates_are_numbered_across_batches() {
        let (one, two, null) = (Value::Int64(1), Value::Int64(2), Value::Null);
        let mut copies = DuplicateCounter::default();
        let first = copies.number(&batch(
            &["a", "b"],
            &[&[one.clone(), null.clone()], &[one.clone(), null]],
        ));
        assert_eq!(
            (first.copies.as_slice(), first.repeats_earlier),
            ([1, 2].as_slice(), false)
        );
        let other = copies.number(&batch(&["a"], &[&[two]]));
        assert_eq!(
            (other.copies.as_slice(), other.repeats_earlier),
            ([1].as_slice(), false)
        );
        let last = copies.number(&batch(&["a"], &[&[one]]));
        assert_eq!(
            (last.copies.as_slice(), last.repeats_earlier),
            ([3].as_slice(), true)
        );
    }
}
