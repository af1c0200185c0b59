//! Predictions match those of each model's own library.
//!
//! The scripts in this directory train models and save them with rows and the library's predictions. A small set is committed, so
//! the test needs no Python; `make parity` generates a large one and prints the table in `docs/benchmarks/model-import.md`.

mod catboost;
mod lightgbm;
mod onnx;
mod ulps;
mod xgboost;

use std::path::{Path, PathBuf};
use std::{env, fs};

use covey_formats::Format;
use ulps::MaxDifference;

/// Names a directory with one subdirectory per library version, such as `xgboost-3.2.0`.
const PARITY_DIR: &str = "COVEY_PARITY_DIR";

/// A model's results compared with its library.
pub(crate) struct Comparison {
    name: String,
    rows: usize,
    /// The margin difference, if the library reports margins.
    margins: Option<MaxDifference>,
    /// The prediction difference.
    predictions: MaxDifference,
    /// Whether both are within tolerance.
    passed: bool,
}

/// Compares the models in a directory.
type Compare = fn(&Path) -> Vec<Comparison>;

/// The libraries to compare with.
const LIBRARIES: [(Format, &str, Compare); 5] = [
    (Format::Xgboost, "XGBoost", xgboost::compare),
    (Format::Lightgbm, "LightGBM", lightgbm::compare),
    (Format::Catboost, "CatBoost", catboost::compare),
    (Format::Onnx, "ONNX Runtime", onnx::compare),
    (Format::Onnx, "tract beside ONNX Runtime", onnx::compare_layers),
];

/// The files in a directory with the given suffix, sorted.
fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "{} has no *{suffix}", directory.display());
    files
}

/// A library's fixture directories by version, from the environment or else the repository.
fn fixture_directories(format: Format) -> Vec<(String, PathBuf)> {
    let Some(directory) = env::var_os(PARITY_DIR) else {
        let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
        return vec![("repository".to_owned(), committed.join(format.name()))];
    };
    let start = format!("{format}-");
    let directories = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut directories: Vec<(String, PathBuf)> = directories
        .filter_map(|path| {
            let version = path.file_name()?.to_str()?.strip_prefix(&start)?.to_owned();
            Some((version, path))
        })
        .collect();
    directories.sort();
    directories
}

/// One line of the table.
fn line(library: &str, version: &str, compared: &[Comparison]) -> String {
    let rows: usize = compared.iter().map(|compared| compared.rows).sum();
    let margins = compared.iter().filter_map(|compared| compared.margins.as_ref());
    let margins = margins.map(|margins| margins.ulps).max();
    let margins = margins.map_or_else(String::new, |margins| margins.to_string());
    let predictions = compared.iter().map(|compared| compared.predictions.ulps).max();
    let (models, predictions) = (compared.len(), predictions.unwrap_or(0));
    format!("| {library} {version} | {models} | {rows} | {margins} | {predictions} |")
}

#[test]
fn predictions_match_the_library() {
    let (mut table, mut mismatches) = (Vec::new(), Vec::new());
    for (format, library, compare) in LIBRARIES {
        for (version, directory) in fixture_directories(format) {
            let compared = compare(&directory);
            assert!(
                compared.iter().all(|result| result.rows > 0),
                "{library} has rows"
            );
            table.push(line(library, &version, &compared));
            for Comparison {
                name,
                margins,
                predictions,
                ..
            } in compared.iter().filter(|result| !result.passed)
            {
                let margins = margins.as_ref().map(MaxDifference::to_string).unwrap_or_default();
                mismatches.push(format!(
                    "{library} {version}, {name}: margins {margins}; answers {predictions}"
                ));
            }
        }
    }
    println!("\n| library | models | rows | margins | answers |\n|---|---|---|---|---|");
    table.iter().for_each(|line| println!("{line}"));
    assert!(table.len() >= LIBRARIES.len(), "every library has models");
    assert!(mismatches.is_empty(), "predictions differ: {mismatches:#?}");
}
