//! Predictions match those of each model's own library.
//!
//! The scripts in this directory train models and save them with rows and the library's predictions. A small set is committed, so
//! the test needs no Python; `make parity` generates a large one and prints the table in `docs/benchmarks/model-import.md`.

mod catboost;
mod lightgbm;
mod xgboost;

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportError, ImportedModel};

use crate::harness::onnx_parity;
use crate::harness::parity::{Compare, Comparison, assert_parity};
use crate::harness::ulps::ulp_distance;

const LIBRARIES: [(Format, &str, Compare); 4] = [
    (Format::Xgboost, "XGBoost", xgboost::compare),
    (Format::Lightgbm, "LightGBM", lightgbm::compare),
    (Format::Catboost, "CatBoost", catboost::compare),
    (Format::Onnx, "ONNX Runtime", compare_onnx),
];

/// Compares the ONNX models that need no neural network layers. `covey-neural` compares all of them.
fn compare_onnx(directory: &Path) -> Vec<Comparison> {
    onnx_parity::compare(directory, |path| {
        let read = ImportedModel::read(&fs::read(path).unwrap());
        !matches!(read, Err(ImportError::NeuralUnavailable { .. }))
    })
}

#[test]
fn predictions_match_the_library() {
    assert_parity(&LIBRARIES);
}

#[test]
fn adjacent_floats_are_one_ulp_apart_and_nan_is_far_from_all() {
    assert_eq!(ulp_distance(1.0, f64::from(1.0_f32.next_up())), 1);
    assert_eq!(
        ulp_distance(f64::from(f32::from_bits(1)), f64::from(-f32::from_bits(1))),
        2
    );
    assert_eq!(ulp_distance(0.0, -0.0), 0);
    assert_eq!(ulp_distance(f64::NAN, f64::NAN), 0);
    assert_eq!(ulp_distance(f64::NAN, 1.0), u64::MAX);
}
