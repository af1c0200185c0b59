//! Converts the trees of a `forest` step for the forest kernel.

use covey_ml::forest::categories::Categories;
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree};
use covey_ml::forest::{Forest, Precision};

use super::file;

/// Converts and validates a forest.
pub(super) fn read(file: file::Forest) -> Result<Forest, String> {
    if file.divisor <= 0.0 {
        return Err(format!("`divisor` is {}, but must be positive", file.divisor));
    }
    let mut forest = Forest::new(Precision::Double, file.columns.len(), file.start.len());
    forest.start = file.start;
    forest.divisor = file.divisor;
    for (index, tree) in file.trees.into_iter().enumerate() {
        check_shape(&tree).map_err(|reason| format!("tree {index}: {reason}"))?;
        forest.trees.push(convert(tree));
    }
    forest.check().map_err(|error| error.to_string())?;
    Ok(forest)
}

/// Checks the lengths of the lists, and that every node except the root has exactly one parent.
fn check_shape(tree: &file::Tree) -> Result<(), String> {
    let nodes = tree.left.len();
    let leaves = tree.left.iter().filter(|left| **left == 0).count();
    let lengths = [
        ("right", tree.right.len(), nodes),
        ("feature", tree.feature.len(), nodes),
        ("threshold", tree.threshold.len(), nodes),
        ("missing_left", tree.missing_left.len(), nodes),
        ("cover", tree.cover.len(), nodes),
        (
            "values",
            tree.values.len(),
            leaves.saturating_mul(tree.width as usize),
        ),
    ];
    for (name, actual, expected) in lengths {
        if actual != expected {
            return Err(format!("`{name}` has {actual} entries instead of {expected}"));
        }
    }
    let is_split = |node: usize| tree.left.get(node).is_some_and(|left| *left != 0);
    if let Some(node) = tree.categories.keys().find(|node| !is_split(**node)) {
        return Err(format!("`categories` names node {node}, which is not a split"));
    }
    let mut parents = vec![0_u32; nodes];
    for node in (0..nodes).filter(|node| is_split(*node)) {
        for child in [tree.left[node], tree.right[node]] {
            let count = parents.get_mut(child as usize);
            *count.ok_or_else(|| format!("node {node} has child {child}, which does not exist"))? += 1;
        }
    }
    match (1..nodes).find(|node| parents[*node] != 1) {
        Some(node) => Err(format!("node {node} has {} parents", parents[node])),
        None => Ok(()),
    }
}

fn convert(tree: file::Tree) -> Tree {
    let mut nodes = Vec::with_capacity(tree.left.len());
    let mut first = 0;
    for (node, left) in tree.left.iter().copied().enumerate() {
        if left == 0 {
            nodes.push(Node::Leaf(Leaf::Constant { first }));
            first += tree.width;
            continue;
        }
        nodes.push(Node::Split(Split {
            column: tree.feature[node],
            rule: match tree.categories.get(&node) {
                Some(codes) => Rule::Among(Categories::of(codes.iter().copied().map(u32::from))),
                None => Rule::Below(tree.threshold[node].next_up()),
            },
            missing_left: tree.missing_left[node],
            zero_is_missing: false,
            left,
            right: tree.right[node],
        }));
    }
    Tree {
        output: tree.output,
        width: tree.width,
        nodes,
        values: tree.values,
        cover: tree.cover,
    }
}
