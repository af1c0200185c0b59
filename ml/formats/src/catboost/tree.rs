//! Converts CatBoost trees to forest trees.

use std::fmt;

use covey_ml::forest::tree::{Leaf, Node, Tree, cover};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};

use super::condition::SplitCondition;
use super::corrupt;
use super::scalar::Numbers;
use crate::error::{self, ImportError};

/// Maximum total number of nodes.
const NODES_MAX: u64 = 1 << 25;

/// Converts the file's trees. All must have as many outputs as the first.
///
/// # Errors
/// [`ImportError::Corrupt`] with the tree, and [`ImportError::Limit`].
pub(super) fn convert_trees(
    symmetric: Vec<Symmetric>,
    asymmetric: Vec<Asymmetric>,
    conditions: &[SplitCondition],
) -> error::Result<Vec<Tree>> {
    let outputs = match (symmetric.first(), asymmetric.first()) {
        (Some(tree), None) => tree.outputs(),
        (None, Some(tree)) => tree.outputs(),
        (None, None) => return Err(corrupt("trees", "there are none")),
        (Some(_), Some(_)) => return Err(corrupt("trees", "there are two lists of them")),
    };
    let outputs = outputs.ok_or_else(|| corrupt("tree 0", "its leaf values do not fit its levels"))?;
    let leaves = symmetric.iter().map(|tree| tree.leaf_values.len() as u64);
    let nodes = leaves.sum::<u64>() * 2 + asymmetric.iter().map(|tree| tree.nodes.len() as u64).sum::<u64>();
    if nodes > NODES_MAX {
        return Err(ImportError::Limit {
            what: "nodes",
            actual: nodes,
            limit: NODES_MAX,
        });
    }
    let symmetric = symmetric
        .into_iter()
        .map(|tree| tree.into_tree(conditions, outputs));
    let asymmetric = asymmetric
        .into_iter()
        .map(|tree| tree.into_tree(conditions, outputs));
    let trees = symmetric.chain(asymmetric).enumerate();
    let trees = trees.map(|(index, tree)| tree.map_err(|reason| corrupt(format!("tree {index}"), reason)));
    trees.collect()
}

/// An oblivious tree: one condition per level, listed from the leaves up. Each outcome is one bit of the leaf index.
#[derive(Debug, Deserialize)]
pub(super) struct Symmetric {
    /// As many values as the model has outputs, for each leaf.
    leaf_values: Vec<f64>,
    /// The weight of the training rows in each leaf.
    leaf_weights: Option<Vec<f64>>,
    splits: Option<Vec<SplitRef>>,
}

/// A reference to a split condition by index. Most files also repeat its border or category hash.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct SplitRef {
    split_index: u32,
    pub border: Option<f32>,
    pub value: Option<i32>,
}

impl Symmetric {
    /// How many outputs the tree has; `None` if the leaves do not fit its depth.
    pub(super) fn outputs(&self) -> Option<usize> {
        let depth = self.splits.as_ref().map_or(0, Vec::len) as u32;
        let leaves = 1_usize.checked_shl(depth)?;
        let divides = self.leaf_values.len().is_multiple_of(leaves);
        Some(self.leaf_values.len() / leaves).filter(|outputs| divides && *outputs > 0)
    }

    /// Converts to a forest tree.
    ///
    /// # Errors
    /// If the output count differs from the model's, or a split condition is unknown.
    pub(super) fn into_tree(self, conditions: &[SplitCondition], outputs: usize) -> Result<Tree, String> {
        let splits = self.splits.as_deref().unwrap_or_default();
        if self.outputs() != Some(outputs) {
            let leaves = self.leaf_values.len();
            let depth = splits.len();
            return Err(format!(
                "{leaves} leaf values do not fit {depth} levels and {outputs} outputs"
            ));
        }
        let mut nodes = Vec::with_capacity((2 << splits.len()) - 1);
        for split in splits.iter().rev() {
            let condition = resolve_split(conditions, *split)?;
            // A level has one more node than all levels above it, so child `c` of node `n` is `2n + 1 + c`.
            for _ in 0..=nodes.len() {
                let left = 2 * nodes.len() as u32 + 1;
                nodes.push(condition.node(left, left + 1));
            }
        }
        let leaves = (0..=nodes.len()).map(|leaf| {
            let first = (leaf * outputs) as u32;
            Node::Leaf(Leaf::Constant { first })
        });
        let leaves: Vec<Node> = leaves.collect();
        nodes.extend(leaves);
        Ok(Tree {
            output: 0,
            width: outputs as u32,
            cover: node_cover(&nodes, self.leaf_weights.as_deref().unwrap_or_default(), outputs),
            nodes,
            values: self.leaf_values,
        })
    }
}

/// Computes each node's cover from the leaf weights; empty unless every leaf has one.
fn node_cover(nodes: &[Node], weights: &[f64], outputs: usize) -> Vec<f64> {
    if weights.len() != nodes.len() / 2 + 1 {
        return Vec::new();
    }
    // A corrupt file can have more values than leaves.
    cover(nodes, |leaf| {
        weights
            .get(leaf.first() as usize / outputs)
            .copied()
            .unwrap_or(0.0)
    })
}

/// Resolves a split reference and checks that it matches, because old CatBoost versions omit some conditions from the list.
fn resolve_split(conditions: &[SplitCondition], split: SplitRef) -> Result<&SplitCondition, String> {
    let number = split.split_index;
    let condition = conditions.get(number as usize).ok_or_else(|| {
        let known = conditions.len();
        format!("it uses split {number}, but the features define {known}")
    })?;
    if !condition.matches(&split) {
        return Err(format!(
            "it uses split {number}, which the features define differently"
        ));
    }
    Ok(condition)
}

/// A tree of any shape. It is read straight into a list, in which children come after their parents.
#[derive(Debug, Default)]
pub(super) struct Asymmetric {
    nodes: Vec<AsymmetricNode>,
    values: Vec<f64>,
    /// The weight of the training rows in each leaf that has one.
    weights: Vec<f64>,
    outputs: usize,
}

#[derive(Debug, Clone, Copy)]
enum AsymmetricNode {
    Split {
        condition: SplitRef,
        left: u32,
        right: u32,
    },
    Leaf {
        first: u32,
    },
}

impl Asymmetric {
    /// How many outputs the tree has.
    pub(super) fn outputs(&self) -> Option<usize> {
        Some(self.outputs).filter(|outputs| *outputs > 0)
    }

    /// Converts to a forest tree.
    ///
    /// # Errors
    /// If the output count differs from the model's, or a split condition is unknown.
    pub(super) fn into_tree(self, conditions: &[SplitCondition], outputs: usize) -> Result<Tree, String> {
        if self.outputs != outputs {
            return Err(format!("its leaves have {} values, not {outputs}", self.outputs));
        }
        let node = |node: &AsymmetricNode| match *node {
            AsymmetricNode::Leaf { first } => Ok(Node::Leaf(Leaf::Constant { first })),
            AsymmetricNode::Split {
                condition,
                left,
                right,
            } => Ok(resolve_split(conditions, condition)?.node(left, right)),
        };
        let nodes: Vec<Node> = self.nodes.iter().map(node).collect::<Result<_, String>>()?;
        Ok(Tree {
            output: 0,
            width: outputs as u32,
            cover: node_cover(&nodes, &self.weights, outputs),
            nodes,
            values: self.values,
        })
    }

    /// Appends a leaf's values and returns their offset.
    fn add_values<E: Error>(&mut self, values: &[f64]) -> Result<u32, E> {
        if self.values.is_empty() {
            self.outputs = values.len();
        }
        if values.len() != self.outputs || values.is_empty() {
            return Err(E::invalid_length(
                values.len(),
                &"as many values as other leaves have",
            ));
        }
        let first = self.values.len() as u32;
        self.values.extend_from_slice(values);
        Ok(first)
    }
}

impl<'de> Deserialize<'de> for Asymmetric {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Asymmetric, D::Error> {
        let mut tree = Asymmetric::default();
        NodeReader(&mut tree).deserialize(deserializer)?;
        Ok(tree)
    }
}

/// Reads a subtree and returns the index of its root.
struct NodeReader<'tree>(&'tree mut Asymmetric);

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum NodeField {
    Value,
    Split,
    Left,
    Right,
    Weight,
    #[serde(other)]
    Other,
}

impl<'de> DeserializeSeed<'de> for NodeReader<'_> {
    type Value = u32;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u32, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for NodeReader<'_> {
    type Value = u32;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a node: a value, or a split with left and right")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<u32, A::Error> {
        let NodeReader(tree) = self;
        let index = tree.nodes.len();
        // Reserve the slot, because the children come first in the file.
        tree.nodes.push(AsymmetricNode::Leaf { first: 0 });
        let mut split = None;
        let mut left = None;
        let mut right = None;
        let mut first = None;
        while let Some(field) = map.next_key()? {
            match field {
                NodeField::Split => split = Some(map.next_value()?),
                NodeField::Left => left = Some(map.next_value_seed(NodeReader(tree))?),
                NodeField::Right => right = Some(map.next_value_seed(NodeReader(tree))?),
                NodeField::Value => {
                    first = Some(tree.add_values(&map.next_value::<Numbers>()?.0)?);
                }
                NodeField::Weight => tree.weights.push(map.next_value()?),
                NodeField::Other => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        tree.nodes[index] = match (split, left, right, first) {
            (Some(condition), Some(left), Some(right), None) => AsymmetricNode::Split {
                condition,
                left,
                right,
            },
            (None, None, None, Some(first)) => AsymmetricNode::Leaf { first },
            _ => {
                return Err(A::Error::custom(
                    "a node has a value, or a split with left and right",
                ));
            }
        };
        Ok(index as u32)
    }
}
