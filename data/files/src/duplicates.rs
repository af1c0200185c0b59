//! Numbers duplicate rows within a file, so that a node can recognize the rows it already has.
//!
//! Invariant: a row is sent only after its duplicates in earlier batches have been acknowledged, because a node may treat the
//! second copy as present only if it has the first.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use covey_values::value::Content;
use covey_values::{DataType, Value};

use crate::batch::Batch;
use crate::row_filter::{CREATED_TIME, EVENT_TIME};

/// The number of rows whose slots are loaded together, so that their cache misses overlap.
const PRELOADED_ROWS: usize = 64;

/// Counts duplicate rows by content hash, using 20 to 40 bytes per distinct row.
#[derive(Debug, Default)]
pub struct DuplicateCounter {
    hasher: RandomState,
    /// A hash table with linear probing. Its length is a power of two.
    slots: Vec<Slot>,
    /// The number of occupied slots.
    occupied: usize,
    /// The number of batches so far.
    batches: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    hash: u64,
    /// 0 if the slot is free.
    count: u32,
    /// The batch that first had the row.
    batch: u32,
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
        self.number_for("", &batch.names, batch)
    }

    /// Like [`Self::number`], for one view of a stream: compares only `columns`, and only with the rows of the same view.
    pub fn number_for(&mut self, view: &str, columns: &[String], batch: &Batch) -> CopyNumbers {
        let hashes = self.hashes(view, columns, batch);
        self.reserve(hashes.len());
        self.batches = self.batches.wrapping_add(1);
        let mut numbers = CopyNumbers::default();
        for hashes in hashes.chunks(PRELOADED_ROWS) {
            let counts = hashes.iter().map(|hash| self.slots[self.home(*hash)].count);
            std::hint::black_box(counts.fold(0, |all, count| all | count));
            for &hash in hashes {
                let (batch, slot) = (self.batches, self.slot(hash));
                if slot.count == 0 {
                    (slot.hash, slot.batch) = (hash, batch);
                }
                slot.count += 1;
                numbers.copies.push(slot.count);
                numbers.repeats_earlier |= slot.batch != batch;
                self.occupied += usize::from(numbers.copies.last() == Some(&1));
            }
        }
        numbers
    }

    /// Grows the table so that it is at most four fifths full after `added` more rows.
    fn reserve(&mut self, added: usize) {
        let length = ((self.occupied + added) * 5 / 4 + 2).next_power_of_two();
        if length > self.slots.len() {
            let previous = std::mem::replace(&mut self.slots, vec![Slot::default(); length]);
            for slot in previous.into_iter().filter(|slot| slot.count > 0) {
                *self.slot(slot.hash) = slot;
            }
        }
    }

    /// The first slot to probe. Using the high bits keeps the order of the slots when the table grows.
    fn home(&self, hash: u64) -> usize {
        (hash >> (u64::BITS - self.slots.len().ilog2())) as usize
    }

    /// The slot with this hash, or the free one where it belongs.
    fn slot(&mut self, hash: u64) -> &mut Slot {
        let mut index = self.home(hash);
        while self.slots[index].count > 0 && self.slots[index].hash != hash {
            index = (index + 1) & (self.slots.len() - 1);
        }
        &mut self.slots[index]
    }

    /// Hashes the content of each row. Rows are equal regardless of the order of columns, and a missing column equals a null.
    fn hashes(&self, view: &str, columns: &[String], batch: &Batch) -> Vec<u64> {
        let mut hashes = vec![self.hasher.hash_one(view); batch.rows()];
        let (all, takes_all) = (batch.names.iter().zip(&batch.columns), batch.names == columns);
        for (name, values) in all.filter(|(name, _)| takes_all || columns.contains(name)) {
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
            // A view stores -0.0 as 0.0.
            Content::Bits(_) if value.as_number() == Some(0.0) => 0,
            Content::Bits(bits) => bits,
            Content::Text(text) => self.hasher.hash_one(text),
            Content::Bytes(bytes) => self.hasher.hash_one(bytes),
        };
        let tag = value.data_type().map_or(0, DataType::tag);
        mix(mix(bits ^ seed).wrapping_add(u64::from(tag).wrapping_mul(seed | 1)))
    }
}

/// The SplitMix64 finalizer: a bijection in which every input bit affects every output bit.
const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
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
