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
use crate::preprocess::survey::MergedStats;
use crate::profile::{FeatureProfile, shape_features};

/// The merged results of `Task::Preprocess`.
pub(super) struct DatasetStats {
    pub(super) sums: PreprocessSums,
    /// Rows whose label is above 0.
    pub(super) positives: u64,
    pub(super) shapes: Vec<FeatureProfile>,
    /// The bins and category counts, if the algorithm trains trees.
    pub(super) bins: Option<(Vec<ColumnBins>, Summary)>,
}

impl DatasetStats {
    pub(super) fn merge(features: &[FeatureSpec], partials: Vec<Partial>) -> Result<DatasetStats> {
        if let Some(Partial::Surveyed { .. }) = partials.first() {
            return DatasetStats::merge_for_trees(features, partials);
        }
        let extract = |partial| match partial {
            Partial::Preprocess { sums, positives } => Ok((sums, positives)),
            other => Err(unexpected("preprocess", &other)),
        };
        let add = |(sums, positives): &mut (PreprocessSums, u64), next: (PreprocessSums, u64)| {
            *positives += next.1;
            sums.merge(&next.0)
        };
        let (sums, positives) = merge_in_order(partials, extract, add)?;
        Ok(DatasetStats {
            shapes: shape_features(features, &sums),
            sums,
            positives,
            bins: None,
        })
    }

    fn merge_for_trees(features: &[FeatureSpec], partials: Vec<Partial>) -> Result<DatasetStats> {
        let extract = |partial| match partial {
            Partial::Surveyed { survey, positives } => Ok((survey, positives)),
            other => Err(unexpected("preprocess", &other)),
        };
        let (surveys, positives): (Vec<_>, Vec<u64>) =
            partials.into_iter().map(extract).collect::<Result<_>>()?;
        let merged = MergedStats::merge(features, surveys)?;
        Ok(DatasetStats {
            sums: merged.sums,
            positives: positives.iter().sum(),
            shapes: merged.shapes,
            bins: Some((merged.bins, merged.summary)),
        })
    }
}
