//! One sample of one feature, in the same form for numbers and categories, and the statistics whose usual range is measured.

use super::reference::Counts;
use crate::profile::counts::{CategoricalCounts, FeatureCounts, NumericCounts, ProfileCounts};
use crate::profile::{FeatureShape, ReferenceProfile};

/// The fewest values from which a statistic is computed.
pub(super) const VALUES_MIN: u64 = 20;
/// The change in the share of negative values that tells a shift from a factor.
const SIGN_CHANGE_MIN: f64 = 0.2;

/// The counts of one feature.
#[derive(Debug, Clone)]
pub(super) struct Cells<'a> {
    /// The bin edges of a numeric feature.
    pub(super) edges: Option<&'a [f64]>,
    /// From `under` to `over`, or the named categories and then the others.
    pub(super) present: Vec<u64>,
    pub(super) missing: u64,
    /// The rows with unseen categories, or outside the edges.
    pub(super) unseen: u64,
}

impl<'a> Cells<'a> {
    fn numeric(edges: &'a [f64], counts: &NumericCounts) -> Cells<'a> {
        Cells {
            edges: Some(edges),
            present: counts.present(),
            missing: counts.missing,
            unseen: counts.under + counts.over,
        }
    }

    fn categorical(counts: &CategoricalCounts) -> Cells<'a> {
        let buckets = &counts.tail.buckets;
        let rest = (counts.other + counts.new).saturating_sub(buckets.iter().sum());
        Cells {
            edges: None,
            present: [&counts.categories[..], &buckets[..], &[rest][..]].concat(),
            missing: counts.missing,
            unseen: counts.new,
        }
    }

    /// The input at a position, or the prediction after the last one. The counts must be over the profile's bins.
    pub(super) fn at(profile: &'a ReferenceProfile, counts: &ProfileCounts, position: usize) -> Cells<'a> {
        let shape = profile.features.get(position).map(|feature| &feature.shape);
        match (shape, counts.features.get(position)) {
            (Some(FeatureShape::Numeric(shape)), Some(FeatureCounts::Numeric(counts))) => {
                Cells::numeric(&shape.edges, counts)
            }
            (_, Some(FeatureCounts::Categorical(counts))) => Cells::categorical(counts),
            _ => Cells::numeric(&profile.prediction.edges, &counts.prediction),
        }
    }

    /// The reference and the current sample.
    pub(super) fn pair(counts: &Counts<'a>) -> (Cells<'a>, Cells<'a>) {
        match *counts {
            Counts::Numeric(shape, reference, current) => (
                Cells::numeric(&shape.edges, reference),
                Cells::numeric(&shape.edges, current),
            ),
            Counts::Categorical(counts) => (
                Cells::categorical(counts.reference),
                Cells::categorical(counts.current),
            ),
        }
    }

    /// The number of values that are present.
    pub(super) fn values(&self) -> u64 {
        self.present.iter().sum()
    }

    pub(super) fn rows(&self) -> u64 {
        self.values() + self.missing
    }

    /// A count as a share of the values that are present.
    pub(super) fn share(&self, count: u64) -> f64 {
        count as f64 / self.values().max(1) as f64
    }

    /// The cell with the most values.
    pub(super) fn mode(&self) -> usize {
        (0..self.present.len())
            .max_by_key(|cell| self.present[*cell])
            .unwrap_or(0)
    }

    /// The [`gap`] of each cell and, for numbers, of the values below each edge.
    pub(super) fn gaps(&self, reference: &Cells<'_>) -> Vec<f64> {
        let values = self.values();
        let total = reference.values().max(1) as f64;
        let mut gaps = Vec::new();
        let mut below = 0_u64;
        let mut expected_below = 0_u64;
        for (count, expected) in self.present.iter().zip(&reference.present) {
            gaps.push(gap(*count, values, *expected as f64 / total));
            if self.edges.is_some() {
                below += count;
                expected_below += expected;
                gaps.push(gap(below, values, expected_below as f64 / total));
            }
        }
        gaps
    }

    /// A lower bound on the factor by which the median absolute value, without zeros, has grown or shrunk; at least 1.
    pub(super) fn scale_factor(&self, reference: &Cells<'_>) -> f64 {
        match (self.median_size(), reference.median_size()) {
            (Some((low, high)), Some((usual_low, usual_high))) => {
                (low / usual_high).max(usual_low / high).clamp(1.0, f64::MAX)
            }
            _ => 1.0,
        }
    }

    /// Each numeric cell other than that of zero, with the bounds of its absolute values.
    pub(super) fn sizes(&self) -> Vec<(usize, f64, f64)> {
        let Some(edges) = self.edges.filter(|edges| !edges.is_empty()) else {
            return Vec::new();
        };
        let lowest = if edges[0] > 0.0 { 0.0 } else { f64::NEG_INFINITY };
        let bounds = |cell: usize| {
            let lower: f64 = cell.checked_sub(1).map_or(lowest, |edge| edges[edge]);
            let upper: f64 = edges.get(cell).copied().unwrap_or(f64::INFINITY);
            (
                cell,
                0.0_f64.clamp(lower, upper).abs(),
                lower.abs().max(upper.abs()),
            )
        };
        (0..=edges.len())
            .map(bounds)
            .filter(|size| size.2 >= f64::MIN_POSITIVE)
            .collect()
    }

    /// Whether the values have grown by moving to one side of zero, as delays do in a storm. A factor would keep their signs.
    pub(super) fn has_left_zero(&self, reference: &Cells<'_>) -> bool {
        let negative = self
            .edges
            .map_or(0, |edges| edges.partition_point(|edge| *edge <= 0.0));
        let share = |cells: &Cells<'_>| cells.share(cells.present[..negative].iter().sum());
        self.median_size() > reference.median_size()
            && (share(self) - share(reference)).abs() >= SIGN_CHANGE_MIN
    }

    fn median_size(&self) -> Option<(f64, f64)> {
        let sizes = self.sizes();
        let lows = sizes.iter().map(|(cell, low, _)| (*low, self.present[*cell]));
        let highs = sizes.iter().map(|(cell, _, high)| (*high, self.present[*cell]));
        median(lows.collect()).zip(median(highs.collect()))
    }
}

/// How far a share is above its expectation, on the arcsine scale (Cohen's h, with Anscombe's correction). For independent rows,
/// its variance is at most about 1 / `rows`, whatever the share.
pub(super) fn gap(hits: u64, rows: u64, expected: f64) -> f64 {
    let rows = rows as f64;
    let angle = |hits: f64| 2.0 * libm::asin(((hits + 0.375) / (rows + 0.75)).min(1.0).sqrt());
    angle(hits as f64) - angle(expected * rows)
}

fn median(mut counted: Vec<(f64, u64)>) -> Option<f64> {
    let total: u64 = counted.iter().map(|(_, count)| count).sum();
    counted.sort_by(|one, other| one.0.total_cmp(&other.0));
    let mut below = 0;
    for (value, count) in counted {
        below += count;
        if total >= VALUES_MIN && 2 * below >= total {
            return Some(value);
        }
    }
    None
}
