//! Everything fixed before the first tree: features, bins and settings. Every worker and the coordinator hold the same plan.

use serde::{Deserialize, Serialize};

use super::bins::ColumnBins;
use super::hash::{REPEATS_MAX, bootstrap_count, hash, is_sampled};
use super::histogram::Layout;
use super::message::check_size;
use super::objective::Objective;
use super::settings::{Ensemble, Settings};
use crate::error::Result;
use crate::feature::{FeatureSpec, check_features};

/// A training plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The inputs, in signature order.
    pub features: Vec<FeatureSpec>,
    /// The bins of each feature, from [`super::summary::Summary::bins`].
    pub columns: Vec<ColumnBins>,
    pub settings: Settings,
}

/// A worker's storage per row during training.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowBytes {
    /// For its bins, in memory or on disk.
    pub bins: u64,
    /// For everything else, in memory.
    pub others: u64,
}

impl RowBytes {
    /// Computes the sizes for `features` features.
    pub fn new(settings: &Settings, features: usize) -> RowBytes {
        let ranked = 24 * u64::from(settings.objective == Objective::Ranked);
        RowBytes {
            // Row-major and column-major copies.
            bins: 2 * features as u64,
            // Label, weight and position in the tree, plus a score and gradient per output.
            others: 48 + 16 * settings.objective.outputs() as u64 + ranked,
        }
    }
}

impl Plan {
    /// Validates the plan.
    ///
    /// # Errors
    /// If features, bins and settings are inconsistent.
    pub fn check(&self) -> Result<()> {
        check_features(&self.features)?;
        check_size("bins", self.features.len(), self.columns.len())?;
        self.settings.check(self.features.len())?;
        self.columns.iter().try_for_each(ColumnBins::check)
    }

    /// The bytes that a worker needs for each row.
    pub fn row_bytes(&self) -> RowBytes {
        RowBytes::new(&self.settings, self.features.len())
    }

    /// Each feature's bin range in a histogram.
    pub(super) fn layout(&self) -> Layout {
        Layout::new(self.columns.iter().map(ColumnBins::count))
    }

    /// Whether the trees are independent of each other.
    pub(super) fn is_averaged(&self) -> bool {
        matches!(self.settings.ensemble, Ensemble::Averaged { .. })
    }

    /// The row sampler for a tree. Trees in the same round share a sample.
    pub(super) fn row_sampler(&self, tree: u32) -> RowSampler {
        let replacement = matches!(self.settings.ensemble, Ensemble::Averaged { replacement: true });
        RowSampler {
            seed: self.settings.seed,
            round: tree / self.settings.objective.outputs() as u32,
            fraction: self.settings.row_share,
            replacement,
        }
    }

    /// The features that a node may split on, in ascending order. `path` identifies the node.
    pub(super) fn sampled_columns(&self, tree: u32, path: u64) -> Vec<usize> {
        let all = (0..self.features.len()).collect();
        let seed = self.settings.seed;
        let for_tree = sample(all, self.settings.column_share, |column| {
            hash(seed, tree, column | 1 << 62)
        });
        sample(for_tree, self.settings.node_column_share, |column| {
            hash(seed ^ path, tree, column | 1 << 63)
        })
    }
}

/// Samples a fraction of the columns, at least one.
fn sample(columns: Vec<usize>, fraction: f64, hash: impl Fn(u64) -> u64) -> Vec<usize> {
    if fraction >= 1.0 {
        return columns;
    }
    let count = (columns.len() as f64 * fraction).round().max(1.0) as usize;
    let mut order = columns;
    order.sort_by_key(|column| (hash(*column as u64), *column));
    order.truncate(count);
    order.sort_unstable();
    order
}

/// Samples rows for one round.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowSampler {
    seed: u64,
    round: u32,
    fraction: f64,
    replacement: bool,
}

impl RowSampler {
    /// Whether every row is drawn once.
    pub(super) fn takes_all(&self) -> bool {
        self.fraction >= 1.0 && !self.replacement
    }

    /// How often a row is drawn.
    pub(super) fn times(&self, identity: u64) -> i64 {
        let hash = hash(self.seed, self.round, identity);
        if self.replacement {
            bootstrap_count(hash, self.fraction)
        } else {
            i64::from(is_sampled(hash, self.fraction))
        }
    }

    /// How often a row can be drawn.
    pub(super) fn times_max(&self) -> i64 {
        if self.replacement { REPEATS_MAX } else { 1 }
    }
}
