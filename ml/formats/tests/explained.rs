//! Feature contributions match those of each model's own library.
//!
//! The models, rows and values come from `parity/explained_models.py`. A small set is in the repository; `COVEY_PARITY_DIR` names the
//! directory of another one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use covey_formats::{Format, ImportError, ImportedModel};
use covey_ml::{Column, Frame};
use serde::Deserialize;

/// Input rows and the library's contributions. Numbers are space-separated strings.
#[derive(Deserialize)]
struct Fixture {
    model: String,
    columns: Vec<FixtureColumn>,
    margins: usize,
    values: String,
}

#[derive(Deserialize)]
struct FixtureColumn {
    name: String,
    numbers: Option<String>,
    #[serde(default)]
    texts: Vec<Option<String>>,
}

fn numbers(words: &str) -> Vec<f64> {
    words.split(' ').map(|word| word.parse().unwrap()).collect()
}

impl Fixture {
    fn frame(&self) -> Frame {
        let columns = self.columns.iter().map(|column| match &column.numbers {
            Some(words) => Column::float(&column.name, numbers(words)),
            None => Column::text(&column.name, column.texts.clone()),
        });
        Frame::new(columns.collect()).unwrap()
    }
}

fn data_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data")
}

fn read(path: &Path) -> ImportedModel {
    let model = ImportedModel::read(&fs::read(path).unwrap());
    model.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The largest difference in a row, relative to the sum of absolute values.
fn difference(actual: &[f64], expected: &[f64]) -> f64 {
    let magnitude: f64 = expected.iter().map(|value| value.abs()).sum();
    let pairs = actual.iter().zip(expected);
    let difference = pairs.map(|(actual, expected)| (actual - expected).abs());
    difference.fold(0.0, f64::max) / magnitude
}

/// The allowed error. XGBoost uses `f32`, whose epsilon is 1.2e-7.
fn tolerance(format: Format) -> f64 {
    match format {
        Format::Xgboost => 2e-6,
        Format::Lightgbm | Format::Catboost | Format::Onnx | Format::Pipeline => 1e-12,
    }
}

#[test]
fn explanations_match_the_library() {
    let directory =
        env::var_os("COVEY_PARITY_DIR").map_or_else(|| data_directory().join("explained"), PathBuf::from);
    let mut files: Vec<PathBuf> = fs::read_dir(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.retain(|path| path.to_string_lossy().ends_with(".explained.json"));
    files.sort();
    let mut mismatches = Vec::new();
    let mut formats = BTreeMap::new();
    for path in &files {
        let fixture: Fixture = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        let model = read(&directory.join(&fixture.model));
        let frame = fixture.frame();
        let explained = model
            .explain(&frame)
            .unwrap_or_else(|error| panic!("{}: {error}", fixture.model));
        assert_eq!(explained.margins, fixture.margins);
        let expected = numbers(&fixture.values);
        assert_eq!(explained.values.len(), expected.len());
        let width = fixture.columns.len() + 1;
        let rows = explained.values.chunks(width).zip(expected.chunks(width));
        let worst = rows
            .map(|(actual, expected)| difference(actual, expected))
            .fold(0.0, f64::max);
        let margins = model.clone().into_margins().predict(&frame).unwrap();
        let sums: Vec<f64> = explained
            .values
            .chunks(width)
            .map(|values| values.iter().sum())
            .collect();
        let sums = difference(&sums, &margins.values);
        println!("{:36} values {worst:.1e}, their sums {sums:.1e}", fixture.model);
        // The margins of XGBoost are rounded to `f32`, too.
        if !(worst <= tolerance(model.format) && sums <= tolerance(model.format)) {
            mismatches.push(fixture.model);
        }
        *formats.entry(model.format.name()).or_insert(0) += 1;
    }
    println!("{formats:?}");
    assert_eq!(
        formats.len(),
        3,
        "expected models from three libraries: {formats:?}"
    );
    assert!(mismatches.is_empty(), "explanations differ for {mismatches:?}");
}

#[test]
fn models_without_exact_explanations_are_rejected_by_name() {
    let cases = [
        ("lightgbm/linear.txt", "linear leaves"),
        ("xgboost/3.2-linear.json", "means of the inputs"),
        ("onnx/random_forest.onnx", "how many training rows"),
        ("catboost/unseen_classes.json", "training never saw"),
    ];
    for (file, reason) in cases {
        let model = read(&data_directory().join(file));
        let columns = model.inputs.iter().enumerate();
        let columns = columns.map(|(index, input)| match input.kind {
            covey_formats::InputKind::Number => Column::float(index.to_string(), vec![0.5]),
            _ => Column::text(index.to_string(), vec![Some("a".to_owned())]),
        });
        let error = model
            .explain(&Frame::new(columns.collect()).unwrap())
            .unwrap_err();
        let is_named = matches!(&error, ImportError::Unexplained { format, .. } if file.starts_with(format));
        assert!(is_named && error.to_string().contains(reason), "{file}: {error}");
    }
}
