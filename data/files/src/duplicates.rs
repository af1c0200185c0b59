//! Numbers duplicate rows within a file, so that a node can recognize the rows it already has.
//!
//! Invariant: a row is sent only after its duplicates in earlier batches have been acknowledged, because a node may treat the
//! second copy as present only if it has the first.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use covey_state::value::Content;
use covey_state::{DataType, Value};

use crate::batch::Batch;
use crate::row_filter::{CREATED_TIME, EVENT_TIME};

/// Counts duplicate rows by content hash, using 16 bytes per distinct row.
#[derive(Debug, Default)]
pub struct DuplicateCounter {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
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
        let named = batch.names.iter().zip(&batch.columns);
        let mut columns: Vec<(u64, bool, &[Value])> = named
            .map(|(name, values)| {
                (
                    self.hasher.hash_one(name),
                    name == CREATED_TIME,
                    values.as_slice(),
                )
            })
            .collect();
        columns.sort_unstable_by_key(|(name, ..)| *name);
        let (event_times, mut bytes) = (batch.column(EVENT_TIME), Vec::new());
        let hash = |row: usize| {
            bytes.clear();
            for (name, is_created, values) in &columns {
                let is_default_created_time =
                    *is_created && event_times.is_some_and(|times| times[row] == values[row]);
                if !is_default_created_time {
                    encode_for_hash(*name, &values[row], &mut bytes);
                }
            }
            self.hasher.hash_one(&bytes)
        };
        (0..batch.rows()).map(hash).collect()
    }
}

/// Appends an unambiguous encoding of a column's value, or nothing for null.
fn encode_for_hash(column: u64, value: &Value, buffer: &mut Vec<u8>) {
    let (bits, rest) = match value.content() {
        Content::Null => return,
        Content::Bits(bits) => (bits, [].as_slice()),
        Content::Text(text) => (text.len() as u64, text.as_bytes()),
        Content::Bytes(bytes) => (bytes.len() as u64, bytes),
    };
    buffer.extend_from_slice(&column.to_le_bytes());
    buffer.extend(value.data_type().map(DataType::tag));
    buffer.extend_from_slice(&bits.to_le_bytes());
    buffer.extend_from_slice(rest);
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
