//! Numbers equal rows within a file. With these numbers a node recognises which rows of the file it already has.
//!
//! Invariant: a row is sent only after all equal rows of earlier batches have been answered, because a node may count the second
//! of two equal rows as present only if it has the first.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hash, Hasher};

use covey_state::Value;

use crate::batch::Batch;
use crate::sieve::{CREATED_TIME, EVENT_TIME};

/// Counts the equal rows of a file by a hash of their content; 16 bytes for each distinct row.
#[derive(Debug, Default)]
pub struct Copies {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
}

/// The copy numbers of a batch's rows within the whole file.
#[derive(Debug, Default)]
pub struct Numbered {
    /// For each row its number among equal rows, from 1.
    pub copies: Vec<u32>,
    /// Whether a row of the batch equals one of an earlier batch.
    pub follows: bool,
}

impl Copies {
    /// Numbers the rows of the next batch.
    pub fn number(&mut self, batch: &Batch) -> Numbered {
        let mut columns: Vec<(&String, &Vec<Value>)> = batch.names.iter().zip(&batch.columns).collect();
        columns.sort_unstable_by_key(|(name, _)| *name);
        let hashes: Vec<u64> = (0..batch.rows()).map(|row| self.hash(&columns, row)).collect();
        let follows = hashes.iter().any(|hash| self.counts.contains_key(hash));
        let copies = hashes.into_iter().map(|hash| {
            let count = self.counts.entry(hash).or_default();
            *count += 1;
            *count
        });
        Numbered {
            copies: copies.collect(),
            follows,
        }
    }

    /// Hashes the content of a row. Rows are equal regardless of the order of columns, and a missing column equals a null.
    fn hash(&self, columns: &[(&String, &Vec<Value>)], row: usize) -> u64 {
        let value = |wanted: &str| {
            let column = columns.iter().find(|(name, _)| *name == wanted);
            column.map(|(_, values)| &values[row])
        };
        let made_when_true = value(CREATED_TIME) == value(EVENT_TIME);
        let mut hasher = self.hasher.build_hasher();
        for (name, values) in columns {
            if values[row].is_null() || made_when_true && *name == CREATED_TIME {
                continue;
            }
            name.hash(&mut hasher);
            (values[row].data_type(), values[row].content()).hash(&mut hasher);
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Place;

    fn batch(names: &[&str], rows: &[&[Value]]) -> Batch {
        let column = |position: usize| rows.iter().map(|row| row[position].clone()).collect();
        Batch {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            columns: (0..names.len()).map(column).collect(),
            places: vec![Place { row: 0, line: 0 }; rows.len()],
            ..Batch::default()
        }
    }

    #[test]
    fn equal_rows_are_numbered_over_all_batches() {
        let (one, two, null) = (Value::Int64(1), Value::Int64(2), Value::Null);
        let mut copies = Copies::default();
        let first = copies.number(&batch(
            &["a", "b"],
            &[&[one.clone(), null.clone()], &[one.clone(), null]],
        ));
        assert_eq!(
            (first.copies.as_slice(), first.follows),
            ([1, 2].as_slice(), false)
        );
        let other = copies.number(&batch(&["a"], &[&[two]]));
        assert_eq!((other.copies.as_slice(), other.follows), ([1].as_slice(), false));
        let last = copies.number(&batch(&["a"], &[&[one]]));
        assert_eq!((last.copies.as_slice(), last.follows), ([3].as_slice(), true));
    }
}
