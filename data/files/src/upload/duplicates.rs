//! Numbers duplicate rows within a file, so that a node can recognize the rows it already has.
//!
//! Invariant: a row is sent only after its duplicates in earlier batches have been acknowledged, because a node may treat the
//! second copy as present only if it has the first.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use covey_values::value::Content;
use covey_values::{DataType, Value};

use crate::batch::Batch;
use crate::upload::entity_batcher::CompactBatch;
use crate::upload::entity_batcher::column::{CompactColumn, NULL, has_content};
use crate::upload::row_filter::{CREATED_TIME, EVENT_TIME};

/// The number of rows whose slots are loaded together, so that their cache misses overlap.
const PRELOADED_ROWS: usize = 64;
/// An input is not in time order if more earlier rows are at least as new as the oldest row of a batch.
const OVERLAP_ROWS_MAX: usize = 10_000;
const TIMESTAMP: u8 = DataType::Timestamp.tag();
const FLOAT64: u8 = DataType::Float64.tag();
const FLOAT32: u8 = DataType::Float32.tag();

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
    /// Whether the table has all rows, and `recent` and `retired` are no longer used.
    is_unordered: bool,
    /// The event times and hashes of the rows in the table.
    recent: Vec<(i64, u64)>,
    /// The hashes of the other rows, whose event times are before `horizon`.
    retired: Vec<u64>,
    horizon: Option<i64>,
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
        self.restore_retired();
        self.count(&self.hashes(view, columns, batch))
    }

    /// Like [`Self::number`]. Equal rows have equal event times, so the table stays small while the batches are in time order.
    pub fn number_compact(&mut self, rows: &CompactBatch) -> CopyNumbers {
        let columns = || rows.metadata.names.iter().zip(&rows.columns);
        let event_times = columns()
            .find(|(name, _)| *name == EVENT_TIME)
            .map(|(_, column)| column);
        let is_timed = |column: &&CompactColumn| column.types.iter().all(|tag| *tag == TIMESTAMP);
        let times = event_times.filter(is_timed).map(|column| column.words.as_slice());
        let mut hashes = vec![self.hasher.hash_one(""); rows.metadata.rows()];
        for (name, column) in columns() {
            let defaults = if name == CREATED_TIME { event_times } else { None };
            self.add_hashes(self.hasher.hash_one(name), column, defaults, &mut hashes);
        }
        let times = times.unwrap_or_default().iter().map(|it| it.cast_signed());
        if times
            .clone()
            .min()
            .is_some_and(|oldest| self.retire_before(oldest))
        {
            self.recent.extend(times.zip(hashes.iter().copied()));
        } else {
            self.restore_retired();
        }
        self.count(&hashes)
    }

    /// Removes the rows before this event time from the table. Returns `false`, and changes nothing, if the input is not in time order.
    fn retire_before(&mut self, oldest: i64) -> bool {
        let kept = self.recent.iter().filter(|(time, _)| *time >= oldest);
        let kept: Vec<u64> = kept.map(|(_, hash)| *hash).collect();
        if self.is_unordered || Some(oldest) < self.horizon || kept.len() > OVERLAP_ROWS_MAX {
            return false;
        }
        let retired = self.recent.extract_if(.., |(time, _)| *time < oldest);
        self.retired.extend(retired.map(|(_, hash)| hash));
        self.slots.fill(Slot::default());
        self.occupied = 0;
        self.horizon = Some(oldest);
        self.count(&kept);
        true
    }

    /// Puts all rows into the table, permanently.
    fn restore_retired(&mut self) {
        self.is_unordered = true;
        self.recent = Vec::new();
        let retired = std::mem::take(&mut self.retired);
        self.count(&retired);
    }

    /// Adds the rows of one batch to the table.
    fn count(&mut self, hashes: &[u64]) -> CopyNumbers {
        if hashes.is_empty() {
            return CopyNumbers::default();
        }
        self.reserve(hashes.len());
        self.batches = self.batches.wrapping_add(1);
        let mut numbers = CopyNumbers::default();
        numbers.copies.reserve(hashes.len());
        for hashes in hashes.chunks(PRELOADED_ROWS) {
            let counts = hashes.iter().map(|hash| self.slots[self.home(*hash)].count);
            std::hint::black_box(counts.fold(0, |all, count| all | count));
            for &hash in hashes {
                let batch = self.batches;
                let slot = self.slot(hash);
                if slot.count == 0 {
                    slot.hash = hash;
                    slot.batch = batch;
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
        let all = batch.names.iter().zip(&batch.columns);
        let takes_all = batch.names == columns;
        for (name, values) in all.filter(|(name, _)| takes_all || columns.contains(name)) {
            let seed = self.hasher.hash_one(name);
            let defaults = if name == CREATED_TIME { batch.column(EVENT_TIME) } else { None };
            for (row, (hash, value)) in hashes.iter_mut().zip(values).enumerate() {
                if defaults.is_none_or(|times| times[row] != *value) {
                    *hash = hash.wrapping_add(self.hash_value(seed, value));
                }
            }
        }
        hashes
    }

    /// Adds the hashes of a column's values, except for the timestamps that equal their `defaults`.
    fn add_hashes(
        &self,
        seed: u64,
        column: &CompactColumn,
        defaults: Option<&CompactColumn>,
        hashes: &mut [u64],
    ) {
        let cells = column.types.iter().zip(&column.words);
        let mut content = column.content.as_slice();
        for (row, (hash, (&tag, &word))) in hashes.iter_mut().zip(cells).enumerate() {
            let bits = if has_content(tag) {
                let (bytes, rest) = content.split_at(word as usize);
                content = rest;
                self.content_bits(bytes)
            } else {
                word
            };
            if !defaults.is_some_and(|it| tag == TIMESTAMP && (it.types[row], it.words[row]) == (tag, word)) {
                *hash = hash.wrapping_add(hash_bits(seed, tag, bits));
            }
        }
    }

    fn hash_value(&self, seed: u64, value: &Value) -> u64 {
        let bits = match value.content() {
            Content::Null => 0,
            Content::Bits(bits) => bits,
            Content::Text(text) => self.content_bits(text.as_bytes()),
            Content::Bytes(bytes) => self.content_bits(bytes),
        };
        hash_bits(seed, value.data_type().map_or(NULL, DataType::tag), bits)
    }

    /// Short content itself, after a bit that marks its length, or else its hash.
    #[inline]
    fn content_bits(&self, bytes: &[u8]) -> u64 {
        if bytes.len() < size_of::<u64>() {
            bytes.iter().fold(1, |bits, byte| (bits << 8) | u64::from(*byte))
        } else {
            self.hasher.hash_one(bytes)
        }
    }
}

/// The hash of a value in the column with this seed; 0 for null.
#[inline]
fn hash_bits(seed: u64, tag: u8, bits: u64) -> u64 {
    let bits = match (tag, bits) {
        (NULL, _) => return 0,
        // A view stores -0.0 as 0.0.
        (FLOAT64, 0x8000_0000_0000_0000) | (FLOAT32, 0x8000_0000) => 0,
        _ => bits,
    };
    mix(mix(bits ^ seed).wrapping_add(u64::from(tag).wrapping_mul(seed | 1)))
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
        let one = Value::Int64(1);
        let two = Value::Int64(2);
        let null = Value::Null;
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

    #[test]
    fn compact_batches_are_numbered_like_others_in_any_time_order() {
        let times = [
            [1, 1, 2],
            [2, 3, 3],
            [3, 4, 5],
            [4, 5, 5],
            [1, 2, 5],
            [6, 6, 3],
            [6, 7, 7],
        ];
        for plain in 0..=times.len() {
            let mut counter = DuplicateCounter::default();
            let mut seen = Vec::new();
            for (number, times) in times.into_iter().enumerate() {
                let rows = times.map(|time| {
                    let at = Value::Timestamp(covey_values::Timestamp::from_micros(time));
                    let (created, zero) = if number < 2 { (at.clone(), 0.0) } else { (Value::Null, -0.0) };
                    [
                        at,
                        created,
                        Value::Float64(zero),
                        Value::String("ab".repeat(time as usize)),
                    ]
                });
                let rows = batch(
                    &[EVENT_TIME, CREATED_TIME, "a", "b"],
                    &[&rows[0], &rows[1], &rows[2]],
                );
                let found = if number == plain {
                    counter.number(&rows)
                } else {
                    counter.number_compact(&CompactBatch::of(&rows))
                };
                assert_eq!(
                    found.repeats_earlier,
                    times.iter().any(|time| seen.contains(time))
                );
                let expected = times.map(|time| {
                    seen.push(time);
                    seen.iter().filter(|it| **it == time).count() as u32
                });
                assert_eq!(found.copies, expected);
            }
        }
    }

    #[test]
    fn short_strings_differ_by_their_zero_bytes() {
        let mut counter = DuplicateCounter::default();
        for text in ["", "\0", "\0\0", "a", "\0a", "a\0", "\0\0\0\0\0\0\x01a"] {
            let rows = CompactBatch::of(&batch(&["a"], &[&[Value::String(text.to_owned())]]));
            assert_eq!(counter.number_compact(&rows).copies, [1]);
        }
    }
}
