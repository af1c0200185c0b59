//! Checks the style of the source tree. This test reports all violations at once and never writes.
//!
//! STYLE.md lists the rules. Each rule is a small function that takes a file, or the Cargo metadata, and returns violations.
//! It has its own file, with tests that show that it can fail.

#![cfg(test)]

mod areas;
mod arrows;
mod header;
mod licence;
mod mask;
mod metadata;
mod names;
mod paths;
mod skips;
mod sleep;
mod tree;
mod violation;
mod words;

use mask::mask;
use metadata::Metadata;
use tree::{SourceFile, Tree};
use violation::Violation;

#[test]
fn the_tree_follows_the_style_guide() {
    let tree = Tree::read();
    let metadata = Metadata::read(tree.root());
    let mut violations: Vec<Violation> = tree.files().iter().flat_map(check_file).collect();
    violations.extend(arrows::check(&tree, &metadata));
    violations.extend(paths::check(&tree));
    violations.extend(licence::check(&tree, &metadata));
    violations.sort();
    violations.dedup();
    let report: String = violations
        .iter()
        .map(|violation| format!("{violation}\n"))
        .collect();
    assert!(
        violations.is_empty(),
        "{} violations of STYLE.md:\n\n{report}",
        violations.len()
    );
}

fn check_file(file: &SourceFile) -> Vec<Violation> {
    let mut violations = words::check(file);
    if file.is_rust() {
        let masked = mask(&file.text);
        violations.extend(header::check(file));
        violations.extend(areas::check(file, &masked.code));
        violations.extend(names::check(file, &masked));
        violations.extend(skips::check(file, &masked));
        violations.extend(sleep::check(file, &masked));
    }
    violations
}
