//! Hyperparameter search spaces.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// A range is sampled log-uniformly if its bounds differ by at least this factor.
const LOG_SCALE_RATIO: f64 = 10.0;

/// The values of one hyper-parameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Range {
    /// The candidate values.
    pub values: Values,
    /// Whether they are integers.
    pub whole: bool,
}

/// Values to sample from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Values {
    /// An inclusive interval.
    Between(f64, f64),
    /// A list of choices.
    Among(Vec<f64>),
}

impl Range {
    /// All numbers from `low` to `high`.
    pub const fn between(low: f64, high: f64, whole: bool) -> Range {
        let values = Values::Between(low, high);
        Range { values, whole }
    }

    /// Parses `0.01..0.3` or `15,31,63`. With `is_count`, an interval contains only integers.
    ///
    /// # Errors
    /// [`Error::Setting`] if it is neither.
    pub fn parse(text: &str, is_count: bool) -> Result<Range> {
        let invalid = || Error::Setting {
            name: "range",
            value: text.to_owned(),
            expected: "must be LOW..HIGH or a comma-separated list",
        };
        let number = |text: &str| text.trim().parse::<f64>().ok().filter(|value| value.is_finite());
        let values = match text.split_once("..") {
            Some((low, high)) => {
                let low = number(low).ok_or_else(invalid)?;
                let high = number(high).ok_or_else(invalid)?;
                if low >= high {
                    return Err(invalid());
                }
                Values::Between(low, high)
            }
            None => Values::Among(
                text.split(',')
                    .map(number)
                    .collect::<Option<_>>()
                    .ok_or_else(invalid)?,
            ),
        };
        Ok(Range {
            values,
            whole: is_count,
        })
    }

    /// The values that are sufficient to validate the whole range.
    pub fn boundary_values(&self) -> Vec<f64> {
        match &self.values {
            Values::Between(low, high) => vec![*low, *high],
            Values::Among(values) => values.clone(),
        }
    }

    /// Samples a value from a pseudorandom hash.
    pub(super) fn sample(&self, hash: u64) -> f64 {
        let uniform = (hash >> 11) as f64 / (1_u64 << 53) as f64;
        match &self.values {
            Values::Among(values) => values[(uniform * values.len() as f64) as usize],
            Values::Between(low, high) => {
                // Widen the bounds, so that each integer gets an equally wide interval.
                let (low, high) = if self.whole { (low - 0.5, high + 0.5) } else { (*low, *high) };
                let value = if low > 0.0 && high / low >= LOG_SCALE_RATIO {
                    libm::exp(libm::log(low) + uniform * (libm::log(high) - libm::log(low)))
                } else {
                    low + uniform * (high - low)
                };
                if self.whole {
                    value.round().clamp(low.ceil(), high.floor())
                } else {
                    value.clamp(low, high)
                }
            }
        }
    }
}

/// An algorithm's default search ranges, listed as (name, low, high, is integer).
pub fn default_ranges(algorithm: &str) -> impl Iterator<Item = (&'static str, Range)> {
    let ranges: &[(&str, f64, f64, bool)] = match algorithm {
        "gradient_boosting" | "gradient_boosting_regression" => &[
            ("learning_rate", 0.02, 0.3, false),
            ("num_leaves", 7.0, 127.0, true),
            ("min_child_samples", 5.0, 200.0, true),
            ("reg_lambda", 0.1, 30.0, false),
            ("colsample_bytree", 0.4, 1.0, false),
            ("subsample", 0.5, 1.0, false),
        ],
        "random_forest" => &[
            ("depth_max", 4.0, 16.0, true),
            ("row_share", 0.3, 1.0, false),
            ("column_share", 0.2, 1.0, false),
        ],
        "decision_tree" => &[
            ("depth_max", 2.0, 16.0, true),
            ("leaf_rows_min", 2.0, 500.0, true),
        ],
        "logistic_regression" => &[("c", 1e-3, 1e3, false)],
        "linear_regression" => &[("l2", 1e-3, 1e3, false)],
        "naive_bayes" => &[("variance_smoothing", 1e-9, 1e-1, false)],
        _ => &[],
    };
    ranges
        .iter()
        .map(|(name, low, high, whole)| (*name, Range::between(*low, *high, *whole)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_within_their_range_and_are_spread_over_it() {
        let draws = |range: &Range| -> Vec<f64> {
            (0..1_000_u64)
                .map(|draw| range.sample(crate::boosting::hash::hash(1, 0, draw)))
                .collect()
        };
        let wide = draws(&Range::parse("0.01..1", false).unwrap());
        let small = wide.iter().filter(|value| **value < 0.1).count();
        assert!(
            wide.iter().all(|value| (0.01..=1.0).contains(value)) && (430..570).contains(&small),
            "{small}"
        );
        let counts = draws(&Range::parse("3..5", true).unwrap());
        for expected in [3.0, 4.0, 5.0] {
            assert!(counts.iter().filter(|value| **value == expected).count() > 250);
        }
        assert!(counts.iter().all(|value| [3.0, 4.0, 5.0].contains(value)));
        let listed = draws(&Range::parse("15, 31,63", true).unwrap());
        assert!(listed.iter().all(|value| [15.0, 31.0, 63.0].contains(value)));
    }

    #[test]
    fn invalid_range_is_rejected_with_its_text() {
        for text in ["", "1..", "3..1", "1..2..3", "a,b", "1..inf"] {
            let error = Range::parse(text, false).unwrap_err().to_string();
            assert!(error.starts_with(&format!("range is {text}:")), "{error}");
        }
    }
}
