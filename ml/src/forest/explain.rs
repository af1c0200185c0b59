//! Exact path-dependent SHAP values: each input's contribution to a row's margins.
//!
//! With only some inputs known, a split on an unknown input follows both branches, weighted by their training rows. An input's
//! SHAP value is its marginal contribution to that prediction, averaged over all orderings of the inputs (Lundberg et al.,
//! "Consistent individualized feature attribution for tree ensembles", 2018). Up to rounding, this matches LightGBM's
//! `pred_contrib` and XGBoost's `pred_contribs`.
//!
//! The average over orderings is an integral over `t` from 0 to 1, where each other input is known with probability `t` (Owen,
//! "Multilinear extensions of games", 1972). For a tree the integrand is a polynomial, so quadrature with a few points is exact,
//! and one traversal covers all inputs.

mod quadrature;

use super::kernel::simd::SimdLevel;
use super::tree::{Leaf, Node, Tree};
use super::{Forest, Precision, goes_left};
use crate::error::{Error, Result};
use quadrature::{Point, gauss_legendre};

/// Number of rows explained at once, in small batches and in large ones. A node's divisions are shared by these rows.
const FEW_LANES: usize = 8;
const MANY_LANES: usize = 32;

/// One value per row of a block.
type Lanes<const LANES: usize> = [f64; LANES];

/// Maximum supported tree depth.
const DEPTH_MAX: usize = 512;

/// Computes SHAP values for a forest.
#[derive(Debug)]
pub struct Explainer<'a> {
    forest: &'a Forest,
    /// The input to which each column belongs.
    column_inputs: Vec<u32>,
    inputs: usize,
    /// The depth of the deepest tree.
    depth: usize,
    points: Vec<Point>,
    /// The margins if no input is known.
    expected: Vec<f64>,
}

impl Explainer<'_> {
    /// Explains a forest that passed [`Forest::check`] and whose trees have their `cover`. Each column is an input.
    ///
    /// # Errors
    /// [`Error::Unexplained`] if a tree has no cover, a leaf is linear, or a tree is deeper than 512 levels.
    pub fn new(forest: &Forest) -> Result<Explainer<'_>> {
        let inputs = forest.columns;
        Explainer::with_inputs(forest, inputs, (0..inputs as u32).collect())
    }

    /// Like [`Explainer::new`], but groups columns by the input that they derive from. `column_inputs` gives each column's input index.
    ///
    /// # Errors
    /// As [`Explainer::new`].
    ///
    /// # Panics
    /// If `column_inputs` does not have one entry per column, or an index is out of range.
    pub fn with_inputs(forest: &Forest, inputs: usize, column_inputs: Vec<u32>) -> Result<Explainer<'_>> {
        assert_eq!(
            column_inputs.len(),
            forest.columns,
            "every column maps to an input"
        );
        assert!(
            column_inputs.iter().all(|owner| (*owner as usize) < inputs),
            "input indices are in range"
        );
        let mut expected = forest.start.clone();
        let mut depth = 0;
        for (number, tree) in forest.trees.iter().enumerate() {
            let tree_depth =
                add_expected_value(tree, &mut expected).map_err(|reason| Error::Unexplained {
                    reason: format!("tree {number} {reason}"),
                })?;
            depth = depth.max(tree_depth);
        }
        for (sum, offset) in expected.iter_mut().zip(&forest.offset) {
            *sum = *sum / forest.divisor * forest.scale + offset;
        }
        Ok(Explainer {
            forest,
            column_inputs,
            inputs,
            depth,
            points: gauss_legendre(depth.min(inputs)),
            expected,
        })
    }

    /// The number of values per row: for each output, one per input followed by the expected margin. These sum to the row's
    /// margin.
    pub fn width(&self) -> usize {
        self.expected.len() * (self.inputs + 1)
    }

    /// Explains a column-major batch, with NaN for missing values. Writes [`Explainer::width`] values per row to `contributions`.
    ///
    /// # Panics
    /// If the number of columns is wrong, or they have fewer rows than `contributions`.
    pub fn explain(&self, columns: &[&[f64]], contributions: &mut [f64]) {
        assert_eq!(columns.len(), self.forest.columns, "a batch has all its columns");
        if contributions.len() > 2 * FEW_LANES * self.width() {
            self.explain_blocks::<MANY_LANES>(columns, contributions);
        } else {
            self.explain_blocks::<FEW_LANES>(columns, contributions);
        }
    }

    fn explain_blocks<const LANES: usize>(&self, columns: &[&[f64]], contributions: &mut [f64]) {
        let factor = self.forest.scale / self.forest.divisor;
        let mut traversal = ShapTraversal::<LANES>::new(self);
        for (block, contributions) in contributions.chunks_mut(LANES * self.width()).enumerate() {
            let rows = contributions.len() / self.width();
            let lanes = |column: &&[f64]| self.lanes(&column[block * LANES..][..rows]);
            let lanes: Vec<Lanes<LANES>> = columns.iter().map(lanes).collect();
            traversal.sums.fill([0.0; LANES]);
            for tree in &self.forest.trees {
                traversal.add(tree, &lanes);
            }
            for (lane, contributions) in contributions.chunks_exact_mut(self.width()).enumerate() {
                for (output, contributions) in contributions.chunks_exact_mut(self.inputs + 1).enumerate() {
                    for (input, contribution) in contributions[..self.inputs].iter_mut().enumerate() {
                        *contribution = traversal.sums[output * self.inputs + input][lane] * factor;
                    }
                    contributions[self.inputs] = self.expected[output];
                }
            }
        }
    }

    /// Up to `LANES` values of a column, rounded to the forest's precision.
    fn lanes<const LANES: usize>(&self, values: &[f64]) -> Lanes<LANES> {
        let mut lanes = [0.0; LANES];
        for (lane, value) in lanes.iter_mut().zip(values) {
            *lane = match self.forest.precision {
                Precision::Single | Precision::Mixed => f64::from(*value as f32),
                Precision::Double => *value,
            };
        }
        lanes
    }
}

/// The fraction of a node's training rows that went to `child`, or 0 if it had none.
fn cover_fraction(tree: &Tree, node: usize, child: u32) -> f64 {
    match tree.cover[node] {
        0.0 => 0.0,
        rows => tree.cover[child as usize] / rows,
    }
}

/// Adds a tree's expected output to `sums` and returns its depth.
fn add_expected_value(tree: &Tree, sums: &mut [f64]) -> std::result::Result<usize, &'static str> {
    if tree.cover.is_empty() {
        return Err("has no training row counts (cover) for its nodes");
    }
    if !tree.cover.iter().all(|rows| rows.is_finite() && *rows >= 0.0) {
        return Err("has a negative number of training rows at a node");
    }
    let mut probabilities = vec![0.0; tree.nodes.len()];
    let mut depths = vec![0; tree.nodes.len()];
    probabilities[0] = 1.0;
    let mut depth = 0;
    for (index, node) in tree.nodes.iter().enumerate() {
        match node {
            Node::Split(split) => {
                for child in [split.left, split.right] {
                    let depth = depths[index] + 1;
                    if std::mem::replace(&mut depths[child as usize], depth) != 0 {
                        return Err("has a node with two parents");
                    }
                    probabilities[child as usize] = probabilities[index] * cover_fraction(tree, index, child);
                }
            }
            Node::Leaf(Leaf::Linear { .. }) => return Err("has linear leaves"),
            Node::Leaf(Leaf::Constant { first }) => {
                let values = &tree.values[*first as usize..][..tree.width as usize];
                for (sum, value) in sums[tree.output as usize..].iter_mut().zip(values) {
                    *sum += probabilities[index] * value;
                }
                depth = depth.max(depths[index]);
            }
        }
    }
    if depth > DEPTH_MAX {
        return Err("is deeper than 512 levels");
    }
    Ok(depth)
}

/// The splits on one input along the path to a node.
#[derive(Debug, Clone, Copy)]
struct InputPath<const LANES: usize> {
    /// The product of the cover fractions of these splits.
    fraction: f64,
    /// Which rows satisfy all of these splits, as masks for [`select`].
    taken: [u64; LANES],
}

/// Scratch space for traversing a tree with a block of rows.
struct ShapTraversal<'a, const LANES: usize> {
    simd: SimdLevel,
    points: &'a [Point],
    column_inputs: &'a [u32],
    inputs: usize,
    /// For each input.
    paths: Vec<InputPath<LANES>>,
    /// For each depth and point, the probability that a row reaches the current node.
    reached: Vec<Lanes<LANES>>,
    /// For each depth and point, the probability-weighted sum of the leaves below the current node.
    subtree_sums: Vec<Lanes<LANES>>,
    /// Each input's contribution to each output.
    sums: Vec<Lanes<LANES>>,
}

impl<'a, const LANES: usize> ShapTraversal<'a, LANES> {
    fn new(explainer: &'a Explainer<'_>) -> Self {
        let levels = (explainer.depth + 1) * explainer.points.len();
        let empty = InputPath {
            fraction: 1.0,
            taken: [u64::MAX; LANES],
        };
        ShapTraversal {
            simd: SimdLevel::detect(),
            points: &explainer.points,
            column_inputs: &explainer.column_inputs,
            inputs: explainer.inputs,
            paths: vec![empty; explainer.inputs],
            reached: vec![[1.0; LANES]; levels],
            subtree_sums: vec![[0.0; LANES]; levels],
            sums: vec![[0.0; LANES]; explainer.inputs * explainer.expected.len()],
        }
    }

    /// Accumulates one tree's contributions.
    fn add(&mut self, tree: &Tree, columns: &[Lanes<LANES>]) {
        for index in 0..tree.width as usize {
            self.visit((tree, index), columns, 0, 0);
        }
    }

    /// Traverses the subtree at `node` for one output.
    fn visit(&mut self, tree: (&Tree, usize), columns: &[Lanes<LANES>], node: usize, depth: usize) {
        self.simd.run(
            #[inline(always)]
            || self.visit_inlined(tree, columns, node, depth),
        );
    }

    #[inline(always)]
    fn visit_inlined(
        &mut self,
        (tree, output): (&Tree, usize),
        columns: &[Lanes<LANES>],
        node: usize,
        depth: usize,
    ) {
        let level = depth * self.points.len()..(depth + 1) * self.points.len();
        let split = match &tree.nodes[node] {
            Node::Leaf(leaf) => {
                let value = tree.values[leaf.first() as usize + output];
                for (subtree_sum, reached) in self.subtree_sums[level.clone()]
                    .iter_mut()
                    .zip(&self.reached[level])
                {
                    *subtree_sum = *reached;
                    subtree_sum.iter_mut().for_each(|sum| *sum *= value);
                }
                return;
            }
            Node::Split(split) => split,
        };
        self.subtree_sums[level].fill([0.0; LANES]);
        let mut left = [0; LANES];
        for (left, value) in left.iter_mut().zip(&columns[split.column as usize]) {
            *left = u64::from(goes_left(*value, split)).wrapping_neg();
        }
        let input = self.column_inputs[split.column as usize] as usize;
        let before = self.paths[input];
        for (child, side) in [(split.left, 0), (split.right, u64::MAX)] {
            let fraction = cover_fraction(tree, node, child);
            let mut after = before;
            after.fraction *= fraction;
            for (taken, left) in after.taken.iter_mut().zip(&left) {
                *taken &= left ^ side;
            }
            if after.fraction == 0.0 && after.taken == [0; LANES] {
                continue;
            }
            self.descend(depth, &before, &after, fraction);
            self.paths[input] = after;
            self.visit((tree, output), columns, child as usize, depth + 1);
            let sum = (tree.output as usize + output) * self.inputs + input;
            self.ascend(depth, &before, &after, sum);
        }
        self.paths[input] = before;
    }

    /// Computes the probability of reaching a child from that of its parent.
    #[inline(always)]
    fn descend(&mut self, depth: usize, before: &InputPath<LANES>, after: &InputPath<LANES>, fraction: f64) {
        let count = self.points.len();
        let (above, below) = self.reached.split_at_mut((depth + 1) * count);
        let levels = above[depth * count..].iter().zip(&mut below[..count]);
        for (point, (reached, next)) in self.points.iter().zip(levels) {
            let known = point.on_path(before.fraction);
            let on_path = point.on_path(after.fraction) / known;
            let off_path = point.off_path(after.fraction) / known;
            for lane in 0..LANES {
                let off_path = select(before.taken[lane], off_path, fraction);
                next[lane] = reached[lane] * select(after.taken[lane], on_path, off_path);
            }
        }
    }

    /// Adds a child's subtree sum to its parent's, and the split's contribution to its input's sum.
    #[inline(always)]
    fn ascend(&mut self, depth: usize, before: &InputPath<LANES>, after: &InputPath<LANES>, sum: usize) {
        let count = self.points.len();
        let (above, below) = self.subtree_sums.split_at_mut((depth + 1) * count);
        let levels = above[depth * count..].iter_mut().zip(&below[..count]);
        let sum = &mut self.sums[sum];
        for (point, (parent_sums, child_sums)) in self.points.iter().zip(levels) {
            let known = point.gain_on_path(before.fraction);
            let on_path = point.gain_on_path(after.fraction) - known;
            let off_path = point.gain_off_path() - known;
            for lane in 0..LANES {
                let off_path = select(before.taken[lane], off_path, 0.0);
                parent_sums[lane] += child_sums[lane];
                sum[lane] += child_sums[lane] * select(after.taken[lane], on_path, off_path);
            }
        }
    }
}

/// `set` if all bits of the mask are set, and `clear` if none is. Unlike a branch, this is vectorized.
#[inline(always)]
fn select(mask: u64, set: f64, clear: f64) -> f64 {
    f64::from_bits(set.to_bits() & mask | clear.to_bits() & !mask)
}
