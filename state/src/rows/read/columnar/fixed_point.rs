//! Exact sums of floats as 128-bit integers, from which a row that leaves a window can be subtracted.
//!
//! Invariant: a sum is rounded once, half to even, so it equals [`crate::exact_sum::ExactSum::value`].

const FRACTION_BITS: i32 = 52;
const EXPONENT_BIAS: i32 = 1023;

/// A format whose unit is `2^exponent`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FixedPoint {
    exponent: i32,
    /// Whether sums may exceed 64 bits, which takes longer to convert.
    is_wide: bool,
}

impl FixedPoint {
    /// A format that holds the sum of any of these numbers; `None` if their magnitudes differ too much or are extreme.
    pub(super) fn of(numbers: &[f64]) -> Option<Self> {
        let mut lowest = i32::MAX;
        let mut highest = i32::MIN;
        for number in numbers.iter().filter(|number| number.abs() > 0.0) {
            let (mantissa, exponent) = split(*number);
            lowest = lowest.min(exponent + mantissa.trailing_zeros().cast_signed());
            highest = highest.max(exponent + FRACTION_BITS + 1);
        }
        if lowest > highest {
            return Some(Self::default());
        }
        let highest = highest + numbers.len().ilog2().cast_signed() + 1;
        (highest - lowest < 128 && lowest > -EXPONENT_BIAS && highest < EXPONENT_BIAS).then_some(Self {
            exponent: lowest,
            is_wide: highest - lowest >= 64,
        })
    }

    /// One of the format's numbers in units. NaN counts as zero.
    #[inline]
    pub(super) fn encode(self, number: f64) -> i128 {
        if number.is_nan() || number == 0.0 {
            return 0;
        }
        let (mantissa, exponent) = split(number);
        let zeros = mantissa.trailing_zeros().cast_signed();
        i128::from(mantissa >> zeros) << (exponent + zeros - self.exponent)
    }

    /// The float nearest to a sum.
    #[inline]
    pub(super) fn decode(self, units: i128) -> f64 {
        let unit = f64::from_bits(((self.exponent + EXPONENT_BIAS) as u64) << FRACTION_BITS);
        unit * if self.is_wide { units as f64 } else { units as i64 as f64 }
    }
}

/// The signed mantissa of a normal number, and the exponent of its last bit. That of a subnormal one is too low for any format.
#[inline]
const fn split(number: f64) -> (i64, i32) {
    let bits = number.to_bits().cast_signed();
    let mantissa = (bits & ((1 << FRACTION_BITS) - 1)) | (1 << FRACTION_BITS);
    let exponent = ((bits >> FRACTION_BITS) & 0x7ff) as i32 - EXPONENT_BIAS - FRACTION_BITS;
    (if bits < 0 { -mantissa } else { mantissa }, exponent)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::exact_sum::ExactSum;

    proptest! {
        #[test]
        fn sums_equal_exact_sums(
            terms in prop::collection::vec((any::<i64>(), 0..64_u32, 0..57_i32), 0..60),
            (scale, spread) in (-900..800_i32, 1..58_i32),
        ) {
            let number = |&(bits, shift, power): &(i64, u32, i32)| libm::ldexp((bits >> shift) as f64, scale + power % spread);
            let numbers: Vec<f64> = terms.iter().map(number).collect();
            let format = FixedPoint::of(&numbers).unwrap();
            let mut exact = ExactSum::default();
            let mut units = 0;
            for number in numbers {
                exact.add(number);
                units += format.encode(number);
                prop_assert_eq!(format.decode(units).to_bits(), exact.value().to_bits());
            }
        }
    }

    #[test]
    fn extreme_magnitudes_have_no_format() {
        for numbers in [
            [1e30, 1e-30],
            [5e-324, 0.0],
            [f64::MAX, f64::MAX],
            [f64::INFINITY, f64::NAN],
        ] {
            assert!(FixedPoint::of(&numbers).is_none(), "{numbers:?}");
        }
    }
}
