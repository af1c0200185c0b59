//! Checks forest SHAP values against their definition: the mean marginal contribution over all input orderings.

use covey_ml::forest::explain::Explainer;
use covey_ml::forest::tree::{Leaf, Node, Rule, Split, Tree, cover};
use covey_ml::forest::{Forest, Precision};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

const COLUMNS: usize = 4;

/// The batch size: several full blocks and a partial one.
const ROWS: usize = 21;

/// A tree with `leaves` leaves, two outputs, and some training rows in each leaf.
fn tree(rng: &mut Xoshiro256Plus, leaves: usize) -> Tree {
    let mut nodes = vec![Node::Leaf(Leaf::Constant { first: 0 })];
    while nodes.len() < 2 * leaves - 1 {
        let index = rng.gen_range(0..nodes.len());
        if let Node::Leaf(_) = nodes[index] {
            let left = nodes.len() as u32;
            nodes[index] = Node::Split(Split {
                column: rng.gen_range(0..COLUMNS as u32),
                rule: Rule::Below(rng.gen_range(-1.0..1.0)),
                missing_left: rng.r#gen(),
                zero_is_missing: false,
                left,
                right: left + 1,
            });
            nodes.extend([
                Node::Leaf(Leaf::Constant { first: 0 }),
                Node::Leaf(Leaf::Constant { first: 0 }),
            ]);
        }
    }
    let mut values = Vec::new();
    for node in &mut nodes {
        if let Node::Leaf(Leaf::Constant { first }) = node {
            *first = values.len() as u32;
            values.extend([rng.gen_range(-1.0..1.0), rng.gen_range(-1.0..1.0)]);
        }
    }
    // Some leaves got no training rows, and so did some splits.
    let rows: Vec<f64> = (0..values.len())
        .map(|_| f64::from(rng.gen_range(0..9) / 2))
        .collect();
    Tree {
        output: 0,
        width: 2,
        cover: cover(&nodes, |leaf| rows[leaf.first() as usize]),
        nodes,
        values,
    }
}

fn forest() -> Forest {
    let mut rng = Xoshiro256Plus::seed_from_u64(5);
    let mut forest = Forest::new(Precision::Double, COLUMNS, 2);
    forest.trees = [1, 2, 9, 20, 60].map(|leaves| tree(&mut rng, leaves)).to_vec();
    forest.start = vec![0.5, -0.5];
    forest.divisor = 4.0;
    forest.offset = vec![1.0, 0.0];
    forest.check().unwrap();
    forest
}

/// A tree's expected output given only the columns in the bitmask `known`. It is 0 at nodes without training rows.
fn conditional_output(tree: &Tree, index: usize, row: &[f64], known: usize, output: usize) -> f64 {
    match &tree.nodes[index] {
        Node::Leaf(leaf) => tree.values[leaf.first() as usize + output],
        Node::Split(split) => {
            let sides = [split.left, split.right].map(|child| child as usize);
            let evaluate = |side: usize| conditional_output(tree, side, row, known, output);
            let Rule::Below(threshold) = split.rule else {
                unreachable!("the trees have thresholds")
            };
            let value = row[split.column as usize];
            let left = if value.is_nan() { split.missing_left } else { value < threshold };
            if known >> split.column & 1 == 1 {
                evaluate(if left { sides[0] } else { sides[1] })
            } else if tree.cover[index] == 0.0 {
                0.0
            } else {
                let weighted = sides.map(|side| tree.cover[side] * evaluate(side));
                (weighted[0] + weighted[1]) / tree.cover[index]
            }
        }
    }
}

/// Computes a SHAP value by brute force. `inputs` holds each input's column bitmask.
fn brute_force_shap(forest: &Forest, row: &[f64], inputs: &[usize], input: usize, output: usize) -> f64 {
    let evaluate = |known: usize| {
        let columns = inputs
            .iter()
            .enumerate()
            .filter(|(index, _)| known >> index & 1 == 1);
        let columns = columns.fold(0, |all, (_, columns)| all | columns);
        let outputs = forest
            .trees
            .iter()
            .map(|tree| conditional_output(tree, 0, row, columns, output));
        outputs.sum::<f64>()
    };
    let factorials = [1.0, 1.0, 2.0, 6.0, 24.0];
    let others = (0..1 << inputs.len()).filter(|known| known >> input & 1 == 0);
    let contributions = others.map(|known: usize| {
        let before = known.count_ones() as usize;
        let weight = factorials[before] * factorials[inputs.len() - 1 - before] / factorials[inputs.len()];
        weight * (evaluate(known | 1 << input) - evaluate(known))
    });
    contributions.sum::<f64>() / forest.divisor
}

/// Explains some rows and compares each value with its definition, and their sum with the margin.
fn compare(forest: &Forest, explainer: &Explainer<'_>, inputs: &[usize]) {
    let mut rng = Xoshiro256Plus::seed_from_u64(6);
    let mut value = || if rng.gen_bool(0.1) { f64::NAN } else { rng.gen_range(-1.0..1.0) };
    let mut column = || (0..ROWS).map(|_| value()).collect();
    let columns: Vec<Vec<f64>> = (0..COLUMNS).map(|_| column()).collect();
    let views: Vec<&[f64]> = columns.iter().map(Vec::as_slice).collect();
    assert_eq!(explainer.width(), 2 * (inputs.len() + 1));
    let mut outputs = vec![f64::NAN; ROWS * explainer.width()];
    explainer.explain(&views, &mut outputs);
    for (index, outputs) in outputs.chunks_exact(explainer.width()).enumerate() {
        let row: Vec<f64> = columns.iter().map(|column| column[index]).collect();
        let margins = forest.margins(&row);
        for (output, outputs) in outputs.chunks_exact(inputs.len() + 1).enumerate() {
            for (input, actual) in outputs[..inputs.len()].iter().enumerate() {
                let expected = brute_force_shap(forest, &row, inputs, input, output);
                assert!((actual - expected).abs() < 1e-13, "{actual} is not {expected}");
            }
            assert!((outputs.iter().sum::<f64>() - margins[output]).abs() < 1e-13);
        }
    }
}

#[test]
fn shap_values_match_their_definition() {
    let forest = forest();
    compare(&forest, &Explainer::new(&forest).unwrap(), &[1, 2, 4, 8]);
}

#[test]
fn columns_of_one_input_are_grouped() {
    let forest = forest();
    let explainer = Explainer::with_inputs(&forest, 3, vec![1, 0, 1, 2]).unwrap();
    compare(&forest, &explainer, &[0b10, 0b101, 0b1000]);
}

#[test]
fn forest_without_cover_cannot_be_explained() {
    let mut forest = forest();
    forest.trees[1].cover.clear();
    let error = Explainer::new(&forest).unwrap_err().to_string();
    assert!(
        error.contains("tree 1") && error.contains("training row counts"),
        "{error}"
    );
    forest.trees[1].cover.push(7.0);
    let error = forest.check().unwrap_err().to_string();
    assert!(error.contains("1 cover values for 3 nodes"), "{error}");
}

/// A degenerate tree in which every split has a leaf child.
fn chain(splits: u32) -> Tree {
    let leaf = || Node::Leaf(Leaf::Constant { first: 0 });
    let split = |index: u32| {
        Node::Split(Split {
            column: index % 2,
            rule: Rule::Below(f64::from(index)),
            missing_left: false,
            zero_is_missing: false,
            left: 2 * index + 1,
            right: 2 * index + 2,
        })
    };
    let mut nodes: Vec<Node> = (0..splits).flat_map(|index| [split(index), leaf()]).collect();
    nodes.push(leaf());
    Tree {
        output: 0,
        width: 1,
        cover: cover(&nodes, |_| 1.0),
        nodes,
        values: vec![1.0],
    }
}

#[test]
fn a_tree_that_is_too_deep_cannot_be_explained() {
    let mut forest = Forest::new(Precision::Double, 2, 1);
    forest.trees = vec![chain(512)];
    assert!(Explainer::new(&forest).is_ok());
    forest.trees = vec![chain(513)];
    let error = Explainer::new(&forest).unwrap_err().to_string();
    assert!(error.contains("512 levels"), "{error}");
}
