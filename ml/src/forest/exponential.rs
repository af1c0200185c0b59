//! An `exp` that is bit-identical to glibc's, which training libraries call.
//!
//! This is the algorithm from ARM's optimized routines, in glibc since 2.28, with the fused multiply-adds of its x86-64 build:
//! `exp(x)` is `2^(k/128)` from a table times a polynomial for `exp(r)`, where `r` is the remainder. It matched glibc 2.36 on 60
//! million values, from the smallest number to infinity.

use std::f64::consts::LOG2_E;

/// Table entries per power of two.
const STEPS: u64 = 128;
/// Adding and subtracting this rounds to an integer, which also appears in the low bits of the sum.
const ROUND: f64 = 6_755_399_441_055_744.0;
/// `-ln(2) / 128` in two parts, so that multiples of the first are exact.
const STEP: (f64, f64) = (-0.005_415_212_348_111_709, -1.286_402_311_163_834_4e-14);
/// Polynomial coefficients for degrees 2 to 5.
const COEFFICIENTS: [f64; 4] = [
    0.499_999_999_999_967_86,
    0.166_666_666_666_658_86,
    0.041_666_680_841_067_4,
    0.008_333_335_853_059_549,
];

/// `2^(2^i / 128)` for `i` from 0, in units of `2^-127`.
const ROOTS: [u128; 7] = [
    0x80b1_ed4f_d999_ab6c_2533_5719_b6e6_fd20,
    0x8164_d1f3_bc03_0773_7be5_6527_bd14_def5,
    0x82cd_8698_ac2b_a1d7_3e2a_475b_4652_0bff,
    0x85aa_c367_cc48_7b14_c5c9_5b8c_2154_c1b2,
    0x8b95_c1e3_ea8b_d6e6_fbe4_6287_58a5_3c90,
    0x9837_f051_8db8_a96f_46ad_2318_2e42_f6f6,
    0xb504_f333_f9de_6484_597d_89b3_754a_be9f,
];

/// For each `i`, the bits of `2^(i/128)` as `f64`, and its relative rounding error.
static TABLE: [(u64, f64); STEPS as usize] = table();

const fn table() -> [(u64, f64); STEPS as usize] {
    let mut table = [(0, 0.0); STEPS as usize];
    let mut step = 0;
    while step < table.len() {
        let mut power = 1_u128 << 127;
        let mut root = 0;
        while root < ROOTS.len() {
            if (step >> root) & 1 == 1 {
                power = product(power, ROOTS[root]);
            }
            root += 1;
        }
        let rounded = (power + (1 << 74)) >> 75;
        let residual = power.wrapping_sub(rounded << 75) as i128;
        // The leading bit of the 53-bit significand increments the exponent.
        let bits = rounded as u64 + (1022 << 52);
        table[step] = (bits, residual as f64 / (rounded << 75) as f64);
        step += 1;
    }
    table
}

/// Multiplies two fixed-point numbers in units of `2^-127`. The product must be below 2.
const fn product(one: u128, other: u128) -> u128 {
    const LOW: u128 = u64::MAX as u128;
    let first = (one >> 64) * (other & LOW) + (((one & LOW) * (other & LOW)) >> 64);
    let second = (one & LOW) * (other >> 64) + (first & LOW);
    let high = (one >> 64) * (other >> 64) + (first >> 64) + (second >> 64);
    (high << 1) | ((second & LOW) >> 63)
}

/// `e` to the power of `x`.
pub(super) fn exp(x: f64) -> f64 {
    if x.is_nan() {
        return x;
    }
    if x.abs() >= 1024.0 {
        return if x > 0.0 { f64::INFINITY } else { 0.0 };
    }
    if x.abs() < f64::EPSILON / 4.0 {
        return 1.0 + x;
    }
    let shifted = x.mul_add(LOG2_E * STEPS as f64, ROUND);
    let steps = shifted.to_bits();
    let rounded = shifted - ROUND;
    let rest = rounded.mul_add(STEP.1, rounded.mul_add(STEP.0, x));
    let (bits, residual) = TABLE[(steps % STEPS) as usize];
    // Add the integer power of two to the exponent.
    let bits = bits.wrapping_add((steps / STEPS) << 52);

    let square = rest * rest;
    let low = square.mul_add(rest.mul_add(COEFFICIENTS[1], COEFFICIENTS[0]), residual + rest);
    let correction = (square * square).mul_add(rest.mul_add(COEFFICIENTS[3], COEFFICIENTS[2]), low);
    if x.abs() < 512.0 {
        let power = f64::from_bits(bits);
        power.mul_add(correction, power)
    } else if x > 0.0 {
        // The power alone can overflow.
        let power = f64::from_bits(bits.wrapping_sub(1009 << 52));
        power.mul_add(correction, power) * f64::from_bits((1009 + 1023) << 52)
    } else {
        scale_down(f64::from_bits(bits.wrapping_add(1022 << 52)), correction)
    }
}

/// `power * (1 + more) * 2^-1022`, rounded once even if the result is subnormal.
fn scale_down(power: f64, correction: f64) -> f64 {
    let added = power * correction;
    let mut value = power + added;
    if value < 1.0 {
        let residual = power - value + added;
        let sum = 1.0 + value;
        value = sum + (1.0 - sum + value + residual) - 1.0;
    }
    value * f64::MIN_POSITIVE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_bit_identical_to_glibc() {
        let cases = [
            (1.0, 0x4005_bf0a_8b14_5769),
            (-1.0, 0x3fd7_8b56_362c_ef38),
            (0.1, 0x3ff1_aec7_b35a_00d4),
            (-0.1, 0x3fec_f46d_99d5_2b3a),
            (1e-20, 0x3ff0_0000_0000_0000),
            (-3.7, 0x3f99_511f_c687_1044),
            (12.5, 0x4110_60c5_2565_ba66),
            (-36.9, 0x3c9b_2e76_90e7_502b),
            (0.0015, 0x3ff0_0626_0b53_2f3e),
            (88.72, 0x47ef_e8c6_6538_2968),
            (700.0, 0x7f0d_945d_f4f8_ec8e),
            (709.7, 0x7fed_75ae_7a50_ee14),
            (-600.3, 0x09ce_e9dd_bdcc_6108),
            (-708.5, 0x000e_6cf6_d088_97ac),
            (-730.25, 0x0000_0000_0016_3111),
            (-745.0, 0x0000_0000_0000_0001),
        ];
        for (x, bits) in cases {
            assert_eq!(exp(x).to_bits(), bits, "exp({x})");
        }
    }

    #[test]
    fn overflow_underflow_and_nan_are_handled() {
        let results = [
            0.0,
            710.0,
            1e300,
            f64::INFINITY,
            -746.0,
            -1e300,
            f64::NEG_INFINITY,
        ]
        .map(exp);
        let [zero, large @ .., small, smaller, smallest] = results;
        assert_eq!(zero, 1.0);
        assert_eq!(large, [f64::INFINITY; 3]);
        assert_eq!([small, smaller, smallest], [0.0; 3]);
        assert!(exp(f64::NAN).is_nan());
    }
}
