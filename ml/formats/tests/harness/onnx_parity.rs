//! ONNX models from scikit-learn and others, with ONNX Runtime's predictions, as written by `onnx_models.py`.

use std::fs;
use std::path::Path;

use covey_formats::{Format, ImportedModel, InputKind};
use covey_ml::{Column, Frame};
use serde_json::Value;

use crate::harness::parity::{Comparison, files};
use crate::harness::ulps::MaxDifference;

fn number(value: &Value) -> f64 {
    let text = value.as_str().map(str::to_lowercase);
    let number = value.as_f64().or_else(|| text?.parse().ok());
    number.expect("a number, or its name")
}

/// The rows that the script wrote.
fn frame(fixture: &Value) -> Frame {
    let columns = fixture["inputs"].as_array().unwrap().iter().map(|column| {
        let name = column["name"].as_str().unwrap();
        match column["texts"].as_array() {
            Some(strings) => {
                let strings = strings.iter().map(|text| text.as_str().map(str::to_owned));
                Column::text(name, strings.collect())
            }
            None => {
                let numbers = column["numbers"].as_array().unwrap();
                Column::float(name, numbers.iter().map(number).collect())
            }
        }
    });
    Frame::new(columns.collect()).unwrap()
}

/// Compares the selected models in a directory.
pub(crate) fn compare(directory: &Path, is_selected: fn(&Path) -> bool) -> Vec<Comparison> {
    let mut paths = files(directory, ".onnx");
    paths.retain(|path| is_selected(path));
    assert!(!paths.is_empty(), "{} has no such model", directory.display());
    paths.iter().map(|path| compare_model(path)).collect()
}

/// Whether numbers agree to `digits` digits, or decimal places if they are below 1.
fn near(actual: &[f64], expected: &[f64], digits: i64) -> bool {
    let allowed = |expected: f64| expected.abs().max(1.0) / 10_f64.powi(digits as i32);
    let mut pairs = actual.iter().zip(expected);
    pairs.all(|(actual, expected)| (actual - expected).abs() <= allowed(*expected))
}

fn compare_model(path: &Path) -> Comparison {
    let name = path.file_stem().unwrap().to_string_lossy().into_owned();
    let model = ImportedModel::read(&fs::read(path).unwrap());
    let model = model.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(model.format, Format::Onnx);
    let fixture = fs::read(path.with_extension("json")).unwrap();
    let fixture: Value = serde_json::from_slice(&fixture).unwrap();
    // Check the class names if the fixture has them.
    if let Some(names) = fixture["names"].as_array() {
        let names: Vec<&str> = names.iter().map(|name| name.as_str().unwrap()).collect();
        assert_eq!(model.outputs, names, "{name}: the classes");
    }
    let frame = frame(&fixture);
    let strings = frame.columns().iter().filter(|column| column.texts().is_ok());
    let inputs = model.inputs.iter().filter(|input| input.kind == InputKind::Text);
    assert_eq!(inputs.count(), strings.count(), "{name}: string inputs");
    let predictions = model.predict(&frame);
    let predictions = predictions.unwrap_or_else(|error| panic!("{name}: {error}"));
    let rows = fixture["answers"].as_array().unwrap().iter();
    let expected: Vec<f64> = rows.flat_map(|row| row.as_array().unwrap()).map(number).collect();
    let digits = fixture["digits"].as_i64();
    let is_near = digits.map(|digits| near(&predictions.values, &expected, digits));
    let predictions = MaxDifference::between(&predictions.values, &expected);
    Comparison {
        name,
        rows: frame.rows(),
        margins: None,
        passed: is_near.unwrap_or(predictions.ulps <= 1),
        predictions,
    }
}
