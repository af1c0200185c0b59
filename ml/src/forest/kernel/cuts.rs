//! Maps column values to bins: small integers that are sufficient to evaluate every split.

use super::simd::SimdLevel;
use crate::forest::tree::ZERO;

/// Maximum cuts per list; a column with more has several lists.
pub(super) const CUTS_MAX: usize = 60_000;

/// Maximum buckets per grid.
const BUCKETS_MAX: usize = 4096;

/// Number of values binned per step.
const CHUNK_LEN: usize = 64;

/// The cuts of a column. A value's bin is the number of cuts at or below it. Missing values get the last bin.
///
/// A uniform grid of buckets first narrows the search to a few cuts. The bucket function is monotonic regardless of rounding, so
/// the bin is exact.
#[derive(Debug)]
pub(super) struct Cuts {
    /// The input column.
    pub column: usize,
    /// Whether values are rounded to `f32` first.
    round: bool,
    /// The largest absolute value that counts as missing. Negative if zero is not missing.
    zero: f64,
    pub count: u16,
    /// The cuts in ascending order, padded with NaN to keep searches in bounds.
    cuts: Vec<f64>,
    /// The number of cuts before each bucket.
    offsets: Vec<u16>,
    /// The lower bound of the grid.
    low: f64,
    /// Buckets per unit.
    scale: f64,
    /// The last bucket.
    last: f64,
    /// The first stride of the search among the cuts of a bucket; a power of two, or 0 if there is nothing to search.
    stride: usize,
}

impl Cuts {
    /// `cuts` must be strictly ascending and have at most [`CUTS_MAX`] entries.
    pub(super) fn new(column: usize, round: bool, zero_is_missing: bool, mut cuts: Vec<f64>) -> Cuts {
        let finite = || cuts.iter().copied().filter(|cut| cut.is_finite());
        let low = finite().next().unwrap_or(0.0);
        let high = finite().next_back().unwrap_or(0.0);
        let buckets = (cuts.len() * 4).next_power_of_two().min(BUCKETS_MAX);
        let last = (buckets - 1) as f64;
        let scale = last / (high - low);
        let mut counts = vec![0_u16; buckets];
        for cut in &cuts {
            counts[bucket(*cut, low, scale, last) as usize] += 1;
        }
        let bucket_len_max = counts.iter().copied().max().unwrap_or(0) as usize;
        let mut sum = 0;
        let offsets = counts.iter().map(|count| {
            sum += count;
            sum - count
        });
        let offsets = offsets.collect();
        let count = cuts.len() as u16;
        let window = (bucket_len_max + 1).next_power_of_two();
        cuts.resize(cuts.len() + window, f64::NAN);
        Cuts {
            column,
            round,
            zero: if zero_is_missing { ZERO } else { -1.0 },
            count,
            cuts,
            offsets,
            low,
            scale,
            last,
            stride: window / 2,
        }
    }

    /// The bin of missing values.
    pub(super) fn missing(&self) -> u16 {
        self.count + 1
    }

    /// The bin of the values just below a cut, which must be in the list.
    pub(super) fn below(&self, cut: f64) -> u16 {
        let cuts = &self.cuts[..self.count as usize];
        cuts.partition_point(|other| *other < cut) as u16
    }

    /// The bin of a value.
    #[inline]
    pub(super) fn bin(&self, value: f64) -> u16 {
        let value = self.rounded(value);
        let bin = self.search(value, bucket(value, self.low, self.scale, self.last));
        if self.is_missing(value) { self.missing() } else { bin }
    }

    /// Bins a slice of values. Uses separate passes, so that those without a search vectorize.
    pub(super) fn bins(&self, values: &[f64], bins: &mut [u16], simd: SimdLevel) {
        for (values, bins) in values.chunks(CHUNK_LEN).zip(bins.chunks_mut(CHUNK_LEN)) {
            // In a ranking, the user's features are the same for all candidates.
            if values.iter().all(|value| value.to_bits() == values[0].to_bits()) {
                let shared = self.bin(values[0]);
                bins.iter_mut().take(values.len()).for_each(|bin| *bin = shared);
                continue;
            }
            let mut buckets = [(0.0, 0); CHUNK_LEN];
            simd.run(
                #[inline(always)]
                || {
                    for (bucket, value) in buckets.iter_mut().zip(values) {
                        let value = self.rounded(*value);
                        *bucket = (value, self::bucket(value, self.low, self.scale, self.last));
                    }
                },
            );
            for (bin, (value, bucket)) in bins.iter_mut().zip(buckets) {
                *bin = self.search(value, bucket);
            }
            simd.run(
                #[inline(always)]
                || {
                    for (bin, (value, _)) in bins.iter_mut().zip(buckets) {
                        *bin = if self.is_missing(value) { self.missing() } else { *bin };
                    }
                },
            );
        }
    }

    /// The bin of a value that is not missing, given its bucket.
    #[inline]
    fn search(&self, value: f64, bucket: u32) -> u16 {
        let mut position = self.offsets[bucket as usize] as usize;
        let mut stride = self.stride;
        while stride > 0 {
            // Comparisons with the NaN padding are false, so the search stays in bounds. Multiplying avoids an unpredictable
            // branch.
            position += stride * usize::from(value >= self.cuts[position + stride - 1]);
            stride /= 2;
        }
        position as u16
    }

    #[inline(always)]
    fn rounded(&self, value: f64) -> f64 {
        if self.round { f64::from(value as f32) } else { value }
    }

    #[inline(always)]
    fn is_missing(&self, value: f64) -> bool {
        value.is_nan() | (value.abs() <= self.zero)
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.cuts) + size_of_val(&*self.offsets)
    }
}

/// The bucket of a value; the first one for NaN.
#[inline(always)]
fn bucket(value: f64, low: f64, scale: f64, last: f64) -> u32 {
    /// Added to a number between 0 and 2^32, it leaves the nearest integer in the lowest bits.
    const ROUND: f64 = (1_u64 << 52) as f64;
    let position = (value - low) * scale;
    let position = if position > 0.0 { position } else { 0.0 };
    let position = if position < last { position } else { last };
    (position + ROUND).to_bits() as u32
}
