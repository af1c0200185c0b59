//! Elementwise functions, with NumPy's handling of NaN. Conditions are 1 or 0.

use serde::Deserialize;

/// A function of one column.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Unary {
    /// Rounds to the nearest `f32`.
    Float32,
    IsMissing,
    Abs,
    Sqrt,
    Exp,
    Expm1,
    Log,
    Log1p,
    Logistic,
}

/// A function of two columns.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Binary {
    Add,
    Subtract,
    Multiply,
    Divide,
    Power,
    Minimum,
    Maximum,
    Equal,
    Greater,
    /// The left value, or the right one if it is missing.
    Coalesce,
    /// The left value, or NaN if both are equal.
    MissingIf,
}

impl Unary {
    #[inline]
    pub(super) fn apply(self, value: f64) -> f64 {
        match self {
            Unary::Float32 => f64::from(value as f32),
            Unary::IsMissing => f64::from(value.is_nan()),
            Unary::Abs => value.abs(),
            Unary::Sqrt => value.sqrt(),
            Unary::Exp => value.exp(),
            Unary::Expm1 => value.exp_m1(),
            Unary::Log => value.ln(),
            Unary::Log1p => value.ln_1p(),
            Unary::Logistic => 1.0 / (1.0 + (-value).exp()),
        }
    }
}

impl Binary {
    #[inline]
    pub(super) fn apply(self, left: f64, right: f64) -> f64 {
        match self {
            Binary::Add => left + right,
            Binary::Subtract => left - right,
            Binary::Multiply => left * right,
            Binary::Divide => left / right,
            Binary::Power => left.powf(right),
            Binary::Minimum | Binary::Maximum if left.is_nan() || right.is_nan() => f64::NAN,
            Binary::Minimum => left.min(right),
            Binary::Maximum => left.max(right),
            Binary::Equal => f64::from(left == right),
            Binary::Greater => f64::from(left > right),
            Binary::Coalesce if left.is_nan() => right,
            Binary::MissingIf if left == right => f64::NAN,
            Binary::Coalesce | Binary::MissingIf => left,
        }
    }
}
