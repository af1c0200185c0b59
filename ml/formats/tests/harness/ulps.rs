//! Distance between numbers in `f32` units in the last place (ULPs).

use std::fmt;

/// The largest difference between two lists, and where it is. NaNs compare equal.
#[derive(Debug, Default)]
pub(crate) struct MaxDifference {
    pub(crate) ulps: u64,
    index: usize,
    pair: (f64, f64),
}

impl MaxDifference {
    pub(crate) fn between(actual: &[f64], expected: &[f64]) -> MaxDifference {
        assert_eq!(actual.len(), expected.len(), "lengths differ");
        let pairs = actual.iter().copied().zip(expected.iter().copied()).enumerate();
        let all = pairs.map(|(index, pair)| MaxDifference {
            ulps: ulp_distance(pair.0, pair.1),
            index,
            pair,
        });
        all.reduce(|max, next| if next.ulps > max.ulps { next } else { max })
            .unwrap_or_default()
    }
}

impl fmt::Display for MaxDifference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MaxDifference { ulps, index, pair } = self;
        write!(
            formatter,
            "number {index} is {:e}, not {:e}: {ulps} ULPs",
            pair.0, pair.1
        )
    }
}

/// Whether two lists have the same numbers, to the last bit of `f64`.
pub(crate) fn identical(actual: &[f64], expected: &[f64]) -> bool {
    let equal = |(one, other): (&f64, &f64)| one == other || (one.is_nan() && other.is_nan());
    actual.len() == expected.len() && actual.iter().zip(expected).all(equal)
}

pub(crate) fn ulp_distance(one: f64, other: f64) -> u64 {
    let ordinal = |value: f64| {
        let bits = i64::from((value as f32).abs().to_bits());
        if value < 0.0 { -bits } else { bits }
    };
    match (one.is_nan(), other.is_nan()) {
        (true, true) => 0,
        (false, false) => ordinal(one).abs_diff(ordinal(other)),
        _ => u64::MAX,
    }
}
