//! Graphs whose time or memory cost is far larger than their file.

use crate::harness::budget::assert_rejected;
use crate::harness::onnx_message::{
    AttributeProto, GraphProto, TensorProto, file, floats, ints, matrix, node,
};

/// A constant of that shape, as an input of the other operators.
fn large(shape: &[i64]) -> (crate::harness::onnx_message::NodeProto, TensorProto) {
    (
        node("ConstantOfShape", &["size"], "large"),
        ints("size", shape.to_vec()),
    )
}

#[test]
fn empty_tensor_with_overflowing_dimensions_is_rejected() {
    let empty = floats("w", &[0, 1 << 40, 1 << 40], Vec::new());
    assert_rejected(
        &file(vec![node("Transpose", &["w"], "y")], vec![empty]),
        &["tensor \"w\"", "0 elements"],
    );
}

#[test]
fn excessive_rank_is_rejected() {
    let axes = ints("axes", (0..300_000).collect());
    assert_rejected(
        &file(vec![node("Unsqueeze", &["x", "axes"], "y")], vec![axes]),
        &["Unsqueeze", "300002 dimensions"],
    );
}

#[test]
fn normalization_with_matrix_weights_is_rejected() {
    let numbers = |name, dims: &[i64]| floats(name, dims, vec![1.0; dims.iter().product::<i64>() as usize]);
    let weights = vec![
        numbers("w", &[3, 2]),
        numbers("scale", &[2, 2]),
        numbers("offset", &[2]),
        numbers("mean", &[2]),
        numbers("variance", &[2]),
    ];
    let normalise = ["p", "scale", "offset", "mean", "variance"];
    let nodes = vec![
        node("MatMul", &["x", "w"], "p"),
        node("BatchNormalization", &normalise, "y"),
    ];
    assert_rejected(&file(nodes, weights), &["BatchNormalization", "4 scales"]);
}

#[test]
fn slicing_one_axis_a_thousand_times_is_stopped() {
    let (constant, size) = large(&[500_000]);
    let list = |name, value| ints(name, vec![value; 1000]);
    let lists = vec![size, list("starts", 0), list("ends", i64::MAX), list("axes", 0)];
    let slice = node("Slice", &["large", "starts", "ends", "axes"], "y");
    assert_rejected(&file(vec![constant, slice], lists), &["Slice", "too long"]);
}

#[test]
fn split_with_more_parts_than_outputs_is_rejected() {
    let sizes = ints("sizes", vec![0; 500_000]);
    assert_rejected(
        &file(vec![node("Split", &["x", "sizes"], "y")], vec![sizes]),
        &["Split", "500000 parts for 1 outputs"],
    );
}

#[test]
fn a_scan_of_a_million_steps_is_stopped() {
    let (constant, size) = large(&[1_000_000, 1]);
    let mut scan = node("Scan", &["large"], "y");
    let body = GraphProto {
        node: vec![node("Neg", &["part"], "made")],
        input: vec![matrix("part", 1)],
        output: vec![matrix("made", 1)],
        ..GraphProto::default()
    };
    let attribute = |name: &str| AttributeProto {
        name: name.to_owned(),
        ..AttributeProto::default()
    };
    scan.attribute = vec![
        AttributeProto {
            i: Some(1),
            ..attribute("num_scan_inputs")
        },
        AttributeProto {
            g: Some(body),
            ..attribute("body")
        },
    ];
    assert_rejected(
        &file(vec![constant, scan], vec![size]),
        &["would exceed the memory limit"],
    );
}

#[test]
fn pairwise_coupling_of_a_thousand_classes_is_rejected() {
    let count = 1000;
    let pairs = count * (count - 1) / 2;
    let attribute = |name: &str| AttributeProto {
        name: name.to_owned(),
        ..AttributeProto::default()
    };
    let ints = |name, ints| AttributeProto {
        ints,
        ..attribute(name)
    };
    let numbers = |name, count| AttributeProto {
        floats: vec![0.5; count],
        ..attribute(name)
    };
    let mut svm = node("SVMClassifier", &["x"], "label");
    svm.domain = "ai.onnx.ml".to_owned();
    svm.output.push("y".to_owned());
    svm.attribute = vec![
        ints("classlabels_ints", (0..count as i64).collect()),
        ints("vectors_per_class", vec![1; count]),
        numbers("support_vectors", 3 * count),
        numbers("coefficients", (count - 1) * count),
        numbers("kernel_params", 3),
        numbers("rho", pairs),
        numbers("prob_a", pairs),
        numbers("prob_b", pairs),
    ];
    assert_rejected(&file(vec![svm], Vec::new()), &["SVMClassifier", "too long"]);
}
