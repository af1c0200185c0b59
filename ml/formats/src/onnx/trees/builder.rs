//! Converts ONNX trees to Covey's forest representation.
//!
//! An ONNX node has six comparison modes, and nodes may share a child. A forest node tests only `<` or category membership, and
//! children follow their parents.

use covey_ml::forest::categories::{CATEGORY_MAX, Categories};
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree};
use covey_ml::forest::{Forest, Precision};

use crate::onnx::operator::unsupported;
use crate::onnx::tensor::{OperatorResult, wrong};

/// How a node compares a value with its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    AtMost,
    Below,
    AtLeast,
    Above,
    Equal,
    /// Tests for one member of a set. If the flag is true, the value is truncated first.
    Member(bool),
}

impl Comparison {
    pub(super) fn from_mode(mode: &str) -> OperatorResult<Comparison> {
        match mode {
            "BRANCH_LEQ" => Ok(Comparison::AtMost),
            "BRANCH_LT" => Ok(Comparison::Below),
            "BRANCH_GTE" => Ok(Comparison::AtLeast),
            "BRANCH_GT" => Ok(Comparison::Above),
            "BRANCH_EQ" => Ok(Comparison::Equal),
            other => unsupported(format!("tree nodes of the mode {other}")),
        }
    }
}

/// A node of a tree. Children are positions in the list of the tree.
#[derive(Debug, Clone)]
pub(super) enum RawNode {
    Branch {
        column: u32,
        test: Comparison,
        value: f64,
        /// Whether a missing number passes the test.
        missing_passes: bool,
        passed: u32,
        failed: u32,
    },
    /// The positions of its weights.
    Leaf { first: u32, count: u32 },
}

/// Builds a forest one tree at a time.
#[derive(Debug)]
pub(super) struct ForestBuilder {
    pub(super) forest: Forest,
    /// Input columns compared for exact integer equality. These splits read derived columns after the inputs.
    pub(super) exact: Vec<u32>,
    /// Whether a threshold is infinite, so that infinite inputs need special handling.
    pub(super) infinite: bool,
    /// Whether nodes compare for equality with 1 to 32, with other numbers, or otherwise.
    tests: [bool; 3],
    /// Remaining memory budget for category sets, in bytes.
    set_budget: usize,
}

/// Maximum total size of category sets.
const SETS_BYTES_MAX: usize = 16 << 20;

/// Values that ONNX Runtime stores in a bitset, and therefore compares after truncation.
const BITSET_RANGE: std::ops::RangeInclusive<f64> = 1.0..=32.0;

impl ForestBuilder {
    pub(super) fn new(precision: Precision, columns: usize, outputs: usize) -> ForestBuilder {
        ForestBuilder {
            forest: Forest::new(precision, columns, outputs),
            exact: Vec::new(),
            infinite: false,
            tests: [false; 3],
            set_budget: SETS_BYTES_MAX,
        }
    }

    /// Adds the tree rooted at `root`. `weights` holds `(output, value)` pairs.
    pub(super) fn add(&mut self, parts: &[RawNode], root: u32, weights: &[(u32, f64)]) -> OperatorResult<()> {
        let order = topological_order(parts, root)?;
        let mut indices = vec![u32::MAX; parts.len()];
        for (index, part) in order.iter().enumerate() {
            indices[*part as usize] = index as u32;
        }
        let mut tree = self.leaves(parts, &order, weights)?;
        let mut values = 0;
        for part in &order {
            let node = match &parts[*part as usize] {
                RawNode::Leaf { .. } => {
                    let first = values;
                    values += tree.width;
                    Node::Leaf(Leaf::Constant { first })
                }
                branch => Node::Split(self.split(branch, &indices)?),
            };
            tree.nodes.push(node);
        }
        self.forest.trees.push(tree);
        Ok(())
    }

    /// Builds a tree with leaf values but no nodes. Each leaf covers the range of outputs that the tree has weights for.
    fn leaves(&self, parts: &[RawNode], order: &[u32], weights: &[(u32, f64)]) -> OperatorResult<Tree> {
        let leaf = |part: &u32| match parts[*part as usize] {
            RawNode::Leaf { first, count } => weights.get(first as usize..first as usize + count as usize),
            RawNode::Branch { .. } => None,
        };
        let leaves: Vec<&[(u32, f64)]> = order.iter().filter_map(leaf).collect();
        let outputs = || {
            leaves
                .iter()
                .flat_map(|leaf| leaf.iter())
                .map(|(output, _)| *output)
        };
        let (Some(first), Some(last)) = (outputs().min(), outputs().max()) else {
            return wrong("a tree has no weights");
        };
        let width = (last - first) as usize + 1;
        // A leaf has a weight for each output, or for one of them. Otherwise the values could need much more memory than the file.
        if width.saturating_mul(leaves.len()) > 8 * outputs().count() {
            return unsupported("trees whose leaves name few of many outputs");
        }
        let mut values = vec![f64::NAN; width * leaves.len()];
        for (leaf, values) in leaves.iter().zip(values.chunks_mut(width)) {
            for (output, weight) in *leaf {
                let value = &mut values[(output - first) as usize];
                if weight.is_nan() || !value.is_nan() {
                    return wrong(format!(
                        "a leaf has the weight NaN or two weights for output {output}"
                    ));
                }
                *value = *weight;
            }
        }
        for value in values.iter_mut().filter(|value| value.is_nan()) {
            *value = 0.0;
        }
        Ok(Tree {
            output: first,
            width: width as u32,
            nodes: Vec::with_capacity(order.len()),
            values,
            // ONNX does not record how many training rows reached a node.
            cover: Vec::new(),
        })
    }

    fn split(&mut self, part: &RawNode, indices: &[u32]) -> OperatorResult<Split> {
        let RawNode::Branch {
            column,
            test,
            value,
            missing_passes,
            passed,
            failed,
        } = *part
        else {
            return wrong("a leaf splits");
        };
        if value.is_nan() {
            return wrong("a node compares with NaN");
        }
        let passed = indices[passed as usize];
        let failed = indices[failed as usize];
        let mut split = Split {
            column,
            rule: Rule::Below(value),
            missing_left: missing_passes,
            zero_is_missing: false,
            left: passed,
            right: failed,
        };
        match test {
            Comparison::Below | Comparison::AtLeast => {}
            Comparison::AtMost | Comparison::Above => {
                self.infinite |= value == f64::INFINITY;
                split.rule = Rule::Below(self.next_up(value));
            }
            Comparison::Equal => {
                let small = BITSET_RANGE.contains(&value);
                self.tests[usize::from(!small)] = true;
                self.equal(&mut split, value, small)?;
            }
            Comparison::Member(truncates) => self.equal(&mut split, value, truncates)?,
        }
        if matches!(test, Comparison::AtLeast | Comparison::Above) {
            // Values that pass are those not below the threshold.
            split.left = failed;
            split.right = passed;
            split.missing_left = !missing_passes;
        }
        self.tests[2] |= test != Comparison::Equal;
        Ok(split)
    }

    /// The next larger number in the input precision.
    fn next_up(&self, value: f64) -> f64 {
        match self.forest.precision {
            Precision::Single | Precision::Mixed => f64::from((value as f32).next_up()),
            Precision::Double => value.next_up(),
        }
    }

    /// Makes `split` test whether the input, optionally truncated, equals an integer.
    fn equal(&mut self, split: &mut Split, value: f64, truncates: bool) -> OperatorResult<()> {
        if value.fract() != 0.0 || !(0.0..=f64::from(CATEGORY_MAX)).contains(&value) {
            return unsupported(format!("tree nodes that compare for equality with {value}"));
        }
        // A set takes a bit for every category up to its largest.
        self.set_budget = match self.set_budget.checked_sub(value as usize / 8 + 8) {
            Some(remaining) => remaining,
            None => return wrong("its category sets would exceed the memory limit"),
        };
        split.rule = Rule::Among(Categories::of([value as u32]));
        if !truncates {
            // The forest truncates before comparing, so use a derived column with no fractional values.
            let known = self.exact.iter().position(|column| *column == split.column);
            let index = known.unwrap_or_else(|| {
                self.exact.push(split.column);
                self.exact.len() - 1
            });
            split.column = (self.forest.columns + index) as u32;
        }
        Ok(())
    }

    /// Validates the forest, after adding its derived columns.
    pub(super) fn finish(mut self) -> OperatorResult<ForestBuilder> {
        if self.tests == [true, true, false] {
            // ONNX Runtime then treats all nodes as having the first node's mode.
            return unsupported("trees that only compare for equality, with small and large numbers");
        }
        self.forest.columns += self.exact.len();
        match self.forest.check() {
            Ok(()) => Ok(self),
            Err(error) => wrong(error.to_string()),
        }
    }
}

/// The nodes under `root`, in topological order.
fn topological_order(parts: &[RawNode], root: u32) -> OperatorResult<Vec<u32>> {
    #[derive(Clone, Copy, PartialEq)]
    enum VisitState {
        Unvisited,
        InProgress,
        Done,
    }
    let mut states = vec![VisitState::Unvisited; parts.len()];
    let mut order = Vec::with_capacity(parts.len());
    let mut path = vec![root];
    while let Some(part) = path.last().copied() {
        let Some(state) = states.get_mut(part as usize) else {
            return wrong(format!(
                "child {part} is outside its tree of {} nodes",
                parts.len()
            ));
        };
        match (*state, &parts[part as usize]) {
            (VisitState::Unvisited, RawNode::Branch { passed, failed, .. }) => {
                *state = VisitState::InProgress;
                for child in [passed, failed] {
                    match states.get(*child as usize) {
                        Some(VisitState::InProgress) => {
                            return wrong(format!("node {part} leads back to node {child}"));
                        }
                        Some(VisitState::Done) => {}
                        Some(VisitState::Unvisited) | None => path.push(*child),
                    }
                }
            }
            (VisitState::Done, _) => {
                path.pop();
            }
            (VisitState::Unvisited | VisitState::InProgress, _) => {
                *state = VisitState::Done;
                order.push(part);
                path.pop();
            }
        }
    }
    order.reverse();
    Ok(order)
}
