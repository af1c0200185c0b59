//! A SIMD layout of the centres that compares a sparse row with several at once, using inner products.
//!
//! Invariant: the result matches a scalar loop over all columns, which is the fallback whenever rounding could affect it.

use crate::forest::kernel::machine::Wide;
use crate::model::parameters::nearest;
use crate::preprocess::encode::{Design, DesignRow};

/// Error bound of a squared distance computed from inner products, relative to the sum of both squared norms. The error over
/// 2,048 columns is under a quarter of this.
const ERROR: f64 = 2e-12;
/// Number of centres compared with a row at once, in registers.
const TOGETHER: usize = 8;
/// With fewer rows, building the layout is not worthwhile.
const ROWS_MIN: usize = 8;

/// Centres prepared for comparison with many rows.
pub(crate) struct Centres<'a> {
    plain: &'a [Vec<f64>],
    columns: usize,
    /// Groups of `TOGETHER` centres, each in column-major order.
    groups: Vec<[f64; TOGETHER]>,
    /// The squared norm of each centre. Unused lanes hold infinity.
    squares: Vec<[f64; TOGETHER]>,
    longest: f64,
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
    pub(super) fn of(plain: &'a [Vec<f64>]) -> Centres<'a> {
        let columns = plain.first().map_or(0, Vec::len);
        let mut centres = Centres {
            plain,
            columns,
            groups: Vec::with_capacity(plain.len().div_ceil(TOGETHER) * columns),
            squares: Vec::with_capacity(plain.len().div_ceil(TOGETHER)),
            longest: 0.0,
        };
        for group in plain.chunks(TOGETHER) {
            let value = |place: usize, column: usize| group.get(place).map_or(0.0, |centre| centre[column]);
            let column = |column| std::array::from_fn(|place| value(place, column));
            centres.groups.extend((0..columns).map(column));
            let square = |centre: &Vec<f64>| centre.iter().map(|value| value * value).sum();
            let squares = std::array::from_fn(|place| group.get(place).map_or(f64::INFINITY, square));
            centres.squares.push(squares);
            let known = squares.iter().take(group.len());
            centres.longest = known.copied().fold(centres.longest, f64::max);
        }
        centres
    }

    /// Error bound of a squared distance from a row with this squared norm.
    #[inline(always)]
    pub(super) fn error(&self, square: f64) -> f64 {
        ERROR * (self.longest + square)
    }

    /// An upper bound of the distance of a row from one centre.
    #[inline(always)]
    pub(super) fn upper(&self, (row, square): (DesignRow<'_>, f64), centre: usize) -> f64 {
        let own = self.squares[centre / TOGETHER][centre % TOGETHER];
        let distance = own + square - 2.0 * row.dot(&self.plain[centre]);
        (distance + self.error(square)).max(0.0).sqrt()
    }

    /// The centre nearest to a row of this squared length; on a tie, the first.
    #[inline(always)]
    pub(super) fn nearest(&self, (row, square): (DesignRow<'_>, f64)) -> Nearest {
        let mut places = Places::default();
        let groups = self.groups.chunks_exact(self.columns.max(1));
        for (group, (columns, squares)) in groups.zip(&self.squares).enumerate() {
            let products = products(row, columns);
            places.add(group as f64, |place| {
                squares[place] + square - 2.0 * products[place]
            });
        }
        let (centre, least, next) = places.nearest();
        let error = self.error(square);
        if next > least + 4.0 * error {
            return Nearest {
                centre,
                upper: (least + error).max(0.0).sqrt(),
                lower: (next - error).max(0.0).sqrt(),
            };
        }
        // Rounding could affect the result, or a distance is NaN.
        Nearest {
            centre: self.nearest_by_columns(row),
            upper: (least + 4.0 * error).max(0.0).sqrt(),
            lower: (least - error).max(0.0).sqrt(),
        }
    }

    #[cold]
    fn nearest_by_columns(&self, row: DesignRow<'_>) -> usize {
        let mut dense = vec![0.0; self.columns];
        row.write_dense(&mut dense);
        nearest(self.plain, &dense).0
    }
}

/// A row's smallest distances in each lane. Updates are branchless, to avoid mispredictions.
struct Places {
    least: [f64; TOGETHER],
    /// The second smallest distance.
    next: [f64; TOGETHER],
    /// The group with the smallest distance.
    group: [f64; TOGETHER],
}

impl Default for Places {
    fn default() -> Places {
        Places {
            least: [f64::INFINITY; TOGETHER],
            next: [f64::INFINITY; TOGETHER],
            group: [0.0; TOGETHER],
        }
    }
}

#[allow(
    clippy::needless_range_loop,
    reason = "this form vectorizes across lanes"
)]
impl Places {
    /// Updates the minima with the distances to one group.
    #[inline(always)]
    fn add(&mut self, group: f64, distance: impl Fn(usize) -> f64) {
        for place in 0..TOGETHER {
            let (distance, least) = (distance(place), self.least[place]);
            let is_less = distance < least;
            let greater = if is_less { least } else { distance };
            let next = self.next[place];
            self.next[place] = if greater < next { greater } else { next };
            self.group[place] = if is_less { group } else { self.group[place] };
            self.least[place] = if is_less { distance } else { least };
        }
    }

    /// The nearest centre, its distance, and that of the next one.
    #[inline(always)]
    fn nearest(&self) -> (usize, f64, f64) {
        let mut found = (0, f64::INFINITY, f64::INFINITY);
        for place in 0..TOGETHER {
            let (centre, least, next) = found;
            if self.least[place] < least {
                let centre = self.group[place] as usize * TOGETHER + place;
                found = (centre, self.least[place], least.min(self.next[place]));
            } else {
                found = (centre, least, next.min(self.least[place]));
            }
        }
        found
    }
}

/// The inner products of a row with a group of centres.
#[inline(always)]
fn products(row: DesignRow<'_>, columns: &[[f64; TOGETHER]]) -> [f64; TOGETHER] {
    let mut products = [0.0; TOGETHER];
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
pub(crate) fn places(centres: &[Vec<f64>], design: &Design) -> Vec<f64> {
    let rows = (0..design.rows()).map(|row| design.row(row));
    if design.rows() < ROWS_MIN {
        let mut dense = vec![0.0; design.columns()];
        let place = |row: DesignRow<'_>| {
            row.write_dense(&mut dense);
            nearest(centres, &dense).0 as f64
        };
        return rows.map(place).collect();
    }
    let centres = Centres::of(centres);
    let mut places = Vec::with_capacity(design.rows());
    Wide::detect().run(
        #[inline(always)]
        || {
            for row in rows {
                places.push(centres.nearest((row, square(row))).centre as f64);
            }
        },
    );
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_centre_is_that_of_a_plain_loop_and_the_bounds_hold() {
        let spread = |place: usize, factor: f64| ((place + 1) as f64 * factor).fract() * 3.0;
        let numbers: Vec<[f64; 2]> = (0..500)
            .map(|row| [spread(row, 0.618_033_988).floor(), spread(row, 0.754_877_666)])
            .collect();
        let sets: Vec<[u32; 1]> = (0..500).map(|row| [2 + row % 3]).collect();
        let rows = numbers.iter().zip(&sets);
        let rows: Vec<DesignRow<'_>> = rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
        for clusters in [1, 2, 7, 8, 9, 40] {
            // Every third centre is a duplicate, and some coincide with rows.
            let centre = |place: usize| {
                let row = rows[place - place % 3 / 2];
                let mut centre = vec![0.0; 5];
                row.write_dense(&mut centre);
                centre
            };
            let plain: Vec<Vec<f64>> = (0..clusters).map(centre).collect();
            let centres = Centres::of(&plain);
            let design = Design::of(5, &rows);
            let places = places(&plain, &design);
            let mut dense = vec![0.0; 5];
            for (row, place) in rows.iter().zip(places) {
                row.write_dense(&mut dense);
                let (centre, distance) = nearest(&plain, &dense);
                assert_eq!(place, centre as f64, "{clusters} clusters");
                let found = centres.nearest((*row, square(*row)));
                assert_eq!(found.centre, centre);
                assert!(found.upper >= distance.sqrt() && found.upper < distance.sqrt() + 1e-4);
                let others = plain.iter().enumerate().filter(|(place, _)| *place != centre);
                let others = others.map(|(_, other)| nearest(std::slice::from_ref(other), &dense).1);
                assert!(found.lower <= others.fold(f64::INFINITY, f64::min).sqrt());
                assert!(centres.upper((*row, square(*row)), centre) >= distance.sqrt());
            }
        }
    }
}
