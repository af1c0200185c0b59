//! Finds the models of each library version, compares their predictions and prints a table of the differences.

use std::path::{Path, PathBuf};
use std::{env, fs};

use covey_formats::Format;

use crate::harness::data_directory;
use crate::harness::ulps::MaxDifference;

/// Names a directory with one subdirectory per library version, such as `xgboost-3.2.0`.
const PARITY_DIR: &str = "COVEY_PARITY_DIR";

/// A model's results compared with its library.
pub(crate) struct Comparison {
    pub(crate) name: String,
    pub(crate) rows: usize,
    /// The margin difference, if the library reports margins.
    pub(crate) margins: Option<MaxDifference>,
    pub(crate) predictions: MaxDifference,
    /// Whether both are within tolerance.
    pub(crate) passed: bool,
}

/// Compares the models in a directory.
pub(crate) type Compare = fn(&Path) -> Vec<Comparison>;

/// The files in a directory with the given suffix, sorted.
pub(crate) fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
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
        return vec![("repository".to_owned(), data_directory().join(format.name()))];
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
    let models = compared.len();
    let predictions = predictions.unwrap_or(0);
    format!("| {library} {version} | {models} | {rows} | {margins} | {predictions} |")
}

/// Asserts that every library has models, and that all their predictions are within tolerance.
pub(crate) fn assert_parity(libraries: &[(Format, &str, Compare)]) {
    let mut table = Vec::new();
    let mut mismatches = Vec::new();
    for &(format, library, compare) in libraries {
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
    assert!(table.len() >= libraries.len(), "every library has models");
    assert!(mismatches.is_empty(), "predictions differ: {mismatches:#?}");
}
