//! An order-preserving encoding of metric values for keys.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The sign bit.
const SIGN: u64 = 1 << 63;

/// The value of a metric: any number, infinities and NaN included. It sorts numerically, and NaN comes last.
///
/// NaNs and -0 are normalized, so that equal values are the same point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct MetricValue(#[n(0)] u64);

impl MetricValue {
    /// The smallest value.
    pub const MIN: Self = Self(0);
    /// Not a number: the largest value.
    pub const NAN: Self = Self(u64::MAX);

    /// Wraps a number.
    pub fn new(number: f64) -> Self {
        if number.is_nan() {
            return Self::NAN;
        }
        // Adding 0 normalizes -0.
        let bits = (number + 0.0).to_bits();
        Self(if bits & SIGN == 0 { bits | SIGN } else { !bits })
    }

    /// The number.
    pub fn get(self) -> f64 {
        match self {
            Self::NAN => f64::NAN,
            Self(bits) if bits & SIGN == 0 => f64::from_bits(!bits),
            Self(bits) => f64::from_bits(bits & !SIGN),
        }
    }

    /// Its bits, which sort as the values do.
    pub const fn bits(self) -> u64 {
        self.0
    }

    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

impl fmt::Debug for MetricValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.get(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_sort_numerically_and_round_trip() {
        let sorted = [
            f64::NEG_INFINITY,
            f64::MIN,
            -1.0,
            -f64::MIN_POSITIVE,
            0.0,
            1e-300,
            0.5,
            2.0,
            f64::INFINITY,
        ];
        let values = sorted.map(MetricValue::new);
        assert!(values.is_sorted_by(|a, b| a < b), "{values:?}");
        assert_eq!(values.map(MetricValue::get), sorted);
        assert!(
            values
                .iter()
                .all(|value| (MetricValue::MIN..MetricValue::NAN).contains(value))
        );
    }

    #[test]
    fn zeros_and_nans_are_normalized() {
        assert_eq!(MetricValue::new(-0.0), MetricValue::new(0.0));
        assert_eq!(MetricValue::new(-f64::NAN), MetricValue::NAN);
        assert!(MetricValue::NAN.get().is_nan());
    }
}
