//! Bitset kernel for large batches: one bit per row and condition, and one operation per node for 512 rows.
//!
//! Number a tree's leaves from left to right, and let `after[k]` be the set of rows whose leaf is `k` or later. A node splits its
//! leaves `low..high` at some `k`. A row is after `k` if it is after `high`, or if it is after `low` and goes right at the node:
//!
//! `after[k] = after[high] | (after[low] & right[node])`
//!
//! Ancestors split at `low` and `high`, so a top-down pass computes every set. A row's leaf index is the number of sets that
//! contain it. Its Gray code is cheap: bit `j` is the parity of the sets whose `k` is an odd multiple of `2^j`.

use super::bin_classes;
use super::conditions::{Condition, Conditions, Right};
use super::cuts::Cuts;
use super::leaves::{BYTE_LEAVES, Leaves, NodeSpan};
use super::number::Number;
use super::simd::SimdLevel;
use crate::forest::Forest;
use crate::forest::tree::Node;

/// Maximum rows per block.
pub(super) const ROWS: usize = 512;

/// Maximum conditions per forest. Each takes 64 bytes of scratch memory per thread.
const CONDITIONS_MAX: usize = 1 << 18;

/// One bit for each row of a block of `64 * W`: that of row `r` is bit `r / (8 * W)` of byte `r % (8 * W)`, the lowest byte of a word
/// being the first.
type Rows<const W: usize> = [u64; W];

/// A split node.
#[derive(Debug, Clone, Copy)]
struct Step {
    condition: u32,
    /// The last leaf of its left subtree.
    after: u8,
    /// The first leaf of its subtree.
    low: u8,
    /// The last leaf of its subtree.
    high: u8,
}

/// A forest compiled for the bitset kernel.
#[derive(Debug)]
pub(super) struct BitsetKernel {
    /// All conditions, by list of cuts. Sets hold classes instead of bins.
    conditions: Vec<Condition>,
    /// For each list of cuts with set conditions, the class of each bin and the last class.
    classes: Vec<Option<(Vec<u16>, u16)>>,
    steps: Vec<Step>,
    simd: SimdLevel,
}

/// Scratch bitsets for one block.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// For each bin of a list of cuts, the rows in it.
    bins: Vec<u64>,
    /// For each condition, the rows that go right.
    right: Vec<u64>,
}

/// A range of rows in a column-major batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Block<'batch> {
    pub columns: &'batch [&'batch [f64]],
    /// The first row.
    pub first: usize,
    pub rows: usize,
}

impl<'batch> Block<'batch> {
    /// The block's values in one column.
    pub(super) fn values(&self, column: usize) -> &'batch [f64] {
        &self.columns[column][self.first..][..self.rows]
    }
}

impl BitsetKernel {
    /// Returns `None` if a tree has too many leaves, or the forest too many conditions.
    pub(super) fn compile(
        forest: &Forest,
        shapes: &[Vec<NodeSpan>],
        conditions: &Conditions,
        simd: SimdLevel,
    ) -> Option<BitsetKernel> {
        let leaves_max = shapes.iter().map(|shape| shape[0].leaves).max()?;
        if leaves_max > BYTE_LEAVES || conditions.all.len() > CONDITIONS_MAX {
            return None;
        }
        let mut steps = Vec::new();
        for (tree, shape) in forest.trees.iter().zip(shapes) {
            let mut children = 1;
            for span in shape {
                let Node::Split(split) = &tree.nodes[span.position] else {
                    continue;
                };
                steps.push(Step {
                    condition: conditions.all.binary_search(&conditions.condition(split)).ok()? as u32,
                    after: (span.first + shape[children].leaves - 1) as u8,
                    low: span.first as u8,
                    high: (span.first + span.leaves - 1) as u8,
                });
                children += 2;
            }
        }
        let mut merged = conditions.all.clone();
        let mut classes = vec![None; conditions.cuts.len()];
        for list in merged.chunk_by_mut(|one, other| one.cuts == other.cuts) {
            if matches!(list[0].right, Right::Among(_)) {
                let index = list[0].cuts;
                let class_of = bin_classes::merge(list, conditions.cuts[index].missing());
                let last = *class_of.iter().max()?;
                classes[index] = Some((class_of, last));
            }
        }
        Some(BitsetKernel {
            conditions: merged,
            classes,
            steps,
            simd,
        })
    }

    /// Adds the leaves of at most [`ROWS`] rows to their sums, of which there are [`ROWS`] for each output.
    pub(super) fn add<N: Number>(
        &self,
        leaves: &Leaves<N>,
        cuts: &[Cuts],
        block: Block<'_>,
        sums: &mut [N],
        scratch: &mut Scratch,
    ) {
        match block.rows {
            0..=64 => self.add_words::<N, 1>(leaves, cuts, block, sums, scratch),
            65..=256 => self.add_words::<N, 4>(leaves, cuts, block, sums, scratch),
            _ => self.add_words::<N, 8>(leaves, cuts, block, sums, scratch),
        }
    }

    /// Implements `add` for at most `64 * W` rows.
    fn add_words<N: Number, const W: usize>(
        &self,
        leaves: &Leaves<N>,
        cuts: &[Cuts],
        block: Block<'_>,
        sums: &mut [N],
        scratch: &mut Scratch,
    ) {
        self.evaluate::<W>(cuts, block, scratch);
        let right: &[Rows<W>] = scratch.right.as_chunks().0;
        let mut after = [[0; W]; BYTE_LEAVES + 1];
        let mut steps = &self.steps[..];
        for tree in &leaves.trees {
            let (current, others) = steps.split_at(tree.leaves - 1);
            steps = others;
            let numbers = self.simd.run(
                #[inline(always)]
                || find_leaves(current, right, &mut after),
            );
            for output in 0..tree.width {
                let values = leaves.values(tree, output);
                let sums = &mut sums[(tree.output + output) * ROWS..][..block.rows.next_multiple_of(8 * W)];
                for (sums, numbers) in sums.chunks_exact_mut(8 * W).zip(&numbers) {
                    look_up(values, numbers, sums);
                }
            }
        }
    }

    /// Evaluates all conditions for the rows.
    fn evaluate<const W: usize>(&self, cuts: &[Cuts], block: Block<'_>, scratch: &mut Scratch) {
        let words = self.conditions.len() * W;
        if scratch.right.len() < words {
            scratch.right.resize(words, 0);
        }
        let mut results: &mut [Rows<W>] = scratch.right[..words].as_chunks_mut().0;
        let mut conditions = &self.conditions[..];
        for (index, cuts) in cuts.iter().enumerate() {
            let count = conditions.partition_point(|condition| condition.cuts == index);
            let (current, others) = conditions.split_at(count);
            let (right, rest) = results.split_at_mut(count);
            conditions = others;
            results = rest;
            let values = block.values(cuts.column);
            let mut bins = [0; ROWS];
            cuts.bins(values, &mut bins[..values.len()], self.simd);
            let mut last = cuts.missing();
            if let Some((class_of, last_class)) = &self.classes[index] {
                for bin in &mut bins[..values.len()] {
                    *bin = class_of[usize::from(*bin)];
                }
                last = *last_class;
            }
            scratch.bins.clear();
            scratch.bins.resize((usize::from(last) + 1) * W, 0);
            let rows: &mut [Rows<W>] = scratch.bins.as_chunks_mut().0;
            // Use a stride, because consecutive rows often update the same word and would stall on each other.
            for row in (0..8).flat_map(|first| (first..values.len()).step_by(8)) {
                rows[bins[row] as usize][row % (8 * W) / 8] |= 1 << (row % 8 * 8 + row / (8 * W));
            }
            self.simd.run(
                #[inline(always)]
                || evaluate_conditions(current, rows, right),
            );
        }
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let classes = self.classes.iter().flatten();
        let classes: usize = classes.map(|(class_of, _)| size_of_val(&**class_of)).sum();
        size_of_val(&*self.conditions) + classes + size_of_val(&*self.steps)
    }
}

/// Evaluates the conditions of a list of cuts, given the rows in each bin.
#[inline(always)]
fn evaluate_conditions<const W: usize>(conditions: &[Condition], bins: &[Rows<W>], right: &mut [Rows<W>]) {
    let missing = bins[bins.len() - 1];
    let mut above = [0; W];
    let mut next = bins.len().saturating_sub(2);
    for (condition, right) in conditions.iter().zip(right) {
        match &condition.right {
            Right::Above(bin, missing_right) => {
                while next > bin.0 as usize {
                    union_into(&mut above, &bins[next]);
                    next -= 1;
                }
                *right = above;
                if *missing_right {
                    union_into(right, &missing);
                }
            }
            Right::Among(bits) => {
                // A split names the categories that go left, which are usually few.
                let mut left = [0; W];
                for (word, bins) in bits.iter().zip(bins.chunks(64)) {
                    let mut members = !word;
                    while members != 0 {
                        union_into(&mut left, &bins[members.trailing_zeros() as usize]);
                        members &= members - 1;
                    }
                }
                *right = left.map(|word| !word);
            }
        }
    }
}

#[inline(always)]
fn union_into<const W: usize>(rows: &mut Rows<W>, others: &Rows<W>) {
    for (rows, others) in rows.iter_mut().zip(others) {
        *rows |= others;
    }
}

/// The leaf index of each row. Row `r` is at byte `r % (8 * W)` of array `r / (8 * W)`.
#[inline(always)]
fn find_leaves<const W: usize>(
    steps: &[Step],
    right: &[Rows<W>],
    after: &mut [Rows<W>; BYTE_LEAVES + 1],
) -> [Rows<W>; 8] {
    let leaves = steps.len() + 1;
    after[0] = [u64::MAX; W];
    after[leaves] = [0; W];
    for step in steps {
        let right = &right[step.condition as usize];
        let low = &after[step.low as usize];
        let high = &after[step.high as usize + 1];
        after[step.after as usize + 1] = std::array::from_fn(|word| high[word] | (low[word] & right[word]));
    }
    let mut bits: [Rows<W>; 8] = std::array::from_fn(|bit| parity(&after[..leaves], 1 << bit));
    // Decode the Gray code.
    for bit in (0..7).rev() {
        bits[bit] = std::array::from_fn(|word| bits[bit][word] ^ bits[bit + 1][word]);
    }
    // Word `w` of the 8 arrays now holds 8x8 bit matrices. Transpose each one.
    for (shift, mask) in [(4, 0x0f), (2, 0x33), (1, 0x55)] {
        for one in (0..8).filter(|one| one & shift == 0) {
            let other = one | shift;
            let mask = u64::from_ne_bytes([mask; 8]);
            let current = bits[one];
            let others = bits[other];
            let swapped: Rows<W> = std::array::from_fn(|word| (current[word] >> shift ^ others[word]) & mask);
            bits[other] = std::array::from_fn(|word| others[word] ^ swapped[word]);
            bits[one] = std::array::from_fn(|word| current[word] ^ swapped[word] << shift);
        }
    }
    bits
}

/// Whether an odd number of `after[k]` hold, for the odd multiples `k` of `first`.
#[inline(always)]
fn parity<const W: usize>(after: &[Rows<W>], first: usize) -> Rows<W> {
    let mut parity = [0; W];
    let mut next = first;
    while next < after.len() {
        parity = std::array::from_fn(|word| parity[word] ^ after[next][word]);
        next += first * 2;
    }
    parity
}

/// Adds each row's leaf value to its sum. Not inlined, to avoid gather instructions, which are slower than loads on CPUs with the
/// Downfall mitigation.
#[inline(never)]
fn look_up<N: Number, const W: usize>(values: &[N; BYTE_LEAVES], numbers: &Rows<W>, sums: &mut [N]) {
    let numbers = numbers.map(u64::to_le_bytes);
    for (sum, number) in sums.iter_mut().zip(numbers.as_flattened()) {
        *sum += values[*number as usize];
    }
}
