//! Predictions match those of each model's own library.
//!
//! The scripts in this directory train models and save them with rows and the library's predictions. A small set is committed, so
//! the test needs no Python; `make parity` generates a large one and prints the table in `docs/benchmarks/model-import.md`.

mod catboost;
mod lightgbm;
mod onnx;
mod steps;
mod xgboost;

use std::path::{Path, PathBuf};
use std::{env, fs};

use covey_formats::Format;
use steps::Largest;

/// Names a directory with one subdirectory per library version, such as `xgboost-3.2.0`.
const FOLDER: &str = "COVEY_PARITY_DIR";

/// A model's results compared with its library.
pub(crate) struct Compared {
    name: String,
    rows: usize,
    /// The margin difference, if the library reports margins.
    margins: Option<Largest>,
    /// The prediction difference.
    answers: Largest,
    /// Whether both are within tolerance.
    good: bool,
}

/// Compares the models in a directory.
type Compare = fn(&Path) -> Vec<Compared>;

/// The libraries to compare with.
const LIBRARIES: [(Format, &str, Compare); 5] = [
    (Format::Xgboost, "XGBoost", xgboost::compare),
    (Format::Lightgbm, "LightGBM", lightgbm::compare),
    (Format::Catboost, "CatBoost", catboost::compare),
    (Format::Onnx, "ONNX Runtime", onnx::compare),
    (Format::Onnx, "tract beside ONNX Runtime", onnx::compare_layers),
];

/// The files in a directory with the given suffix, sorted.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files
        .filter(|path| path.to_string_lossy().ends_with(ending))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "{} has no *{ending}", folder.display());
    files
}

/// A library's fixture directories by version, from the environment or else the repository.
fn folders(format: Format) -> Vec<(String, PathBuf)> {
    let Some(folder) = env::var_os(FOLDER) else {
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
        return vec![("repository".to_owned(), own.join(format.name()))];
    };
    let start = format!("{format}-");
    let folders = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut folders: Vec<(String, PathBuf)> = folders
        .filter_map(|path| {
            let version = path.file_name()?.to_str()?.strip_prefix(&start)?.to_owned();
            Some((version, path))
        })
        .collect();
    folders.sort();
    folders
}

/// One line of the table.
fn line(library: &str, version: &str, compared: &[Compared]) -> String {
    let rows: usize = compared.iter().map(|compared| compared.rows).sum();
    let margins = compared.iter().filter_map(|compared| compared.margins.as_ref());
    let margins = margins.map(|margins| margins.steps).max();
    let margins = margins.map_or_else(String::new, |margins| margins.to_string());
    let answers = compared.iter().map(|compared| compared.answers.steps).max();
    let (models, answers) = (compared.len(), answers.unwrap_or(0));
    format!("| {library} {version} | {models} | {rows} | {margins} | {answers} |")
}

#[test]
fn every_model_answers_as_its_library_does() {
    let (mut table, mut wrong) = (Vec::new(), Vec::new());
    for (format, library, compare) in LIBRARIES {
        for (version, folder) in folders(format) {
            let compared = compare(&folder);
            assert!(compared.iter().all(|one| one.rows > 0), "{library} has rows");
            table.push(line(library, &version, &compared));
            for Compared {
                name,
                margins,
                answers,
                ..
            } in compared.iter().filter(|one| !one.good)
            {
                let margins = margins.as_ref().map(Largest::to_string).unwrap_or_default();
                wrong.push(format!(
                    "{library} {version}, {name}: margins {margins}; answers {answers}"
                ));
            }
        }
    }
    println!("\n| library | models | rows | margins | answers |\n|---|---|---|---|---|");
    table.iter().for_each(|line| println!("{line}"));
    assert!(table.len() >= LIBRARIES.len(), "every library has models");
    assert!(wrong.is_empty(), "predictions differ: {wrong:#?}");
}
