//! Sample models, the fuzzer and the checks that these tests share with those of `covey-neural`. This module contains no tests.

pub(crate) mod binary;
pub(crate) mod budget;
pub(crate) mod corruption;
pub(crate) mod document;
pub(crate) mod fuzz;
pub(crate) mod json;
pub(crate) mod onnx_message;
pub(crate) mod onnx_parity;
pub(crate) mod parity;
pub(crate) mod random;
pub(crate) mod ulps;

use std::fs;
use std::path::{Path, PathBuf};

/// The committed models of a format with the given suffix, sorted.
pub(crate) fn samples(format: &str, suffix: &str) -> Vec<PathBuf> {
    let directory = data_directory().join(format);
    let files = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.ends_with(suffix) && !name.ends_with(".rows.json")
        })
        .collect();
    files.sort();
    assert!(!files.is_empty(), "{format} has samples that end with {suffix}");
    files
}

/// Whether an ONNX model was written by `onnx_layers.py`, and so has layers that `tract` computes.
pub(crate) fn has_layers(path: &Path) -> bool {
    path.file_name().unwrap().to_string_lossy().starts_with("layers_")
}

/// The directory of the committed models, from either crate.
fn data_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../formats/tests/data")
}
