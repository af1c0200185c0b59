//! ONNX models from scikit-learn and others, with ONNX Runtime's predictions, as written by `onnx_models.py`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportedModel, InputKind};
use covey_ml::{Column, Frame};
use serde_json::Value;

use crate::parity::steps::Largest;
use crate::parity::{Compared, files};

fn number(value: &Value) -> f64 {
    let text = value.as_str().map(str::to_lowercase);
    let number = value.as_f64().or_else(|| text?.parse().ok());
    number.expect("a number, or its name")
}

/// The rows that the script wrote.
fn frame(written: &Value) -> Frame {
    let columns = written["inputs"].as_array().unwrap().iter().map(|column| {
        let name = column["name"].as_str().unwrap();
        match column["texts"].as_array() {
            Some(texts) => {
                let texts = texts.iter().map(|text| text.as_str().map(str::to_owned));
                Column::text(name, texts.collect())
            }
            None => {
                let numbers = column["numbers"].as_array().unwrap();
                Column::float(name, numbers.iter().map(number).collect())
            }
        }
    });
    Frame::new(columns.collect()).unwrap()
}

/// Compares the models in a directory that Covey's own operators compute.
pub(crate) fn compare(folder: &Path) -> Vec<Compared> {
    let own = files(folder, ".onnx")
        .into_iter()
        .filter(|path| !has_layers(path));
    own.map(|path| one(&path)).collect()
}

/// Compares those with layers that `tract` computes.
pub(crate) fn compare_layers(folder: &Path) -> Vec<Compared> {
    let layered = files(folder, ".onnx").into_iter().filter(|path| has_layers(path));
    layered.map(|path| one(&path)).collect()
}

fn has_layers(path: &Path) -> bool {
    path.file_name().unwrap().to_string_lossy().starts_with("layers_")
}

/// Whether numbers agree to `digits` digits, or decimal places if they are below 1.
fn near(actual: &[f64], expected: &[f64], digits: i64) -> bool {
    let allowed = |expected: f64| expected.abs().max(1.0) / 10_f64.powi(digits as i32);
    let mut pairs = actual.iter().zip(expected);
    pairs.all(|(actual, expected)| (actual - expected).abs() <= allowed(*expected))
}

fn one(path: &Path) -> Compared {
    let name = path.file_stem().unwrap().to_string_lossy().into_owned();
    let model = ImportedModel::read(&fs::read(path).unwrap());
    let model = model.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(model.format, Format::Onnx);
    let written = fs::read(path.with_extension("json")).unwrap();
    let written: Value = serde_json::from_slice(&written).unwrap();
    // Check the class names if the fixture has them.
    if let Some(names) = written["names"].as_array() {
        let names: Vec<&str> = names.iter().map(|name| name.as_str().unwrap()).collect();
        assert_eq!(model.outputs, names, "{name}: the classes");
    }
    let frame = frame(&written);
    let texts = frame.columns().iter().filter(|column| column.texts().is_ok());
    let inputs = model.inputs.iter().filter(|input| input.kind == InputKind::Text);
    assert_eq!(inputs.count(), texts.count(), "{name}: string inputs");
    let answers = model.predict(&frame);
    let answers = answers.unwrap_or_else(|error| panic!("{name}: {error}"));
    let rows = written["answers"].as_array().unwrap().iter();
    let expected: Vec<f64> = rows.flat_map(|row| row.as_array().unwrap()).map(number).collect();
    let digits = written["digits"].as_i64();
    let is_near = digits.map(|digits| near(&answers.values, &expected, digits));
    let answers = Largest::of(&answers.values, &expected);
    Compared {
        name,
        rows: frame.rows(),
        margins: None,
        good: is_near.unwrap_or(answers.steps <= 1),
        answers,
    }
}

#[test]
fn a_missing_number_does_not_become_an_answer_in_a_recurrent_layer() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/onnx/layers_lstm.onnx");
    let model = ImportedModel::read(&fs::read(path).unwrap()).unwrap();
    let column = |place: usize| {
        let second = if place == 4 { f64::NAN } else { 0.5 };
        Column::float(format!("x{place}"), vec![0.5, second, 0.5])
    };
    let frame = Frame::new((0..model.inputs.len()).map(column).collect()).unwrap();
    let answers = model.predict(&frame).unwrap();
    let rows: Vec<&[f64]> = answers.values.chunks(answers.width).collect();
    assert!(rows[1].iter().all(|answer| answer.is_nan()), "{rows:?}");
    assert_eq!(rows[0], rows[2], "nothing is carried over from row to row");
}
