//! Searches stored files, to check that data is encrypted or erased.

use std::fs;
use std::path::Path;

/// Whether any file under `directory`, which must exist, contains `text`.
pub fn any_file_contains(directory: &Path, text: &str) -> bool {
    assert!(directory.is_dir(), "{} is missing", directory.display());
    contains(directory, text.as_bytes())
}

fn contains(path: &Path, needle: &[u8]) -> bool {
    // A running node may delete files and directories during the search.
    if path.is_dir() {
        let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.any(|entry| contains(&entry.path(), needle))
    } else {
        let bytes = fs::read(path).unwrap_or_default();
        bytes.windows(needle.len()).any(|window| window == needle)
    }
}
