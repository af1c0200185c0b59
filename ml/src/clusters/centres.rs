//! A SIMD layout of the centres that compares a sparse row with several at once, using inner products.
//!
//! Invariant: the result matches a scalar loop over all columns, which is the fallback whenever rounding could affect it.

use crate::forest::kernel::simd::SimdLevel;
use crate::model::parameters::nearest;
use crate::preprocess::encode::{Design, DesignRow};

/// Error bound of a squared distance computed from inner products, relative to the sum of both squared norms. The error over
/// 2,048 columns is under a quarter of this.
const RELATIVE_ERROR: f64 = 2e-12;
/// Number of centres compared with a row at once, in registers.
const LANES: usize = 8;
/// With fewer rows, building the layout is not worthwhile.
const ROWS_MIN: usize = 8;

/// Centres prepared for comparison with many rows.
pub(crate) struct Centres<'a> {
    row_major: &'a [Vec<f64>],
    columns: usize,
    /// Groups of `LANES` centres, each in column-major order.
    groups: Vec<[f64; LANES]>,
    /// The squared norm of each centre. Unused lanes hold infinity.
    squares: Vec<[f64; LANES]>,
    squared_norm_max: f64,
}

/// The centre nearest to a row.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Nearest {
    pub(super) centre: usize,
    /// Upper bound on the distance to this centre.
    pub(super) upper: f64,
    /// Lower bound on the distance to any other centre.
    pub(super) lower: f64,
}

impl<'a> Centres<'a> {
    pub(super) fn new(row_major: &'a [Vec<f64>]) -> Centres<'a> {
        let columns = row_major.first().map_or(0, Vec::len);
        let mut centres = Centres {
            row_major,
            columns,
            groups: Vec::with_capacity(row_major.len().div_ceil(LANES) * columns),
            squares: Vec::with_capacity(row_major.len().div_ceil(LANES)),
            squared_norm_max: 0.0,
        };
        for group in row_major.chunks(LANES) {
            let value = |lane: usize, column: usize| group.get(lane).map_or(0.0, |centre| centre[column]);
            let column = |column| std::array::from_fn(|lane| value(lane, column));
            centres.groups.extend((0..columns).map(column));
            let square = |centre: &Vec<f64>| centre.iter().map(|value| value * value).sum();
            let squares = std::array::from_fn(|lane| group.get(lane).map_or(f64::INFINITY, square));
            centres.squares.push(squares);
            let known = squares.iter().take(group.len());
            centres.squared_norm_max = known.copied().fold(centres.squared_norm_max, f64::max);
        }
        centres
    }

    /// Error bound of a squared distance from a row with this squared norm.
    #[inline(always)]
    pub(super) fn error(&self, square: f64) -> f64 {
        RELATIVE_ERROR * (self.squared_norm_max + square)
    }

    /// An upper bound of the distance of a row from one centre.
    #[inline(always)]
    pub(super) fn upper(&self, (row, square): (DesignRow<'_>, f64), centre: usize) -> f64 {
        let own = self.squares[centre / LANES][centre % LANES];
        let distance = own + square - 2.0 * row.dot(&self.row_major[centre]);
        (distance + self.error(square)).max(0.0).sqrt()
    }

    /// The centre nearest to a row of this squared length; on a tie, the first.
    #[inline(always)]
    pub(super) fn nearest(&self, (row, square): (DesignRow<'_>, f64)) -> Nearest {
        let mut minima = LaneMinima::default();
        let groups = self.groups.chunks_exact(self.columns.max(1));
        for (group, (columns, squares)) in groups.zip(&self.squares).enumerate() {
            let products = products(row, columns);
            minima.add(group as f64, |lane| squares[lane] + square - 2.0 * products[lane]);
        }
        let (centre, min, next) = minima.nearest();
        let error = self.error(square);
        if next > min + 4.0 * error {
            return Nearest {
                centre,
                upper: (min + error).max(0.0).sqrt(),
                lower: (next - error).max(0.0).sqrt(),
            };
        }
        // Rounding could affect the result, or a distance is NaN.
        Nearest {
            centre: self.nearest_by_columns(row),
            upper: (min + 4.0 * error).max(0.0).sqrt(),
            lower: (min - error).max(0.0).sqrt(),
        }
    }

    #[cold]
    fn nearest_by_columns(&self, row: DesignRow<'_>) -> usize {
        let mut dense = vec![0.0; self.columns];
        row.write_dense(&mut dense);
        nearest(self.row_major, &dense).0
    }
}

/// A row's smallest distances in each lane. Updates are branchless, to avoid mispredictions.
struct LaneMinima {
    min: [f64; LANES],
    /// The second smallest distance.
    next: [f64; LANES],
    /// The group with the smallest distance.
    group: [f64; LANES],
}

impl Default for LaneMinima {
    fn default() -> LaneMinima {
        LaneMinima {
            min: [f64::INFINITY; LANES],
            next: [f64::INFINITY; LANES],
            group: [0.0; LANES],
        }
    }
}

#[allow(clippy::needless_range_loop, reason = "this form vectorizes across lanes")]
impl LaneMinima {
    /// Updates the minima with the distances to one group.
    #[inline(always)]
    fn add(&mut self, group: f64, distance: impl Fn(usize) -> f64) {
        for lane in 0..LANES {
            let distance = distance(lane);
            let min = self.min[lane];
            let is_less = distance < min;
            let greater = if is_less { min } else { distance };
            let next = self.next[lane];
            self.next[lane] = if greater < next { greater } else { next };
            self.group[lane] = if is_less { group } else { self.group[lane] };
            self.min[lane] = if is_less { distance } else { min };
        }
    }

    /// The nearest centre, its distance, and that of the next one.
    #[inline(always)]
    fn nearest(&self) -> (usize, f64, f64) {
        let mut found = (0, f64::INFINITY, f64::INFINITY);
        for lane in 0..LANES {
            let (centre, min, next) = found;
            if self.min[lane] < min {
                let centre = self.group[lane] as usize * LANES + lane;
                found = (centre, self.min[lane], min.min(self.next[lane]));
            } else {
                found = (centre, min, next.min(self.min[lane]));
            }
        }
        found
    }
}

/// The inner products of a row with a group of centres.
#[inline(always)]
fn products(row: DesignRow<'_>, columns: &[[f64; LANES]]) -> [f64; LANES] {
    let mut products = [0.0; LANES];
    for (value, centres) in row.numeric.iter().zip(columns) {
        for (product, centre) in products.iter_mut().zip(centres) {
            *product += value * centre;
        }
    }
    for column in row.set {
        for (product, centre) in products.iter_mut().zip(&columns[*column as usize]) {
            *product += centre;
        }
    }
    products
}

/// The squared length of a row.
pub(super) fn square(row: DesignRow<'_>) -> f64 {
    row.numeric.iter().map(|value| value * value).sum::<f64>() + row.set.len() as f64
}

/// The index of the centre nearest to each row; on a tie, the first.
pub(crate) fn assign_clusters(centres: &[Vec<f64>], design: &Design) -> Vec<f64> {
    let rows = (0..design.rows()).map(|row| design.row(row));
    if design.rows() < ROWS_MIN {
        let mut dense = vec![0.0; design.columns()];
        let index = |row: DesignRow<'_>| {
            row.write_dense(&mut dense);
            nearest(centres, &dense).0 as f64
        };
        return rows.map(index).collect();
    }
    let centres = Centres::new(centres);
    let mut assignments = Vec::with_capacity(design.rows());
    SimdLevel::detect().run(
        #[inline(always)]
        || {
            for row in rows {
                assignments.push(centres.nearest((row, square(row))).centre as f64);
            }
        },
    );
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_centre_matches_the_scalar_loop_and_bounds_hold() {
        let spread = |index: usize, factor: f64| ((index + 1) as f64 * factor).fract() * 3.0;
        let numbers: Vec<[f64; 2]> = (0..500)
            .map(|row| [spread(row, 0.618_033_988).floor(), spread(row, 0.754_877_666)])
            .collect();
        let sets: Vec<[u32; 1]> = (0..500).map(|row| [2 + row % 3]).collect();
        let rows = numbers.iter().zip(&sets);
        let rows: Vec<DesignRow<'_>> = rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
        for clusters in [1, 2, 7, 8, 9, 40] {
            // Every third centre is a duplicate, and some coincide with rows.
            let centre = |index: usize| {
                let row = rows[index - index % 3 / 2];
                let mut centre = vec![0.0; 5];
                row.write_dense(&mut centre);
                centre
            };
            let row_major: Vec<Vec<f64>> = (0..clusters).map(centre).collect();
            let centres = Centres::new(&row_major);
            let design = Design::from_rows(5, &rows);
            let places = assign_clusters(&row_major, &design);
            let mut dense = vec![0.0; 5];
            for (row, index) in rows.iter().zip(places) {
                row.write_dense(&mut dense);
                let (centre, distance) = nearest(&row_major, &dense);
                assert_eq!(index, centre as f64, "{clusters} clusters");
                let found = centres.nearest((*row, square(*row)));
                assert_eq!(found.centre, centre);
                assert!(found.upper >= distance.sqrt() && found.upper < distance.sqrt() + 1e-4);
                let others = row_major.iter().enumerate().filter(|(index, _)| *index != centre);
                let others = others.map(|(_, other)| nearest(std::slice::from_ref(other), &dense).1);
                assert!(found.lower <= others.fold(f64::INFINITY, f64::min).sqrt());
                assert!(centres.upper((*row, square(*row)), centre) >= distance.sqrt());
            }
        }
    }
}
