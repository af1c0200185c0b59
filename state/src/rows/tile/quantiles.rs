//! A mergeable quantile sketch: sorted values with their counts.
//!
//! With few distinct values, all are stored exactly. Beyond that, the minimum number of low bits is dropped from every value,
//! which merges neighbors. The relative error is the same everywhere, because a float's high bits hold its magnitude. (This is
//! DDSketch, Masson et al. 2019, with the floating-point representation as buckets.)
//!
//! Invariant: the sketch depends only on the multiset of values, not on order or distribution over tiles: adding values never
//! reduces the number of dropped bits, so bits dropped early would have been dropped in the end.

use serde::{Deserialize, Serialize};

/// Up to this many distinct values, quantiles are exact.
///
/// Beyond that the result is biased toward zero, by less than 0.8% (2^-7) if the values are zero or lie within a factor of 250 of each other,
/// and by less than 3.2% (2^-5) within a factor of four billion.
pub const QUANTILE_EXACT_MAX: usize = 1_024;

/// The sign bit of a number.
pub(super) const SIGN: u64 = 1 << 63;

/// The values of one column in a tile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuantileSketch {
    /// The number of low bits dropped.
    cut: u32,
    /// The truncated values with their counts, in value order.
    counts: Vec<(u64, u64)>,
}

impl QuantileSketch {
    /// Its memory, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        size_of::<Self>() + self.counts.capacity() * size_of::<(u64, u64)>()
    }

    /// Adds a value.
    pub(super) fn add(&mut self, number: f64) {
        let bits = sortable_bits(number) >> self.cut;
        match self.counts.binary_search_by_key(&bits, |(existing, _)| *existing) {
            Ok(index) => self.counts[index].1 += 1,
            Err(index) => {
                self.counts.insert(index, (bits, 1));
                self.compact();
            }
        }
    }

    /// Merges `other` into this sketch.
    pub(super) fn merge(&mut self, other: &Self) {
        if other.counts.is_empty() {
            return;
        }
        self.truncate_bits(other.cut);
        let shift = self.cut - other.cut;
        let shifted = other.counts.iter().map(|(bits, count)| (bits >> shift, *count));
        self.counts.extend(shifted);
        // Both halves are sorted, so this takes one pass.
        self.counts.sort_by_key(|(bits, _)| *bits);
        self.merge_buckets();
        self.compact();
    }

    /// The smallest value that `permille` thousandths of the values do not exceed; `None` if there is none.
    pub(super) fn quantile(&self, permille: u16) -> Option<f64> {
        let total: u64 = self.counts.iter().map(|(_, count)| count).sum();
        let rank = (u128::from(total) * u128::from(permille)).div_ceil(1_000).max(1);
        let mut cumulative = 0;
        let mut counts = self.counts.iter();
        let found = counts.find(|(_, count)| {
            cumulative += u128::from(*count);
            cumulative >= rank
        });
        found.map(|(bits, _)| bucket_value(bits << self.cut, self.cut))
    }

    /// Drops the fewest bits needed to fit the size limit.
    fn compact(&mut self) {
        while self.counts.len() > QUANTILE_EXACT_MAX {
            self.truncate_bits(self.cut + 1);
        }
    }

    fn truncate_bits(&mut self, cut: u32) {
        if cut > self.cut {
            let shift = cut - self.cut;
            self.counts.iter_mut().for_each(|(bits, _)| *bits >>= shift);
            self.cut = cut;
            self.merge_buckets();
        }
    }

    /// Merges adjacent buckets with equal bits.
    fn merge_buckets(&mut self) {
        self.counts.dedup_by(|next, previous| {
            let is_same = next.0 == previous.0;
            previous.1 += if is_same { next.1 } else { 0 };
            is_same
        });
    }
}

/// Maps a float to bits with the same sort order.
pub(super) fn sortable_bits(number: f64) -> u64 {
    // Normalize -0.0.
    let bits = (number + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The number nearest to zero that has these bits, the last `cut` of which are not known; see [`sortable_bits`].
const fn bucket_value(ordered: u64, cut: u32) -> f64 {
    let unknown = (1 << cut) - 1;
    f64::from_bits(match ordered & SIGN {
        0 => !(ordered | unknown),
        _ => ordered & !SIGN,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sketch_of(numbers: &[f64]) -> QuantileSketch {
        let mut sketch = QuantileSketch::default();
        numbers.iter().for_each(|number| sketch.add(*number));
        sketch
    }

    #[test]
    fn quantiles_match_known_values() {
        let sketch = sketch_of(&[15.0, 20.0, 35.0, 40.0, 50.0]);
        for (permille, expected) in [(50, 15.0), (300, 20.0), (400, 20.0), (500, 35.0), (999, 50.0)] {
            assert_eq!(sketch.quantile(permille), Some(expected), "{permille}");
        }
        assert_eq!(sketch_of(&[-1.5, 7.0, -0.0, -2.0]).quantile(500), Some(-1.5));
        assert_eq!(sketch_of(&[]).quantile(500), None);
    }

    #[test]
    fn approximate_quantiles_stay_within_the_error_bound() {
        let numbers: Vec<f64> = (0..100_000)
            .map(|number| -255.9 + f64::from(number) * 254.9 / 1e5)
            .collect();
        let sketch = sketch_of(&numbers);
        for permille in [1, 100, 500, 990] {
            let expected = numbers[usize::from(permille) * 100 - 1];
            let found = sketch.quantile(permille).unwrap();
            let error = (found - expected) / expected.abs();
            assert!(
                (0.0..1.0 / 128.0).contains(&error),
                "{permille}: {found}, not {expected}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]

        #[test]
        fn sketch_is_independent_of_order_and_tiling(
            numbers in prop::collection::vec(prop_oneof![any::<f64>(), -9f64..9.0], 0..4_000),
            cut in any::<prop::sample::Index>(),
        ) {
            let numbers: Vec<f64> = numbers.into_iter().filter(|number| number.is_finite()).collect();
            let all = sketch_of(&numbers);
            let mut reversed = numbers.clone();
            reversed.reverse();
            prop_assert_eq!(&sketch_of(&reversed), &all);
            let (left, right) = numbers.split_at(cut.index(numbers.len() + 1));
            let mut merged = sketch_of(right);
            merged.merge(&sketch_of(left));
            prop_assert_eq!(&merged, &all);
        }
    }
}
