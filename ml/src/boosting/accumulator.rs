//! Accumulates gradients by column and bin: the hot loop of training.
//!
//! A row costs one addition per column, because its gradient and Hessian are packed into one word. Its bins are contiguous and
//! read together. A leaf's rows are scattered, so they are prefetched. Sums are unpacked before a word can overflow.
//!
//! Invariant: the sums are integers, so row order does not matter.

use super::binned::BinChunk;
use super::histogram::{BINS_MAX, BLOCK_ROWS, Histogram, Layout, unpack};
use crate::forest::kernel::simd::prefetch;

/// Prefetch distance in rows.
const PREFETCH_DISTANCE: usize = 16;
/// Columns whose bins are read together.
const LANES: usize = 8;

/// A column's sums, one word per bin. Padded so that the same bin of different columns does not map to the same cache set.
type Table = [i64; BINS_MAX + 8];
const EMPTY: Table = [0; BINS_MAX + 8];

type Kernel = fn(&mut [Table], &[u32], (&BinChunk<'_>, &[i64]));
/// The kernels for 1 to 16 columns.
const NARROW_KERNELS: [Kernel; 16] = [
    add_narrow::<1>,
    add_narrow::<2>,
    add_narrow::<3>,
    add_narrow::<4>,
    add_narrow::<5>,
    add_narrow::<6>,
    add_narrow::<7>,
    add_narrow::<8>,
    add_narrow::<9>,
    add_narrow::<10>,
    add_narrow::<11>,
    add_narrow::<12>,
    add_narrow::<13>,
    add_narrow::<14>,
    add_narrow::<15>,
    add_narrow::<16>,
];

/// Sums words that each pack a gradient and a Hessian.
#[derive(Debug, Clone, Default)]
pub(super) struct Accumulator {
    tables: Vec<Table>,
}

impl Accumulator {
    /// Adds `rows` to a histogram. The chunk is row-major, with one byte per bin.
    pub(super) fn add(
        &mut self,
        rows: &[u32],
        chunk: &BinChunk<'_>,
        words: &[i64],
        layout: &Layout,
        shift: u32,
        histogram: &mut Histogram,
    ) {
        self.tables.resize(layout.columns(), EMPTY);
        histogram.rows += rows.len() as u64;
        for block in rows.chunks(BLOCK_ROWS) {
            self.tables.fill(EMPTY);
            add_rows(&mut self.tables, block, (chunk, words));
            for (column, table) in self.tables.iter().enumerate() {
                let sums = &mut histogram.bins[layout.column(column)];
                for (sum, word) in sums.iter_mut().zip(table) {
                    *sum = sum.plus(unpack(*word, shift));
                }
            }
        }
    }
}

/// Adds the word of each row to the table of each column.
fn add_rows(tables: &mut [Table], rows: &[u32], inputs: (&BinChunk<'_>, &[i64])) {
    if let Some(add) = NARROW_KERNELS.get(tables.len().wrapping_sub(1)) {
        return add(tables, rows, inputs);
    }
    // A constant remainder lets the compiler unroll the per-row loop.
    let add = match tables.len() % LANES {
        0 => add_words::<0>,
        1 => add_words::<1>,
        2 => add_words::<2>,
        3 => add_words::<3>,
        4 => add_words::<4>,
        5 => add_words::<5>,
        6 => add_words::<6>,
        _ => add_words::<7>,
    };
    add(tables, rows, inputs);
}

/// [`add_rows`] for exactly `WIDTH` columns. With so few, a variable width costs as many instructions as the additions.
fn add_narrow<const WIDTH: usize>(
    tables: &mut [Table],
    rows: &[u32],
    (chunk, words): (&BinChunk<'_>, &[i64]),
) {
    let tables: &mut [Table; WIDTH] = tables.try_into().expect("there are WIDTH columns");
    let first = chunk.first;
    let (bins, _) = chunk.bins.as_chunks::<WIDTH>();
    // Equal lengths need only one bounds check.
    let count = bins.len().min(words.len() - first as usize);
    let bins = &bins[..count];
    let words = &words[first as usize..][..count];
    let upcoming = rows.get(PREFETCH_DISTANCE..).unwrap_or_default();
    for (row, next) in rows.iter().zip(upcoming) {
        let row = (row - first) as usize;
        let next = (next - first) as usize;
        prefetch(bins, next);
        prefetch(bins.as_flattened(), (next + 1) * WIDTH - 1);
        prefetch(words, next);
        add_row(tables, &bins[row], words[row]);
    }
    for row in &rows[upcoming.len()..] {
        let row = (row - first) as usize;
        add_row(tables, &bins[row], words[row]);
    }
}

#[inline(always)]
fn add_row<const WIDTH: usize>(tables: &mut [Table; WIDTH], bins: &[u8; WIDTH], word: i64) {
    for (table, bin) in tables.iter_mut().zip(bins) {
        add_word(table, *bin, word);
    }
}

/// [`add_rows`] for `LEFT` columns after the last group of eight.
fn add_words<const LEFT: usize>(tables: &mut [Table], rows: &[u32], (chunk, words): (&BinChunk<'_>, &[i64])) {
    let bins = chunk.bins;
    let begin = chunk.first;
    let width = tables.len();
    let (eights, remainder) = tables.as_chunks_mut::<LANES>();
    let remainder: &mut [Table; LEFT] = remainder.try_into().expect("the remainder has LEFT columns");
    for (index, row) in rows.iter().enumerate() {
        if let Some(upcoming) = rows.get(index + PREFETCH_DISTANCE) {
            let first = (*upcoming - begin) as usize * width;
            // A row's bins can span two cache lines.
            prefetch(bins, first);
            prefetch(bins, first + width - 1);
            prefetch(words, *upcoming as usize);
        }
        let first = (*row - begin) as usize * width;
        let word = words[*row as usize];
        let (bin_eights, bins) = bins[first..first + width].as_chunks::<LANES>();
        for (tables, bins) in eights.iter_mut().zip(bin_eights) {
            let bins = u64::from_le_bytes(*bins);
            for (index, table) in tables.iter_mut().enumerate() {
                add_word(table, (bins >> (8 * index)) as u8, word);
            }
        }
        let bins: &[u8; LEFT] = bins.try_into().expect("the remainder has LEFT columns");
        for (table, bin) in remainder.iter_mut().zip(bins) {
            add_word(table, *bin, word);
        }
    }
}

#[inline(always)]
fn add_word(table: &mut Table, bin: u8, word: i64) {
    let sum = &mut table[usize::from(bin)];
    *sum = sum.wrapping_add(word);
}

#[cfg(test)]
mod tests {
    use super::super::histogram::{Sums, pack};
    use super::*;

    fn all(bins: &[u8]) -> BinChunk<'_> {
        BinChunk {
            bins,
            first: 0,
            end: u32::MAX,
        }
    }

    #[test]
    fn histogram_is_independent_of_row_partitioning() {
        let layout = Layout::new([3, 256].into_iter());
        let rows: Vec<u32> = (0..40_000).collect();
        let bins: Vec<u8> = rows
            .iter()
            .flat_map(|row| [(row % 3) as u8, (row * 7 % 256) as u8])
            .collect();
        let words: Vec<i64> = rows
            .iter()
            .map(|row| pack(i64::from(*row) - 20_000, i64::from(row % 5), 20))
            .collect();
        let mut accumulator = Accumulator::default();
        let mut histogram = |parts: &[&[u32]]| {
            let mut sum = Histogram::zero(&layout);
            for part in parts {
                accumulator.add(part, &all(&bins), &words, &layout, 20, &mut sum);
            }
            sum
        };
        let whole = histogram(&[&rows]);
        assert_eq!(whole, histogram(&[&rows[31_000..], &rows[..7], &rows[7..31_000]]));
        let gradients = |column: usize| -> i64 {
            whole.bins[layout.column(column)]
                .iter()
                .map(|sum| sum.gradient)
                .sum()
        };
        assert_eq!((gradients(0), gradients(1)), (-20_000, -20_000));
    }

    #[test]
    fn every_column_count_accumulates_correctly() {
        for width in 1..=25_usize {
            let layout = Layout::new(std::iter::repeat_n(BINS_MAX, width));
            let rows: Vec<u32> = (0..100).collect();
            let bin = |row: usize, column: usize| (row * 31 + column * 7) as u8;
            let bins: Vec<u8> = (0..100 * width)
                .map(|index| bin(index / width, index % width))
                .collect();
            let words: Vec<i64> = rows.iter().map(|row| pack(i64::from(*row), 1, 20)).collect();
            let mut histogram = Histogram::zero(&layout);
            Accumulator::default().add(&rows, &all(&bins), &words, &layout, 20, &mut histogram);
            let mut expected = vec![Sums::default(); BINS_MAX * width];
            for row in 0..100 {
                for column in 0..width {
                    let sum = &mut expected[column * BINS_MAX + usize::from(bin(row, column))];
                    (sum.gradient, sum.curvature) = (sum.gradient + row as i64, sum.curvature + 1);
                }
            }
            assert_eq!(histogram.bins, expected, "{width} columns");
        }
    }
}
