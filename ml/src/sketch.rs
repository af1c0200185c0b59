//! A small, deterministic, mergeable quantile sketch.
//!
//! It is only used to choose bin edges; everything that is compared or reported is counted exactly on those
//! edges. A partition keeps at most `POINTS_MAX` weighted points, each the median of an equal share of its
//! sorted values, so a rank read from one partition is wrong by at most half a share (0.2 %). Up to
//! `POINTS_MAX` distinct values are exact.
//!
//! Invariants: points are sorted and distinct, weights are positive and add up to the number of values.

use serde::{Deserialize, Serialize};

/// Maximum points per partition.
pub const POINTS_MAX: usize = 256;
/// Maximum points after merging. Beyond this, the sketch is compacted.
const MERGED_POINTS_MAX: usize = 32_768;

/// A weighted value.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub value: f64,
    /// The number of values that it represents.
    pub weight: u64,
}

/// Approximate quantiles of a set of finite numbers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct QuantileSketch {
    points: Vec<Point>,
}

impl QuantileSketch {
    /// Summarises finite values sorted in ascending order.
    pub fn from_sorted(values: &[f64]) -> QuantileSketch {
        QuantileSketch {
            points: summarize_sorted(values, POINTS_MAX),
        }
    }

    /// Summarises numbers in any order, ignoring non-finite ones.
    pub fn of(values: &[f64]) -> QuantileSketch {
        let mut finite = finite(values);
        sort(&mut finite);
        QuantileSketch::from_sorted(&finite)
    }

    /// Number of values summarised.
    pub fn count(&self) -> u64 {
        self.points.iter().map(|point| point.weight).sum()
    }

    /// Adds the values of another summary.
    pub fn merge(&mut self, other: &QuantileSketch) {
        merge_points(&mut self.points, &other.points);
        if self.points.len() > MERGED_POINTS_MAX {
            self.points = shrink(std::mem::take(&mut self.points), MERGED_POINTS_MAX / 2);
        }
    }

    /// The points in ascending order.
    pub(crate) fn points(&self) -> &[Point] {
        &self.points
    }

    /// The value below which `numerator / denominator` of the values lie. There must be a value.
    pub(crate) fn quantile(&self, numerator: usize, denominator: usize) -> f64 {
        let rank = u128::from(self.count()) * numerator as u128;
        let mut below: u128 = 0;
        for point in &self.points {
            below += u128::from(point.weight);
            if below * denominator as u128 >= rank {
                return point.value;
            }
        }
        self.points[self.points.len() - 1].value
    }
}

/// Filters out non-finite values.
pub(crate) fn finite(values: &[f64]) -> Vec<f64> {
    let mut finite = values.to_vec();
    finite.retain(|value| value.is_finite());
    finite
}

/// Summarizes sorted values as at most `limit` points. Equivalent to [`shrink`], without allocating a point per value.
pub(crate) fn summarize_sorted(sorted: &[f64], limit: usize) -> Vec<Point> {
    let runs = || sorted.chunk_by(|one, next| one == next);
    if runs().nth(limit).is_none() {
        let point = |run: &[f64]| Point {
            value: run[0],
            weight: run.len() as u64,
        };
        return runs().map(point).collect();
    }
    let start = |share: u64| share_start(sorted.len() as u64, share, limit);
    let median = |share: u64| {
        let weight = start(share + 1) - start(share);
        let middle = sorted[(start(share) + weight / 2) as usize];
        // Use the first of the equal values, which matters for -0.0 and 0.0.
        let value = sorted[sorted.partition_point(|value| *value < middle)];
        Point { value, weight }
    };
    distinct((0..limit as u64).map(median))
}

/// Sorts floats in total order using integer keys, which compare faster.
pub(crate) fn sort(values: &mut [f64]) {
    // Flip all bits but the sign of negative numbers, as `f64::total_cmp` does.
    let flip = |bits: i64| bits ^ ((bits >> 63) as u64 >> 1) as i64;
    let keys = values.iter().map(|value| flip(value.to_bits() as i64));
    let mut keys: Vec<i64> = keys.collect();
    keys.sort_unstable();
    for (value, key) in values.iter_mut().zip(keys) {
        *value = f64::from_bits(flip(key) as u64);
    }
}

/// Merges adjacent points with equal values.
pub(crate) fn distinct(sorted: impl Iterator<Item = Point>) -> Vec<Point> {
    let mut points: Vec<Point> = Vec::with_capacity(sorted.size_hint().0);
    for point in sorted {
        match points.last_mut() {
            Some(last) if last.value == point.value => last.weight += point.weight,
            Some(_) | None => points.push(point),
        }
    }
    points
}

/// Merges two sorted lists of points in place.
pub(crate) fn merge_points(points: &mut Vec<Point>, more: &[Point]) {
    let mut own = points.len();
    let mut left = more.len();
    points.extend_from_slice(more);
    while left > 0 {
        if own > 0 && points[own - 1].value.total_cmp(&more[left - 1].value).is_gt() {
            own -= 1;
            points[own + left] = points[own];
        } else {
            left -= 1;
            points[own + left] = more[left];
        }
    }
    points.dedup_by(|point, previous| {
        let is_same = point.value == previous.value;
        previous.weight += point.weight * u64::from(is_same);
        is_same
    });
}

/// At most `limit` points, each the median of an equal share of the weight.
fn shrink(points: Vec<Point>, limit: usize) -> Vec<Point> {
    if points.len() <= limit {
        return points;
    }
    let total: u64 = points.iter().map(|point| point.weight).sum();
    let mut retained = Vec::with_capacity(limit);
    let mut position = 0;
    let mut below = 0;
    for share in 0..limit as u64 {
        let start = share_start(total, share, limit);
        let end = share_start(total, share + 1, limit);
        let middle = start + (end - start) / 2;
        while below + points[position].weight <= middle {
            below += points[position].weight;
            position += 1;
        }
        retained.push(Point {
            value: points[position].value,
            weight: end - start,
        });
    }
    distinct(retained.into_iter().filter(|point| point.weight > 0))
}

fn share_start(total: u64, share: u64, shares: usize) -> u64 {
    let start = u128::from(total) * u128::from(share) / shares as u128;
    u64::try_from(start).expect("a share of a u64 is a u64")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_points_match_the_points_of_all_values() {
        let points = |values: &[f64]| QuantileSketch::of(values).points;
        let one = [-3.0, 1.0, 1.0, 4.0, 9.0];
        let other = [-7.0, 1.0, 2.0, 9.0, 12.0];
        for (own, more) in [(&one[..], &other[..]), (&other, &one), (&[], &one), (&one, &[])] {
            let mut joined = points(own);
            merge_points(&mut joined, &points(more));
            assert_eq!(joined, points(&[own, more].concat()));
        }
    }

    #[test]
    fn summarizing_sorted_values_matches_shrink() {
        for (rows, cardinality) in [(0, 1), (900, 7), (900, 8), (9, 9), (900, 9), (1_001, 500)] {
            let value = |row: i32| f64::from(row % cardinality - 3) * if row % 5 == 0 { -1.0 } else { 1.0 };
            let mut values: Vec<f64> = (0..rows).map(value).collect();
            sort(&mut values);
            let each = distinct(values.iter().map(|value| Point {
                value: *value,
                weight: 1,
            }));
            let actual = summarize_sorted(&values, 8);
            let expected = shrink(each, 8);
            assert_eq!(format!("{actual:?}"), format!("{expected:?}"));
        }
    }

    #[test]
    fn numbers_are_sorted_by_their_total_order() {
        let mut values = vec![
            2.5,
            -0.0,
            f64::NEG_INFINITY,
            0.0,
            -7.0,
            5e-324,
            -1e-300,
            1e300,
            -7.5,
            2.5,
        ];
        let mut expected = values.clone();
        expected.sort_by(f64::total_cmp);
        sort(&mut values);
        let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
        assert_eq!(bits(&values), bits(&expected));
    }

    #[test]
    fn merged_quantiles_stay_within_the_stated_error() {
        let values: Vec<f64> = (0..40_000).map(|i| f64::from(i * 7919 % 40_000)).collect();
        let mut merged = QuantileSketch::default();
        for part in values.chunks(5_000) {
            merged.merge(&QuantileSketch::of(part));
        }
        assert_eq!(merged.count(), 40_000);
        for bin in 1..32 {
            let edge = merged.quantile(bin, 32);
            let exact = 40_000.0 * bin as f64 / 32.0;
            assert!(
                (edge - exact).abs() <= 200.0,
                "edge {bin} is {edge}, not near {exact}"
            );
        }
    }
}
