//! Negative sampling: a training set keeps a fraction of its negative examples, and weights them to make up for the rest.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::example_hash::ExampleHash;
use crate::value::Value;

/// The column with the row weights of a sampled training set.
pub const WEIGHT_COLUMN: &str = "sample_weight";

const BILLION: u32 = 1_000_000_000;

/// Which negative examples a training set keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct NegativeSampling {
    /// The fraction to keep, in billionths.
    #[n(0)]
    billionths: u32,
    /// Selects the sample.
    #[n(1)]
    pub seed: u64,
}

impl NegativeSampling {
    /// Rounds `fraction` to nine decimals. Returns the reason if it is out of range.
    pub fn new(fraction: f64, seed: u64) -> Result<Self, String> {
        if !(1e-9..=1.0).contains(&fraction) {
            return Err(format!("{fraction} is not between 0.000000001 and 1"));
        }
        let billionths = (fraction * f64::from(BILLION)).round() as u32;
        Ok(Self { billionths, seed })
    }

    /// The fraction of negative examples to keep.
    pub fn fraction(self) -> f64 {
        f64::from(self.billionths) / f64::from(BILLION)
    }

    /// The weight of a kept example.
    pub fn weight(self, label: &Value) -> f64 {
        match is_negative(label) {
            Some(true) => f64::from(BILLION) / f64::from(self.billionths),
            Some(false) | None => 1.0,
        }
    }

    /// Whether an example is kept; `None` if its label is not binary. An example without a label is kept.
    pub fn keeps(self, example: ExampleHash, label: &Value) -> Option<bool> {
        let draw = example.with(self.seed).get() % u64::from(BILLION);
        Some(!is_negative(label)? || draw < u64::from(self.billionths))
    }
}

/// Whether a label is false or 0; `None` if it is not true, 1 or null either.
fn is_negative(label: &Value) -> Option<bool> {
    match label {
        Value::Null | Value::Bool(true) | Value::Int64(1) | Value::Int32(1) => Some(false),
        Value::Bool(false) | Value::Int64(0) | Value::Int32(0) => Some(true),
        Value::Float64(0.0) | Value::Float32(0.0) => Some(true),
        Value::Float64(1.0) | Value::Float32(1.0) => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(fraction: f64, seed: u64) -> Vec<u64> {
        let sampling = NegativeSampling::new(fraction, seed).unwrap();
        let keeps = |row: &u64| sampling.keeps(ExampleHash::default().with(*row), &Value::Int64(0));
        (0..20_000).filter(|row| keeps(row).unwrap()).collect()
    }

    #[test]
    fn fraction_sets_the_size_of_the_sample_and_the_seed_its_rows() {
        assert!((1_850..2_150).contains(&kept(0.1, 0).len()));
        assert_ne!(kept(0.1, 0), kept(0.1, 1));
        assert_eq!(kept(1.0, 0).len(), 20_000);
        assert_eq!(ExampleHash::default().with(0).get(), 0xe220_a839_7b1d_cdaf);
    }

    #[test]
    fn only_binary_labels_and_fractions_are_accepted() {
        let sampling = NegativeSampling::new(1e-9, 0).unwrap();
        let labels = [
            Value::Bool(true),
            Value::Null,
            Value::Float64(0.0),
            Value::Int64(2),
        ];
        assert_eq!(
            labels.map(|label| sampling.keeps(ExampleHash::default(), &label)),
            [Some(true), Some(true), Some(false), None]
        );
        for fraction in [0.0, -0.5, 1.5, f64::NAN] {
            assert!(NegativeSampling::new(fraction, 0).is_err(), "{fraction}");
        }
    }
}
