//! Reads the trees of `TreeEnsembleClassifier` and `TreeEnsembleRegressor`, whose nodes are stored in parallel lists.

use std::collections::HashMap;

use covey_ml::forest::Precision;

use super::builder::{Comparison, ForestBuilder, RawNode};
use crate::onnx::message::Node;
use crate::onnx::tensor::{OperatorError, OperatorResult, Values, wrong};
use crate::onnx::wire::Malformed;

/// Maximum outputs of an ensemble.
const OUTPUTS_MAX: usize = 1 << 16;

/// The names of the leaf weight attributes.
#[derive(Debug, Clone, Copy)]
pub(super) struct WeightAttributes {
    pub(super) trees: &'static str,
    pub(super) nodes: &'static str,
    pub(super) outputs: &'static str,
    pub(super) weights: &'static str,
    pub(super) double_weights: &'static str,
}

/// What a leaf adds to an output.
#[derive(Debug, Clone, Copy)]
struct Weight {
    tree: i64,
    node: i64,
    output: u32,
    value: f64,
}

impl From<Malformed> for OperatorError {
    fn from(Malformed(reason): Malformed) -> OperatorError {
        OperatorError::Graph(reason.to_owned())
    }
}

/// Reads the tensor attribute `double` if present, or else the `float` list `single`.
pub(super) fn numbers(node: &Node<'_>, single: &str, double: &str) -> OperatorResult<(Vec<f64>, bool)> {
    match node.tensor(double)?.map(|tensor| tensor.values) {
        Some(Values::Double(list)) => Ok((list, true)),
        Some(Values::Float(list)) => Ok((list.into_iter().map(f64::from).collect(), false)),
        Some(other) => wrong(format!("{double} are {}", other.kind())),
        None => Ok((node.floats(single)?.into_iter().map(f64::from).collect(), false)),
    }
}

/// Reads all trees; `double` is the input precision. Also returns whether any weight is negative and which outputs have weights.
pub(super) fn read(
    node: &Node<'_>,
    outputs: usize,
    names: WeightAttributes,
    double: bool,
) -> OperatorResult<(ForestBuilder, Weights)> {
    if outputs > OUTPUTS_MAX {
        return wrong(format!("{outputs} outputs, more than {OUTPUTS_MAX}"));
    }
    let weights = weights(node, outputs, names)?;
    let (values, has_double_values) = numbers(node, "nodes_values", "nodes_values_as_tensor")?;
    let columns = node
        .iter_ints("nodes_featureids")
        .try_fold(0, |max, column| Ok::<_, Malformed>(column?.max(max)))?;
    let Ok(columns) = u32::try_from(columns).map(|column| column as usize + 1) else {
        return wrong(format!("a node reads column {columns}"));
    };
    let precision = if double || has_double_values { Precision::Double } else { Precision::Single };
    let mut builder = ForestBuilder::new(precision, columns, outputs);
    let mut rest = &weights.list[..];
    let mut rows = rows(node, &values)?.peekable();
    let mut known = std::collections::HashSet::new();
    while let Some(Ok((tree, _))) = rows.peek() {
        let tree = *tree;
        if !known.insert(tree) {
            return wrong(format!("the nodes of tree {tree} are not contiguous"));
        }
        let mut nodes = Vec::new();
        while let Some(row) = rows.next_if(|row| row.as_ref().map_or(true, |(next, _)| *next == tree)) {
            nodes.push(row?.1);
        }
        let tree_weights = take_tree(&mut rest, tree);
        add(&mut builder, &nodes, tree_weights).map_err(|error| match error {
            OperatorError::Graph(reason) => OperatorError::Graph(format!("tree {tree}: {reason}")),
            other => other,
        })?;
    }
    if let Some(Err(error)) = rows.next() {
        return Err(error);
    }
    Ok((builder.finish()?, weights))
}

/// All weights of an ensemble.
#[derive(Debug)]
pub(super) struct Weights {
    list: Vec<Weight>,
    pub(super) negative: bool,
    /// How many weights each output has.
    pub(super) counts: Vec<usize>,
    /// How many leaves have a weight.
    pub(super) leaves: usize,
}

fn weights(node: &Node<'_>, outputs: usize, names: WeightAttributes) -> OperatorResult<Weights> {
    let (values, _) = numbers(node, names.weights, names.double_weights)?;
    let mut weights = Weights {
        list: Vec::with_capacity(values.len()),
        negative: values.iter().any(|value| *value < 0.0),
        counts: vec![0; outputs],
        leaves: 0,
    };
    let mut lists = [names.trees, names.nodes, names.outputs].map(|name| node.iter_ints(name));
    for value in values {
        let mut next = || {
            lists
                .each_mut()
                .map(|list| list.next().unwrap_or(Err(Malformed("a list is too short"))))
        };
        let [tree, node, output] = next();
        let output = output?;
        let known = usize::try_from(output)
            .ok()
            .and_then(|output| weights.counts.get_mut(output));
        let Some(count) = known else {
            return wrong(format!("a weight for output {output} of {outputs}"));
        };
        *count += 1;
        weights.list.push(Weight {
            tree: tree?,
            node: node?,
            output: output as u32,
            value,
        });
    }
    if lists.iter_mut().any(|list| list.next().is_some()) {
        return wrong("the lists of the weights differ in length");
    }
    weights.list.sort_by_key(|weight| (weight.tree, weight.node));
    weights.leaves = weights
        .list
        .chunk_by(|left, right| (left.tree, left.node) == (right.tree, right.node))
        .count();
    Ok(weights)
}

/// Splits off the weights of a tree. They are sorted, but the trees of a file need not be.
fn take_tree<'a>(weights: &mut &'a [Weight], tree: i64) -> &'a [Weight] {
    let all = *weights;
    if all.first().is_none_or(|weight| weight.tree != tree) {
        let start = all.partition_point(|weight| weight.tree < tree);
        let end = all.partition_point(|weight| weight.tree <= tree);
        return &all[start..end];
    }
    let end = all.partition_point(|weight| weight.tree <= tree);
    *weights = &all[end..];
    &all[..end]
}

/// A node as stored in the file.
struct Row {
    id: i64,
    column: i64,
    /// `None` for a leaf.
    test: Option<Comparison>,
    value: f64,
    missing_passes: bool,
    passed: i64,
    failed: i64,
}

/// Iterates over the nodes in order, each with its tree ID.
fn rows<'a>(
    node: &Node<'a>,
    values: &'a [f64],
) -> OperatorResult<impl Iterator<Item = OperatorResult<(i64, Row)>>> {
    let names = [
        "nodes_treeids",
        "nodes_nodeids",
        "nodes_featureids",
        "nodes_truenodeids",
        "nodes_falsenodeids",
    ];
    let mut lists = names.map(|name| node.iter_ints(name));
    let count = lists[0].clone().count();
    if lists.iter().any(|list| list.clone().count() != count) || values.len() != count {
        return wrong("the lists of the nodes differ in length");
    }
    if count == 0 {
        return wrong("it has no nodes");
    }
    let mut missing = node.iter_ints("nodes_missing_value_tracks_true");
    let mut modes = node.iter_strings("nodes_modes");
    let mut values = values.iter();
    Ok(std::iter::from_fn(move || {
        let value = *values.next()?;
        let mut row = || -> OperatorResult<(i64, Row)> {
            let [tree, id, column, passed, failed] = lists
                .each_mut()
                .map(|list| list.next().unwrap_or(Err(Malformed("a list is too short"))));
            let mode = modes
                .next()
                .unwrap_or(Err(Malformed("it has fewer modes than nodes")))?;
            let missing = missing.next().transpose()?;
            let row = Row {
                id: id?,
                column: column?,
                test: if mode == "LEAF" { None } else { Some(Comparison::from_mode(mode)?) },
                value,
                missing_passes: missing.unwrap_or(0) != 0,
                passed: passed?,
                failed: failed?,
            };
            Ok((tree?, row))
        };
        Some(row())
    }))
}

/// Adds a tree whose first node is the root.
fn add(builder: &mut ForestBuilder, rows: &[Row], weights: &[Weight]) -> OperatorResult<()> {
    let is_sequential = rows.iter().enumerate().all(|(index, row)| row.id == index as i64);
    let indices: HashMap<i64, u32> = if is_sequential {
        HashMap::new()
    } else {
        rows.iter()
            .enumerate()
            .map(|(index, row)| (row.id, index as u32))
            .collect()
    };
    if !is_sequential && indices.len() != rows.len() {
        return wrong("two nodes have the same ID");
    }
    let index = |id: i64| {
        if is_sequential {
            u32::try_from(id)
                .ok()
                .filter(|index| (*index as usize) < rows.len())
        } else {
            indices.get(&id).copied()
        }
    };
    let child = |id: i64| index(id).map_or_else(|| wrong(format!("it has no node {id}")), Ok);
    let parts = rows.iter().map(|row| {
        let Some(test) = row.test else {
            let first = weights.partition_point(|weight| weight.node < row.id);
            let count = weights[first..].partition_point(|weight| weight.node == row.id);
            if count == 0 {
                return wrong(format!("leaf {} has no weight", row.id));
            }
            return Ok(RawNode::Leaf {
                first: first as u32,
                count: count as u32,
            });
        };
        let Ok(column) = u32::try_from(row.column) else {
            return wrong(format!("node {} reads column {}", row.id, row.column));
        };
        Ok(RawNode::Branch {
            column,
            test,
            value: row.value,
            missing_passes: row.missing_passes,
            passed: child(row.passed)?,
            failed: child(row.failed)?,
        })
    });
    let parts: OperatorResult<Vec<RawNode>> = parts.collect();
    let weights: Vec<(u32, f64)> = weights
        .iter()
        .map(|weight| (weight.output, weight.value))
        .collect();
    builder.add(&parts?, 0, &weights)
}
