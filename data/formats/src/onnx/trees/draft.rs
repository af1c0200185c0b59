//! Trees as ONNX describes them, made into a forest of the plain form.
//!
//! A node of ONNX may compare in six ways, and two nodes may have one child; the plain form asks whether a value lies below a number or
//! is one of some categories, and has children after their parents.

use covey_ml::forest::categories::{CATEGORY_MAX, Categories};
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree};
use covey_ml::forest::{Forest, Precision};

use crate::onnx::operator::unsupported;
use crate::onnx::tensor::{Done, wrong};

/// How a node compares a value with its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Test {
    AtMost,
    Below,
    AtLeast,
    Above,
    Equal,
    /// Whether the value is a member of a set, of which this is one. The whole part of the value is taken if that is true.
    Member(bool),
}

impl Test {
    pub(super) fn named(mode: &str) -> Done<Test> {
        match mode {
            "BRANCH_LEQ" => Ok(Test::AtMost),
            "BRANCH_LT" => Ok(Test::Below),
            "BRANCH_GTE" => Ok(Test::AtLeast),
            "BRANCH_GT" => Ok(Test::Above),
            "BRANCH_EQ" => Ok(Test::Equal),
            other => unsupported(format!("tree nodes of the mode {other}")),
        }
    }
}

/// A node of a tree. Children are positions in the list of the tree.
#[derive(Debug, Clone)]
pub(super) enum Part {
    Branch {
        column: u32,
        test: Test,
        value: f64,
        /// Whether a missing number passes the test.
        missing_passes: bool,
        passed: u32,
        failed: u32,
    },
    /// The positions of its weights.
    Leaf { first: u32, count: u32 },
}

/// A forest that grows tree by tree.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) forest: Forest,
    /// Input columns whose whole numbers are compared for equality. What is asked stands in columns after those of the input.
    pub(super) exact: Vec<u32>,
    /// Whether a threshold is infinite, so that infinite numbers have to be told from others.
    pub(super) infinite: bool,
    /// Whether nodes compare for equality with 1 to 32, with other numbers, or otherwise.
    tests: [bool; 3],
    /// The bytes that further sets of categories may take.
    room: usize,
}

/// The most bytes of all sets of categories.
const SETS_BYTES_MAX: usize = 16 << 20;

/// What ONNX Runtime keeps as a set of bits: values in it are equal when their whole parts are.
const SMALL: std::ops::RangeInclusive<f64> = 1.0..=32.0;

impl Draft {
    pub(super) fn new(precision: Precision, columns: usize, outputs: usize) -> Draft {
        Draft {
            forest: Forest::new(precision, columns, outputs),
            exact: Vec::new(),
            infinite: false,
            tests: [false; 3],
            room: SETS_BYTES_MAX,
        }
    }

    /// Adds the tree whose root is this part. `weights` are outputs with what is added to them.
    pub(super) fn add(&mut self, parts: &[Part], root: u32, weights: &[(u32, f64)]) -> Done<()> {
        let order = order(parts, root)?;
        let mut places = vec![u32::MAX; parts.len()];
        for (place, part) in order.iter().enumerate() {
            places[*part as usize] = place as u32;
        }
        let mut tree = self.leaves(parts, &order, weights)?;
        let mut values = 0;
        for part in &order {
            let node = match &parts[*part as usize] {
                Part::Leaf { .. } => {
                    let first = values;
                    values += tree.width;
                    Node::Leaf(Leaf::Constant { first })
                }
                branch => Node::Split(self.split(branch, &places)?),
            };
            tree.nodes.push(node);
        }
        self.forest.trees.push(tree);
        Ok(())
    }

    /// A tree without nodes that has the values of its leaves: as many for each as there are outputs between the first and the last that
    /// the tree has weights for.
    fn leaves(&self, parts: &[Part], order: &[u32], weights: &[(u32, f64)]) -> Done<Tree> {
        let leaf = |part: &u32| match parts[*part as usize] {
            Part::Leaf { first, count } => weights.get(first as usize..first as usize + count as usize),
            Part::Branch { .. } => None,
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
        // A leaf has a weight for each output, or for one of them. Otherwise the values could need much more room than the file.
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
            // ONNX does not tell how many training rows came to a node.
            cover: Vec::new(),
        })
    }

    fn split(&mut self, part: &Part, places: &[u32]) -> Done<Split> {
        let Part::Branch {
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
        let (passed, failed) = (places[passed as usize], places[failed as usize]);
        let mut split = Split {
            column,
            rule: Rule::Below(value),
            missing_left: missing_passes,
            zero_is_missing: false,
            left: passed,
            right: failed,
        };
        match test {
            Test::Below | Test::AtLeast => {}
            Test::AtMost | Test::Above => {
                self.infinite |= value == f64::INFINITY;
                split.rule = Rule::Below(self.after(value));
            }
            Test::Equal => {
                let small = SMALL.contains(&value);
                self.tests[usize::from(!small)] = true;
                self.equal(&mut split, value, small)?;
            }
            Test::Member(whole) => self.equal(&mut split, value, whole)?,
        }
        if matches!(test, Test::AtLeast | Test::Above) {
            // What passes is not below.
            (split.left, split.right) = (failed, passed);
            split.missing_left = !missing_passes;
        }
        self.tests[2] |= test != Test::Equal;
        Ok(split)
    }

    /// The next greater number of the precision that inputs have.
    fn after(&self, value: f64) -> f64 {
        match self.forest.precision {
            Precision::Single | Precision::Mixed => f64::from((value as f32).next_up()),
            Precision::Double => value.next_up(),
        }
    }

    /// Asks whether the value, or its whole part, is a whole number.
    fn equal(&mut self, split: &mut Split, value: f64, whole: bool) -> Done<()> {
        if value.fract() != 0.0 || !(0.0..=f64::from(CATEGORY_MAX)).contains(&value) {
            return unsupported(format!("tree nodes that compare for equality with {value}"));
        }
        // A set takes a bit for every category up to its greatest.
        self.room = match self.room.checked_sub(value as usize / 8 + 8) {
            Some(room) => room,
            None => return wrong("its sets of categories would fill the memory"),
        };
        split.rule = Rule::Among(Categories::of([value as u32]));
        if !whole {
            // A fraction would be cut off before the comparison, so the column is replaced by one that has none.
            let known = self.exact.iter().position(|column| *column == split.column);
            let place = known.unwrap_or_else(|| {
                self.exact.push(split.column);
                self.exact.len() - 1
            });
            split.column = (self.forest.columns + place) as u32;
        }
        Ok(())
    }

    /// The forest, checked, with the columns that it needs after those of the input.
    pub(super) fn finish(mut self) -> Done<Draft> {
        if self.tests == [true, true, false] {
            // ONNX Runtime then takes all nodes for the kind of the first.
            return unsupported("trees that only compare for equality, with small and large numbers");
        }
        self.forest.columns += self.exact.len();
        match self.forest.check() {
            Ok(()) => Ok(self),
            Err(error) => wrong(error.to_string()),
        }
    }
}

/// The parts under a root, each after all that lead to it.
fn order(parts: &[Part], root: u32) -> Done<Vec<u32>> {
    #[derive(Clone, Copy, PartialEq)]
    enum Seen {
        No,
        Above,
        Done,
    }
    let mut seen = vec![Seen::No; parts.len()];
    let mut order = Vec::with_capacity(parts.len());
    let mut path = vec![root];
    while let Some(part) = path.last().copied() {
        let Some(state) = seen.get_mut(part as usize) else {
            return wrong(format!(
                "child {part} is outside its tree of {} nodes",
                parts.len()
            ));
        };
        match (*state, &parts[part as usize]) {
            (Seen::No, Part::Branch { passed, failed, .. }) => {
                *state = Seen::Above;
                for child in [passed, failed] {
                    match seen.get(*child as usize) {
                        Some(Seen::Above) => return wrong(format!("node {part} leads back to node {child}")),
                        Some(Seen::Done) => {}
                        Some(Seen::No) | None => path.push(*child),
                    }
                }
            }
            (Seen::Done, _) => {
                path.pop();
            }
            (Seen::No | Seen::Above, _) => {
                *state = Seen::Done;
                order.push(part);
                path.pop();
            }
        }
    }
    order.reverse();
    Ok(order)
}
