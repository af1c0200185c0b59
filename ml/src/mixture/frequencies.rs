//! Scores a string or a null by how rare it was in all training rows: −ln of its frequency.

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::model::parameters::check_vector;
use crate::preprocess::FittedFeature;
use crate::preprocess::sums::FeatureSums;

/// A value that no training row had counts as this many rows.
const UNSEEN_ROWS: f64 = 0.5;

/// The scores of one feature's values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ValueScores {
    /// One score per retained category. A numeric feature has one, for any number.
    present: Vec<f64>,
    missing: f64,
    /// The score of any other category.
    unseen: f64,
}

impl ValueScores {
    /// The scores of a feature that was fitted to these sums over `rows` rows.
    pub(crate) fn new(feature: &FittedFeature, sums: &FeatureSums, rows: u64) -> ValueScores {
        let score = |count: u64| libm::log(rows as f64 / (count as f64).max(UNSEEN_ROWS));
        let (present, missing) = match sums {
            FeatureSums::Numeric(sums) => (vec![score(sums.count)], sums.missing),
            FeatureSums::Categorical(sums) => {
                let count = |category: &String| sums.counts.get(category).copied().unwrap_or(0);
                let categories = categories(feature).unwrap_or_default();
                (categories.iter().map(count).map(score).collect(), sums.missing)
            }
        };
        ValueScores {
            present,
            missing: score(missing),
            unseen: score(0),
        }
    }

    pub(super) fn check(&self, feature: &FittedFeature) -> Result<()> {
        let expected = categories(feature).map_or(1, <[String]>::len);
        check_vector("list of category scores", &self.present, expected)?;
        check_vector(
            "score of a missing or unseen value",
            &[self.missing, self.unseen],
            2,
        )
    }

    /// The score of the most frequent value.
    pub(super) fn lowest(&self) -> f64 {
        self.present.iter().copied().fold(self.missing, f64::min)
    }

    pub(super) fn of_number(&self, value: f64) -> f64 {
        if value.is_finite() { self.present[0] } else { self.missing }
    }

    pub(super) fn of_string(&self, categories: &[String], value: Option<&str>) -> f64 {
        let Some(value) = value else {
            return self.missing;
        };
        let position = categories.binary_search_by(|category| category.as_str().cmp(value));
        position.map_or(self.unseen, |position| self.present[position])
    }
}

fn categories(feature: &FittedFeature) -> Option<&[String]> {
    match feature {
        FittedFeature::Numeric { .. } => None,
        FittedFeature::Categorical { categories, .. } => Some(categories),
    }
}
