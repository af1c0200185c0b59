//! Stable partitioning of row numbers by their bins, eight at a time where the CPU has AVX2.

use super::SimdLevel;

/// The bins of this many rows are looked up before any is moved, so that the cache misses overlap.
const BLOCK_ROWS: usize = 512;

/// Progress of a partition: the rows read so far, and how many of them went left.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cursor {
    pub(crate) read: usize,
    pub(crate) left: usize,
}

/// Decides the side of each row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sides<'a> {
    /// The bins of consecutive rows, and the first of these rows.
    pub(crate) bins: &'a [u8],
    pub(crate) first: u32,
    /// One bit for each bin, set if it goes left.
    pub(crate) left: [u32; 8],
}

impl SimdLevel {
    /// Moves the unread rows: the left ones to the front of `rows`, and the others to `right`, which must be as long as `rows`. Both
    /// sides keep their order.
    pub(crate) fn partition(
        self,
        rows: &mut [u32],
        right: &mut [u32],
        sides: Sides<'_>,
        cursor: &mut Cursor,
    ) {
        #[cfg(target_arch = "x86_64")]
        if self.0 != super::InstructionSet::Baseline && is_x86_feature_detected!("popcnt") {
            // SAFETY: every level above the baseline includes AVX2, and only `all` constructs them.
            unsafe { avx2::partition(rows, right, sides, cursor) };
        }
        let Cursor { mut read, mut left } = *cursor;
        let mut bins = [0; BLOCK_ROWS];
        while read < rows.len() {
            let count = BLOCK_ROWS.min(rows.len() - read);
            sides.look_up(&rows[read..read + count], &mut bins);
            for bin in &bins[..count] {
                let row = rows[read];
                rows[left] = row;
                right[read - left] = row;
                left += (sides.left[usize::from(bin / 32)] >> (bin % 32) & 1) as usize;
                read += 1;
            }
        }
        *cursor = Cursor { read, left };
    }
}

impl Sides<'_> {
    #[inline(always)]
    fn look_up(&self, rows: &[u32], bins: &mut [u8]) {
        for (bin, row) in bins.iter_mut().zip(rows) {
            *bin = self.bins[(row - self.first) as usize];
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        _mm_cvtsi64_si128, _mm256_andnot_si256, _mm256_castsi256_ps, _mm256_cvtepu8_epi32,
        _mm256_loadu_si256, _mm256_movemask_ps, _mm256_permutevar8x32_epi32, _mm256_set1_epi32,
        _mm256_sllv_epi32, _mm256_srli_epi32, _mm256_storeu_si256,
    };

    use super::{BLOCK_ROWS, Cursor, Sides};

    /// For each byte, the positions of its set bits, one per byte.
    static POSITIONS: [i64; 256] = {
        let mut table = [0; 256];
        let mut byte = 1;
        while byte < table.len() {
            table[byte] = table[byte & (byte - 1)] << 8 | byte.trailing_zeros() as i64;
            byte += 1;
        }
        table
    };

    /// Leaves fewer than eight rows unread.
    #[target_feature(enable = "avx2,popcnt")]
    pub(super) fn partition(rows: &mut [u32], right: &mut [u32], sides: Sides<'_>, cursor: &mut Cursor) {
        let Cursor { mut read, mut left } = *cursor;
        assert!(left <= read && read <= rows.len() && rows.len() <= right.len());
        // SAFETY: the array has eight elements.
        let set = unsafe { _mm256_loadu_si256(sides.left.as_ptr().cast()) };
        let mut block = [[0; 8]; BLOCK_ROWS / 8];
        while rows.len() - read >= 8 {
            let (eights, _) = rows[read..].as_chunks::<8>();
            let block = &mut block[..eights.len().min(BLOCK_ROWS / 8)];
            for (bins, eight) in block.iter_mut().zip(eights) {
                sides.look_up(eight, bins);
            }
            for bins in block {
                let bins = _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(i64::from_le_bytes(*bins)));
                // Shifts each bin's bit of the set into the sign of its lane.
                let words = _mm256_permutevar8x32_epi32(set, _mm256_srli_epi32::<5>(bins));
                let signs = _mm256_sllv_epi32(words, _mm256_andnot_si256(bins, _mm256_set1_epi32(31)));
                let byte = _mm256_movemask_ps(_mm256_castsi256_ps(signs)) as u8;
                // SAFETY: the block has only complete groups, so `read + 8 <= rows.len()`.
                let source = unsafe { _mm256_loadu_si256(rows.as_ptr().add(read).cast()) };
                // The surplus lanes overwrite only rows that have been read.
                for (target, offset, byte) in [
                    (rows.as_mut_ptr(), left, byte),
                    (right.as_mut_ptr(), read - left, !byte),
                ] {
                    let positions = _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(POSITIONS[usize::from(byte)]));
                    let selected = _mm256_permutevar8x32_epi32(source, positions);
                    // SAFETY: `offset <= read`, and neither slice is shorter than `rows`.
                    unsafe { _mm256_storeu_si256(target.add(offset).cast(), selected) };
                }
                left += byte.count_ones() as usize;
                read += 8;
            }
        }
        *cursor = Cursor { read, left };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_instruction_set_partitions_stably() {
        // Every byte occurs as the sides of eight rows, and the last group is partial. Multiples of three go left.
        let goes_left = |row: &u32| (row / 8) >> (row % 8) & 1 == 1;
        let all: Vec<u32> = (16..256 * 8 + 37).collect();
        let bin = |row: &u32| (row % 85 * 3 + if goes_left(row) { 3 } else { 1 + row % 2 }) as u8;
        let bins: Vec<u8> = all.iter().map(bin).collect();
        let mut left = [0_u32; 8];
        (0..256)
            .step_by(3)
            .for_each(|bin| left[bin / 32] |= 1 << (bin % 32));
        let sides = Sides {
            bins: &bins,
            first: 16,
            left,
        };
        let expected: (Vec<u32>, Vec<u32>) = all.iter().copied().partition(goes_left);
        for (simd, pause) in SimdLevel::all().flat_map(|simd| [(simd, 0), (simd, 1_001)]) {
            let mut rows = all.clone();
            let mut right = vec![0; all.len()];
            let mut cursor = Cursor::default();
            simd.partition(&mut rows[..pause], &mut right, sides, &mut cursor);
            simd.partition(&mut rows, &mut right, sides, &mut cursor);
            rows.truncate(cursor.left);
            right.truncate(cursor.read - cursor.left);
            assert_eq!((rows, right), expected, "{simd:?}");
        }
    }
}
