//! Corrupt and malicious files of every format are rejected within a second and 64 MiB, and accepted files can score rows.
//!
//! `fuzz` mutates the committed models for one second per format, or longer with `make fuzz SECONDS=600`. `corruption` covers
//! accidental corruption, and `bombs` covers small files that expand enormously.

mod binary;
mod bombs;
pub(crate) mod budget;
mod corruption;
mod document;
mod fuzz;
mod json;
mod random;

use std::fs;
use std::path::{Path, PathBuf};

/// The committed models of a format with the given suffix, sorted.
fn samples(format: &str, suffix: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(format);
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
