//! The rows that a window is compared with.

use super::table::Categories;
use crate::error::Result;
use crate::profile::counts::{FeatureCounts, NumericCounts, ProfileCounts};
use crate::profile::{FeatureShape, NumericShape, ReferenceProfile};

/// The counts of reference rows over a profile's bins.
#[derive(Debug, Clone, Copy)]
pub enum Reference<'a> {
    /// Rows that the profile was built from: all of them, or a segment.
    Training(&'a ProfileCounts),
    /// Rows that were served earlier.
    Served(&'a ProfileCounts),
}

/// The reference and current counts of one feature.
#[derive(Debug, Clone, Copy)]
pub(super) enum Counts<'a> {
    Numeric(&'a NumericShape, &'a NumericCounts, &'a NumericCounts),
    Categorical(Categories<'a>),
}

impl<'a> Reference<'a> {
    pub const fn counts(self) -> &'a ProfileCounts {
        match self {
            Reference::Training(counts) | Reference::Served(counts) => counts,
        }
    }

    /// Pairs the counts of each feature, and of the predictions, with those of a window.
    pub(super) fn pair(
        self,
        profile: &'a ReferenceProfile,
        window: &'a ProfileCounts,
    ) -> Result<(Vec<Counts<'a>>, Counts<'a>)> {
        let expected = ProfileCounts::zero(profile);
        let reference = self.counts();
        for counts in [&profile.reference, reference, window] {
            expected.check_compatible(counts)?;
        }
        let pair = |position: usize| {
            let counts = [&profile.reference, reference, window].map(|counts| &counts.features[position]);
            match (&profile.features[position].shape, counts) {
                (
                    FeatureShape::Numeric(shape),
                    [
                        _,
                        FeatureCounts::Numeric(reference),
                        FeatureCounts::Numeric(current),
                    ],
                ) => Counts::Numeric(shape, reference, current),
                (
                    FeatureShape::Categorical(shape),
                    [
                        FeatureCounts::Categorical(training),
                        FeatureCounts::Categorical(reference),
                        FeatureCounts::Categorical(current),
                    ],
                ) => Counts::Categorical(Categories {
                    shape,
                    training: matches!(self, Reference::Training(_)).then_some(training),
                    reference,
                    current,
                }),
                _ => unreachable!("feature kinds were checked against the profile"),
            }
        };
        let prediction = Counts::Numeric(&profile.prediction, &reference.prediction, &window.prediction);
        Ok(((0..profile.features.len()).map(pair).collect(), prediction))
    }
}
