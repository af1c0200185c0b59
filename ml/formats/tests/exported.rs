//! Models trained by Covey predict the same in other libraries.
//!
//! The files are read back by Covey's importers, which match the libraries. With `COVEY_PARITY_PYTHON`, which `make test` sets,
//! they are also checked with ONNX Runtime and LightGBM themselves (`exported/answers.py`).

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use covey_formats::{ImportedModel, OutputSemantics, write_lightgbm, write_onnx};
use covey_ml::{Algorithm, Artifact, Column, ColumnValues, FeatureSpec, Frame, Model, TrainingSpec, train};
use serde_json::{Value, json};

/// Names the Python interpreter that has the libraries.
const PYTHON: &str = "COVEY_PARITY_PYTHON";
const ROWS: usize = 3_000;
/// More than there are bins, so that the rare ones share some.
const TOWNS: usize = 500;

/// Numbers with missing values, strings with rare categories, and several kinds of label.
fn rows() -> Frame {
    let spread = |row: usize, factor: f64| ((row + 1) as f64 * factor).fract();
    let x = |row: usize| spread(row, 0.618_033_988) - 0.5;
    let y = |row: usize| (spread(row, 0.754_877_666) * 10.0).floor() - 5.0;
    // Alphabetically adjacent categories are unrelated.
    let town = |row: usize| (spread(row, 0.569_840_291) * spread(row, 0.569_840_291) * TOWNS as f64) as usize;
    let score = |row: usize| x(row) + y(row) / 8.0 + f64::from(u8::from(town(row).is_multiple_of(3)));
    let column = |name, value: &dyn Fn(usize) -> f64| Column::float(name, (0..ROWS).map(value).collect());
    let town_name = |row: usize| (!row.is_multiple_of(50)).then(|| format!("town {}", town(row)));
    Frame::new(vec![
        Column::text("town", (0..ROWS).map(town_name).collect()),
        column("x", &x),
        column("y", &|row| if row.is_multiple_of(9) { f64::NAN } else { y(row) }),
        column("two", &|row| f64::from(u8::from(score(row) > 0.4))),
        column("several", &|row| (score(row) * 2.0).floor().clamp(0.0, 3.0)),
        column("amount", &|row| score(row).max(0.0) * 3.0),
    ])
    .unwrap()
}

fn trained(algorithm: &str, objective: &str, label: &str) -> Artifact {
    let numbers: &[(&str, f64)] = if label == "several" { &[("num_class", 4.0)] } else { &[] };
    let numbers = numbers
        .iter()
        .map(|(name, value)| ((*name).to_owned(), *value))
        .collect();
    let (objective, calibration) = objective.split_once(' ').unwrap_or((objective, "none"));
    let words = [("objective", objective), ("calibration", calibration)];
    let words = words
        .map(|(name, word)| (name.to_owned(), word.to_owned()))
        .into();
    let spec = TrainingSpec {
        algorithm: Algorithm::from_parameters(algorithm, &numbers, &words, 1).unwrap(),
        features: vec![
            FeatureSpec::categorical("town"),
            FeatureSpec::numeric("x"),
            FeatureSpec::numeric("y"),
        ],
        label: Some(label.to_owned()),
        weight: None,
    };
    train(&spec, &[rows()]).unwrap().artifact
}

/// Models with their names.
fn models() -> Vec<(&'static str, Artifact)> {
    vec![
        ("binary", trained("gradient_boosting", "binary", "two")),
        (
            "multiclass",
            trained("gradient_boosting", "multiclass", "several"),
        ),
        ("regression", trained("gradient_boosting", "regression", "amount")),
        ("quantile", trained("gradient_boosting", "quantile", "amount")),
        ("poisson", trained("gradient_boosting", "poisson", "amount")),
        ("absolute", trained("gradient_boosting", "l1", "amount")),
        ("tweedie", trained("gradient_boosting", "tweedie", "amount")),
        ("sigmoid", trained("gradient_boosting", "binary sigmoid", "two")),
        ("isotonic", trained("gradient_boosting", "binary isotonic", "two")),
        (
            "isotonic_forest",
            trained("random_forest", "binary isotonic", "two"),
        ),
        ("random_forest", trained("random_forest", "binary", "two")),
        ("decision_tree", trained("decision_tree", "regression", "amount")),
    ]
}

/// All outputs in row-major order, with both class probabilities for a binary model.
fn predict_all(model: &Artifact, rows: &Frame) -> Vec<f64> {
    let is_binary = model.output == covey_ml::Output::Probability;
    let scored = Model::new(model.clone())
        .unwrap()
        .predict_with_probabilities(rows)
        .unwrap();
    match scored.probabilities.is_empty() {
        true if is_binary => scored
            .predictions
            .iter()
            .flat_map(|probability| [1.0 - probability, *probability])
            .collect(),
        true => scored.predictions,
        false => scored.probabilities,
    }
}

#[test]
fn onnx_exports_predict_the_same() {
    let rows = rows();
    let inputs = Frame::new(rows.columns()[..3].to_vec()).unwrap();
    for (name, model) in models() {
        let read = ImportedModel::read(&write_onnx(&model).unwrap()).unwrap();
        let is_classifier = model.output != covey_ml::Output::Number;
        assert_eq!(read.meaning == OutputSemantics::Classes, is_classifier, "{name}");
        let expected = predict_all(&model, &rows);
        let actual = read.predict(&inputs).unwrap().values;
        assert_eq!(actual.len(), expected.len(), "{name}");
        for (actual, expected) in actual.iter().zip(&expected) {
            assert!(
                (actual - expected).abs() <= 1e-6 * expected.abs().max(1.0),
                "{name}: {actual} is not {expected}"
            );
        }
    }
}

#[test]
fn unsupported_algorithms_are_rejected_by_name() {
    let spec = TrainingSpec {
        algorithm: Algorithm::from_name("logistic_regression", &BTreeMap::new(), 1).unwrap(),
        features: vec![FeatureSpec::numeric("x")],
        label: Some("two".to_owned()),
        weight: None,
    };
    let error = write_onnx(&train(&spec, &[rows()]).unwrap().artifact).unwrap_err();
    let expected = "a `logistic_regression` model cannot be exported to ONNX: only trees can";
    assert_eq!(error.to_string(), expected);
}

#[test]
#[ignore = "needs model_libraries"]
fn exports_predict_the_same_in_the_real_libraries() {
    let python =
        env::var_os(PYTHON).expect("COVEY_PARITY_PYTHON names a Python with LightGBM and ONNX Runtime");
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("exported");
    fs::create_dir_all(&directory).unwrap();
    let rows = rows();
    let inputs = rows.columns()[..3].iter().map(|column| match &column.values {
        // JSON has no NaN, and writes null.
        ColumnValues::Float(numbers) => (column.name.clone(), json!(numbers)),
        ColumnValues::Text(texts) => (column.name.clone(), json!(texts)),
    });
    let inputs: serde_json::Map<String, Value> = inputs.collect();
    let mut expected = serde_json::Map::new();
    let mut margins = serde_json::Map::new();
    let features = Frame::new(rows.columns()[..3].to_vec()).unwrap();
    for (name, model) in models() {
        fs::write(
            directory.join(format!("{name}.onnx")),
            write_onnx(&model).unwrap(),
        )
        .unwrap();
        if let Ok(text) = write_lightgbm(&model) {
            let read = ImportedModel::read(text.as_bytes()).unwrap().into_margins();
            margins.insert(name.to_owned(), json!(read.predict(&features).unwrap().values));
            fs::write(directory.join(format!("{name}.txt")), text).unwrap();
        }
        expected.insert(name.to_owned(), json!(predict_all(&model, &rows)));
    }
    let all = json!({"inputs": inputs, "answers": expected, "margins": margins});
    fs::write(directory.join("rows.json"), all.to_string()).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/exported/answers.py");
    let output = Command::new(python).arg(script).arg(&directory).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    println!("{stdout}");
}
