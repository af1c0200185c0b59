//! Corrupt and malicious ONNX files are rejected with clear errors, in bounded time and memory.

mod costs;
mod trees;

use covey_formats::{ImportError, ImportedModel};

use crate::harness::budget::assert_rejected;
use crate::harness::onnx_message::{AttributeProto, GraphProto, file, floats, ints, matrix, node};
use crate::harness::{has_layers, samples};

#[test]
fn every_prefix_of_a_file_is_rejected() {
    let file = trees::tree(|_| {});
    for end in 0..file.len() {
        let result = ImportedModel::read(&file[..end]);
        assert!(
            result.is_err(),
            "the first {end} bytes of {} were read",
            file.len()
        );
    }
}

#[test]
fn declared_sizes_allocate_no_memory() {
    let huge = floats("w", &[1_000_000_000, 3], Vec::new());
    assert_rejected(
        &file(vec![node("Add", &["x", "w"], "y")], vec![huge]),
        &["tensor \"w\"", "0 elements"],
    );
    let overflowing = floats("w", &[1 << 40, 1 << 40], Vec::new());
    assert_rejected(
        &file(vec![node("Add", &["x", "w"], "y")], vec![overflowing]),
        &["tensor \"w\""],
    );
    let shape = ints("s", vec![1_000_000_000, 3]);
    assert_rejected(
        &file(vec![node("ConstantOfShape", &["s"], "y")], vec![shape.clone()]),
        &["exceed the memory limit"],
    );
    assert_rejected(
        &file(vec![node("Expand", &["x", "s"], "y")], vec![shape]),
        &["shapes"],
    );
}

#[test]
fn exponentially_growing_graph_is_stopped() {
    let doubled = |step: usize| {
        node(
            "Concat",
            &[&format!("v{step}"), &format!("v{step}")],
            &format!("v{}", step + 1),
        )
    };
    let mut nodes = vec![node("Identity", &["x"], "v0")];
    nodes.extend((0..60).map(doubled));
    nodes.push(node("Identity", &["v60"], "y"));
    assert_rejected(&file(nodes, Vec::new()), &["Concat", "exceed the memory limit"]);
}

#[test]
fn a_graph_that_takes_too_long_is_stopped() {
    let side = 700;
    let weights = floats("w", &[side, side], vec![0.5; (side * side) as usize]);
    let mut nodes = vec![node("Identity", &["w"], "v0")];
    nodes.extend((0..400).map(|step| node("MatMul", &[&format!("v{step}"), "w"], &format!("v{}", step + 1))));
    nodes.push(node("MatMul", &["x", "v400"], "y"));
    assert_rejected(&file(nodes, vec![weights]), &["MatMul", "too long"]);
}

#[test]
fn a_cycle_and_a_missing_value_are_named() {
    let cycle = vec![
        node("Add", &["x", "b"], "a"),
        node("Neg", &["a"], "b"),
        node("Neg", &["b"], "y"),
    ];
    assert_rejected(&file(cycle, Vec::new()), &["depends on itself"]);
    assert_rejected(
        &file(vec![node("Neg", &["y"], "y")], Vec::new()),
        &["depends on itself"],
    );
    assert_rejected(
        &file(vec![node("Neg", &["z"], "y")], Vec::new()),
        &["no operator produces", "\"z\""],
    );
    let twice = vec![node("Neg", &["x"], "y"), node("Abs", &["x"], "y")];
    assert_rejected(&file(twice, Vec::new()), &["defined twice"]);
}

#[test]
fn inconsistent_shapes_and_types_are_rejected() {
    let weights = floats("w", &[5, 2], vec![0.0; 10]);
    assert_rejected(
        &file(vec![node("MatMul", &["x", "w"], "y")], vec![weights]),
        &["MatMul", "[3, 3]", "[5, 2]"],
    );
    let shape = ints("s", vec![-1, 7]);
    assert_rejected(
        &file(vec![node("Reshape", &["x", "s"], "y")], vec![shape]),
        &["Reshape"],
    );
    let integers = ints("w", vec![1, 2, 3]);
    assert_rejected(
        &file(vec![node("Add", &["x", "w"], "y")], vec![integers]),
        &["Add", "float with int64"],
    );
    assert_rejected(
        &file(vec![node("Add", &["x", ""], "y")], Vec::new()),
        &["input 1 is missing"],
    );
    let constant = floats("w", &[4], vec![0.0; 4]);
    assert_rejected(
        &file(vec![node("Identity", &["w"], "y")], vec![constant]),
        &["outputs", "3 rows"],
    );
}

#[test]
fn unsupported_operators_are_rejected_by_name() {
    let read = ImportedModel::read(&file(vec![node("NonZero", &["x"], "y")], Vec::new()));
    let expected = ImportError::Unsupported {
        format: "ONNX",
        what: "the operator NonZero".to_owned(),
    };
    assert_eq!(read.unwrap_err(), expected);
    let read = ImportedModel::read(&file(
        vec![node("NonZero", &["x"], "z"), node("Neg", &["x"], "y")],
        Vec::new(),
    ));
    assert!(read.is_ok(), "no output needs the operator");
}

#[test]
fn missing_neural_support_is_reported_with_the_way_to_get_it() {
    let read = ImportedModel::read(&file(vec![node("Erf", &["x"], "y")], Vec::new()));
    assert_eq!(
        read.unwrap_err().to_string(),
        "the model uses the ONNX operator Erf, but this build of Covey has no neural network support: install a release \
         package, or build with `make build` (Cargo feature `neural`)"
    );
}

#[test]
fn only_models_with_layers_need_neural_support() {
    for path in samples("onnx", ".onnx") {
        let read = ImportedModel::read(&std::fs::read(&path).unwrap());
        let needs_support = matches!(read, Err(ImportError::NeuralUnavailable { .. }));
        assert_eq!(needs_support, has_layers(&path), "{}", path.display());
    }
}

#[test]
fn millions_of_empty_nodes_do_not_exhaust_memory() {
    // Four million empty operators, each of two bytes, in a graph, in a model.
    let size: usize = 8_000_000;
    let mut file = vec![0x08, 8, 0x3A];
    prost::encoding::encode_varint(size as u64, &mut file);
    file.extend([0x0A, 0].repeat(size / 2));
    assert_rejected(&file, &["operators"]);
}

#[test]
fn nested_subgraphs_are_rejected() {
    let scan = |body: GraphProto| {
        let mut scan = node("Scan", &["x"], "y");
        scan.attribute = vec![
            AttributeProto {
                name: "num_scan_inputs".to_owned(),
                i: Some(1),
                ..AttributeProto::default()
            },
            AttributeProto {
                name: "body".to_owned(),
                g: Some(body),
                ..AttributeProto::default()
            },
        ];
        scan
    };
    let graph = |node| GraphProto {
        node: vec![node],
        input: vec![matrix("x", 3)],
        output: vec![matrix("y", 3)],
        ..GraphProto::default()
    };
    let mut inner = graph(node("Neg", &["x"], "y"));
    for _ in 0..50 {
        inner = graph(scan(inner));
    }
    assert_rejected(&file(vec![scan(inner)], Vec::new()), &["Scan within Scan"]);
}
