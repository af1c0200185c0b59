//! The plain distances between two sets of counts over a profile's bins, as they are reported. They include sampling noise.
//!
//! The Kolmogorov-Smirnov gap is read at the bin edges, so it is never above that of the raw values.

use super::distance::{hellinger, jensen_shannon, psi, shares};
use crate::profile::NumericShape;
use crate::profile::counts::{CategoricalCounts, NumericCounts};

/// The distances of one feature.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Distances {
    pub(super) psi: f64,
    pub(super) jensen_shannon: f64,
    pub(super) hellinger: f64,
    pub(super) kolmogorov_smirnov: Option<f64>,
    pub(super) wasserstein: Option<f64>,
}

impl Distances {
    pub(super) fn numeric(
        shape: &NumericShape,
        reference: &NumericCounts,
        current: &NumericCounts,
    ) -> Distances {
        let left = reference.present();
        let right = current.present();
        let mut distances = Distances::binned(
            &[&left[..], &[reference.missing]].concat(),
            &[&right[..], &[current.missing]].concat(),
        );
        if left.iter().all(|rows| *rows == 0) || right.iter().all(|rows| *rows == 0) {
            return distances;
        }
        let left = shares(&left);
        let right = shares(&right);
        let mut gap = left[0] - right[0];
        let mut gap_max = gap.abs();
        let mut area = 0.0;
        for (bin, edges) in shape.edges.windows(2).enumerate() {
            let gap_before = gap;
            gap += left[bin + 1] - right[bin + 1];
            gap_max = gap_max.max(gap.abs());
            area += trapezium(gap_before, gap) * (edges[1] - edges[0]);
        }
        distances.kolmogorov_smirnov = Some(gap_max.min(1.0));
        distances.wasserstein = Some(area / shape.standard_deviation.max(0.001));
        distances
    }

    pub(super) fn categorical(reference: &CategoricalCounts, current: &CategoricalCounts) -> Distances {
        let cells = |counts: &CategoricalCounts| {
            [
                &counts.categories[..],
                &[counts.other, counts.new, counts.missing],
            ]
            .concat()
        };
        Distances::binned(&cells(reference), &cells(current))
    }

    /// Bins that are empty on both sides are skipped.
    fn binned(reference: &[u64], current: &[u64]) -> Distances {
        let pairs = reference.iter().copied().zip(current.iter().copied());
        let (reference, current): (Vec<u64>, Vec<u64>) =
            pairs.filter(|(left, right)| left + right > 0).unzip();
        if reference.iter().all(|rows| *rows == 0) || current.iter().all(|rows| *rows == 0) {
            return Distances::default();
        }
        let left = shares(&reference);
        let right = shares(&current);
        Distances {
            psi: psi(&left, &right),
            jensen_shannon: jensen_shannon(&left, &right),
            hellinger: hellinger(&left, &right),
            ..Distances::default()
        }
    }
}

/// Mean absolute value of a gap that changes linearly from one value to another.
fn trapezium(from: f64, to: f64) -> f64 {
    if from * to >= 0.0 {
        return (from.abs() + to.abs()) / 2.0;
    }
    (from * from + to * to) / (from.abs() + to.abs()) / 2.0
}
