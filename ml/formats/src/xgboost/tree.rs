//! Converts an XGBoost tree to a forest tree. Nodes are reordered from the root, which drops pruned nodes and puts parents before
//! their children.

use std::collections::BTreeMap;

use covey_ml::forest::categories::{CATEGORY_MAX, Categories};
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree};

use super::file;

/// Maximum total size of a model's category sets.
const CATEGORIES_BYTES_MAX: u64 = 32 << 20;

/// Reads the trees of a model, one after another.
pub(super) struct TreeReader {
    outputs: usize,
    /// The size of the category sets so far.
    categories_bytes: u64,
}

impl TreeReader {
    /// Creates a reader for a model with `outputs` outputs.
    pub(super) fn new(outputs: usize) -> TreeReader {
        TreeReader {
            outputs,
            categories_bytes: 0,
        }
    }

    /// Reads a tree whose leaves begin at `output` and are multiplied by `weight`.
    ///
    /// # Errors
    /// Describes the invalid node.
    pub(super) fn read(&mut self, file: &file::Tree, output: u32, weight: f32) -> Result<Tree, String> {
        check_lengths(file)?;
        let width = file.tree_param.size_leaf_vector.max(1);
        if width > 1 && width as usize != self.outputs {
            return Err(format!(
                "its leaves have {width} outputs, the model has {}",
                self.outputs
            ));
        }
        let mut sets = self.categories(file)?;
        let mut tree = Tree {
            output,
            width,
            nodes: Vec::new(),
            values: Vec::new(),
            cover: Vec::new(),
        };
        // The indices of the nodes in the file, in their new order.
        let mut order = vec![0];
        let mut reached = vec![false; file.left_children.len()];
        while let Some(&index) = order.get(tree.nodes.len()) {
            let node = if file.left_children[index] == -1 {
                let first = tree.values.len() as u32;
                let values = leaf(file, index, width as usize);
                let values = values.ok_or_else(|| format!("node {index} is a leaf without values"))?;
                tree.values
                    .extend(values.iter().map(|value| f64::from(value * weight)));
                Node::Leaf(Leaf::Constant { first })
            } else {
                let left = order.len() as u32;
                for child in children(file, index)? {
                    if child == 0 || std::mem::replace(&mut reached[child], true) {
                        return Err(format!(
                            "node {index} has child {child}, which has a parent already"
                        ));
                    }
                    order.push(child);
                }
                split(file, index, left, sets.remove(&index))?
            };
            tree.nodes.push(node);
        }
        if file.sum_hessian.len() == reached.len() {
            let weight = |index: &usize| f64::from(file.sum_hessian[*index]);
            tree.cover = order.iter().map(weight).collect();
        }
        Ok(tree)
    }

    /// The categories of each node that splits by them.
    fn categories(&mut self, file: &file::Tree) -> Result<BTreeMap<usize, Categories>, String> {
        let parts = file.categories_segments.iter().zip(&file.categories_sizes);
        if parts.len() != file.categories_nodes.len() {
            return Err("its nodes with categories have no categories".to_owned());
        }
        let mut sets = BTreeMap::new();
        let mut next = 0;
        for (node, (first, size)) in file.categories_nodes.iter().zip(parts) {
            // Each part follows the one before it, so that none is read twice.
            let end = if *first == next { first.checked_add(*size) } else { None };
            let part = end.and_then(|end| file.categories.get(*first..end));
            let part = part.ok_or_else(|| format!("node {node} has {size} categories from {first}"))?;
            next += size;
            let max = part.iter().max().copied().unwrap_or(0);
            self.categories_bytes += u64::from(max.min(CATEGORY_MAX)) / 8 + 8;
            if self.categories_bytes > CATEGORIES_BYTES_MAX {
                return Err(format!(
                    "the sets of categories take more than {CATEGORIES_BYTES_MAX} bytes"
                ));
            }
            sets.insert(*node as usize, Categories::of(part.iter().copied()));
        }
        Ok(sets)
    }
}

fn check_lengths(file: &file::Tree) -> Result<(), String> {
    let nodes = file.tree_param.num_nodes;
    let lengths = [
        ("left_children", file.left_children.len()),
        ("right_children", file.right_children.len()),
        ("split_indices", file.split_indices.len()),
        ("split_conditions", file.split_conditions.len()),
        ("default_left", file.default_left.len()),
        ("split_type", file.split_type.len()),
    ];
    for (name, length) in lengths {
        if length != nodes && (name != "split_type" || length != 0) {
            return Err(format!("it has {nodes} nodes and {length} {name}"));
        }
    }
    if nodes == 0 { Err("it has no nodes".to_owned()) } else { Ok(()) }
}

/// The values of a leaf.
fn leaf(file: &file::Tree, index: usize, width: usize) -> Option<&[f32]> {
    if width == 1 {
        return file.split_conditions.get(index..index + 1);
    }
    let (values, leaf) = match &file.leaf_weights {
        Some(values) => (values, usize::try_from(file.right_children[index]).ok()?),
        None => (&file.base_weights, index),
    };
    let first = leaf.checked_mul(width)?;
    values.get(first..first.checked_add(width)?)
}

/// The indices of both children. XGBoost assumes that the right child follows the left, whatever the file says.
fn children(file: &file::Tree, index: usize) -> Result<[usize; 2], String> {
    let left = file.left_children[index];
    let right = file.right_children[index];
    let nodes = file.left_children.len();
    match usize::try_from(left) {
        Ok(first) if first + 1 < nodes && i64::from(right) == i64::from(left) + 1 => Ok([first, first + 1]),
        Ok(_) | Err(_) => Err(format!(
            "node {index} has children {left} and {right}, which are not adjacent among {nodes} nodes"
        )),
    }
}

/// A split whose children are at `left` and `left + 1`.
fn split(file: &file::Tree, index: usize, left: u32, set: Option<Categories>) -> Result<Node, String> {
    let mut split = Split {
        column: file.split_indices[index],
        rule: Rule::Below(f64::from(file.split_conditions[index])),
        missing_left: file.default_left[index].0,
        zero_is_missing: false,
        left,
        right: left + 1,
    };
    match (file.split_type.get(index).copied().unwrap_or(0), set) {
        (0, None) => {}
        // XGBoost sends the categories of the set to the right, and our forest to the left.
        (1, Some(set)) => {
            split.rule = Rule::Among(set);
            split.missing_left = !split.missing_left;
            std::mem::swap(&mut split.left, &mut split.right);
        }
        (kind, set) => {
            let set = if set.is_some() { "a set" } else { "no set" };
            return Err(format!(
                "node {index} has split type {kind} and {set} of categories"
            ));
        }
    }
    Ok(Node::Split(split))
}
