//! Checks that Rust files referenced in the documentation exist.

use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

/// This document cites files from other projects as style examples.
const EXEMPT: &str = "STYLE.md";

/// Reports each path in a document that resolves neither from the repository root nor from the document's directory.
pub(crate) fn check(tree: &Tree) -> Vec<Violation> {
    let documents = tree.files().iter().filter(|file| file.path.ends_with(".md"));
    let exists = |path: &str| tree.file(path).is_some();
    documents
        .flat_map(|document| missing(document, &exists))
        .collect()
}

fn missing(document: &SourceFile, exists: &impl Fn(&str) -> bool) -> Vec<Violation> {
    if document.path == EXEMPT {
        return Vec::new();
    }
    let directory = document
        .path
        .rsplit_once('/')
        .map_or("", |(directory, _)| directory);
    let resolves = |path: &str| exists(path) || exists(&format!("{directory}/{path}"));
    let mut violations = Vec::new();
    for (index, line) in document.text.lines().enumerate() {
        // Every second segment is inside backticks.
        let spans = line.split('`').skip(1).step_by(2);
        for path in spans.filter(|span| is_path(span) && !resolves(span)) {
            let advice = format!("`{path}` does not exist; update the path");
            violations.push(Violation::new(&document.path, index + 1, "paths", advice));
        }
    }
    violations
}

fn is_path(span: &str) -> bool {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/_-.".contains(character);
    span.ends_with(".rs") && span.contains('/') && span.chars().all(is_plain)
}

#[test]
fn a_stale_path_in_a_document_is_reported() {
    let text = "See `cluster/src/host.rs`,\n`src/host.rs` and `cluster/src/gone.rs`; `a/*.rs` is a pattern.";
    let document = SourceFile::sample("cluster/README.md", text);
    let exists = |path: &str| path == "cluster/src/host.rs";
    let found = missing(&document, &exists);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].line, 2);
}
