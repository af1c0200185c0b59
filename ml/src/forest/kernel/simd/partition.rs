//! Stable partitioning of row numbers, with byte-indexed permutations where the CPU has AVX2.

use super::{InstructionSet, SimdLevel};

/// The rows that one mask describes.
pub(crate) const MASK_ROWS: usize = 64;

/// Progress of a partition: the rows read so far, and how many of them went left.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cursor {
    pub(crate) read: usize,
    pub(crate) left: usize,
}

impl SimdLevel {
    /// Moves the next `count` rows, at most [`MASK_ROWS`]: those with a bit in `mask` to the front of `rows`, and the others to
    /// `right`, which must be as long as `rows`. Both sides keep their order.
    #[inline]
    pub(crate) fn partition(
        self,
        rows: &mut [u32],
        right: &mut [u32],
        (mask, count): (u64, usize),
        cursor: &mut Cursor,
    ) {
        #[cfg(target_arch = "x86_64")]
        if count == MASK_ROWS && self.0 != InstructionSet::Baseline {
            // SAFETY: every level above the baseline includes AVX2, and only `all` constructs them.
            return unsafe { avx2::partition(rows, right, mask, cursor) };
        }
        for bit in 0..count {
            let row = rows[cursor.read];
            rows[cursor.left] = row;
            right[cursor.read - cursor.left] = row;
            cursor.left += (mask >> bit & 1) as usize;
            cursor.read += 1;
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        _mm_cvtsi64_si128, _mm256_cvtepu8_epi32, _mm256_loadu_si256, _mm256_permutevar8x32_epi32,
        _mm256_storeu_si256,
    };

    use super::Cursor;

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

    #[target_feature(enable = "avx2")]
    pub(super) fn partition(rows: &mut [u32], right: &mut [u32], mask: u64, cursor: &mut Cursor) {
        let Cursor { mut read, mut left } = *cursor;
        for byte in mask.to_le_bytes() {
            let source = &rows[read..read + 8];
            // SAFETY: the slice has eight elements.
            let source = unsafe { _mm256_loadu_si256(source.as_ptr().cast()) };
            // The surplus lanes overwrite only rows that have been read.
            for (target, byte) in [
                (&mut rows[left..left + 8], byte),
                (&mut right[read - left..][..8], !byte),
            ] {
                let positions = _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(POSITIONS[usize::from(byte)]));
                let selected = _mm256_permutevar8x32_epi32(source, positions);
                // SAFETY: the slice has eight elements.
                unsafe { _mm256_storeu_si256(target.as_mut_ptr().cast(), selected) };
            }
            left += byte.count_ones() as usize;
            read += 8;
        }
        *cursor = Cursor { read, left };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_instruction_set_partitions_stably() {
        // Every byte occurs as a mask of eight rows, and the last mask is partial.
        let goes_left = |row: &u32| (row / 8) >> (row % 8) & 1 == 1;
        let all: Vec<u32> = (0..256 * 8 + 37).collect();
        let expected: (Vec<u32>, Vec<u32>) = all.iter().copied().partition(goes_left);
        for simd in SimdLevel::all() {
            let (mut rows, mut right, mut cursor) = (all.clone(), vec![0; all.len()], Cursor::default());
            for block in all.chunks(MASK_ROWS) {
                let mask = (block.iter().rev()).fold(0, |mask, row| mask << 1 | u64::from(goes_left(row)));
                simd.partition(&mut rows, &mut right, (mask, block.len()), &mut cursor);
            }
            rows.truncate(cursor.left);
            right.truncate(cursor.read - cursor.left);
            assert_eq!((rows, right), expected, "{simd:?}");
        }
    }
}
