//! Estimates how many rows count as one, because entities repeat.
//!
//! Rows are counted in 256 hash buckets per join key. The counts of independent rows vary like a multinomial sample. If a customer
//! is scored ten times per visit, they vary ten times as much, and so does the histogram of any attribute of the customer. Entities
//! that are always frequent, such as large stores, add no noise, and cancel out in the difference from the previous window.
//!
//! Invariant: the counts merge by addition, and identify no entity.

use crate::profile::tail;

/// The maximum number of join keys that are counted.
pub const KEYS_MAX: usize = 4;
const BUCKETS: usize = 1 << u8::BITS;
/// A key with fewer values, such as a region, divides the rows into fixed groups.
const OCCUPIED_MIN: usize = 16;
/// Independent rows stay below this estimate, whose standard error is 9%.
const REPETITION_MIN: f64 = 1.4;

/// The bucket of each join key of one row; `None` for a null or an absent key.
pub type RowKeys = [Option<u8>; KEYS_MAX];

/// The bucket of an integer key.
pub const fn integer_bucket(key: i64) -> u8 {
    tail::mix(key as u64) as u8
}

/// The bucket of a string key.
pub fn string_bucket(key: &str) -> u8 {
    tail::hash(key) as u8
}

/// The rows per bucket of each join key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntityCounts(pub Vec<Vec<u64>>);

impl EntityCounts {
    /// Counts rows.
    pub fn observe(&mut self, rows: &[RowKeys]) {
        for (key, bucket) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            let Some(bucket) = bucket else { continue };
            if self.0.len() <= key {
                self.0.resize(key + 1, vec![0; BUCKETS]);
            }
            self.0[key][usize::from(*bucket)] += 1;
        }
    }

    /// The number of rows that count as one, for the key that repeats most; at least 1. `previous` may be empty.
    pub fn repetition(&self, previous: &EntityCounts) -> f64 {
        self.largest(|key, counts| {
            if counts.iter().filter(|rows| **rows > 0).count() < OCCUPIED_MIN {
                return 1.0;
            }
            previous
                .of(key)
                .map_or(f64::MAX, |earlier| dispersion(counts, earlier))
        })
    }

    /// The number of rows that count as one because their entities were assigned to this version, and those of `others` were not;
    /// at least 1. It applies to keys with any number of values: a region that all versions serve cancels out.
    pub fn assignment(&self, others: &EntityCounts) -> f64 {
        self.largest(|key, counts| others.of(key).map_or(1.0, |other| dispersion(counts, other)))
    }

    /// The largest estimate of any key. None exceeds the rows per entity.
    fn largest(&self, estimate: impl Fn(usize, &[u64]) -> f64) -> f64 {
        let estimates = (0..self.0.len()).filter_map(|key| {
            let counts = self.of(key)?;
            Some(estimate(key, counts).min(dispersion(counts, &[u64::from(u32::MAX); BUCKETS])))
        });
        estimates.filter(|it| *it >= REPETITION_MIN).fold(1.0, f64::max)
    }

    /// The counts of a key, if any row has it.
    fn of(&self, key: usize) -> Option<&[u64]> {
        let counts = self.0.get(key)?;
        counts.iter().any(|rows| *rows > 0).then_some(counts.as_slice())
    }
}

/// The squared distance between the shares of two samples, over its expectation for independent rows.
fn dispersion(one: &[u64], other: &[u64]) -> f64 {
    let n = one.iter().sum::<u64>() as f64;
    let m = other.iter().sum::<u64>() as f64;
    let gaps = one.iter().zip(other).map(|(a, b)| *a as f64 / n - *b as f64 / m);
    gaps.map(|gap| gap * gap).sum::<f64>() / (1.0 / n + 1.0 / m)
}
