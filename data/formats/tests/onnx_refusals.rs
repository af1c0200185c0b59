//! Corrupt and malicious ONNX files are rejected with clear errors, in bounded time and memory.

mod costs;
mod layers;
mod message;
mod trees;

use covey_formats::{ImportError, ImportedModel};
use message::{AttributeProto, GraphProto, file, floats, ints, matrix, node};

use crate::hostile::budget::refusal;

/// Asserts that a file is rejected with a message that contains all `parts`.
fn refused(file: &[u8], parts: &[&str]) {
    let words = refusal(file);
    assert!(parts.iter().all(|part| words.contains(part)), "{words}");
}

#[test]
fn every_beginning_of_a_file_is_refused() {
    let file = trees::tree(|_| {});
    for end in 0..file.len() {
        let refused = ImportedModel::read(&file[..end]);
        assert!(
            refused.is_err(),
            "the first {end} bytes of {} were read",
            file.len()
        );
    }
}

#[test]
fn what_is_declared_and_not_there_takes_no_memory() {
    let huge = floats("w", &[1_000_000_000, 3], Vec::new());
    refused(
        &file(vec![node("Add", &["x", "w"], "y")], vec![huge]),
        &["tensor \"w\"", "0 elements"],
    );
    let overflowing = floats("w", &[1 << 40, 1 << 40], Vec::new());
    refused(
        &file(vec![node("Add", &["x", "w"], "y")], vec![overflowing]),
        &["tensor \"w\""],
    );
    let shape = ints("s", vec![1_000_000_000, 3]);
    refused(
        &file(vec![node("ConstantOfShape", &["s"], "y")], vec![shape.clone()]),
        &["exceed the memory limit"],
    );
    refused(
        &file(vec![node("Expand", &["x", "s"], "y")], vec![shape]),
        &["shapes"],
    );
}

#[test]
fn a_graph_that_grows_without_end_is_stopped() {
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
    refused(&file(nodes, Vec::new()), &["Concat", "exceed the memory limit"]);
}

#[test]
fn a_graph_that_takes_too_long_is_stopped() {
    let side = 700;
    let weights = floats("w", &[side, side], vec![0.5; (side * side) as usize]);
    let mut nodes = vec![node("Identity", &["w"], "v0")];
    nodes.extend((0..400).map(|step| node("MatMul", &[&format!("v{step}"), "w"], &format!("v{}", step + 1))));
    nodes.push(node("MatMul", &["x", "v400"], "y"));
    refused(&file(nodes, vec![weights]), &["MatMul", "too long"]);
}

#[test]
fn a_cycle_and_a_missing_value_are_named() {
    let cycle = vec![
        node("Add", &["x", "b"], "a"),
        node("Neg", &["a"], "b"),
        node("Neg", &["b"], "y"),
    ];
    refused(&file(cycle, Vec::new()), &["depends on itself"]);
    refused(
        &file(vec![node("Neg", &["y"], "y")], Vec::new()),
        &["depends on itself"],
    );
    refused(
        &file(vec![node("Neg", &["z"], "y")], Vec::new()),
        &["no operator produces", "\"z\""],
    );
    let twice = vec![node("Neg", &["x"], "y"), node("Abs", &["x"], "y")];
    refused(&file(twice, Vec::new()), &["defined twice"]);
}

#[test]
fn shapes_and_types_that_contradict_each_other_are_refused() {
    let weights = floats("w", &[5, 2], vec![0.0; 10]);
    refused(
        &file(vec![node("MatMul", &["x", "w"], "y")], vec![weights]),
        &["MatMul", "[3, 3]", "[5, 2]"],
    );
    let shape = ints("s", vec![-1, 7]);
    refused(
        &file(vec![node("Reshape", &["x", "s"], "y")], vec![shape]),
        &["Reshape"],
    );
    let whole = ints("w", vec![1, 2, 3]);
    refused(
        &file(vec![node("Add", &["x", "w"], "y")], vec![whole]),
        &["Add", "float with int64"],
    );
    refused(
        &file(vec![node("Add", &["x", ""], "y")], Vec::new()),
        &["input 1 is missing"],
    );
    let alone = floats("w", &[4], vec![0.0; 4]);
    refused(
        &file(vec![node("Identity", &["w"], "y")], vec![alone]),
        &["outputs", "3 rows"],
    );
}

#[test]
fn what_is_not_computed_is_refused_by_name() {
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
fn millions_of_empty_parts_do_not_fill_the_memory() {
    // Four million empty operators, each of two bytes, in a graph, in a model.
    let size: usize = 8_000_000;
    let mut file = vec![0x08, 8, 0x3A];
    prost::encoding::encode_varint(size as u64, &mut file);
    file.extend([0x0A, 0].repeat(size / 2));
    refused(&file, &["operators"]);
}

#[test]
fn graphs_within_graphs_end_at_the_first() {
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
    refused(&file(vec![scan(inner)], Vec::new()), &["Scan within Scan"]);
}
