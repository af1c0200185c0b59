//! Transcendental functions in `float` as ONNX Runtime computes them on CPUs with fused multiply-add.
//!
//! Its own library (MLAS) has `exp`, the logistic function, `tanh` and softmax; `ln` comes from Eigen. The coefficients are theirs, and
//! every step is rounded where they round, so the results are bit-identical. Where ONNX Runtime calls the C library, `f32::exp` and
//! `f32::ln` do, too.

/// `left * right + added`, rounded once.
///
/// The product of two `f32` is exact in `f64`, and rounding the sum to `f64` and then `f32` is correct unless the first rounding
/// creates a tie. Only then is the slower C library function called.
pub(super) fn fused(left: f32, right: f32, addend: f32) -> f32 {
    /// The mantissa bits that `f32` drops, and their value in a tie.
    const DROPPED_BITS: u64 = (1 << 29) - 1;
    const TIE: u64 = 1 << 28;
    let sum = f64::from(left) * f64::from(right) + f64::from(addend);
    let normal = sum.abs() >= f64::from(f32::MIN_POSITIVE);
    if normal && sum.to_bits() & DROPPED_BITS != TIE {
        sum as f32
    } else {
        left.mul_add(right, addend)
    }
}

/// A polynomial with the coefficient of the highest power first.
fn polynomial<const N: usize>(x: f32, coefficients: [f32; N]) -> f32 {
    let [first, rest @ ..] = &coefficients[..] else {
        return 0.0;
    };
    rest.iter().fold(*first, |sum, next| fused(sum, x, *next))
}

/// `exp` as MLAS computes it with AVX-512.
#[allow(clippy::excessive_precision)]
pub(super) fn exp(x: f32) -> f32 {
    // Adding and subtracting this rounds to an integer.
    const ROUND: f32 = 12_582_912.0;
    const LOWEST: f32 = -103.972_084_045_4;
    if x == f32::INFINITY {
        return x;
    }
    // `vmaxps` gives its second operand when one is NaN.
    let x = if LOWEST > x { LOWEST } else { x };
    let power = fused(x, std::f32::consts::LOG2_E, ROUND) - ROUND;
    let x = fused(power, -6.931_457_52e-1, x);
    let x = fused(power, -1.428_606_77e-6, x);
    let coefficients = [
        f32::from_bits(0x3AB4_A000),
        f32::from_bits(0x3C09_2F6E),
        f32::from_bits(0x3D2A_ADAD),
        f32::from_bits(0x3E2A_AA28),
        f32::from_bits(0x3EFF_FFFB),
        1.0,
        1.0,
    ];
    scale(polynomial(x, coefficients), power)
}

/// `value * 2^power`, rounded once.
fn scale(value: f32, power: f32) -> f32 {
    // The exponent ranges from -150 to infinity; 2^1023 already overflows `f32`.
    let power = power.clamp(-1022.0, 1023.0) as i64;
    let factor = f64::from_bits(((power + 1023) as u64) << 52);
    (f64::from(value) * factor) as f32
}

/// The logistic function as MLAS computes it.
#[allow(clippy::excessive_precision)]
pub(super) fn logistic(x: f32) -> f32 {
    let x = clamp(x, 18.0);
    let square = x * x;
    let numerator = [
        4.370_310_125_798_01e-11,
        1.156_273_244_599_42e-07,
        6.085_748_646_001_43e-05,
        8.513_771_333_047_01e-03,
        2.482_879_470_615_29e-01,
    ];
    let denominator = [
        6.102_473_897_556_81e-13,
        5.761_021_369_934_27e-09,
        6.291_067_850_170_40e-06,
        1.701_988_173_740_94e-03,
        1.168_176_569_044_53e-01,
        9.931_519_210_231_80e-01,
    ];
    let quotient = x * polynomial(square, numerator) / polynomial(square, denominator);
    let result = quotient + 0.5;
    if result < 0.0 { 0.0 } else { result }
}

/// `tanh` as MLAS computes it.
#[allow(clippy::excessive_precision)]
pub(super) fn tanh(x: f32) -> f32 {
    let x = clamp(x, 9.0);
    let square = x * x;
    let numerator = [
        -2.760_768_477_423_55e-16,
        2.000_187_904_824_77e-13,
        -8.604_671_522_137_35e-11,
        5.122_297_090_371_14e-08,
        1.485_722_357_179_79e-05,
        6.372_619_288_754_36e-04,
        4.893_524_558_917_86e-03,
    ];
    let denominator = [
        1.198_258_394_667_02e-06,
        1.185_347_056_866_54e-04,
        2.268_434_632_439_00e-03,
        4.893_525_185_543_85e-03,
    ];
    x * polynomial(square, numerator) / polynomial(square, denominator)
}

/// Clamps to `-limit..=limit`, preserving NaN.
fn clamp(x: f32, limit: f32) -> f32 {
    if x.is_nan() { x } else { x.clamp(-limit, limit) }
}

/// `ln` as Eigen computes it without fused multiply-add.
#[allow(clippy::excessive_precision)]
pub(super) fn ln(x: f32) -> f32 {
    if x.is_nan() || x < 0.0 {
        return f32::NAN;
    }
    if x == 0.0 {
        return f32::NEG_INFINITY;
    }
    if x == f32::INFINITY {
        return x;
    }
    let (mut fraction, mut power) = split(x);
    if fraction < std::f32::consts::FRAC_1_SQRT_2 {
        power -= 1.0;
        fraction = (fraction - 1.0) + fraction;
    } else {
        fraction -= 1.0;
    }
    let numerator = (fraction * 0.182_562_963_498_492_54 + 1.000_000_019_028_106_3) * fraction;
    let numerator = fraction * (numerator + 1.000_000_019_028_113_6);
    let denominator = fraction * 0.049_616_247_954_120_038 + 0.599_232_495_908_235_20;
    let denominator = fraction * denominator + 1.499_999_999_999_992_7;
    let denominator = fraction * denominator + 1.0;
    power * std::f32::consts::LN_2 + numerator / denominator
}

/// `exp` as Eigen computes it without fused multiply-add.
#[allow(clippy::excessive_precision)]
pub(super) fn eigen_exp(x: f32) -> f32 {
    if x < -104.0 {
        return 0.0;
    }
    let x = if x > 88.723 { 88.723 } else { x };
    let power = (x * std::f32::consts::LOG2_E + 0.5).floor();
    let rest = power * -0.693_359_375 + x;
    let rest = power * 2.121_944_40e-4 + rest;
    let square = rest * rest;
    let even = square * 1.374_496_379_867_196_083_068_847_656_25e-3 + 4.166_965_186_595_916_748_046_875e-2;
    let odd = square * 8.368_944_749_236_106_872_558_593_75e-3 + 0.166_665_181_517_601_013_183_593_75;
    let even = square * even + 0.499_999_880_790_710_449_218_75;
    scale(square * (rest * odd + even) + (rest + 1.0), power)
}

/// `ln(1 + x)` as Eigen computes it, after W. Kahan.
pub(super) fn ln_1p(x: f32) -> f32 {
    let sum = x + 1.0;
    let logarithm = ln(sum);
    if sum == 1.0 || sum == logarithm { x } else { x * (logarithm / (sum - 1.0)) }
}

/// A positive number as a fraction from 0.5 to 1 and a power of two.
fn split(x: f32) -> (f32, f32) {
    let (x, shift) = if x < f32::MIN_POSITIVE { (x * 16_777_216.0, 24.0) } else { (x, 0.0) };
    let bits = x.to_bits();
    let power = (bits >> 23) as f32 - 126.0 - shift;
    (f32::from_bits(bits & 0x007F_FFFF | 0x3F00_0000), power)
}

/// The softmax of one row, in place, as MLAS computes it with AVX-512.
pub(super) fn softmax(row: &mut [f32]) {
    let max = row.iter().copied().fold(f32::MIN, f32::max);
    let mut lanes = [0.0_f32; 16];
    for chunk in row.chunks_mut(16) {
        for (value, lane) in chunk.iter_mut().zip(&mut lanes) {
            *value = exp(*value - max);
            *lane += *value;
        }
    }
    let (low, high) = lanes.split_at(8);
    let halves: Vec<f32> = low.iter().zip(high).map(|(low, high)| high + low).collect();
    let quarter = |from: usize| (halves[from] + halves[from + 1]) + (halves[from + 2] + halves[from + 3]);
    let scale = 1.0 / (quarter(0) + quarter(4));
    for value in row {
        *value *= scale;
    }
}

/// Sums an aligned row in four lanes, as Eigen does.
pub(super) fn sum(row: &[f32]) -> f32 {
    let (vectors, rest) = row.as_chunks::<4>();
    let add = |left: [f32; 4], right: &[f32; 4]| std::array::from_fn(|lane| left[lane] + right[lane]);
    let folded = match vectors {
        [] => {
            return row
                .iter()
                .copied()
                .reduce(|sum, value| sum + value)
                .unwrap_or(0.0);
        }
        [only] => *only,
        [even, odd, later @ ..] => {
            let (pairs, last) = later.as_chunks::<2>();
            let start = (*even, *odd);
            let (even, odd) = pairs.iter().fold(start, |(even, odd), [next_even, next_odd]| {
                (add(even, next_even), add(odd, next_odd))
            });
            let folded = add(even, &odd);
            last.iter().fold(folded, add)
        }
    };
    let [first, second, third, fourth] = folded;
    let start = (first + third) + (second + fourth);
    rest.iter().fold(start, |sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fused_product_is_rounded_once() {
        let mut state = 1_u32;
        let mut next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            f32::from_bits(state & 0x8FFF_FFFF | 0x3700_0000)
        };
        for _ in 0..100_000 {
            let left = next();
            let right = next();
            let addend = next();
            let expected = left.mul_add(right, addend);
            assert_eq!(fused(left, right, addend).to_bits(), expected.to_bits());
        }
        // The exact sum is a little more than a tie.
        let left = 1.0 + f32::EPSILON;
        let right = 1.0 + f32::EPSILON;
        let addend = f32::from_bits(0x3380_0000);
        assert_eq!(fused(left, right, addend), left.mul_add(right, addend));
    }

    #[test]
    fn functions_are_accurate_and_handle_extremes() {
        for step in -800..800 {
            let x = step as f32 / 10.0;
            let near = |actual: f32, expected: f64| {
                (f64::from(actual) - expected).abs() <= 4e-7 * expected.abs().max(0.3)
            };
            assert!(near(exp(x), f64::from(x).exp()), "exp({x})");
            assert!(near(tanh(x), f64::from(x).tanh()), "tanh({x})");
            assert!(
                near(logistic(x), 1.0 / (1.0 + (-f64::from(x)).exp())),
                "logistic({x})"
            );
            assert!(near(eigen_exp(x), f64::from(x).exp()), "exp({x})");
            let y = f64::from(x).exp() as f32;
            assert!(near(ln(y), f64::from(y).ln()), "ln({y})");
        }
        assert_eq!((exp(-200.0), exp(100.0)), (0.0, f32::INFINITY));
        assert_eq!((exp(f32::NEG_INFINITY), exp(f32::INFINITY)), (0.0, f32::INFINITY));
        assert_eq!((ln(0.0), ln(f32::INFINITY)), (f32::NEG_INFINITY, f32::INFINITY));
        assert!(ln(-1.0).is_nan() && exp(f32::NAN).is_nan() && tanh(f32::NAN).is_nan());
    }
}
