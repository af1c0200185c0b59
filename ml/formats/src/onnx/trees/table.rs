//! Reads `TreeEnsemble`, which replaces the other two tree operators since opset 5. Split nodes and leaves are stored in separate
//! lists shared by all trees.

use std::collections::HashMap;

use covey_ml::forest::Precision;

use super::builder::{Comparison, ForestBuilder, RawNode};
use crate::onnx::message::Node;
use crate::onnx::operator::unsupported;
use crate::onnx::tensor::{OperatorResult, Values, wrong};

/// If a set has a member this large, ONNX Runtime stores it differently and truncates values before lookup.
const TRUNCATION_THRESHOLD: f64 = 31.0;

/// The operator's attribute lists.
struct Table {
    modes: Vec<i64>,
    columns: Vec<i64>,
    splits: Vec<f64>,
    passed: Vec<i64>,
    failed: Vec<i64>,
    passed_leaves: Vec<i64>,
    failed_leaves: Vec<i64>,
    missing_pass: Vec<i64>,
    /// The set members of each membership node.
    members: Vec<Vec<f64>>,
    leaves: Vec<(u32, f64)>,
}

/// Reads all trees.
pub(super) fn read(node: &Node<'_>, outputs: usize) -> OperatorResult<ForestBuilder> {
    let (splits, double) = numbers(node, "nodes_splits")?;
    let table = Table::read(node, outputs, splits)?;
    let columns = table.columns.iter().copied().max().unwrap_or(0);
    let Ok(columns) = u32::try_from(columns).map(|column| column as usize + 1) else {
        return wrong(format!("a node reads column {columns}"));
    };
    let precision = if double { Precision::Double } else { Precision::Single };
    let mut builder = ForestBuilder::new(precision, columns, outputs);
    let roots = node.ints("tree_roots")?;
    if roots.is_empty() {
        return wrong("it has no trees");
    }
    // Nodes shared between trees could expand a small file enormously.
    let mut budget = 4 * (table.modes.len() + table.members.iter().map(Vec::len).sum::<usize>());
    for root in roots {
        let parts = table.tree(root)?;
        budget = match budget.checked_sub(parts.len()) {
            Some(budget) => budget,
            None => return wrong(format!("tree {root} shares nodes with other trees")),
        };
        builder.add(&parts, 0, &table.leaves)?;
    }
    builder.finish()
}

/// The numbers of a tensor, and whether they are `double`.
fn numbers(node: &Node<'_>, name: &str) -> OperatorResult<(Vec<f64>, bool)> {
    match node.tensor(name)?.map(|tensor| tensor.values) {
        Some(Values::Double(list)) => Ok((list, true)),
        Some(Values::Float(list)) => Ok((list.into_iter().map(f64::from).collect(), false)),
        _ => wrong(format!("its {name} are missing or not numeric")),
    }
}

impl Table {
    fn read(node: &Node<'_>, outputs: usize, splits: Vec<f64>) -> OperatorResult<Table> {
        let Some(Values::Int(modes)) = node.tensor("nodes_modes")?.map(|tensor| tensor.values) else {
            return wrong("its modes are missing or not integers");
        };
        let (weights, _) = numbers(node, "leaf_weights")?;
        let targets = node.ints("leaf_targetids")?;
        let targets: Option<Vec<u32>> = targets
            .iter()
            .map(|target| {
                u32::try_from(*target)
                    .ok()
                    .filter(|target| (*target as usize) < outputs)
            })
            .collect();
        let Some(targets) = targets.filter(|targets| targets.len() == weights.len()) else {
            return wrong("its leaf targets are out of range or do not match its leaf weights");
        };
        let mut members = vec![Vec::new(); modes.len()];
        if node.has("membership_values") {
            let (values, _) = numbers(node, "membership_values")?;
            let mut groups = values.split(|value| value.is_nan());
            for index in (0..modes.len()).filter(|index| modes[*index] == 6) {
                members[index] = groups.next().unwrap_or_default().to_vec();
            }
        }
        let mut missing_pass = node.ints("nodes_missing_value_tracks_true")?;
        missing_pass.resize(modes.len(), 0);
        let table = Table {
            columns: node.ints("nodes_featureids")?,
            passed: node.ints("nodes_truenodeids")?,
            failed: node.ints("nodes_falsenodeids")?,
            passed_leaves: node.ints("nodes_trueleafs")?,
            failed_leaves: node.ints("nodes_falseleafs")?,
            leaves: targets.into_iter().zip(weights).collect(),
            modes,
            splits,
            missing_pass,
            members,
        };
        let lists = [
            &table.columns,
            &table.passed,
            &table.failed,
            &table.passed_leaves,
            &table.failed_leaves,
        ];
        let count = table.modes.len();
        if lists.iter().any(|list| list.len() != count) || table.splits.len() != count {
            return wrong("the lists of the nodes differ in length");
        }
        Ok(table)
    }

    /// The nodes of a tree, root first.
    fn tree(&self, root: i64) -> OperatorResult<Vec<RawNode>> {
        let mut parts = vec![RawNode::Leaf { first: 0, count: 0 }];
        let mut indices = HashMap::from([((root, false), 0)]);
        let mut pending = vec![(root, false)];
        while let Some(key) = pending.pop() {
            let position = indices[&key] as usize;
            let mut child = |id: i64, leaf: i64| {
                *indices.entry((id, leaf != 0)).or_insert_with(|| {
                    pending.push((id, leaf != 0));
                    parts.push(RawNode::Leaf { first: 0, count: 0 });
                    parts.len() as u32 - 1
                })
            };
            let known = usize::try_from(key.0).ok();
            if key.1 {
                let Some(leaf) = known.filter(|leaf| *leaf < self.leaves.len()) else {
                    return wrong(format!("it has no leaf {}", key.0));
                };
                parts[position] = RawNode::Leaf {
                    first: leaf as u32,
                    count: 1,
                };
                continue;
            }
            let Some(node) = known.filter(|node| *node < self.modes.len()) else {
                return wrong(format!("it has no node {}", key.0));
            };
            let passed = child(self.passed[node], self.passed_leaves[node]);
            let failed = child(self.failed[node], self.failed_leaves[node]);
            self.branch(node, passed, failed, position, &mut parts)?;
        }
        Ok(parts)
    }

    /// Writes a split node. A membership test becomes a chain of comparisons that share one child.
    fn branch(
        &self,
        node: usize,
        passed: u32,
        failed: u32,
        position: usize,
        parts: &mut Vec<RawNode>,
    ) -> OperatorResult<()> {
        let (test, values) = match self.modes[node] {
            0 => (Comparison::AtMost, &self.splits[node..=node]),
            1 => (Comparison::Below, &self.splits[node..=node]),
            2 => (Comparison::AtLeast, &self.splits[node..=node]),
            3 => (Comparison::Above, &self.splits[node..=node]),
            4 => (Comparison::Equal, &self.splits[node..=node]),
            6 => {
                let members = &self.members[node][..];
                (
                    Comparison::Member(members.iter().any(|member| *member >= TRUNCATION_THRESHOLD)),
                    members,
                )
            }
            other => return unsupported(format!("tree nodes of the mode {other}")),
        };
        let Ok(column) = u32::try_from(self.columns[node]) else {
            return wrong(format!("node {node} reads column {}", self.columns[node]));
        };
        let mut position = position;
        for (index, value) in values.iter().enumerate() {
            let last = index + 1 == values.len();
            let next = if last { failed } else { parts.len() as u32 };
            parts[position] = RawNode::Branch {
                column,
                test,
                value: *value,
                missing_passes: self.missing_pass[node] != 0,
                passed,
                failed: next,
            };
            if !last {
                position = parts.len();
                parts.push(RawNode::Leaf { first: 0, count: 0 });
            }
        }
        if values.is_empty() {
            wrong(format!("node {node} has no members"))
        } else {
            Ok(())
        }
    }
}
