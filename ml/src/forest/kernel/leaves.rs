//! The leaf values of a compiled forest.

use super::number::Number;
use crate::forest::Forest;
use crate::forest::tree::{Leaf, Node, Tree};

/// Maximum leaves per tree when leaf indices are bytes.
pub(super) const BYTE_LEAVES: usize = 256;

/// The values of all leaves. The leaves of a tree are numbered from left to right.
#[derive(Debug)]
pub(super) struct Leaves<N> {
    pub trees: Vec<LeafLayout>,
    /// Whether the forest has a single output.
    single_output: bool,
    values: Vec<N>,
}

/// The location of a tree's leaf values, and the outputs that they add to.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeafLayout {
    pub leaves: usize,
    /// The first output to which they add.
    pub output: usize,
    /// The number of outputs that they add to.
    pub width: usize,
    /// The position of the first leaf's value for the first output. The other leaves follow, then the other outputs.
    first: usize,
}

impl<N: Number> Leaves<N> {
    /// Returns `None` if a leaf is linear, or if a leaf value or base score is not exactly representable as `N`.
    pub(super) fn compile(forest: &Forest, shapes: &[Vec<NodeSpan>]) -> Option<Leaves<N>> {
        forest
            .start
            .iter()
            .try_for_each(|start| N::exactly(*start).map(|_| ()))?;
        let mut leaves = Leaves {
            trees: Vec::new(),
            single_output: forest.outputs() == 1,
            values: Vec::new(),
        };
        for (tree, shape) in forest.trees.iter().zip(shapes) {
            let layout = LeafLayout {
                leaves: shape[0].leaves,
                output: tree.output as usize,
                width: tree.width as usize,
                first: leaves.values.len(),
            };
            leaves.trees.push(layout);
            leaves
                .values
                .resize(layout.first + layout.leaves * layout.width, N::default());
            for span in shape {
                match &tree.nodes[span.position] {
                    Node::Leaf(Leaf::Constant { first }) => {
                        let values = &tree.values[*first as usize..][..layout.width];
                        for (output, value) in values.iter().enumerate() {
                            leaves.values[layout.first + output * layout.leaves + span.first] =
                                N::exactly(*value)?;
                        }
                    }
                    Node::Leaf(Leaf::Linear { .. }) => return None,
                    Node::Split(_) => {}
                }
            }
        }
        // Pad, so that any byte index from the last tree is in bounds.
        leaves
            .values
            .resize(leaves.values.len() + BYTE_LEAVES, N::default());
        Some(leaves)
    }

    /// Adds the given leaves to a row's sums, one per tree starting at `first`.
    #[inline]
    pub(super) fn add(&self, first: usize, leaf_indices: impl Iterator<Item = usize>, sums: &mut [N]) {
        let trees = self.trees[first..].iter().zip(leaf_indices);
        if self.single_output {
            let mut sum = sums[0];
            for (tree, leaf) in trees {
                sum += self.values[tree.first + leaf];
            }
            sums[0] = sum;
            return;
        }
        for (tree, leaf) in trees {
            for (output, sum) in sums[tree.output..][..tree.width].iter_mut().enumerate() {
                *sum += self.values[tree.first + output * tree.leaves + leaf];
            }
        }
    }

    /// The values of a tree's leaves for one of its outputs, extended to a fixed length.
    pub(super) fn values(&self, tree: &LeafLayout, output: usize) -> &[N; BYTE_LEAVES] {
        let values = &self.values[tree.first + output * tree.leaves..];
        values.first_chunk().expect("leaf values are padded")
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.trees) + size_of_val(&*self.values)
    }
}

/// A node and the range of leaves under it.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeSpan {
    /// Its position in the tree.
    pub position: usize,
    /// The index of the first leaf under it.
    pub first: usize,
    /// The number of leaves under it; 1 if it is a leaf.
    pub leaves: usize,
}

/// The reachable nodes of a tree in breadth-first order: the children of the n-th split are at `2n + 1` and `2n + 2`. Returns
/// `None` if two nodes share a child.
pub(super) fn node_spans(tree: &Tree) -> Option<Vec<NodeSpan>> {
    let mut leaves = vec![0; tree.nodes.len()];
    let mut has_parent = vec![false; tree.nodes.len()];
    for (position, node) in tree.nodes.iter().enumerate().rev() {
        leaves[position] = match node {
            Node::Leaf(_) => 1,
            Node::Split(split) => {
                let children = [split.left as usize, split.right as usize];
                if children
                    .into_iter()
                    .any(|child| std::mem::replace(&mut has_parent[child], true))
                {
                    return None;
                }
                leaves[children[0]] + leaves[children[1]]
            }
        };
    }
    let span = |position: u32, first| NodeSpan {
        position: position as usize,
        first,
        leaves: leaves[position as usize],
    };
    let mut spans = vec![span(0, 0)];
    let mut next = 0;
    while next < spans.len() {
        let NodeSpan { position, first, .. } = spans[next];
        if let Node::Split(split) = &tree.nodes[position] {
            spans.push(span(split.left, first));
            spans.push(span(split.right, first + leaves[split.left as usize]));
        }
        next += 1;
    }
    Some(spans)
}
