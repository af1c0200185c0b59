//! The merged results of the first pass over all partitions.
//!
//! Invariant: partials are merged in the order given, and all are of one kind.

use super::reduce::{merge_in_order, unexpected};
use super::task::Partial;
use crate::boosting::bins::ColumnBins;
use crate::boosting::summary::Summary;
use crate::error::Result;
use crate::feature::FeatureSpec;
use crate::preprocess::sums::PreprocessSums;
use crate::preprocess::survey::Surveyed;
use crate::profile::{FeatureProfile, shape_features};

/// The merged results of `Task::Preprocess`.
pub(super) struct Seen {
    pub(super) sums: PreprocessSums,
    /// Rows whose label is above 0.
    pub(super) positives: u64,
    pub(super) shapes: Vec<FeatureProfile>,
    /// The bins and category counts, if the algorithm trains trees.
    pub(super) bins: Option<(Vec<ColumnBins>, Summary)>,
}

impl Seen {
    pub(super) fn of(features: &[FeatureSpec], partials: Vec<Partial>) -> Result<Seen> {
        if let Some(Partial::Surveyed { .. }) = partials.first() {
            return Seen::of_surveys(features, partials);
        }
        let take = |partial| match partial {
            Partial::Preprocess { sums, positives } => Ok((sums, positives)),
            other => Err(unexpected("preprocess", &other)),
        };
        let add = |(sums, positives): &mut (PreprocessSums, u64), next: (PreprocessSums, u64)| {
            *positives += next.1;
            sums.merge(&next.0)
        };
        let (sums, positives) = merge_in_order(partials, take, add)?;
        Ok(Seen {
            shapes: shape_features(features, &sums),
            sums,
            positives,
            bins: None,
        })
    }

    fn of_surveys(features: &[FeatureSpec], partials: Vec<Partial>) -> Result<Seen> {
        let take = |partial| match partial {
            Partial::Surveyed { survey, positives } => Ok((survey, positives)),
            other => Err(unexpected("preprocess", &other)),
        };
        let (surveys, positives): (Vec<_>, Vec<u64>) =
            partials.into_iter().map(take).collect::<Result<_>>()?;
        let surveyed = Surveyed::of(features, surveys)?;
        Ok(Seen {
            sums: surveyed.sums,
            positives: positives.iter().sum(),
            shapes: surveyed.shapes,
            bins: Some((surveyed.bins, surveyed.summary)),
        })
    }
}
