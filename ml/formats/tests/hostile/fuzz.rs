//! Fuzzes each importer. `covey-neural` also fuzzes the ONNX importer with neural network layers enabled.

use crate::harness::fuzz::{Target, fuzz};
use crate::harness::{binary, json, samples};

#[test]
fn fuzz_xgboost_json() {
    fuzz(&Target {
        name: "xgboost-json",
        samples: samples("xgboost", ".json"),
        parts: json::parts,
        mutator: json::mutate_value,
    });
}

#[test]
fn fuzz_xgboost_ubjson() {
    fuzz(&Target {
        name: "xgboost-ubjson",
        samples: samples("xgboost", ".ubj"),
        parts: binary::ubjson,
        mutator: binary::mutate_ubjson,
    });
}

#[test]
fn fuzz_lightgbm_text() {
    fuzz(&Target {
        name: "lightgbm",
        samples: samples("lightgbm", ".txt"),
        parts: json::lines,
        mutator: json::mutate_word,
    });
}

#[test]
fn fuzz_catboost_json() {
    fuzz(&Target {
        name: "catboost",
        samples: samples("catboost", ".json"),
        parts: json::parts,
        mutator: json::mutate_value,
    });
}

#[test]
fn fuzz_onnx() {
    fuzz(&Target {
        name: "onnx",
        samples: samples("onnx", ".onnx"),
        parts: binary::protobuf,
        mutator: binary::mutate_field,
    });
}
