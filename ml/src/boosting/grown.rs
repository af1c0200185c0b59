//! A tree over bins, as checkpointed in the log: a few kilobytes each.
//!
//! It is serialized as flat arrays, so a leaf and its parent split take about 25 bytes, plus 37 for a categorical split.
//!
//! Invariant: children follow their parents, and every path ends in a leaf ([`GrownTree::check`]).

use serde::{Deserialize, Serialize};

use super::bins::{ColumnBins, MISSING};
use super::histogram::BINS_MAX;
use crate::error::Error;
use crate::forest::categories::Categories;
use crate::forest::tree::{Leaf, Node, Rule, Split, Tree, cover};

/// A split condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinCondition {
    /// The feature.
    pub column: u32,
    /// The bins that go left.
    pub left: Left,
}

/// The bins that go left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Left {
    /// Numbers in bins up to this one, and optionally missing values.
    UpTo {
        /// The last bin.
        bin: u8,
        /// Whether missing numbers go left, too.
        missing: bool,
    },
    /// A bitset of category bins. Missing and unbinned categories go right.
    Among([u64; 4]),
}

impl Left {
    /// Whether a bin goes left.
    pub fn contains(&self, bin: usize) -> bool {
        match self {
            Left::UpTo { missing, .. } if bin == usize::from(MISSING) => *missing,
            Left::UpTo { bin: last, .. } => bin <= usize::from(*last),
            Left::Among(bits) => bin < BINS_MAX && bits[bin / 64] >> (bin % 64) & 1 == 1,
        }
    }

    /// One bit for each bin, set if it goes left.
    pub(super) fn bits(&self) -> [u32; 8] {
        std::array::from_fn(|word| {
            (0..32_usize)
                .map(|bit| u32::from(self.contains(32 * word + bit)) << bit)
                .sum()
        })
    }

    /// Whether each bin goes left.
    pub(super) fn table(&self) -> [bool; BINS_MAX] {
        std::array::from_fn(|bin| self.contains(bin))
    }
}

/// A node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum GrownNode {
    /// An internal node.
    Split {
        /// Which rows go left.
        condition: BinCondition,
        /// The left child; the right one is after it.
        children: u32,
    },
    Leaf {
        /// What it adds to the score.
        value: f64,
        /// The Hessian sum of its training rows, used as its weight in explanations.
        cover: f32,
    },
}

/// A tree; the root is node 0.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(into = "Packed", try_from = "Packed")]
pub struct GrownTree {
    /// The output to which its leaves add.
    pub output: u32,
    pub nodes: Vec<GrownNode>,
}

impl GrownTree {
    /// Converts to a tree over raw values.
    pub(super) fn tree(&self, columns: &[ColumnBins]) -> Tree {
        let mut values = Vec::new();
        let mut covers = Vec::new();
        let node = |node: &GrownNode| match node {
            GrownNode::Leaf { value, cover } => {
                values.push(*value);
                covers.push(f64::from(*cover));
                Node::Leaf(Leaf::Constant {
                    first: values.len() as u32 - 1,
                })
            }
            GrownNode::Split { condition, children } => {
                let (rule, missing_left) = match (condition.left, &columns[condition.column as usize]) {
                    (Left::UpTo { bin, missing }, ColumnBins::Numbers(cuts)) => {
                        // If the last bin is among them, all numbers go left, and missing ones right.
                        let cut = cuts.get(usize::from(bin).saturating_sub(1));
                        (Rule::Below(cut.copied().unwrap_or(f64::INFINITY)), missing)
                    }
                    (left, _) => {
                        let table = left.table();
                        let bins = (1..BINS_MAX).filter(|bin| table[*bin]);
                        (Rule::Among(Categories::of(bins.map(|bin| bin as u32 - 1))), false)
                    }
                };
                Node::Split(Split {
                    column: condition.column,
                    rule,
                    missing_left,
                    zero_is_missing: false,
                    left: *children,
                    right: *children + 1,
                })
            }
        };
        let nodes: Vec<Node> = self.nodes.iter().map(node).collect();
        let cover = cover(&nodes, |leaf| covers[leaf.first() as usize]);
        Tree {
            output: self.output,
            width: 1,
            nodes,
            values,
            cover,
        }
    }

    /// Validates the tree for the given numbers of columns and outputs.
    ///
    /// # Errors
    /// [`Error::Artifact`] with the node.
    pub fn check(&self, columns: usize, outputs: usize) -> crate::error::Result<()> {
        let invalid = |reason: String| {
            Err(Error::Artifact {
                what: "grown tree",
                reason,
            })
        };
        if self.nodes.is_empty() || self.output as usize >= outputs {
            return invalid(format!("{} nodes for output {}", self.nodes.len(), self.output));
        }
        for (index, node) in self.nodes.iter().enumerate() {
            let is_valid = match node {
                GrownNode::Leaf { value, cover } => value.is_finite() && cover.is_finite() && *cover >= 0.0,
                GrownNode::Split { condition, children } => {
                    let children = *children as usize;
                    (condition.column as usize) < columns
                        && children > index
                        && children + 1 < self.nodes.len()
                }
            };
            if !is_valid {
                return invalid(format!("node {index} is {node:?}"));
            }
        }
        Ok(())
    }
}

/// The serialized form of a tree.
#[derive(Serialize, Deserialize)]
struct Packed {
    output: u32,
    /// For each node the left child, 0 for a leaf.
    children: Vec<u32>,
    /// For each split its feature, and the last bin that goes left, plus [`MISSING_LEFT`] if missing numbers do; or [`SET`].
    splits: Vec<(u32, u16)>,
    /// The bins that go left at each split with [`SET`].
    sets: Vec<[u64; 4]>,
    /// For each leaf its value and its cover.
    leaves: Vec<(f64, f32)>,
}

const MISSING_LEFT: u16 = 256;
const SET: u16 = 512;

impl From<GrownTree> for Packed {
    fn from(tree: GrownTree) -> Packed {
        let mut packed = Packed {
            output: tree.output,
            children: Vec::with_capacity(tree.nodes.len()),
            splits: Vec::new(),
            sets: Vec::new(),
            leaves: Vec::new(),
        };
        for node in tree.nodes {
            match node {
                GrownNode::Leaf { value, cover } => {
                    packed.children.push(0);
                    packed.leaves.push((value, cover));
                }
                GrownNode::Split { condition, children } => {
                    packed.children.push(children);
                    let bins = match condition.left {
                        Left::UpTo { bin, missing } => u16::from(bin) + MISSING_LEFT * u16::from(missing),
                        Left::Among(set) => {
                            packed.sets.push(set);
                            SET
                        }
                    };
                    packed.splits.push((condition.column, bins));
                }
            }
        }
        packed
    }
}

impl TryFrom<Packed> for GrownTree {
    type Error = &'static str;

    fn try_from(packed: Packed) -> Result<GrownTree, &'static str> {
        let mut splits = packed.splits.into_iter();
        let mut sets = packed.sets.into_iter();
        let mut leaves = packed.leaves.into_iter();
        let node = |children: u32| {
            if children == 0 {
                let (value, cover) = leaves.next().ok_or("a leaf has no value")?;
                return Ok(GrownNode::Leaf { value, cover });
            }
            let (column, bins) = splits.next().ok_or("a split has no condition")?;
            let left = if bins == SET {
                Left::Among(sets.next().ok_or("a split has no set")?)
            } else {
                Left::UpTo {
                    bin: (bins % MISSING_LEFT) as u8,
                    missing: bins >= MISSING_LEFT,
                }
            };
            let condition = BinCondition { column, left };
            Ok(GrownNode::Split { condition, children })
        };
        Ok(GrownTree {
            output: packed.output,
            nodes: packed
                .children
                .into_iter()
                .map(node)
                .collect::<Result<_, &str>>()?,
        })
    }
}
