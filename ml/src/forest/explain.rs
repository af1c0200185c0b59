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

mod points;

use super::tree::{Leaf, Node, Tree};
use super::{Forest, Precision, goes_left};
use crate::error::{Error, Result};
use points::{Point, points};

/// Number of rows explained at once.
const LANES: usize = 8;

/// One value per row of a block.
type Lanes = [f64; LANES];

/// Maximum supported tree depth.
const DEPTH_MAX: usize = 512;

/// Computes SHAP values for a forest.
#[derive(Debug)]
pub struct Explainer<'a> {
    forest: &'a Forest,
    /// The input to which each column belongs.
    owners: Vec<u32>,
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
        Explainer::of_inputs(forest, (inputs, (0..inputs as u32).collect()))
    }

    /// Like [`Explainer::new`], but groups columns by the input that they derive from. `owners` gives each column's input index.
    ///
    /// # Errors
    /// As [`Explainer::new`].
    ///
    /// # Panics
    /// If `owners` does not have one entry per column, or an index is out of range.
    pub fn of_inputs(forest: &Forest, (inputs, owners): (usize, Vec<u32>)) -> Result<Explainer<'_>> {
        assert_eq!(owners.len(), forest.columns, "every column maps to an input");
        assert!(
            owners.iter().all(|owner| (*owner as usize) < inputs),
            "input indices are in range"
        );
        let (mut expected, mut depth) = (forest.start.clone(), 0);
        for (number, tree) in forest.trees.iter().enumerate() {
            let below = expect(tree, &mut expected).map_err(|reason| Error::Unexplained {
                reason: format!("tree {number} {reason}"),
            })?;
            depth = depth.max(below);
        }
        for (sum, offset) in expected.iter_mut().zip(&forest.offset) {
            *sum = *sum / forest.divisor * forest.scale + offset;
        }
        Ok(Explainer {
            forest,
            owners,
            inputs,
            depth,
            points: points(depth.min(inputs)),
            expected,
        })
    }

    /// The number of values per row: for each output, one per input followed by the expected margin. These sum to the row's
    /// margin.
    pub fn width(&self) -> usize {
        self.expected.len() * (self.inputs + 1)
    }

    /// Explains a column-major batch, with NaN for missing values. Writes [`Explainer::width`] values per row to `answers`.
    ///
    /// # Panics
    /// If the number of columns is wrong, or they have fewer rows than `answers`.
    pub fn explain(&self, columns: &[&[f64]], answers: &mut [f64]) {
        assert_eq!(columns.len(), self.forest.columns, "a batch has all its columns");
        let factor = self.forest.scale / self.forest.divisor;
        let mut walk = Walk::new(self);
        for (block, answers) in answers.chunks_mut(LANES * self.width()).enumerate() {
            let rows = answers.len() / self.width();
            let lanes = |column: &&[f64]| self.lanes(&column[block * LANES..][..rows]);
            let lanes: Vec<Lanes> = columns.iter().map(lanes).collect();
            walk.sums.fill([0.0; LANES]);
            for tree in &self.forest.trees {
                walk.add(tree, &lanes);
            }
            for (lane, answers) in answers.chunks_exact_mut(self.width()).enumerate() {
                for (output, answers) in answers.chunks_exact_mut(self.inputs + 1).enumerate() {
                    for (input, answer) in answers[..self.inputs].iter_mut().enumerate() {
                        *answer = walk.sums[output * self.inputs + input][lane] * factor;
                    }
                    answers[self.inputs] = self.expected[output];
                }
            }
        }
    }

    /// Up to eight values of a column, rounded to the forest's precision.
    fn lanes(&self, values: &[f64]) -> Lanes {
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
fn share(tree: &Tree, node: usize, child: u32) -> f64 {
    match tree.cover[node] {
        0.0 => 0.0,
        rows => tree.cover[child as usize] / rows,
    }
}

/// Adds a tree's expected output to `sums` and returns its depth.
fn expect(tree: &Tree, sums: &mut [f64]) -> std::result::Result<usize, &'static str> {
    if tree.cover.is_empty() {
        return Err("has no training row counts (cover) for its nodes");
    }
    if !tree.cover.iter().all(|rows| rows.is_finite() && *rows >= 0.0) {
        return Err("has a negative number of training rows at a node");
    }
    let mut likely = vec![0.0; tree.nodes.len()];
    let mut above = vec![0; tree.nodes.len()];
    likely[0] = 1.0;
    let mut depth = 0;
    for (place, node) in tree.nodes.iter().enumerate() {
        match node {
            Node::Split(split) => {
                for child in [split.left, split.right] {
                    let depth = above[place] + 1;
                    if std::mem::replace(&mut above[child as usize], depth) != 0 {
                        return Err("has a node with two parents");
                    }
                    likely[child as usize] = likely[place] * share(tree, place, child);
                }
            }
            Node::Leaf(Leaf::Linear { .. }) => return Err("has linear leaves"),
            Node::Leaf(Leaf::Constant { first }) => {
                let values = &tree.values[*first as usize..][..tree.width as usize];
                for (sum, value) in sums[tree.output as usize..].iter_mut().zip(values) {
                    *sum += likely[place] * value;
                }
                depth = depth.max(above[place]);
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
struct Turns {
    /// The product of the cover fractions of these splits.
    share: f64,
    /// Which rows satisfy all of these splits.
    taken: [bool; LANES],
}

/// Scratch space for traversing a tree with a block of rows.
struct Walk<'a> {
    points: &'a [Point],
    owners: &'a [u32],
    inputs: usize,
    /// For each input.
    turns: Vec<Turns>,
    /// For each depth and point, the probability that a row reaches the current node.
    reached: Vec<Lanes>,
    /// For each depth and point, the probability-weighted sum of the leaves below the current node.
    answers: Vec<Lanes>,
    /// Each input's contribution to each output.
    sums: Vec<Lanes>,
}

impl<'a> Walk<'a> {
    fn new(explainer: &'a Explainer<'_>) -> Walk<'a> {
        let levels = (explainer.depth + 1) * explainer.points.len();
        let nothing = Turns {
            share: 1.0,
            taken: [true; LANES],
        };
        Walk {
            points: &explainer.points,
            owners: &explainer.owners,
            inputs: explainer.inputs,
            turns: vec![nothing; explainer.inputs],
            reached: vec![[1.0; LANES]; levels],
            answers: vec![[0.0; LANES]; levels],
            sums: vec![[0.0; LANES]; explainer.inputs * explainer.expected.len()],
        }
    }

    /// Accumulates one tree's contributions.
    fn add(&mut self, tree: &Tree, columns: &[Lanes]) {
        for place in 0..tree.width as usize {
            self.visit((tree, place), columns, 0, 0);
        }
    }

    /// Traverses the subtree at `node` for one output.
    fn visit(&mut self, (tree, output): (&Tree, usize), columns: &[Lanes], node: usize, depth: usize) {
        let level = depth * self.points.len()..(depth + 1) * self.points.len();
        let split = match &tree.nodes[node] {
            Node::Leaf(leaf) => {
                let value = tree.values[leaf.first() as usize + output];
                for (answer, reached) in self.answers[level.clone()].iter_mut().zip(&self.reached[level]) {
                    *answer = reached.map(|reached| reached * value);
                }
                return;
            }
            Node::Split(split) => split,
        };
        self.answers[level].fill([0.0; LANES]);
        let left = columns[split.column as usize].map(|value| goes_left(value, split));
        let input = self.owners[split.column as usize] as usize;
        let before = self.turns[input];
        for (child, side) in [(split.left, true), (split.right, false)] {
            let turn = share(tree, node, child);
            let after = Turns {
                share: before.share * turn,
                taken: std::array::from_fn(|lane| before.taken[lane] && left[lane] == side),
            };
            if after.share == 0.0 && after.taken == [false; LANES] {
                continue;
            }
            self.descend(depth, (&before, &after), turn);
            self.turns[input] = after;
            self.visit((tree, output), columns, child as usize, depth + 1);
            let sum = (tree.output as usize + output) * self.inputs + input;
            self.ascend(depth, (&before, &after), sum);
        }
        self.turns[input] = before;
    }

    /// Computes the probability of reaching a child from that of its parent.
    fn descend(&mut self, depth: usize, (before, after): (&Turns, &Turns), turn: f64) {
        let count = self.points.len();
        let (above, below) = self.reached.split_at_mut((depth + 1) * count);
        let levels = above[depth * count..].iter().zip(&mut below[..count]);
        for (point, (reached, next)) in self.points.iter().zip(levels) {
            let known = point.taken(before.share);
            let (stays, leaves) = (point.taken(after.share) / known, point.left(after.share) / known);
            for lane in 0..LANES {
                let leaves = if before.taken[lane] { leaves } else { turn };
                next[lane] = reached[lane] * if after.taken[lane] { stays } else { leaves };
            }
        }
    }

    /// Adds a child's subtree sum to its parent's, and the split's contribution to its input's sum.
    fn ascend(&mut self, depth: usize, (before, after): (&Turns, &Turns), sum: usize) {
        let count = self.points.len();
        let (above, below) = self.answers.split_at_mut((depth + 1) * count);
        let levels = above[depth * count..].iter_mut().zip(&below[..count]);
        let sum = &mut self.sums[sum];
        for (point, (answers, found)) in self.points.iter().zip(levels) {
            let known = point.gain_taken(before.share);
            let stays = point.gain_taken(after.share) - known;
            let leaves = point.gain_left() - known;
            for lane in 0..LANES {
                let leaves = if before.taken[lane] { leaves } else { 0.0 };
                answers[lane] += found[lane];
                sum[lane] += found[lane] * if after.taken[lane] { stays } else { leaves };
            }
        }
    }
}
