//! Checks that every Rust file begins with a description of its content.

use crate::tree::SourceFile;
use crate::violation::Violation;

/// Reports a file whose first line is not `//!` followed by text.
pub(crate) fn check(file: &SourceFile) -> Option<Violation> {
    let first = file.text.lines().next().unwrap_or_default();
    let has_header = first
        .strip_prefix("//!")
        .is_some_and(|words| !words.trim().is_empty());
    let advice = "begin with a `//!` comment that states the file's purpose, scope and invariants";
    (!has_header).then(|| Violation::new(&file.path, 1, "header", advice))
}

#[test]
fn a_file_without_a_header_is_reported() {
    assert_eq!(check(&SourceFile::sample("a.rs", "//! Words.\n")), None);
    for text in ["", "//!\n", "\n//! Words.\n", "// Words.\n", "use std::fs;\n"] {
        assert!(check(&SourceFile::sample("a.rs", text)).is_some(), "{text:?}");
    }
}
