//! The means of the design columns over the reference rows of a profile, from its counts.

use crate::error::{Error, Result};
use crate::profile::counts::{CategoricalCounts, FeatureCounts, NumericCounts};
use crate::profile::{FeatureShape, NumericShape, ReferenceProfile};

use super::{CategoricalSlot, Encoder, NumericSlot, Slot};

/// A column of a design.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ColumnMean {
    /// The position of its feature.
    pub feature: usize,
    pub mean: f64,
}

impl Encoder {
    /// The mean of each column over the rows that the profile has counted.
    ///
    /// # Errors
    /// [`Error::Unexplained`] if the profile has different features or no rows.
    pub fn means(&self, profile: &ReferenceProfile) -> Result<Vec<ColumnMean>> {
        let mut means = vec![ColumnMean::default(); self.columns];
        let rows = profile.reference.rows as f64;
        let mismatch = || Error::Unexplained {
            reason: "the reference profile has different features".to_owned(),
        };
        if profile.features.len() != self.slots.len() || rows == 0.0 {
            return Err(mismatch());
        }
        let mut numeric = 0;
        let profiled = profile.features.iter().zip(&profile.reference.features);
        for (feature, (slot, (profiled, counts))) in self.slots.iter().zip(profiled).enumerate() {
            let mut set = |column: usize, sum: f64| {
                let mean = sum / rows;
                means[column] = ColumnMean { feature, mean };
            };
            match (slot, &profiled.shape, counts) {
                (Slot::Numeric(slot), FeatureShape::Numeric(shape), FeatureCounts::Numeric(counts)) => {
                    slot.sum(shape, counts, numeric, &mut set);
                    numeric += 1;
                }
                (
                    Slot::Categorical(slot),
                    FeatureShape::Categorical(shape),
                    FeatureCounts::Categorical(counts),
                ) => slot.sum(&shape.categories, counts, &mut set),
                _ => return Err(mismatch()),
            }
            if profiled.name != self.names[feature] {
                return Err(mismatch());
            }
        }
        Ok(means)
    }
}

impl NumericSlot {
    /// The sums of its standardised column, where a missing value is 0, and of the one that marks missing values.
    fn sum(
        &self,
        shape: &NumericShape,
        counts: &NumericCounts,
        column: usize,
        set: &mut dyn FnMut(usize, f64),
    ) {
        set(column, shape.count as f64 * (shape.mean - self.mean) / self.scale);
        if let Some(missing) = self.missing {
            set(missing as usize, counts.missing as f64);
        }
    }
}

impl CategoricalSlot {
    /// The number of rows that set each of its columns.
    fn sum(&self, categories: &[String], counts: &CategoricalCounts, set: &mut dyn FnMut(usize, f64)) {
        let mut other = counts.other + counts.new;
        let mut set_counts = vec![0; self.categories.len()];
        for (category, count) in categories.iter().zip(&counts.categories) {
            match self.categories.binary_search(category) {
                Ok(index) => set_counts[index] = *count,
                Err(_) => other += count,
            }
        }
        for (index, count) in set_counts.into_iter().enumerate() {
            set(self.first as usize + index, count as f64);
        }
        for (column, count) in [(self.other, other), (self.missing, counts.missing)] {
            if let Some(column) = column {
                set(column as usize, count as f64);
            }
        }
    }
}
