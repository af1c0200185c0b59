//! Decision tree ensembles trained by other libraries, reproducing each library's arithmetic.
//!
//! This is the reference representation, and [`Forest::margins`] is the reference implementation. The optimized kernels are
//! compiled from it and must be bit-identical.
//!
//! Invariant: a forest that passed [`Forest::check`] scores any row of the right width without panicking, because children follow
//! their parent and all indices are in bounds.

pub mod calibration;
pub mod categories;
pub mod explain;
mod exponential;
pub mod kernel;
pub mod link;
pub mod transform;
pub mod tree;

use crate::error::{Error, Result};
use transform::Transform;
use tree::{Leaf, Rule, Tree};

/// The floating-point precision that a library uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// Inputs are rounded to `f32`, and leaf values are added as `f32`, in the order of the trees.
    Single,
    /// Inputs are rounded to `f32`, and leaf values are added as `f64`.
    Mixed,
    /// Inputs stay `f64`, and leaf values are added as `f64`.
    Double,
}

/// An ensemble. The margin of an output is `(start + sum of its leaves) / divisor * scale + offset`, in this order.
#[derive(Debug, Clone, PartialEq)]
pub struct Forest {
    /// The library's floating-point precision.
    pub precision: Precision,
    /// The number of input columns.
    pub columns: usize,
    /// The trees, in the order in which their leaves are added.
    pub trees: Vec<Tree>,
    /// The base score of each output. Its length is the number of outputs.
    pub start: Vec<f64>,
    /// The divisor of the sums: the number of rounds if the library averages, otherwise 1.
    pub divisor: f64,
    /// The factor applied after the division.
    pub scale: f64,
    /// Added to each output last. Has the same length as `start`.
    pub offset: Vec<f64>,
    /// Converts margins to predictions.
    pub transform: Transform,
}

impl Forest {
    /// A forest without trees whose margins are its leaf sums.
    pub fn new(precision: Precision, columns: usize, outputs: usize) -> Forest {
        Forest {
            precision,
            columns,
            trees: Vec::new(),
            start: vec![0.0; outputs],
            divisor: 1.0,
            scale: 1.0,
            offset: vec![0.0; outputs],
            transform: Transform::Identity,
        }
    }

    /// The number of margins of a row.
    pub fn outputs(&self) -> usize {
        self.start.len()
    }

    /// Reference implementation of one row's margins. Missing values are NaN.
    ///
    /// # Panics
    /// If the row has the wrong number of columns, or the forest has not passed `check`.
    pub fn margins(&self, row: &[f64]) -> Vec<f64> {
        assert_eq!(row.len(), self.columns, "a row has one value per column");
        let rounded: Vec<f64> = match self.precision {
            Precision::Single | Precision::Mixed => {
                row.iter().map(|value| f64::from(*value as f32)).collect()
            }
            Precision::Double => row.to_vec(),
        };
        let mut sums = self.start.clone();
        for tree in &self.trees {
            tree.add(&rounded, &mut sums, self.precision);
        }
        for (sum, offset) in sums.iter_mut().zip(&self.offset) {
            *sum = self.finish(*sum, *offset);
        }
        sums
    }

    /// The predictions of one row: its margins, transformed.
    ///
    /// # Panics
    /// As [`Forest::margins`].
    pub fn predict(&self, row: &[f64]) -> Vec<f64> {
        let mut predictions = self.margins(row);
        self.transform.apply(&mut predictions);
        predictions
    }

    /// Converts an output's leaf sum to its margin. Identity steps are skipped to preserve the sign of zero.
    pub(crate) fn finish(&self, sum: f64, offset: f64) -> f64 {
        let single = self.precision == Precision::Single;
        let round = |value: f64| if single { f64::from(value as f32) } else { value };
        let mut margin = sum;
        if self.divisor != 1.0 {
            margin = round(margin / self.divisor);
        }
        if self.scale != 1.0 {
            margin = round(margin * self.scale);
        }
        if offset != 0.0 {
            margin = round(margin + offset);
        }
        margin
    }

    /// Validates the structure of the forest.
    ///
    /// # Errors
    /// [`Error::Artifact`] with the tree and the node.
    pub fn check(&self) -> Result<()> {
        let invalid = |reason: String| Error::Artifact {
            what: "forest",
            reason,
        };
        if self.start.is_empty() || self.offset.len() != self.start.len() {
            return Err(invalid(format!(
                "it has {} base scores and {} offsets",
                self.start.len(),
                self.offset.len()
            )));
        }
        self.transform.check(self.outputs()).map_err(invalid)?;
        for (index, tree) in self.trees.iter().enumerate() {
            tree.check(self.columns, self.outputs())
                .map_err(|reason| invalid(format!("tree {index}: {reason}")))?;
        }
        Ok(())
    }
}

/// Whether a value goes to the left child.
pub(crate) fn goes_left(value: f64, node: &tree::Split) -> bool {
    let missing = value.is_nan() || (node.zero_is_missing && value.abs() <= tree::ZERO);
    if missing {
        return node.missing_left;
    }
    match &node.rule {
        Rule::Below(threshold) => value < *threshold,
        Rule::Among(categories) => categories.contains(value),
    }
}

/// The output of a linear leaf, or `None` for a constant leaf.
pub(crate) fn leaf_value(leaf: &Leaf, values: &[f64], row: &[f64]) -> Option<f64> {
    let Leaf::Linear { constant, terms, .. } = leaf else {
        return None;
    };
    let mut sum = *constant;
    for (column, weight) in terms {
        let value = row[*column as usize];
        if value.is_nan() {
            return Some(values[leaf.first() as usize]);
        }
        // LightGBM, the only library with such leaves, treats tiny values as 0.
        let value = if value.abs() <= tree::ZERO { 0.0 } else { value };
        sum += weight * value;
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use categories::Categories;
    use tree::{Node, Split};

    fn split(column: u32, rule: Rule, children: (u32, u32)) -> Node {
        Node::Split(Split {
            column,
            rule,
            missing_left: false,
            zero_is_missing: false,
            left: children.0,
            right: children.1,
        })
    }

    /// `x0 < 0.1 (as f32)`: 1 or 2.
    fn stump(threshold: f64) -> Tree {
        let leaf = |first| Node::Leaf(Leaf::Constant { first });
        Tree {
            output: 0,
            width: 1,
            nodes: vec![split(0, Rule::Below(threshold), (1, 2)), leaf(0), leaf(1)],
            values: vec![1.0, 2.0],
            cover: Vec::new(),
        }
    }

    #[test]
    fn values_are_compared_at_the_library_precision() {
        let threshold = f64::from(0.1_f32);
        let mut forest = Forest::new(Precision::Double, 1, 1);
        forest.trees = vec![stump(threshold)];
        forest.check().unwrap();
        assert_eq!(forest.predict(&[0.1]), [1.0], "0.1 is below 0.1 as f32");
        forest.precision = Precision::Single;
        assert_eq!(
            forest.predict(&[0.1]),
            [2.0],
            "the values are equal after rounding"
        );
    }

    #[test]
    fn missing_values_and_zero_as_missing_take_the_default_direction() {
        let mut forest = Forest::new(Precision::Double, 1, 1);
        forest.trees = vec![stump(5.0)];
        assert_eq!(forest.predict(&[f64::NAN]), [2.0]);
        assert_eq!(forest.predict(&[0.0]), [1.0]);
        let Node::Split(root) = &mut forest.trees[0].nodes[0] else {
            unreachable!("the root splits")
        };
        root.zero_is_missing = true;
        assert_eq!(forest.predict(&[0.0]), [2.0]);
    }

    #[test]
    fn category_set_matches_only_its_members() {
        let mut forest = Forest::new(Precision::Single, 1, 1);
        let mut tree = stump(0.0);
        tree.nodes[0] = split(0, Rule::Among(Categories::of([1, 40])), (1, 2));
        forest.trees = vec![tree];
        let predictions = [1.0, 40.0, 40.9, 2.0, -1.0, 1e12].map(|value| forest.predict(&[value])[0]);
        assert_eq!(predictions, [1.0, 1.0, 1.0, 2.0, 2.0, 2.0]);
    }

    #[test]
    fn sums_are_rounded_after_every_tree_in_single_precision() {
        let mut forest = Forest::new(Precision::Single, 1, 1);
        let mut large = stump(5.0);
        large.values = vec![16_777_216.0, 0.0];
        forest.trees = vec![large, stump(5.0), stump(5.0)];
        assert_eq!(forest.predict(&[0.0]), [16_777_216.0]);
        forest.precision = Precision::Mixed;
        assert_eq!(forest.predict(&[0.0]), [16_777_218.0]);
    }

    #[test]
    fn backward_child_reference_is_rejected() {
        let mut forest = Forest::new(Precision::Single, 1, 1);
        let mut tree = stump(0.0);
        tree.nodes[0] = split(0, Rule::Below(0.0), (0, 2));
        forest.trees = vec![tree];
        let error = forest.check().unwrap_err().to_string();
        assert!(error.contains("tree 0") && error.contains("node 0"), "{error}");
    }
}
