//! Damaged and hostile files of every format: each is refused in words, within a second and 64 MiB, and what is read scores rows.
//!
//! `fuzz` changes the committed models at random, for a second a format or as long as `make fuzz SECONDS=600` says; `damage` has
//! what happens to files, and `bombs` those whose few bytes promise much.

mod binary;
mod bombs;
pub(crate) mod budget;
mod damage;
mod document;
mod fuzz;
mod json;
mod random;

use std::fs;
use std::path::{Path, PathBuf};

/// The committed models of a format with that ending, in order.
fn samples(format: &str, ending: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(format);
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.ends_with(ending) && !name.ends_with(".rows.json")
        })
        .collect();
    files.sort();
    assert!(!files.is_empty(), "{format} has samples that end with {ending}");
    files
}
