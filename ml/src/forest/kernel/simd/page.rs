//! Evaluates a page of nodes in parallel with SIMD byte permutes.
//!
//! Each node first gathers its byte of the row and selects a child. Pointer jumping then replaces each node's successor with that
//! successor's, doubling the path length in each step.

#[cfg(target_arch = "x86_64")]
use std::arch::x86_64::{
    __m128i, __m512i, _mm_cmpgt_epu8_mask, _mm_cvtsi32_si128, _mm_cvtsi128_si32, _mm_loadu_si128,
    _mm_mask_blend_epi8, _mm_shuffle_epi8, _mm_storeu_si128, _mm512_castsi512_si128, _mm512_cmpgt_epu8_mask,
    _mm512_load_si512, _mm512_loadu_si512, _mm512_mask_add_epi8, _mm512_mask_blend_epi8, _mm512_movepi8_mask,
    _mm512_permutex2var_epi8, _mm512_permutexvar_epi8, _mm512_set1_epi8, _mm512_zextsi128_si512,
};

use super::BytePermute;

/// The contents of a register.
#[derive(Debug, Clone, Copy)]
#[repr(C, align(64))]
pub(crate) struct Bytes(pub [u8; 64]);

/// The bytes of a row; 1 or 4 registers.
pub(crate) type Row<const W: usize> = [Bytes; W];

/// Slots for `N` nodes, where `N` is 16 or 64.
#[derive(Debug, Clone, Copy)]
#[repr(C, align(64))]
pub(crate) struct Page<const N: usize> {
    /// The index of the row byte that each node tests.
    pub byte_index: [u8; N],
    /// Rows with a greater byte go right.
    pub threshold: [u8; N],
    /// The slot of each left child, or of the node itself if a row exits the page there.
    pub left: [u8; N],
    /// The same for the right children.
    pub right: [u8; N],
}

/// Traversal parameters shared by all pages of a forest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageTraversal {
    pub lookup: BytePermute,
    /// The number of 16-level jumps needed to finish every path.
    pub hops: usize,
    /// The index of the leaf before each slot.
    pub before: Bytes,
}

impl<const N: usize> Default for Page<N> {
    /// Every row stays in its starting slot and goes left.
    fn default() -> Page<N> {
        let same = std::array::from_fn(|slot| slot as u8);
        Page {
            byte_index: [0; N],
            threshold: [u8::MAX; N],
            left: same,
            right: same,
        }
    }
}

impl Page<64> {
    /// The indices of the leaves that a row reaches from the slots in `starts`.
    #[inline(always)]
    pub(crate) fn leaves<const W: usize>(
        &self,
        row: &Row<W>,
        starts: &[u8; 16],
        course: &PageTraversal,
    ) -> [u8; 16] {
        #[cfg(target_arch = "x86_64")]
        {
            // SAFETY: a `BytePermute` exists only if the CPU supports these instructions.
            unsafe { leaves(self, row, starts, course) }
        }
        #[cfg(not(target_arch = "x86_64"))]
        {
            starts.map(|start| {
                let (place, right) = plain(self, row, start, course.hops);
                course.before.0[place as usize] + right
            })
        }
    }
}

impl Page<16> {
    /// The last slot on a row's path from `start`, plus 1 if the row goes right there.
    #[inline(always)]
    pub(crate) fn exit<const W: usize>(&self, row: &Row<W>, start: u8, lookup: BytePermute) -> u8 {
        let BytePermute(()) = lookup;
        #[cfg(target_arch = "x86_64")]
        {
            // SAFETY: a `BytePermute` exists only if the CPU supports these instructions.
            unsafe { exit(self, row, start) }
        }
        #[cfg(not(target_arch = "x86_64"))]
        {
            let (place, right) = plain(self, row, start, 1);
            place + right
        }
    }
}

/// Gathers the row's bytes at the given indices.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512vbmi")]
#[inline]
fn look_up<const W: usize>(indices: __m512i, row: &Row<W>) -> __m512i {
    // SAFETY: the load is within the array.
    let load = |bytes: &Bytes| unsafe { _mm512_load_si512(bytes.0.as_ptr().cast()) };
    if let [first, second, third, fourth] = row.as_slice() {
        let low = _mm512_permutex2var_epi8(load(first), indices, load(second));
        let high = _mm512_permutex2var_epi8(load(third), indices, load(fourth));
        _mm512_mask_blend_epi8(_mm512_movepi8_mask(indices), low, high)
    } else {
        _mm512_permutexvar_epi8(indices, load(&row[0]))
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512vbmi")]
#[inline]
fn leaves<const W: usize>(
    page: &Page<64>,
    row: &Row<W>,
    starts: &[u8; 16],
    course: &PageTraversal,
) -> [u8; 16] {
    // SAFETY: the load is within the array.
    let load = |bytes: &[u8; 64]| -> __m512i { unsafe { _mm512_loadu_si512(bytes.as_ptr().cast()) } };
    let bytes = look_up(load(&page.byte_index), row);
    let right = _mm512_cmpgt_epu8_mask(bytes, load(&page.threshold));
    let mut next = _mm512_mask_blend_epi8(right, load(&page.left), load(&page.right));
    for _ in 0..4 {
        next = _mm512_permutexvar_epi8(next, next);
    }
    let before = load(&course.before.0);
    let reached = _mm512_mask_add_epi8(before, right, before, _mm512_set1_epi8(1));
    // SAFETY: the load is within the array.
    let mut indices = _mm512_zextsi128_si512(unsafe { _mm_loadu_si128(starts.as_ptr().cast()) });
    for _ in 0..course.hops {
        indices = _mm512_permutexvar_epi8(indices, next);
    }
    let mut leaves = [0_u8; 16];
    let reached = _mm512_castsi512_si128(_mm512_permutexvar_epi8(indices, reached));
    // SAFETY: the store is within the array.
    unsafe { _mm_storeu_si128(leaves.as_mut_ptr().cast(), reached) };
    leaves
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512vbmi")]
#[inline]
fn exit<const W: usize>(page: &Page<16>, row: &Row<W>, start: u8) -> u8 {
    // SAFETY: the load is within the array.
    let load = |bytes: &[u8; 16]| -> __m128i { unsafe { _mm_loadu_si128(bytes.as_ptr().cast()) } };
    let bytes = _mm512_castsi512_si128(look_up(_mm512_zextsi128_si512(load(&page.byte_index)), row));
    let right = _mm_cmpgt_epu8_mask(bytes, load(&page.threshold));
    let mut next = _mm_mask_blend_epi8(right, load(&page.left), load(&page.right));
    for _ in 0..4 {
        next = _mm_shuffle_epi8(next, next);
    }
    // Stay in registers: loading one byte from memory would have to wait for the whole store.
    let slot = _mm_cvtsi128_si32(_mm_shuffle_epi8(next, _mm_cvtsi32_si128(start.into()))) as u8;
    slot + (right >> (slot % 16) & 1) as u8
}

/// Scalar version. Returns the last slot on the path, and 1 if the row goes right there.
#[cfg(any(test, not(target_arch = "x86_64")))]
fn plain<const N: usize, const W: usize>(page: &Page<N>, row: &Row<W>, start: u8, hops: usize) -> (u8, u8) {
    let goes_right = |slot: usize| {
        let byte_index = page.byte_index[slot] as usize;
        row[byte_index / 64 % W].0[byte_index % 64] > page.threshold[slot]
    };
    let mut slot = start as usize;
    for _ in 0..16 * hops {
        let children = if goes_right(slot) { page.right } else { page.left };
        slot = children[slot] as usize;
    }
    (slot as u8, goes_right(slot).into())
}

#[cfg(test)]
mod tests {
    use rand::{Rng, RngCore, SeedableRng};
    use rand_xoshiro::Xoshiro256Plus;

    use super::*;
    use crate::forest::kernel::simd::SimdLevel;

    fn page<const N: usize>(rng: &mut Xoshiro256Plus) -> Page<N> {
        let mut page = Page::default();
        rng.fill_bytes(&mut page.byte_index);
        rng.fill_bytes(&mut page.threshold);
        for indices in [&mut page.left, &mut page.right] {
            indices.fill_with(|| rng.gen_range(0..N as u8));
        }
        page
    }

    fn compare<const W: usize>(lookup: BytePermute) {
        let mut rng = Xoshiro256Plus::seed_from_u64(7);
        for _ in 0..1000 {
            let mut row = [Bytes([0; 64]); W];
            for bytes in &mut row {
                rng.fill_bytes(&mut bytes.0);
            }
            let large = page::<64>(&mut rng);
            let small = page::<16>(&mut rng);
            let course = PageTraversal {
                lookup,
                hops: rng.gen_range(1..5),
                before: Bytes(std::array::from_fn(|slot| slot as u8 / 2)),
            };
            let starts: [u8; 16] = std::array::from_fn(|_| rng.gen_range(0..64));
            let expected = starts.map(|start| {
                let (slot, right) = plain(&large, &row, start, course.hops);
                slot / 2 + right
            });
            assert_eq!(large.leaves(&row, &starts, &course), expected);
            let (slot, right) = plain(&small, &row, starts[0] % 16, 1);
            assert_eq!(small.exit(&row, starts[0] % 16, lookup), slot + right);
        }
    }

    #[test]
    #[ignore = "needs avx512_vbmi"]
    fn simd_traversal_matches_the_scalar_version() {
        let lookup = SimdLevel::detect().lookup().expect("a CPU with AVX-512 VBMI");
        compare::<1>(lookup);
        compare::<4>(lookup);
    }
}
