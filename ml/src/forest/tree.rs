//! One decision tree of an ensemble.

use super::{Precision, goes_left, leaf_value};
use crate::forest::categories::Categories;

/// The largest absolute value that counts as zero where zero counts as missing: LightGBM's `kZeroThreshold`, an `f32`.
pub const ZERO: f64 = 1e-35_f32 as f64;

/// A tree; the root is node 0.
#[derive(Debug, Clone, PartialEq)]
pub struct Tree {
    /// The first output to which its leaves add.
    pub output: u32,
    /// The number of consecutive outputs that each leaf adds to.
    pub width: u32,
    /// The nodes; children come after their parents.
    pub nodes: Vec<Node>,
    /// The values of the leaves, `width` for each.
    pub values: Vec<f64>,
    /// The count or weight of training rows at each node. Empty if unknown. Used only for explanations.
    pub cover: Vec<f64>,
}

/// A node.
#[derive(Debug, Clone, PartialEq)]
pub enum Node {
    /// An internal node.
    Split(Split),
    /// A terminal node.
    Leaf(Leaf),
}

/// A node with two children.
#[derive(Debug, Clone, PartialEq)]
pub struct Split {
    /// The input column.
    pub column: u32,
    /// Which values go left.
    pub rule: Rule,
    /// Whether a missing value goes left.
    pub missing_left: bool,
    /// Whether zero also counts as missing.
    pub zero_is_missing: bool,
    /// The position of the left child.
    pub left: u32,
    /// The position of the right child.
    pub right: u32,
}

/// Which values go left.
#[derive(Debug, Clone, PartialEq)]
pub enum Rule {
    /// Values below this threshold. For libraries that compare with `<=`, it is the next representable number.
    Below(f64),
    /// These categories.
    Among(Categories),
}

/// A leaf. `first` is the position of its first value in [`Tree::values`].
#[derive(Debug, Clone, PartialEq)]
pub enum Leaf {
    /// Adds its values.
    Constant {
        /// See [`Leaf`].
        first: u32,
    },
    /// Adds a linear function of the row, or its value if one of the columns is missing. For trees of width 1.
    Linear {
        /// See [`Leaf`].
        first: u32,
        /// The constant of the function.
        constant: f64,
        /// Columns with their weights, added in this order.
        terms: Vec<(u32, f64)>,
    },
}

impl Leaf {
    /// The position of its first value.
    pub fn first(&self) -> u32 {
        match self {
            Leaf::Constant { first } | Leaf::Linear { first, .. } => *first,
        }
    }
}

/// Computes the cover of every node from that of the leaves. Children must follow their parents.
pub fn cover(nodes: &[Node], leaf: impl Fn(&Leaf) -> f64) -> Vec<f64> {
    let mut cover = vec![0.0; nodes.len()];
    for (position, node) in nodes.iter().enumerate().rev() {
        cover[position] = match node {
            Node::Leaf(end) => leaf(end),
            Node::Split(split) => cover[split.left as usize] + cover[split.right as usize],
        };
    }
    cover
}

impl Tree {
    /// The leaf that a row reaches.
    pub fn leaf(&self, row: &[f64]) -> &Leaf {
        let mut position = 0;
        loop {
            match &self.nodes[position] {
                Node::Leaf(leaf) => return leaf,
                Node::Split(split) => {
                    let left = goes_left(row[split.column as usize], split);
                    position = if left { split.left } else { split.right } as usize;
                }
            }
        }
    }

    /// Adds the row's leaf values to the output sums.
    pub(super) fn add(&self, row: &[f64], sums: &mut [f64], precision: Precision) {
        let leaf = self.leaf(row);
        let first = leaf.first() as usize;
        let values = &self.values[first..first + self.width as usize];
        let linear = leaf_value(leaf, &self.values, row);
        for (index, value) in values.iter().enumerate() {
            let sum = &mut sums[self.output as usize + index];
            let added = *sum + linear.unwrap_or(*value);
            *sum = match precision {
                Precision::Single => f64::from(added as f32),
                Precision::Mixed | Precision::Double => added,
            };
        }
    }

    /// Validates the tree for the given numbers of columns and outputs.
    pub(super) fn check(&self, columns: usize, outputs: usize) -> Result<(), String> {
        if self.nodes.is_empty() {
            return Err("it has no nodes".to_owned());
        }
        if !self.cover.is_empty() && self.cover.len() != self.nodes.len() {
            let cover = self.cover.len();
            let nodes = self.nodes.len();
            return Err(format!("it has {cover} cover values for {nodes} nodes"));
        }
        let end = u64::from(self.output) + u64::from(self.width);
        if self.width == 0 || end > outputs as u64 {
            return Err(format!("it adds to outputs {}..{end} of {outputs}", self.output));
        }
        let nodes = self.nodes.iter().enumerate();
        for (position, node) in nodes {
            let result = match node {
                Node::Split(split) => self.check_split(position, split, columns),
                Node::Leaf(leaf) => self.check_leaf(leaf, columns),
            };
            result.map_err(|reason| format!("node {position} {reason}"))?;
        }
        Ok(())
    }

    fn check_split(&self, position: usize, split: &Split, columns: usize) -> Result<(), String> {
        for child in [split.left, split.right] {
            let child = child as usize;
            if child <= position || child >= self.nodes.len() {
                let nodes = self.nodes.len();
                return Err(format!(
                    "has child {child}, which is not after it among {nodes} nodes"
                ));
            }
        }
        if split.column as usize >= columns {
            return Err(format!("reads column {} of {columns}", split.column));
        }
        match &split.rule {
            Rule::Below(threshold) if threshold.is_nan() => Err("compares with NaN".to_owned()),
            Rule::Below(_) | Rule::Among(_) => Ok(()),
        }
    }

    fn check_leaf(&self, leaf: &Leaf, columns: usize) -> Result<(), String> {
        let end = leaf.first() as usize + self.width as usize;
        let Some(values) = self.values.get(leaf.first() as usize..end) else {
            return Err(format!("has values up to {end} of {}", self.values.len()));
        };
        if let Some(value) = values.iter().find(|value| !value.is_finite()) {
            return Err(format!("has non-finite value {value}"));
        }
        let Leaf::Linear { constant, terms, .. } = leaf else {
            return Ok(());
        };
        if self.width != 1 {
            return Err("is linear and has several outputs".to_owned());
        }
        let finite = constant.is_finite() && terms.iter().all(|(_, weight)| weight.is_finite());
        if !finite || terms.iter().any(|(column, _)| *column as usize >= columns) {
            return Err("has an invalid linear function".to_owned());
        }
        Ok(())
    }
}
