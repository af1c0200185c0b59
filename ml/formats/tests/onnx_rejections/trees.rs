//! Valid and corrupt tree ensembles.

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

use crate::harness::budget::assert_rejected;
use crate::harness::onnx_message::{AttributeProto, NodeProto, file, node};

/// Trees with one split and two leaves; each list may be changed.
pub(crate) fn tree(change: impl Fn(&mut NodeProto)) -> Vec<u8> {
    let ints = |name: &str, ints: &[i64]| AttributeProto {
        name: name.to_owned(),
        ints: ints.to_vec(),
        ..AttributeProto::default()
    };
    let numbers = |name: &str, floats: &[f32]| AttributeProto {
        name: name.to_owned(),
        floats: floats.to_vec(),
        ..AttributeProto::default()
    };
    let modes = ["BRANCH_LEQ", "LEAF", "LEAF"].map(str::to_owned).to_vec();
    let mut ensemble = node("TreeEnsembleRegressor", &["x"], "y");
    ensemble.domain = "ai.onnx.ml".to_owned();
    ensemble.attribute = vec![
        ints("nodes_treeids", &[0, 0, 0]),
        ints("nodes_nodeids", &[0, 1, 2]),
        ints("nodes_featureids", &[1, 0, 0]),
        ints("nodes_truenodeids", &[1, 0, 0]),
        ints("nodes_falsenodeids", &[2, 0, 0]),
        numbers("nodes_values", &[0.5, 0.0, 0.0]),
        AttributeProto {
            name: "nodes_modes".to_owned(),
            strings: modes,
            ..AttributeProto::default()
        },
        ints("target_treeids", &[0, 0]),
        ints("target_nodeids", &[1, 2]),
        ints("target_ids", &[0, 0]),
        numbers("target_weights", &[1.0, 2.0]),
        AttributeProto {
            name: "n_targets".to_owned(),
            i: Some(1),
            ..AttributeProto::default()
        },
    ];
    change(&mut ensemble);
    file(vec![ensemble], Vec::new())
}

fn attribute<'a>(node: &'a mut NodeProto, name: &str) -> &'a mut AttributeProto {
    node.attribute
        .iter_mut()
        .find(|attribute| attribute.name == name)
        .unwrap()
}

fn predict(file: &[u8], row: [f64; 3]) -> Vec<f64> {
    let columns = row
        .iter()
        .enumerate()
        .map(|(index, value)| Column::float(format!("x{index}"), vec![*value]));
    let frame = Frame::new(columns.collect()).unwrap();
    ImportedModel::read(file).unwrap().predict(&frame).unwrap().values
}

#[test]
fn valid_tree_is_read() {
    let file = tree(|_| {});
    assert_eq!(
        predict(&file, [9.0, 0.5, 9.0]),
        [1.0],
        "a value at the threshold passes"
    );
    assert_eq!(predict(&file, [9.0, 0.6, 9.0]), [2.0]);
    assert_eq!(predict(&file, [9.0, f64::NAN, 9.0]), [2.0]);
}

#[test]
fn an_infinite_threshold_is_passed_by_everything_but_missing_numbers() {
    let file = tree(|node| attribute(node, "nodes_values").floats[0] = f32::INFINITY);
    assert_eq!(predict(&file, [9.0, f64::INFINITY, 9.0]), [1.0]);
    assert_eq!(predict(&file, [9.0, f64::NAN, 9.0]), [2.0]);
}

#[test]
fn invalid_trees_are_rejected_with_the_node() {
    assert_rejected(
        &tree(|node| attribute(node, "nodes_truenodeids").ints[0] = 0),
        &["tree 0", "node 0 leads back"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_falsenodeids").ints[0] = 1 << 40),
        &["tree 0", "no node"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_falsenodeids").ints[0] = -1),
        &["tree 0", "no node -1"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_values").floats[0] = f32::NAN),
        &["NaN"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "target_weights").floats[0] = f32::NAN),
        &["tree 0", "NaN"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_featureids").ints[0] = 3),
        &["column 3 of 3"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_featureids").ints[0] = 1 << 31),
        &["column"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "n_targets").i = Some(1_000_000_000)),
        &["1000000000 outputs"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "target_nodeids").ints[1] = 7),
        &["leaf 2 has no weight"],
    );
    assert_rejected(
        &tree(|node| _ = attribute(node, "nodes_treeids").ints.pop()),
        &["differ in length"],
    );
    assert_rejected(
        &tree(|node| attribute(node, "nodes_modes").strings[0] = "BRANCH_NEQ".into()),
        &["BRANCH_NEQ"],
    );
}

#[test]
fn sets_with_a_large_category_do_not_exhaust_memory() {
    let file = tree(|node| {
        attribute(node, "nodes_modes").strings[0] = "BRANCH_EQ".into();
        attribute(node, "nodes_values").floats[0] = 16_777_215.0;
        // The same tree 200 times.
        for list in &mut node.attribute {
            list.floats = list.floats.repeat(200);
            list.strings = vec![list.strings.clone(); 200].concat();
            let length = list.ints.len();
            list.ints = list.ints.repeat(200);
            if list.name.ends_with("treeids") {
                let numbers = list.ints.iter_mut().enumerate();
                numbers.for_each(|(index, tree)| *tree = (index / length) as i64);
            }
        }
    });
    assert_rejected(&file, &["category sets would exceed the memory limit"]);
}
