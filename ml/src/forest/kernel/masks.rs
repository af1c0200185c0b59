//! Bitmask kernel for small batches and small trees.
//!
//! A node at which a row goes right eliminates the leaves of its left subtree. The row's leaf is the leftmost one that no node
//! eliminates, whether or not the row visits that node (Lucchese et al., "QuickScorer", SIGIR 2015). QuickScorer scans a column's
//! nodes up to the row's value. Here, the cumulative masks of all trees are precomputed as a *line* every few bins. A row applies
//! one line per column, then the nodes between that line's bin and its own.

use super::conditions::{Conditions, Right};
use super::leaves::{Leaves, NodeSpan};
use super::number::Number;
use super::simd::SimdLevel;
use crate::forest::Forest;
use crate::forest::tree::Node;

/// Maximum leaves per tree.
const LEAVES_MAX: usize = 64;

/// Maximum number of trees.
const TREES_MAX: usize = 1 << 20;

/// Maximum total size of the lines in bytes, so that they stay in cache.
const BYTES_MAX: usize = 1 << 20;

/// Log2 of the maximum bins per line. Beyond this, traversal is faster.
const SHIFT_MAX: u32 = 6;

/// With more columns than this, traversal is faster.
const COLUMNS_MAX: usize = 64;

/// Number of blocks of a line that are combined in registers.
const BLOCKS: usize = 4;

/// Part of a line, with a bit set for each remaining leaf. Each word covers one tree, or two if they have at most 32 leaves.
#[derive(Debug, Clone, Copy, Default)]
#[repr(align(64))]
struct Block([u64; 8]);

/// A forest compiled for the bitmask kernel.
#[derive(Debug)]
pub(super) struct MaskKernel {
    columns: Vec<Column>,
    lines: Vec<Block>,
    /// The length of a line.
    width: usize,
    /// Whether each word covers two trees.
    in_pairs: bool,
    /// The numeric splits, sorted by column and then by cut.
    nodes: Vec<NodeMask>,
    /// For each bin of each column, the number of nodes before the first one at which a row in it goes left.
    offsets: Vec<u32>,
    simd: SimdLevel,
}

/// The layout of one cut list's lines.
#[derive(Debug, Clone, Copy)]
struct Column {
    /// Its first line. Each covers `1 << shift` bins and is exact for the first of them; the last one is for missing values.
    line: usize,
    shift: u32,
    /// The bin of missing values.
    missing: usize,
    /// Its first bin in `offsets`.
    bin: usize,
}

/// The leaves that remain if a row goes right at a node.
#[derive(Debug, Clone, Copy)]
struct NodeMask {
    /// The index of the word within a line.
    word: u32,
    leaves: u64,
}

impl Column {
    fn lines(&self) -> usize {
        self.missing.div_ceil(1 << self.shift) + 1
    }

    /// The line of a bin.
    #[inline(always)]
    fn line(&self, bin: usize) -> usize {
        let line = if bin == self.missing { self.lines() - 1 } else { bin >> self.shift };
        self.line + line
    }

    /// The bin for which a line is exact.
    fn bin(&self, line: usize) -> usize {
        if line == self.lines() - 1 { self.missing } else { line << self.shift }
    }
}

impl NodeMask {
    fn new(tree: usize, left: NodeSpan, in_pairs: bool) -> NodeMask {
        let leaves = (u64::MAX >> (64 - left.leaves)) << left.first;
        let (word, leaves) = if in_pairs { (tree / 2, leaves << (tree % 2 * 32)) } else { (tree, leaves) };
        NodeMask {
            word: word as u32,
            leaves: !leaves,
        }
    }
}

impl MaskKernel {
    /// Returns `None` if another kernel would be faster.
    pub(super) fn compile(
        forest: &Forest,
        shapes: &[Vec<NodeSpan>],
        conditions: &Conditions,
        simd: SimdLevel,
    ) -> Option<MaskKernel> {
        let leaves_max = shapes.iter().map(|shape| shape[0].leaves).max()?;
        if leaves_max > LEAVES_MAX || shapes.len() > TREES_MAX || conditions.cuts.len() > COLUMNS_MAX {
            return None;
        }
        let in_pairs = leaves_max <= LEAVES_MAX / 2;
        let words = if in_pairs { shapes.len().div_ceil(2) } else { shapes.len() };
        let width = words.div_ceil(8).next_multiple_of(BLOCKS);
        let lines_max = BYTES_MAX / size_of::<Block>() / width;
        let (columns, count) = (0..=SHIFT_MAX)
            .map(|shift| columns(conditions, shift))
            .find(|(_, count)| *count <= lines_max)?;
        let mut masks = MaskKernel {
            lines: vec![Block([u64::MAX; 8]); count * width],
            columns,
            width,
            in_pairs,
            nodes: Vec::new(),
            offsets: Vec::new(),
            simd,
        };
        masks.build_masks(forest, shapes, conditions);
        Some(masks)
    }

    /// Records the leaves that each node eliminates.
    fn build_masks(&mut self, forest: &Forest, shapes: &[Vec<NodeSpan>], conditions: &Conditions) {
        let mut nodes = Vec::new();
        for (index, (tree, shape)) in forest.trees.iter().zip(shapes).enumerate() {
            let mut children = 1;
            for span in shape {
                let Node::Split(split) = &tree.nodes[span.position] else {
                    continue;
                };
                let mask = NodeMask::new(index, shape[children], self.in_pairs);
                children += 2;
                let condition = conditions.condition(split);
                let column = self.columns[condition.cuts];
                for line in 0..column.lines() {
                    if condition
                        .right
                        .contains(column.bin(line) as u16, column.missing as u16)
                    {
                        let line = &mut self.lines[(column.line + line) * self.width..][..self.width];
                        line[mask.word as usize / 8].0[mask.word as usize % 8] &= mask.leaves;
                    }
                }
                if let Right::Above(last, _) = condition.right {
                    nodes.push((condition.cuts, last.0 as usize, mask));
                }
            }
        }
        nodes.sort_by_key(|(column, last, _)| (*column, *last));
        for (index, column) in self.columns.iter().enumerate() {
            let goes_left = |bin| nodes.partition_point(|(column, last, _)| (*column, *last) < (index, bin));
            self.offsets
                .extend((0..=column.missing).map(|bin| goes_left(bin) as u32));
        }
        self.nodes = nodes.into_iter().map(|(_, _, mask)| mask).collect();
    }

    /// Adds the leaves of the rows to their sums, both given row by row. A row has a bin for each list of cuts.
    pub(super) fn add<N: Number>(
        &self,
        leaves: &Leaves<N>,
        bins: &[u16],
        sums: &mut [N],
        remaining: &mut Vec<[u64; 8]>,
    ) {
        let outputs = sums.len() / (bins.len() / self.columns.len());
        remaining.resize(self.width, [0; 8]);
        for (bins, sums) in bins
            .chunks_exact(self.columns.len())
            .zip(sums.chunks_exact_mut(outputs))
        {
            self.simd.run(
                #[inline(always)]
                || self.apply_masks(bins, remaining),
            );
            let remaining = remaining.as_flattened().iter();
            if self.in_pairs {
                let remaining =
                    remaining.flat_map(|remaining| [*remaining as u32, (*remaining >> 32) as u32]);
                leaves.add(
                    0,
                    remaining.map(|remaining| remaining.trailing_zeros() as usize),
                    sums,
                );
            } else {
                leaves.add(
                    0,
                    remaining.map(|remaining| remaining.trailing_zeros() as usize),
                    sums,
                );
            }
        }
    }

    /// Computes the leaves that no column eliminates.
    #[inline(always)]
    fn apply_masks(&self, bins: &[u16], remaining: &mut [[u64; 8]]) {
        let mut lines = [0; COLUMNS_MAX];
        for ((line, column), bin) in lines.iter_mut().zip(&self.columns).zip(bins) {
            *line = column.line(*bin as usize) * self.width;
        }
        for (index, remaining) in remaining.as_chunks_mut::<BLOCKS>().0.iter_mut().enumerate() {
            let mut blocks = [Block([u64::MAX; 8]); BLOCKS];
            for line in &lines[..bins.len()] {
                let masks = &self.lines[line + index * BLOCKS..][..BLOCKS];
                for (remaining, masks) in blocks.iter_mut().zip(masks) {
                    for (remaining, mask) in remaining.0.iter_mut().zip(masks.0) {
                        *remaining &= mask;
                    }
                }
            }
            *remaining = blocks.map(|block| block.0);
        }
        let remaining = remaining.as_flattened_mut();
        for (column, bin) in self.columns.iter().zip(bins) {
            let bin = *bin as usize;
            if column.shift == 0 || bin == column.missing {
                continue;
            }
            let first = bin >> column.shift << column.shift;
            let between = self.offsets[column.bin + first] as usize..self.offsets[column.bin + bin] as usize;
            for node in &self.nodes[between] {
                remaining[node.word as usize] &= node.leaves;
            }
        }
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.lines) + size_of_val(&*self.nodes) + size_of_val(&*self.offsets)
    }
}

/// Lays out the columns with `1 << shift` bins per line, and returns the total line count. Set columns get one line per bin.
fn columns(conditions: &Conditions, shift: u32) -> (Vec<Column>, usize) {
    let has_sets = |index| {
        let mut all = conditions.all.iter().filter(|condition| condition.cuts == index);
        all.any(|condition| matches!(condition.right, Right::Among(_)))
    };
    let mut line = 0;
    let mut bin = 0;
    let columns = conditions.cuts.iter().enumerate().map(|(index, cuts)| {
        let column = Column {
            line,
            shift: if has_sets(index) { 0 } else { shift },
            missing: cuts.missing() as usize,
            bin,
        };
        line += column.lines();
        bin += column.missing + 1;
        column
    });
    (columns.collect(), line)
}
