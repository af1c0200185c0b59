//! Exports Covey's tree models to ONNX.
//!
//! Each feature is a separate `double` or string input. Trees compare and sum as `double`, and ONNX Runtime rounds the sum to
//! `float`, so predictions match Covey's to seven digits for strings and finite or NaN numbers. An empty string means missing.

use covey_ml::boosting::bins::ColumnBins;
use covey_ml::boosting::forest::GrownForest;
use covey_ml::boosting::grown::{GrownNode, GrownTree, Left};
use covey_ml::boosting::objective::Objective;
use covey_ml::forest::calibration::Calibration;
use covey_ml::model::parameters::Parameters;
use covey_ml::{Artifact, Output};

use super::encode::{DOUBLE, FLOAT, Graph, INT, Node, TEXT};
use crate::error::ExportError;

/// Prefix for internal graph names, to avoid collisions with feature names.
const INTERNAL_PREFIX: &str = "covey:";

/// Writes a model. A classifier outputs `label` and `probabilities`, others `prediction`.
///
/// # Errors
/// [`ExportError`] unless it is a tree model trained by Covey.
pub fn write_onnx(model: &Artifact) -> Result<Vec<u8>, ExportError> {
    let Parameters::Grown(forest) = &model.parameters else {
        return Err(ExportError {
            algorithm: model.algorithm.info().name,
            library: "ONNX",
            written: "trees",
        });
    };
    let mut graph = Graph::default();
    let mut columns = Vec::with_capacity(forest.columns.len());
    for (index, (feature, bins)) in model.features.iter().zip(&forest.columns).enumerate() {
        columns.push(column(&mut graph, index, &feature.name, bins));
    }
    let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
    graph.add(Node::new("Concat", &columns, "covey:columns").int("axis", 1));
    let aggregate = if forest.averaged > 0 { "AVERAGE" } else { "SUM" };
    let trees = EnsembleArrays::from_forest(forest).node("covey:columns", "covey:scores", &forest.scores);
    graph.add(trees.text("aggregate_function", aggregate));
    let reserved: Vec<&str> = model
        .features
        .iter()
        .map(|feature| feature.name.as_str())
        .collect();
    match model.output {
        Output::Probability | Output::Class => {
            classes(&mut graph, forest, model.algorithm.classes(), &reserved);
        }
        Output::Number | Output::Cluster | Output::Anomaly => {
            let operator = match forest.objective {
                Objective::Poisson | Objective::Tweedie { .. } => "Exp",
                _ => "Identity",
            };
            let name = unique_name("prediction", &reserved);
            graph.add(Node::new(operator, &["covey:scores"], &name));
            graph.output(&name, FLOAT, Some(1));
        }
    }
    Ok(graph.model())
}

/// Declares the input of a feature, and returns the name of its numeric column.
fn column(graph: &mut Graph, index: usize, name: &str, bins: &ColumnBins) -> String {
    if matches!(bins, ColumnBins::Numbers(_)) {
        graph.input(name, DOUBLE);
        return name.to_owned();
    }
    graph.input(name, TEXT);
    let code = format!("{INTERNAL_PREFIX}code {index}");
    let column = format!("{INTERNAL_PREFIX}column {index}");
    let known = bins.categories().filter(|(name, _)| !name.is_empty());
    let (codes, names): (Vec<f32>, Vec<&str>) = known.map(|(name, bin)| (f32::from(bin - 1), name)).unzip();
    // An encoder without entries is rejected.
    let (codes, names) = if names.is_empty() { (vec![f32::NAN], vec![""]) } else { (codes, names) };
    let encoder = Node::ml("LabelEncoder", &[name], &code);
    let encoder = encoder
        .strings("keys_strings", names)
        .floats("values_floats", codes);
    graph.add(encoder.float("default_float", f32::NAN));
    graph.add(Node::new("Cast", &[&code], &column).int("to", DOUBLE));
    column
}

/// Adds the class probabilities and the most probable label: its name, or else its index.
fn classes(graph: &mut Graph, forest: &GrownForest, names: &[String], reserved: &[&str]) {
    let label = unique_name("label", reserved);
    let probabilities = unique_name("probabilities", reserved);
    let classes = i64::from(forest.objective.classes());
    if forest.scores.len() > 1 && forest.averaged > 0 {
        // Each class has trees of its own, so that their means add up to nearly 1.
        graph.ints("covey:sum", &[1]);
        graph.add(Node::new("ReduceSum", &["covey:scores", "covey:sum"], "covey:all").int("keepdims", 1));
        graph.add(Node::new("Div", &["covey:scores", "covey:all"], &probabilities));
    } else if forest.scores.len() > 1 {
        graph.add(Node::new("Softmax", &["covey:scores"], &probabilities).int("axis", 1));
    } else {
        positive(graph, forest);
        graph.floats("covey:one", &[1.0]);
        graph.add(Node::new(
            "Sub",
            &["covey:one", "covey:positive"],
            "covey:negative",
        ));
        let both = ["covey:negative", "covey:positive"];
        graph.add(Node::new("Concat", &both, &probabilities).int("axis", 1));
    }
    graph.add(
        Node::new("ArgMax", &[&probabilities], "covey:winner")
            .int("axis", 1)
            .int("keepdims", 0),
    );
    if names.is_empty() {
        graph.ints("covey:classes", &(0..classes).collect::<Vec<_>>());
        let winner = ["covey:classes", "covey:winner"];
        graph.add(Node::ml("ArrayFeatureExtractor", &winner, "covey:label"));
        graph.ints("covey:flat", &[-1]);
        graph.add(Node::new("Reshape", &["covey:label", "covey:flat"], &label));
        graph.output(&label, INT, None);
    } else {
        let encoder = Node::ml("LabelEncoder", &["covey:winner"], &label);
        let numbers: Vec<i64> = (0..classes).collect();
        let encoder = encoder.ints("keys_int64s", &numbers);
        graph.add(encoder.strings("values_strings", names.iter().map(String::as_str)));
        graph.output(&label, TEXT, None);
    }
    graph.output(&probabilities, FLOAT, Some(classes));
}

/// Adds the probability of the second of two classes.
fn positive(graph: &mut Graph, forest: &GrownForest) {
    let line = ["covey:slope", "covey:intercept"];
    match &forest.calibration {
        None => {
            let operator = if forest.averaged > 0 { "Identity" } else { "Sigmoid" };
            graph.add(Node::new(operator, &["covey:scores"], "covey:positive"));
        }
        Some(Calibration::Sigmoid { slope, intercept }) => {
            graph.floats(line[0], &[*slope as f32]);
            graph.floats(line[1], &[*intercept as f32]);
            graph.add(Node::new("Mul", &["covey:scores", line[0]], "covey:steep"));
            graph.add(Node::new("Add", &["covey:steep", line[1]], "covey:moved"));
            graph.add(Node::new("Sigmoid", &["covey:moved"], "covey:positive"));
        }
        Some(Calibration::Isotonic { margins, shares }) => {
            // A tree selects the line segment: its start, its value there and its slope.
            let mut lists = EnsembleArrays::default();
            lists.add_segment_tree(margins, shares);
            graph.add(Node::new("Cast", &["covey:scores"], "covey:margins").int("to", DOUBLE));
            graph.add(lists.node("covey:margins", "covey:lines", &[0.0; 3]));
            for (index, name) in ["covey:begin", "covey:height", line[0]].into_iter().enumerate() {
                let column = format!("{INTERNAL_PREFIX}{index}");
                graph.ints(&column, &[index as i64]);
                graph.add(Node::new("Gather", &["covey:lines", &column], name).int("axis", 1));
            }
            graph.add(Node::new("Sub", &["covey:scores", "covey:begin"], "covey:way"));
            graph.add(Node::new("Mul", &["covey:way", line[0]], "covey:rise"));
            graph.add(Node::new(
                "Add",
                &["covey:height", "covey:rise"],
                "covey:positive",
            ));
        }
    }
}

/// A name that no input has.
fn unique_name(name: &str, reserved: &[&str]) -> String {
    let mut name = name.to_owned();
    while reserved.contains(&name.as_str()) {
        name.push('_');
    }
    name
}

/// All trees as the operator's parallel arrays.
#[derive(Debug, Default)]
struct EnsembleArrays {
    trees: Vec<i64>,
    nodes: Vec<i64>,
    columns: Vec<i64>,
    modes: Vec<&'static str>,
    values: Vec<f64>,
    missing: Vec<i64>,
    passed: Vec<i64>,
    failed: Vec<i64>,
    /// For each leaf its tree, its node, its output and its value.
    leaves: (Vec<i64>, Vec<i64>, Vec<i64>, Vec<f64>),
}

impl EnsembleArrays {
    fn from_forest(forest: &GrownForest) -> EnsembleArrays {
        let mut lists = EnsembleArrays::default();
        for (number, tree) in forest.trees.iter().enumerate() {
            lists.add(number as i64, tree, &forest.columns);
        }
        lists
    }

    fn add(&mut self, number: i64, tree: &GrownTree, columns: &[ColumnBins]) {
        // Extra nodes for category sets follow the tree's own nodes.
        let mut next = tree.nodes.len() as i64;
        for (index, node) in tree.nodes.iter().enumerate() {
            let index = index as i64;
            match node {
                GrownNode::Leaf { value, .. } => {
                    self.push(number, index, ("LEAF", 0, 0.0, false), 0, 0);
                    self.leaf(number, index, tree.output.into(), *value);
                }
                GrownNode::Split {
                    condition: question,
                    children,
                } => {
                    let left = i64::from(*children);
                    let right = i64::from(*children) + 1;
                    let column = i64::from(question.column);
                    let bins = &columns[question.column as usize];
                    if let (Left::UpTo { bin, missing }, ColumnBins::Numbers(cuts)) = (question.left, bins) {
                        let cut = cuts.get(usize::from(bin).saturating_sub(1));
                        let cut = cut.copied().unwrap_or(f64::INFINITY);
                        self.push(number, index, ("BRANCH_LT", column, cut, missing), left, right);
                        continue;
                    }
                    let mut current = index;
                    let steps = category_runs(question.left);
                    for (step, (end, is_member)) in steps.iter().enumerate() {
                        let side = if *is_member { left } else { right };
                        let is_last = step + 1 == steps.len();
                        let after = if is_last { right } else { next };
                        self.push(number, current, ("BRANCH_LT", column, *end, false), side, after);
                        current = next;
                        next += i64::from(!is_last);
                    }
                }
            }
        }
    }

    /// Adds a binary search tree that returns the start, value and slope of the segment that contains a margin.
    fn add_segment_tree(&mut self, margins: &[f64], shares: &[f64]) {
        let last = margins.len();
        let line = |index: usize| match index {
            0 => [margins[0], shares[0], 0.0],
            index if index == last => [margins[last - 1], shares[last - 1], 0.0],
            index => {
                let run = margins[index] - margins[index - 1];
                let rise = shares[index] - shares[index - 1];
                [margins[index - 1], shares[index - 1], rise / run]
            }
        };
        // Each entry is a node and its remaining range of segments.
        let mut pending = vec![(0, 0..last + 1)];
        let mut next = 1;
        while let Some((node, range)) = pending.pop() {
            if range.len() == 1 {
                self.push(0, node, ("LEAF", 0, 0.0, false), 0, 0);
                for (output, value) in line(range.start).into_iter().enumerate() {
                    self.leaf(0, node, output as i64, value);
                }
                continue;
            }
            let middle = range.start + range.len() / 2;
            self.push(
                0,
                node,
                ("BRANCH_LT", 0, margins[middle - 1], false),
                next,
                next + 1,
            );
            pending.push((next, range.start..middle));
            pending.push((next + 1, middle..range.end));
            next += 2;
        }
    }

    fn leaf(&mut self, tree: i64, node: i64, output: i64, value: f64) {
        self.leaves.0.push(tree);
        self.leaves.1.push(node);
        self.leaves.2.push(output);
        self.leaves.3.push(value);
    }

    fn push(
        &mut self,
        tree: i64,
        node: i64,
        (mode, column, value, missing): (&'static str, i64, f64, bool),
        passed: i64,
        failed: i64,
    ) {
        self.trees.push(tree);
        self.nodes.push(node);
        self.columns.push(column);
        self.modes.push(mode);
        self.values.push(value);
        self.missing.push(missing.into());
        self.passed.push(passed);
        self.failed.push(failed);
    }

    /// Builds the operator.
    fn node(self, input: &str, output: &str, start: &[f64]) -> Node {
        let node = Node::ml("TreeEnsembleRegressor", &[input], output);
        let node = node
            .int("n_targets", start.len() as i64)
            .doubles("base_values_as_tensor", start);
        let node = node
            .ints("nodes_treeids", &self.trees)
            .ints("nodes_nodeids", &self.nodes);
        let node = node
            .ints("nodes_featureids", &self.columns)
            .strings("nodes_modes", self.modes);
        let node = node.doubles("nodes_values_as_tensor", &self.values);
        let node = node.ints("nodes_missing_value_tracks_true", &self.missing);
        let node = node
            .ints("nodes_truenodeids", &self.passed)
            .ints("nodes_falsenodeids", &self.failed);
        let (trees, nodes, outputs, values) = &self.leaves;
        let node = node.ints("target_treeids", trees).ints("target_nodeids", nodes);
        node.ints("target_ids", outputs)
            .doubles("target_weights_as_tensor", values)
    }
}

/// Encodes a category set as runs of codes: each run's end and whether it is in the set. Codes after the last run are not in the
/// set, and neither are missing values.
fn category_runs(left: Left) -> Vec<(f64, bool)> {
    // Bin 0 is for missing values, and the first category has bin 1.
    let is_member = |code: usize| left.contains(code + 1);
    let ends = (1..256).filter(|code| is_member(*code) != is_member(code - 1));
    ends.map(|code| (code as f64, is_member(code - 1))).collect()
}
