//! Distance between numbers in `f32` units in the last place (ULPs).

use std::fmt;

/// The largest difference between two lists, and where it is. NaNs compare equal.
#[derive(Debug, Default)]
pub(crate) struct Largest {
    pub(crate) steps: u64,
    place: usize,
    pair: (f64, f64),
}

impl Largest {
    pub(crate) fn of(actual: &[f64], expected: &[f64]) -> Largest {
        assert_eq!(actual.len(), expected.len(), "lengths differ");
        let pairs = actual.iter().copied().zip(expected.iter().copied()).enumerate();
        let all = pairs.map(|(place, pair)| Largest {
            steps: between(pair.0, pair.1),
            place,
            pair,
        });
        all.reduce(|most, next| if next.steps > most.steps { next } else { most })
            .unwrap_or_default()
    }
}

impl fmt::Display for Largest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Largest { steps, place, pair } = self;
        write!(
            formatter,
            "number {place} is {:e}, not {:e}: {steps} ULPs",
            pair.0, pair.1
        )
    }
}

/// Whether two lists have the same numbers, to the last bit of `f64`.
pub(crate) fn same(actual: &[f64], expected: &[f64]) -> bool {
    let equal = |(one, other): (&f64, &f64)| one == other || (one.is_nan() && other.is_nan());
    actual.len() == expected.len() && actual.iter().zip(expected).all(equal)
}

fn between(one: f64, other: f64) -> u64 {
    let place = |value: f64| {
        let bits = i64::from((value as f32).abs().to_bits());
        if value < 0.0 { -bits } else { bits }
    };
    match (one.is_nan(), other.is_nan()) {
        (true, true) => 0,
        (false, false) => place(one).abs_diff(place(other)),
        _ => u64::MAX,
    }
}

#[test]
fn neighbours_are_one_step_apart_and_a_missing_number_is_far_from_all() {
    assert_eq!(between(1.0, f64::from(1.0_f32.next_up())), 1);
    assert_eq!(
        between(f64::from(f32::from_bits(1)), f64::from(-f32::from_bits(1))),
        2
    );
    assert_eq!(between(0.0, -0.0), 0);
    assert_eq!(between(f64::NAN, f64::NAN), 0);
    assert_eq!(between(f64::NAN, 1.0), u64::MAX);
}
