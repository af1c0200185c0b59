//! Distinct counts using a k-minimum-values (KMV) sketch.
//!
//! The sketch keeps the smallest value hashes. While all fit, the count is exact. Beyond that it is estimated from their density
//! (Bar-Yossef et al., Counting Distinct Elements in a Data Stream, 2002).
//!
//! Invariant: the sketch depends only on the set of values, not on order, repetition or distribution over tiles.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::value::{Content, Value};

/// Up to this many distinct values are counted exactly. More are estimated, with a standard error of 3.2%.
pub const DISTINCT_EXACT_MAX: usize = 1_024;

/// The distinct values of one column in a tile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Distinct {
    /// The smallest hashes in ascending order, at most [`DISTINCT_EXACT_MAX`] + 1.
    hashes: Vec<u64>,
}

impl Distinct {
    /// Its memory, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        size_of::<Self>() + self.hashes.capacity() * size_of::<u64>()
    }

    /// Adds a value.
    pub(super) fn add(&mut self, value: &Value) {
        let hash = hash_of(value);
        let is_full = self.hashes.len() > DISTINCT_EXACT_MAX;
        if is_full && self.hashes.last().is_some_and(|largest| *largest < hash) {
            return;
        }
        if let Err(index) = self.hashes.binary_search(&hash) {
            self.hashes.insert(index, hash);
            self.hashes.truncate(DISTINCT_EXACT_MAX + 1);
        }
    }

    /// Merges `other` into this sketch.
    pub(super) fn merge(&mut self, other: &Self) {
        if other.hashes.is_empty() {
            return;
        }
        // Both halves are sorted, so this takes one pass.
        self.hashes.extend_from_slice(&other.hashes);
        self.hashes.sort();
        self.hashes.dedup();
        self.hashes.truncate(DISTINCT_EXACT_MAX + 1);
    }

    /// The number of distinct values.
    pub(super) fn count(&self) -> u64 {
        let retained = self.hashes.len() as u64;
        match self.hashes.last() {
            Some(largest) if self.hashes.len() > DISTINCT_EXACT_MAX => {
                let estimate = (u128::from(retained - 1) << 64) / (u128::from(*largest) + 1);
                u64::try_from(estimate).unwrap_or(u64::MAX).max(retained)
            }
            _ => retained,
        }
    }
}

/// The first 64 bits of the value's SHA-256, so that an attacker cannot craft colliding or unusually small hashes.
fn hash_of(value: &Value) -> u64 {
    let mut hasher = Sha256::new();
    match (value, value.content()) {
        // Normalize -0.0.
        (Value::Float64(number), _) => hasher.update((number + 0.0).to_bits().to_le_bytes()),
        (_, Content::Bits(bits)) => hasher.update(bits.to_le_bytes()),
        (_, Content::Text(text)) => hasher.update(text),
        (_, Content::Bytes(bytes)) => hasher.update(bytes),
        (_, Content::Null) => {}
    }
    let digest: [u8; 32] = hasher.finalize().into();
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sketch_of(numbers: impl Iterator<Item = i64>) -> Distinct {
        let mut distinct = Distinct::default();
        numbers.for_each(|number| distinct.add(&Value::Int64(number)));
        distinct
    }

    #[test]
    fn count_is_exact_up_to_the_limit_and_approximate_beyond() {
        let exact = DISTINCT_EXACT_MAX as i64;
        for number in [0, 1, 2, 1_000, exact] {
            assert_eq!(
                sketch_of((0..number).chain(0..number)).count(),
                number.unsigned_abs()
            );
        }
        for number in [exact + 1, 5_000, 100_000] {
            let found = sketch_of(0..number).count() as f64;
            let error = (found - number as f64).abs() / number as f64;
            assert!(error < 0.1, "{number} values are counted as {found}");
        }
    }

    #[test]
    fn sketch_is_independent_of_order_and_tiling() {
        let all = sketch_of(0..4_000);
        assert_eq!(sketch_of((0..4_000).rev().chain(0..10)), all);
        let mut merged = sketch_of(1_000..4_000);
        merged.merge(&sketch_of(0..1_500));
        assert_eq!(merged, all);
    }

    #[test]
    fn signed_zeros_and_equal_strings_count_once() {
        let mut distinct = Distinct::default();
        distinct.add(&Value::Float64(0.0));
        distinct.add(&Value::Float64(-0.0));
        distinct.add(&Value::Float64(1.0));
        assert_eq!(distinct.count(), 2);
        let mut texts = Distinct::default();
        for text in ["a", "b", "a"] {
            texts.add(&Value::String(text.to_owned()));
        }
        assert_eq!(texts.count(), 2);
    }
}
