//! Corrupt and mutated models with neural network layers are rejected within the time and memory budget, or can score rows.

use std::fs;
use std::path::PathBuf;

use crate::harness::fuzz::{Target, fuzz};
use crate::harness::{binary, corruption, has_layers, samples};

/// The committed models with layers.
fn layered_models() -> impl Iterator<Item = (PathBuf, Vec<u8>)> {
    let mut paths = samples("onnx", ".onnx");
    paths.retain(|path| has_layers(path));
    assert!(!paths.is_empty(), "no sample has layers");
    paths
        .into_iter()
        .map(|path| (path.clone(), fs::read(path).unwrap()))
}

#[test]
fn reserialized_document_gives_the_same_model() {
    covey_neural::register();
    for (path, file) in layered_models() {
        corruption::assert_survives_reserialization(&path, &file);
    }
}

#[test]
fn model_truncated_anywhere_is_rejected() {
    covey_neural::register();
    for (path, file) in layered_models() {
        corruption::assert_truncation_is_rejected(&path, &file);
    }
}

#[test]
fn model_with_zeroed_tail_is_rejected() {
    covey_neural::register();
    for (path, file) in layered_models() {
        corruption::assert_zeroed_tail_is_rejected(&path, &file);
    }
}

#[test]
fn fuzz_onnx() {
    covey_neural::register();
    fuzz(&Target {
        name: "onnx-neural",
        samples: samples("onnx", ".onnx"),
        parts: binary::protobuf,
        mutator: binary::mutate_field,
    });
}
