//! Traversal kernel for small batches and large trees, which walks several trees at once.
//!
//! On reaching a leaf, a lane records it and continues at the next tree's root. No branch depends on the row, and no lane waits
//! for a longer path in another.

use super::conditions::{Condition, Conditions, Right};
use super::cuts::Cuts;
use super::leaves::{Leaves, NodeSpan};
use super::number::Number;
use super::simd::{Node, Nodes, STEPS};
use crate::forest::Forest;
use crate::forest::tree::Node as PlainNode;

/// Number of interleaved traversals.
const LANES: usize = 8;

/// Trees per lane before moving to the next row, so that their nodes stay in the L1 cache.
const TREES_PER_LANE: usize = 16;

/// A forest compiled for the traversal kernel.
#[derive(Debug)]
pub(super) struct Walk<T> {
    nodes: Nodes<T>,
    /// The root of each tree.
    roots: Vec<u32>,
    /// The set conditions: the cut list index and a bitset of the bins that go right.
    sets: Vec<(usize, Box<[u64]>)>,
    /// The number of zeros with which a row begins.
    zeros: usize,
    /// The number of bins of a row.
    width: usize,
}

/// Scratch buffers for a block of rows.
#[derive(Debug, Default)]
pub(super) struct Scratch<B> {
    /// For each row: zeros; then for each list of cuts its bin, and its bin if missing sorts first; then for each set whether the
    /// row goes right, as 0 or 1.
    rows: Vec<B>,
    /// The leaves recorded for one row.
    ends: Vec<u32>,
}

impl<T: Node> Walk<T> {
    /// Returns `None` if an index does not fit in a node.
    pub(super) fn compile(
        forest: &Forest,
        shapes: &[Vec<NodeSpan>],
        conditions: &Conditions,
    ) -> Option<Walk<T>> {
        let leaves_max = shapes.iter().map(|shape| shape[0].leaves).max();
        let zeros = leaves_max.unwrap_or(0).div_ceil(1 << T::BIN_BITS);
        let first_set = conditions
            .all
            .partition_point(|condition| matches!(condition.right, Right::Above(..)));
        let width = zeros + conditions.cuts.len() * 2 + conditions.all.len() - first_set;
        let fits = |cuts: &Cuts| T::Bin::try_from(cuts.missing()).is_ok();
        if width > 1 << T::BIN_BITS || !conditions.cuts.iter().all(fits) {
            return None;
        }
        let pack_condition = |condition: &Condition| -> Option<u32> {
            let bins = zeros + condition.cuts * 2;
            let (index, bin) = match &condition.right {
                Right::Above(bin, missing) => (bins + usize::from(!missing), bin.0),
                Right::Among(_) => {
                    let set = conditions.all.binary_search(condition).ok()? - first_set;
                    (zeros + conditions.cuts.len() * 2 + set, 0)
                }
            };
            Some((index as u32) << T::BIN_BITS | u32::from(bin))
        };
        let mut nodes = Vec::new();
        let mut roots = Vec::new();
        for (tree, shape) in forest.trees.iter().zip(shapes) {
            roots.push(u32::try_from(nodes.len()).ok()?);
            let mut children = 1;
            for (position, span) in shape.iter().enumerate() {
                nodes.push(match &tree.nodes[span.position] {
                    PlainNode::Leaf(_) => T::new(shape.len() - position, span.first as u32)?,
                    PlainNode::Split(split) => {
                        children += 2;
                        T::new(
                            children - 2 - position,
                            pack_condition(&conditions.condition(split))?,
                        )?
                    }
                });
            }
        }
        let sets = conditions.all[first_set..]
            .iter()
            .filter_map(|condition| match &condition.right {
                Right::Among(bits) => Some((condition.cuts, bits.clone())),
                Right::Above(..) => None,
            });
        Some(Walk {
            nodes: Nodes::new(nodes, zeros, width)?,
            roots,
            sets: sets.collect(),
            zeros,
            width,
        })
    }

    /// Adds the leaves of the rows to their sums, both given row by row. A row has a bin for each list of cuts.
    pub(super) fn add<N: Number>(
        &self,
        leaves: &Leaves<N>,
        cuts: &[Cuts],
        bins: &[u16],
        sums: &mut [N],
        scratch: &mut Scratch<T::Bin>,
    ) {
        let rows = bins.len() / cuts.len();
        let outputs = sums.len() / rows;
        scratch.rows.clear();
        // Compilation checked that all bins fit.
        let narrow = |bin: u16| T::Bin::try_from(bin).unwrap_or_default();
        for bins in bins.chunks_exact(cuts.len()) {
            let end = scratch.rows.len() + self.zeros;
            scratch.rows.resize(end, T::Bin::default());
            for (bin, cuts) in bins.iter().zip(cuts) {
                let low = if *bin == cuts.missing() { 0 } else { *bin };
                scratch.rows.extend([narrow(*bin), narrow(low)]);
            }
            let goes_right = |(cuts, bits): &(usize, Box<[u64]>)| {
                narrow((bits[bins[*cuts] as usize / 64] >> (bins[*cuts] % 64)) as u16 & 1)
            };
            scratch.rows.extend(self.sets.iter().map(goes_right));
        }
        let all = self.roots.len().div_ceil(LANES);
        let trees_per_lane = if rows > 1 { all.min(TREES_PER_LANE) } else { all };
        let part = trees_per_lane + STEPS;
        let end = self.nodes.end();
        scratch.ends.resize(part * LANES, 0);
        for (block, trees) in self.roots.chunks(trees_per_lane * LANES).enumerate() {
            let roots: [u32; LANES] =
                std::array::from_fn(|lane| trees.get(lane * trees_per_lane).copied().unwrap_or(end));
            for (row, sums) in scratch
                .rows
                .chunks_exact(self.width)
                .zip(sums.chunks_exact_mut(outputs))
            {
                self.nodes.walk(row, roots, &mut scratch.ends);
                let ends = scratch
                    .ends
                    .chunks_exact(part)
                    .flat_map(|ends| &ends[..trees_per_lane]);
                leaves.add(
                    block * trees_per_lane * LANES,
                    ends.map(|end| *end as usize).take(trees.len()),
                    sums,
                );
            }
        }
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let sets = self.sets.iter().map(|(_, bits)| size_of_val(&**bits));
        self.nodes.bytes() + size_of_val(&*self.roots) + size_of_val(&*self.sets) + sets.sum::<usize>()
    }
}
