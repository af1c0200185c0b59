//! Fixed-point gradient sums per column and bin. "Curvature" means the Hessian.
//!
//! Invariant: a histogram does not depend on row order or partitioning, because each row always adds the same integers and no sum
//! can overflow ([`Scale::new`]).

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// The bins of a column: bin 0 is for missing values, the others ascend with the values.
pub const BINS_MAX: usize = 256;

/// Rows accumulated in a packed word before it is unpacked.
pub(super) const BLOCK_ROWS: usize = 1 << BLOCK_BITS;
const BLOCK_BITS: u32 = 13;
/// Maximum bits per gradient, so that 2^28 rows can be summed.
const GRADIENT_BITS_MAX: u32 = 34;
/// Bits of a non-integer Hessian.
const CURVATURE_BITS: u32 = 16;

/// The gradient and Hessian sums of a set of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sums {
    /// The gradients, in units of 2 to the power of `-Scale::gradient`.
    pub gradient: i64,
    /// The Hessians, in units of 2 to the power of `-Scale::curvature`.
    pub curvature: i64,
}

impl Sums {
    /// Adds two sums.
    pub fn plus(self, other: Sums) -> Sums {
        Sums {
            gradient: self.gradient + other.gradient,
            curvature: self.curvature + other.curvature,
        }
    }

    /// Subtracts the sums of a subset.
    pub fn minus(self, part: Sums) -> Sums {
        Sums {
            gradient: self.gradient - part.gradient,
            curvature: self.curvature - part.curvature,
        }
    }
}

/// The fixed-point scaling and word layout of gradients and Hessians.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// Gradients are multiplied by 2 to this power.
    pub gradient: i32,
    /// Hessians are multiplied by 2 to this power.
    pub curvature: i32,
    /// The number of low bits reserved for the Hessian sum.
    pub shift: u32,
}

impl Scale {
    /// The finest scale for the given maxima. If `is_integer` is set, Hessians are integers and stay unscaled, which leaves more bits
    /// for gradients.
    pub fn new(gradient_max: f64, curvature_max: f64, is_integer: bool) -> Scale {
        let (curvature_bits, curvature) = if is_integer && curvature_max < f64::from(1 << CURVATURE_BITS) {
            (exponent(curvature_max).max(1) as u32, 0)
        } else {
            (CURVATURE_BITS, CURVATURE_BITS as i32 - exponent(curvature_max))
        };
        // One bit more, because rounding can reach the next power of two.
        let shift = curvature_bits + 1 + BLOCK_BITS;
        let gradient_bits = (62 - shift - BLOCK_BITS).min(GRADIENT_BITS_MAX);
        Scale {
            gradient: gradient_bits as i32 - exponent(gradient_max),
            curvature,
            shift,
        }
    }

    /// The factor for gradients.
    pub fn gradient_unit(&self) -> f64 {
        power_of_two(self.gradient)
    }

    /// The factor for Hessians.
    pub fn hessian_unit(&self) -> f64 {
        power_of_two(self.curvature)
    }
}

/// The exponent of the smallest power of two above `value`; 0 for 0.
fn exponent(value: f64) -> i32 {
    // The lower bound keeps the scale factor finite for tiny values.
    if value == 0.0 { 0 } else { libm::frexp(value).1.max(-900) }
}

/// 2 to the power of an integer.
fn power_of_two(exponent: i32) -> f64 {
    libm::scalbn(1.0, exponent)
}

/// The histogram of a node: the sums of every bin, column after column.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Histogram {
    pub rows: u64,
    pub bins: Vec<Sums>,
}

impl Histogram {
    /// An empty histogram.
    pub(super) fn zero(layout: &Layout) -> Histogram {
        Histogram {
            rows: 0,
            bins: vec![Sums::default(); layout.bins()],
        }
    }

    /// Adds the histogram of other rows.
    ///
    /// # Errors
    /// [`Error::Shape`] if the bin counts differ.
    pub fn add(&mut self, other: &Histogram) -> Result<()> {
        if self.bins.len() != other.bins.len() {
            return Err(Error::Shape {
                what: "histogram",
                expected: self.bins.len(),
                actual: other.bins.len(),
            });
        }
        self.rows += other.rows;
        for (sum, addend) in self.bins.iter_mut().zip(&other.bins) {
            *sum = sum.plus(*addend);
        }
        Ok(())
    }

    /// Subtracts a child's histogram, leaving its sibling's.
    pub(super) fn subtract(&mut self, child: &Histogram) {
        self.rows -= child.rows;
        for (sum, part) in self.bins.iter_mut().zip(&child.bins) {
            *sum = sum.minus(*part);
        }
    }
}

/// Each column's bin range in a histogram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Layout {
    /// The first bin of each column, and the end.
    starts: Vec<usize>,
}

impl Layout {
    /// Builds a layout from each column's bin count.
    pub(super) fn new(bins: impl Iterator<Item = usize>) -> Layout {
        let mut starts = vec![0];
        for bins in bins {
            starts.push(starts[starts.len() - 1] + bins);
        }
        Layout { starts }
    }

    pub(super) fn columns(&self) -> usize {
        self.starts.len() - 1
    }

    /// The total number of bins.
    pub(super) fn bins(&self) -> usize {
        self.starts[self.columns()]
    }

    /// The bins of a column.
    pub(super) fn column(&self, column: usize) -> std::ops::Range<usize> {
        self.starts[column]..self.starts[column + 1]
    }
}

/// Packs a gradient and a non-negative Hessian into one word.
#[inline(always)]
pub(super) fn pack(gradient: i64, hessian: i64, shift: u32) -> i64 {
    (gradient << shift) + hessian
}

/// Unpacks a sum of words.
#[inline(always)]
pub(super) fn unpack(word: i64, shift: u32) -> Sums {
    Sums {
        gradient: word >> shift,
        curvature: word & ((1 << shift) - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_block_of_extremes_does_not_overflow_a_word() {
        for (gradient, curvature, is_integer) in [
            (1.0, 0.25, false),
            (3e9, 1.0, true),
            (1e-9, 7.0, true),
            (1.0, 1e-30, false),
        ] {
            let scale = Scale::new(gradient, curvature, is_integer);
            let largest = (gradient * scale.gradient_unit()).round() as i64;
            let hessian = (curvature * scale.hessian_unit()).round() as i64;
            assert!(hessian >= 1, "{scale:?}");
            for sign in [1, -1] {
                let word = pack(sign * largest, hessian, scale.shift);
                let rows = BLOCK_ROWS as i64;
                let sums = unpack(word.checked_mul(rows).unwrap(), scale.shift);
                let expected = Sums {
                    gradient: sign * largest * rows,
                    curvature: hessian * rows,
                };
                assert_eq!(sums, expected, "{scale:?}");
            }
        }
    }
}
