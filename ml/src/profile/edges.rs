//! Chooses the bins of a numeric column: quantile bins, finer in the tails, and a narrow bin for each frequent value.
//!
//! Invariant: edges ascend strictly and cover the column's range.

use std::cmp::Reverse;

use crate::preprocess::sums::NumericSums;
use crate::sketch::Point;

/// The ranks of the edges, in thousandths.
const RANKS: [u64; 25] = [
    2, 10, 25, 50, 100, 150, 200, 250, 300, 350, 400, 450, 500, 550, 600, 650, 700, 750, 800, 850, 900, 950,
    975, 990, 998,
];
/// Maximum number of values with a bin of their own.
const POINT_MASSES_MAX: usize = 32;
/// A point mass has at least this many rows,
const POINT_ROWS_MIN: u64 = 5;
/// and at least one in this many. That is more than two points of a quantile sketch, so the value really is repeated.
const POINT_RARITY_MAX: u64 = 100;
/// The relative half width of a point mass's bin, which covers rounding to 32 bits.
const TOLERANCE: f64 = 2e-7;

/// The bin edges of a column; empty if it has no values.
pub(super) fn choose(sums: &NumericSums) -> Vec<f64> {
    let points = sums.sketch.points();
    if points.is_empty() {
        return Vec::new();
    }
    let masses: Vec<(f64, f64)> = point_masses(points, sums.count).map(point_bin).collect();
    let quantiles = RANKS
        .iter()
        .map(|rank| sums.sketch.quantile(*rank as usize, 1_000));
    let is_free = |edge: &f64| masses.iter().all(|(lower, upper)| edge < lower || edge > upper);
    let mut edges: Vec<f64> = quantiles.chain([sums.min, sums.max]).filter(is_free).collect();
    edges.extend(masses.iter().flat_map(|(lower, upper)| [*lower, *upper]));
    edges.sort_by(f64::total_cmp);
    edges.dedup();
    if let [only] = edges[..] {
        let above = only.next_up();
        return if above.is_finite() { vec![only, above] } else { vec![only.next_down(), only] };
    }
    edges
}

/// The value that a bin was made for, if it holds a single one.
pub(crate) fn point_value(lower: f64, upper: f64) -> Option<f64> {
    if upper == lower.next_up() {
        // The addition turns -0 into 0.
        return Some(lower + 0.0);
    }
    let middle = lower / 2.0 + upper / 2.0;
    let width = (upper - lower) / (2.0 * TOLERANCE * middle.abs());
    ((width - 1.0).abs() < 1e-6).then(|| format!("{middle:.11e}").parse().unwrap_or(middle))
}

/// The most frequent values. In a column of a few integers, such as codes or classes, rare ones count too.
fn point_masses(points: &[Point], rows: u64) -> impl Iterator<Item = f64> {
    let is_code = points.len() <= POINT_MASSES_MAX && points.iter().all(|point| point.value.fract() == 0.0);
    let mut masses = points.to_vec();
    masses.retain(|point| {
        let is_frequent = is_code || point.weight >= rows.div_ceil(POINT_RARITY_MAX);
        is_frequent && point.weight >= POINT_ROWS_MIN && point.value < f64::MAX
    });
    masses.sort_by_key(|point| Reverse(point.weight));
    masses.into_iter().take(POINT_MASSES_MAX).map(|point| point.value)
}

/// The edges around one value.
fn point_bin(value: f64) -> (f64, f64) {
    let margin = value.abs() * TOLERANCE;
    if value.fract() == 0.0 || value + margin == value {
        (value, value.next_up())
    } else {
        (value - margin, value + margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(values: &[f64]) -> Vec<f64> {
        let edges = choose(&NumericSums::of(values));
        assert!(edges.len() != 1 && edges.windows(2).all(|pair| pair[0] < pair[1]));
        let bins = edges.windows(2);
        bins.filter_map(|pair| point_value(pair[0], pair[1])).collect()
    }

    #[test]
    fn zeros_and_caps_get_their_own_bins() {
        let value = |row: u32| (f64::from(row) / 7.0 - 500.0).clamp(0.0, 199.99);
        assert_eq!(points(&(0..5_000).map(value).collect::<Vec<_>>()), [0.0, 199.99]);
    }

    #[test]
    fn extreme_and_constant_columns_have_valid_edges() {
        assert!(points(&[f64::NAN]).is_empty());
        assert_eq!(points(&[-0.0; 9]), [0.0]);
        assert_eq!(points(&[5.5]), [5.5]);
        assert_eq!(points(&[f64::MAX; 9]).len(), 1);
        assert_eq!(points(&[5e-324; 9]), [5e-324]);
    }

    #[test]
    fn a_point_bin_holds_its_value_after_rounding_to_32_bits() {
        let (lower, upper) = point_bin(0.1);
        assert!((lower..upper).contains(&f64::from(0.1_f32)));
    }
}
