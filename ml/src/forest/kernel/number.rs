//! The accumulator types, `f32` and `f64`.

use std::fmt::Debug;
use std::ops::AddAssign;

/// The type of leaf values and sums. Adding two `f32` in `f64` and rounding equals adding them in `f32`, so kernels use `f32`
/// where the reference implementation rounds after each step.
pub(super) trait Number: Copy + Debug + Default + PartialEq + AddAssign + Into<f64> {
    /// Converts a value, or returns `None` if it is not exactly representable.
    fn exactly(value: f64) -> Option<Self>;
    /// Selects the scratch buffer of this type.
    fn sums(sums: &mut Sums) -> &mut Vec<Self>;
}

/// Sums of either kind.
#[derive(Debug, Default)]
pub(super) struct Sums {
    single: Vec<f32>,
    double: Vec<f64>,
}

impl Number for f32 {
    fn exactly(value: f64) -> Option<f32> {
        let nearest = value as f32;
        (f64::from(nearest) == value).then_some(nearest)
    }

    fn sums(sums: &mut Sums) -> &mut Vec<f32> {
        &mut sums.single
    }
}

impl Number for f64 {
    fn exactly(value: f64) -> Option<f64> {
        Some(value)
    }

    fn sums(sums: &mut Sums) -> &mut Vec<f64> {
        &mut sums.double
    }
}
