//! Predictions match those of ONNX Runtime, for the committed models or those that `make parity` generates.

use std::fs;

use covey_formats::{Format, ImportedModel};
use covey_ml::{Column, Frame};

use crate::harness::parity::{Compare, assert_parity};
use crate::harness::{has_layers, onnx_parity, samples};

#[test]
fn predictions_match_the_library() {
    covey_neural::register();
    // A converter can also emit operators that `tract` computes, such as `Round`.
    let converted: Compare = |directory| onnx_parity::compare(directory, |path| !has_layers(path));
    let layered: Compare = |directory| onnx_parity::compare(directory, has_layers);
    assert_parity(&[
        (Format::Onnx, "ONNX Runtime", converted),
        (Format::Onnx, "tract compared with ONNX Runtime", layered),
    ]);
}

#[test]
fn recurrent_layer_propagates_nan() {
    covey_neural::register();
    let path = &samples("onnx", "layers_lstm.onnx")[0];
    let model = ImportedModel::read(&fs::read(path).unwrap()).unwrap();
    let column = |index: usize| {
        let second = if index == 4 { f64::NAN } else { 0.5 };
        Column::float(format!("x{index}"), vec![0.5, second, 0.5])
    };
    let frame = Frame::new((0..model.inputs.len()).map(column).collect()).unwrap();
    let predictions = model.predict(&frame).unwrap();
    let rows: Vec<&[f64]> = predictions.values.chunks(predictions.width).collect();
    assert!(rows[1].iter().all(|prediction| prediction.is_nan()), "{rows:?}");
    assert_eq!(rows[0], rows[2], "nothing is carried over from row to row");
}
