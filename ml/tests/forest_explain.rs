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
fn tree(random: &mut Xoshiro256Plus, leaves: usize) -> Tree {
    let mut nodes = vec![Node::Leaf(Leaf::Constant { first: 0 })];
    while nodes.len() < 2 * leaves - 1 {
        let place = random.gen_range(0..nodes.len());
        if let Node::Leaf(_) = nodes[place] {
            let left = nodes.len() as u32;
            nodes[place] = Node::Split(Split {
                column: random.gen_range(0..COLUMNS as u32),
                rule: Rule::Below(random.gen_range(-1.0..1.0)),
                missing_left: random.r#gen(),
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
            values.extend([random.gen_range(-1.0..1.0), random.gen_range(-1.0..1.0)]);
        }
    }
    // Some leaves got no training rows, and so did some splits.
    let rows: Vec<f64> = (0..values.len())
        .map(|_| f64::from(random.gen_range(0..9) / 2))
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
    let mut random = Xoshiro256Plus::seed_from_u64(5);
    let mut forest = Forest::new(Precision::Double, COLUMNS, 2);
    forest.trees = [1, 2, 9, 20, 60].map(|leaves| tree(&mut random, leaves)).to_vec();
    forest.start = vec![0.5, -0.5];
    forest.divisor = 4.0;
    forest.offset = vec![1.0, 0.0];
    forest.check().unwrap();
    forest
}

/// A tree's expected output given only the columns in the bitmask `known`. It is 0 at nodes without training rows.
fn partly(tree: &Tree, place: usize, row: &[f64], known: usize, output: usize) -> f64 {
    match &tree.nodes[place] {
        Node::Leaf(leaf) => tree.values[leaf.first() as usize + output],
        Node::Split(split) => {
            let sides = [split.left, split.right].map(|child| child as usize);
            let answer = |side: usize| partly(tree, side, row, known, output);
            let Rule::Below(threshold) = split.rule else {
                unreachable!("the trees have thresholds")
            };
            let value = row[split.column as usize];
            let left = if value.is_nan() {
                split.missing_left
            } else {
                value < threshold
            };
            if known >> split.column & 1 == 1 {
                answer(if left { sides[0] } else { sides[1] })
            } else if tree.cover[place] == 0.0 {
                0.0
            } else {
                let weighted = sides.map(|side| tree.cover[side] * answer(side));
                (weighted[0] + weighted[1]) / tree.cover[place]
            }
        }
    }
}

/// Computes a SHAP value by brute force. `inputs` holds each input's column bitmask.
fn defined(forest: &Forest, row: &[f64], inputs: &[usize], (input, output): (usize, usize)) -> f64 {
    let answer = |known: usize| {
        let columns = inputs
            .iter()
            .enumerate()
            .filter(|(place, _)| known >> place & 1 == 1);
        let columns = columns.fold(0, |all, (_, columns)| all | columns);
        let answers = forest
            .trees
            .iter()
            .map(|tree| partly(tree, 0, row, columns, output));
        answers.sum::<f64>()
    };
    let orders = [1.0, 1.0, 2.0, 6.0, 24.0];
    let others = (0..1 << inputs.len()).filter(|known| known >> input & 1 == 0);
    let added = others.map(|known: usize| {
        let before = known.count_ones() as usize;
        let share = orders[before] * orders[inputs.len() - 1 - before] / orders[inputs.len()];
        share * (answer(known | 1 << input) - answer(known))
    });
    added.sum::<f64>() / forest.divisor
}

/// Explains some rows and compares each value with its definition, and their sum with the margin.
fn compare(forest: &Forest, explainer: &Explainer<'_>, inputs: &[usize]) {
    let mut random = Xoshiro256Plus::seed_from_u64(6);
    let mut value = || match random.gen_bool(0.1) {
        true => f64::NAN,
        false => random.gen_range(-1.0..1.0),
    };
    let mut column = || (0..ROWS).map(|_| value()).collect();
    let columns: Vec<Vec<f64>> = (0..COLUMNS).map(|_| column()).collect();
    let views: Vec<&[f64]> = columns.iter().map(Vec::as_slice).collect();
    assert_eq!(explainer.width(), 2 * (inputs.len() + 1));
    let mut answers = vec![f64::NAN; ROWS * explainer.width()];
    explainer.explain(&views, &mut answers);
    for (place, answers) in answers.chunks_exact(explainer.width()).enumerate() {
        let row: Vec<f64> = columns.iter().map(|column| column[place]).collect();
        let margins = forest.margins(&row);
        for (output, answers) in answers.chunks_exact(inputs.len() + 1).enumerate() {
            for (input, actual) in answers[..inputs.len()].iter().enumerate() {
                let expected = defined(forest, &row, inputs, (input, output));
                assert!((actual - expected).abs() < 1e-13, "{actual} is not {expected}");
            }
            assert!((answers.iter().sum::<f64>() - margins[output]).abs() < 1e-13);
        }
    }
}

#[test]
fn each_value_is_what_its_input_adds_on_average_over_all_orders() {
    let forest = forest();
    compare(&forest, &Explainer::new(&forest).unwrap(), &[1, 2, 4, 8]);
}

#[test]
fn the_columns_of_one_input_become_known_together() {
    let forest = forest();
    let explainer = Explainer::of_inputs(&forest, (3, vec![1, 0, 1, 2])).unwrap();
    compare(&forest, &explainer, &[0b10, 0b101, 0b1000]);
}

#[test]
fn a_forest_that_does_not_know_its_training_rows_cannot_be_explained() {
    let mut forest = forest();
    forest.trees[1].cover.clear();
    let refused = Explainer::new(&forest).unwrap_err().to_string();
    assert!(
        refused.contains("tree 1") && refused.contains("training row counts"),
        "{refused}"
    );
    forest.trees[1].cover.push(7.0);
    let refused = forest.check().unwrap_err().to_string();
    assert!(refused.contains("1 cover values for 3 nodes"), "{refused}");
}

/// A degenerate tree in which every split has a leaf child.
fn chain(splits: u32) -> Tree {
    let leaf = || Node::Leaf(Leaf::Constant { first: 0 });
    let split = |place: u32| {
        Node::Split(Split {
            column: place % 2,
            rule: Rule::Below(f64::from(place)),
            missing_left: false,
            zero_is_missing: false,
            left: 2 * place + 1,
            right: 2 * place + 2,
        })
    };
    let mut nodes: Vec<Node> = (0..splits).flat_map(|place| [split(place), leaf()]).collect();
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
    let refused = Explainer::new(&forest).unwrap_err().to_string();
    assert!(refused.contains("512 levels"), "{refused}");
}
