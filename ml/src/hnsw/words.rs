//! Vectors packed into 64-bit words, and their distances. Stored words are atomic, because searches run during insertions.
#![allow(unsafe_code, reason = "SSE2 intrinsics, which every x86-64 CPU has")]

use std::sync::atomic::{AtomicU64, Ordering};

const CACHE_LINE_BYTES: usize = 64;
/// The most bytes that one prefetch requests. The CPU's own prefetcher continues from there.
const PREFETCH_BYTES_MAX: usize = 512;
/// A vector is padded with zeros to a multiple of this many words.
const STEP_WORDS: usize = 4;

/// How a graph stores and compares vectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// The dot product of unit vectors, in 16-bit fixed point.
    UnitDotProduct,
    /// The dot product, in `f32`.
    DotProduct,
    /// The Euclidean distance, in `f32`.
    Euclidean,
}

impl Metric {
    /// The number of words per vector.
    pub(super) const fn words(self, dimension: usize) -> usize {
        let per_word = if matches!(self, Self::UnitDotProduct) {
            4
        } else {
            2
        };
        dimension.div_ceil(per_word).next_multiple_of(STEP_WORDS)
    }

    pub(super) fn pack(self, numbers: &[f32]) -> Vec<u64> {
        let fixed = |word: u64, number: &f32| {
            word << 16 | u64::from((number * f32::from(i16::MAX)).round() as i16 as u16)
        };
        let float = |word: u64, number: &f32| word << 32 | u64::from(number.to_bits());
        let mut words: Vec<u64> = match self {
            Self::UnitDotProduct => numbers.chunks(4).map(|part| part.iter().fold(0, fixed)).collect(),
            Self::DotProduct | Self::Euclidean => {
                numbers.chunks(2).map(|part| part.iter().fold(0, float)).collect()
            }
        };
        words.resize(self.words(numbers.len()), 0);
        words
    }

    /// A number that is smaller for nearer vectors.
    #[inline]
    pub(super) fn distance(self, query: &[u64], stored: &[AtomicU64]) -> u32 {
        #[cfg(target_arch = "x86_64")]
        // SAFETY: SSE2 is part of x86-64.
        let (fixed, float) = (
            || unsafe { sse2::fixed(query, stored) },
            || unsafe { sse2::float(self, query, stored) },
        );
        #[cfg(not(target_arch = "x86_64"))]
        let (fixed, float) = (
            || portable::fixed(query, stored),
            || portable::float(self, query, stored),
        );
        match self {
            Self::UnitDotProduct => !(fixed() as u32 ^ (1 << 31)),
            Self::DotProduct => !ordered(float()),
            Self::Euclidean => ordered(float()),
        }
    }
}

/// Starts to load these values into the CPU's cache.
#[inline]
pub fn prefetch<T>(values: &[T]) {
    let start = values.as_ptr().cast::<i8>();
    let skew = start.addr() % CACHE_LINE_BYTES;
    for offset in (0..skew + size_of_val(values).min(PREFETCH_BYTES_MAX)).step_by(CACHE_LINE_BYTES) {
        let line = start.wrapping_sub(skew).wrapping_add(offset);
        #[cfg(target_arch = "x86_64")]
        // SAFETY: a prefetch accepts any address, and changes no state.
        unsafe {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(line);
        }
        #[cfg(target_arch = "aarch64")]
        // SAFETY: as above.
        unsafe {
            std::arch::asm!("prfm pldl1keep, [{}]", in(reg) line, options(nostack, readonly, preserves_flags));
        }
    }
}

/// An integer with the same order as the number.
fn ordered(number: f32) -> u32 {
    let bits = number.to_bits();
    bits ^ (((bits as i32) >> 31) as u32 | 1 << 31)
}

/// The words of two vectors, one step at a time.
#[inline]
fn steps(
    query: &[u64],
    stored: &[AtomicU64],
) -> impl Iterator<Item = ([u64; STEP_WORDS], [u64; STEP_WORDS])> {
    let pairs = query
        .as_chunks::<STEP_WORDS>()
        .0
        .iter()
        .zip(stored.as_chunks::<STEP_WORDS>().0);
    pairs.map(|(query, stored)| {
        let load = |index: usize| stored[index].load(Ordering::Relaxed);
        (*query, [load(0), load(1), load(2), load(3)])
    })
}

#[cfg(target_arch = "x86_64")]
mod sse2 {
    use std::arch::x86_64::{
        __m128i, _mm_add_epi32, _mm_add_ps, _mm_castsi128_ps, _mm_cvtsi128_si32, _mm_cvtss_f32,
        _mm_madd_epi16, _mm_movehl_ps, _mm_mul_ps, _mm_set_epi64x, _mm_setzero_ps, _mm_setzero_si128,
        _mm_shuffle_epi32, _mm_shuffle_ps, _mm_sub_ps,
    };

    use super::{AtomicU64, Metric, STEP_WORDS, steps};

    #[inline]
    #[target_feature(enable = "sse2")]
    fn half(words: [u64; STEP_WORDS], index: usize) -> __m128i {
        _mm_set_epi64x(words[2 * index + 1] as i64, words[2 * index] as i64)
    }

    #[inline]
    #[target_feature(enable = "sse2")]
    pub(super) fn fixed(query: &[u64], stored: &[AtomicU64]) -> i32 {
        let mut sum = _mm_setzero_si128();
        for (query, stored) in steps(query, stored) {
            let low = _mm_madd_epi16(half(query, 0), half(stored, 0));
            let high = _mm_madd_epi16(half(query, 1), half(stored, 1));
            sum = _mm_add_epi32(sum, _mm_add_epi32(low, high));
        }
        sum = _mm_add_epi32(sum, _mm_shuffle_epi32::<0b1110>(sum));
        _mm_cvtsi128_si32(_mm_add_epi32(sum, _mm_shuffle_epi32::<1>(sum)))
    }

    #[inline]
    #[target_feature(enable = "sse2")]
    pub(super) fn float(metric: Metric, query: &[u64], stored: &[AtomicU64]) -> f32 {
        let mut sums = [_mm_setzero_ps(); 2];
        for (query, stored) in steps(query, stored) {
            for (index, sum) in sums.iter_mut().enumerate() {
                let left = _mm_castsi128_ps(half(query, index));
                let right = _mm_castsi128_ps(half(stored, index));
                let term = match metric {
                    Metric::Euclidean => _mm_mul_ps(_mm_sub_ps(left, right), _mm_sub_ps(left, right)),
                    Metric::DotProduct | Metric::UnitDotProduct => _mm_mul_ps(left, right),
                };
                *sum = _mm_add_ps(*sum, term);
            }
        }
        let four = _mm_add_ps(sums[0], sums[1]);
        let two = _mm_add_ps(four, _mm_movehl_ps(four, four));
        _mm_cvtss_f32(_mm_add_ps(two, _mm_shuffle_ps::<1>(two, two)))
    }
}

#[cfg(any(test, not(target_arch = "x86_64")))]
mod portable {
    use super::{AtomicU64, Metric, STEP_WORDS, steps};

    pub(super) fn fixed(query: &[u64], stored: &[AtomicU64]) -> i32 {
        let mut lanes = [0_i32; 4 * STEP_WORDS];
        for (query, stored) in steps(query, stored) {
            for (index, lane) in lanes.iter_mut().enumerate() {
                let number =
                    |words: [u64; STEP_WORDS]| i32::from((words[index / 4] >> (index % 4 * 16)) as i16);
                *lane = lane.wrapping_add(number(query) * number(stored));
            }
        }
        lanes.into_iter().fold(0, i32::wrapping_add)
    }

    pub(super) fn float(metric: Metric, query: &[u64], stored: &[AtomicU64]) -> f32 {
        let mut lanes = [0.0_f32; 2 * STEP_WORDS];
        for (query, stored) in steps(query, stored) {
            for (index, lane) in lanes.iter_mut().enumerate() {
                let number =
                    |words: [u64; STEP_WORDS]| f32::from_bits((words[index / 2] >> (index % 2 * 32)) as u32);
                let (left, right) = (number(query), number(stored));
                *lane += match metric {
                    Metric::Euclidean => (left - right) * (left - right),
                    Metric::DotProduct | Metric::UnitDotProduct => left * right,
                };
            }
        }
        lanes.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(metric: Metric, numbers: &[f32]) -> Vec<AtomicU64> {
        metric.pack(numbers).into_iter().map(AtomicU64::new).collect()
    }

    #[test]
    fn float_distances_match_their_definitions() {
        let left: Vec<f32> = (0..19_u8).map(f32::from).collect();
        for (metric, sum, distance) in [
            (Metric::DotProduct, -171.0, !ordered(-171.0)),
            (Metric::Euclidean, 2_470.0, ordered(2_470.0)),
        ] {
            let (query, stored) = (metric.pack(&left), stored(metric, &[-1.0; 19]));
            assert_eq!(portable::float(metric, &query, &stored), sum);
            assert_eq!(metric.distance(&query, &stored), distance);
        }
        assert!([-2.0, -1.0, 0.0, 1.0, f32::INFINITY].map(ordered).is_sorted());
    }

    #[test]
    fn fixed_point_distances_match_their_definition() {
        let metric = Metric::UnitDotProduct;
        let (query, opposite) = (metric.pack(&[0.25; 16]), stored(metric, &[-0.25; 16]));
        assert_eq!(portable::fixed(&query, &opposite), -(1 << 30));
        assert_eq!(metric.distance(&query, &opposite), (3 << 30) - 1);
        assert_eq!(
            metric.distance(&query, &stored(metric, &[0.25; 16])),
            (1 << 30) - 1
        );
    }
}
