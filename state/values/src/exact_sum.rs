//! Exact floating-point sums, so that a window aggregate does not depend on row order.
//!
//! The method is Shewchuk's (Adaptive Precision Floating-Point Arithmetic, 1997): the sum is kept as a short list of
//! non-overlapping parts whose mathematical sum is exact, and is rounded once, half to even, when it is read.
//!
//! Invariant: [`ExactSum::value`] is the correctly rounded sum of everything added, so adding and merging commute.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// An exact running sum of finite numbers.
#[derive(Debug, PartialEq, Default)]
pub struct ExactSum {
    /// Non-overlapping parts in increasing magnitude. Most sums have one or two, and need no allocation.
    parts: SmallVec<[f64; 3]>,
}

impl Clone for ExactSum {
    fn clone(&self) -> Self {
        let parts = SmallVec::from_slice(&self.parts);
        Self { parts }
    }
}

/// A sum is stored as the list of its parts.
impl Serialize for ExactSum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.parts.as_slice().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ExactSum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = SmallVec::from_vec(Vec::deserialize(deserializer)?);
        Ok(Self { parts })
    }
}

impl ExactSum {
    /// Adds one finite number.
    #[inline]
    pub fn add(&mut self, number: f64) {
        let mut carry = number;
        let mut len = 0;
        let parts = self.parts.as_mut_slice();
        for position in 0..parts.len() {
            let (high, low) = two_sum(carry, parts[position]);
            // A branch on the rounding error would be unpredictable.
            parts[len] = low;
            len += usize::from(low != 0.0);
            carry = high;
        }
        match parts.get_mut(len) {
            Some(last) => {
                *last = carry;
                self.parts.truncate(len + usize::from(carry != 0.0));
            }
            None if carry != 0.0 => self.parts.push(carry),
            None => {}
        }
    }

    /// Adds finite numbers. This is faster than adding each, because only the errors of a sum in double length are added singly.
    pub fn add_all(&mut self, numbers: impl Iterator<Item = f64>) {
        let mut high = 0.0;
        let mut low = 0.0;
        for number in numbers {
            let (sum, error) = two_sum(high, number);
            let (errors, rest) = two_sum(low, error);
            high = sum;
            low = errors;
            if rest != 0.0 {
                self.add(rest);
            }
        }
        self.add(low);
        self.add(high);
    }

    /// Adds the terms of `other`.
    pub fn merge(&mut self, other: &Self) {
        for part in &other.parts {
            self.add(*part);
        }
    }

    /// Adds the exact product of two numbers. Its last bit must not be below 2^-1074, nor the product above the largest number.
    pub fn add_product(&mut self, a: f64, b: f64) {
        let rounded = a * b;
        self.add(a.mul_add(b, -rounded));
        self.add(rounded);
    }

    /// This sum multiplied by `factor`; see [`Self::add_product`].
    pub fn times(&self, factor: f64) -> Self {
        let mut product = Self::default();
        self.parts
            .iter()
            .for_each(|part| product.add_product(*part, factor));
        product
    }

    /// The product of two sums; see [`Self::add_product`].
    pub fn times_sum(&self, other: &Self) -> Self {
        let mut product = Self::default();
        for factor in &other.parts {
            product.merge(&self.times(*factor));
        }
        product
    }

    /// This sum minus the square of `other`; see [`Self::add_product`].
    pub fn minus_square_of(mut self, other: &Self) -> Self {
        for one in &other.parts {
            other.parts.iter().for_each(|part| self.add_product(-*one, *part));
        }
        self
    }

    /// The sum, rounded once to the nearest number, ties to even. An empty sum is zero.
    pub fn value(&self) -> f64 {
        let Some((&largest, rest)) = self.parts.split_last() else {
            return 0.0;
        };
        let mut high = largest;
        let mut low = 0.0;
        let mut below = rest.len();
        while below > 0 && low == 0.0 {
            below -= 1;
            (high, low) = two_sum(high, rest[below]);
        }
        // Exactly half a unit left over: the parts further down decide which way the tie goes.
        if below > 0 && low != 0.0 && (low < 0.0) == (rest[below - 1] < 0.0) {
            let doubled = low * 2.0;
            let rounded = high + doubled;
            if doubled == rounded - high {
                high = rounded;
            }
        }
        high
    }
}

/// The rounded sum and the exact error of it (Knuth's two-sum).
fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let b_part = sum - a;
    let a_part = sum - b_part;
    (sum, (a - a_part) + (b - b_part))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sum_of(numbers: &[f64]) -> ExactSum {
        let mut sum = ExactSum::default();
        numbers.iter().for_each(|number| sum.add(*number));
        sum
    }

    #[test]
    fn small_terms_survive_a_large_one_that_cancels() {
        assert_eq!(sum_of(&[1e100, 1.0, -1e100, 1e-3]).value(), 1.001);
        assert_eq!(sum_of(&[0.1; 10]).value(), 1.0);
    }

    #[test]
    fn a_tie_is_broken_by_the_parts_below_it() {
        assert_eq!(sum_of(&[1e16, 1.0, 1e-16]).value(), 10_000_000_000_000_002.0);
        assert_eq!(sum_of(&[1e16, 1.0]).value(), 1e16);
    }

    proptest! {
        #[test]
        fn the_order_of_the_terms_does_not_matter(
            numbers in prop::collection::vec(-1e12f64..1e12, 0..60),
            cut in 0usize..60,
        ) {
            let forwards = sum_of(&numbers);
            let mut reversed = numbers.clone();
            reversed.reverse();
            prop_assert_eq!(forwards.value().to_bits(), sum_of(&reversed).value().to_bits());
            let (left, right) = numbers.split_at(cut.min(numbers.len()));
            let mut merged = sum_of(right);
            merged.merge(&sum_of(left));
            prop_assert_eq!(forwards.value().to_bits(), merged.value().to_bits());
        }
    }
}
