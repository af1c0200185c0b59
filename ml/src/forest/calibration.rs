//! Maps a classifier's margin to a calibrated probability.
//!
//! Invariant: the mapping is non-decreasing.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::logistic::probability;

/// A calibration function fitted on held-out rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Calibration {
    /// Platt scaling (Platt, 1999).
    Sigmoid {
        /// The non-negative factor applied to the margin.
        slope: f64,
        /// Added to the scaled margin.
        intercept: f64,
    },
    /// Isotonic regression: linear interpolation between points, clamped at both ends.
    Isotonic {
        /// The margins, ascending, each representable as `f32`.
        margins: Vec<f64>,
        /// The probabilities.
        shares: Vec<f64>,
    },
}

impl Calibration {
    /// The probability of a row with this margin.
    pub fn probability(&self, margin: f64) -> f64 {
        match self {
            Calibration::Sigmoid { slope, intercept } => probability(slope * margin + intercept),
            Calibration::Isotonic { margins, shares } => {
                // Other libraries pass margins as `f32`, and the difference shows on steep segments.
                let margin = f64::from(margin as f32);
                let after = margins.partition_point(|knot| *knot <= margin);
                if after == 0 || after == margins.len() {
                    return shares[after.saturating_sub(1)];
                }
                let before = after - 1;
                let slope = (shares[after] - shares[before]) / (margins[after] - margins[before]);
                shares[before] + slope * (margin - margins[before])
            }
        }
    }

    /// Checks that the function is non-decreasing and returns probabilities.
    ///
    /// # Errors
    /// [`Error::Artifact`].
    pub fn check(&self) -> Result<()> {
        let valid = match self {
            Calibration::Sigmoid { slope, intercept } => {
                slope.is_finite() && *slope >= 0.0 && intercept.is_finite()
            }
            Calibration::Isotonic { margins, shares } => {
                !margins.is_empty()
                    && margins.len() == shares.len()
                    && margins.iter().all(|margin| margin.is_finite())
                    && margins.is_sorted_by(|one, other| one < other)
                    && shares.iter().all(|share| (0.0..=1.0).contains(share))
                    && shares.is_sorted()
            }
        };
        if valid {
            return Ok(());
        }
        Err(Error::Artifact {
            what: "calibration",
            reason: "expected a non-decreasing function with values from 0 to 1".to_owned(),
        })
    }
}
