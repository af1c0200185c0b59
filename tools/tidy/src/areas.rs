//! Checks that the areas of the state machine depend on each other in one direction.

use crate::tree::SourceFile;
use crate::violation::Violation;

/// The crates that are divided into areas.
const CRATES: [&str; 2] = ["state/src/", "state/plan/src/"];
/// An area may use those before it.
const AREAS: [&str; 9] = [
    "access",
    "topology",
    "catalog",
    "rows",
    "registry",
    "serving",
    "monitoring",
    "jobs",
    "governance",
];
/// The modules that join the areas. Any area may use them.
const SHARED: [&str; 10] = [
    "lib",
    "key",
    "record",
    "command",
    "machine",
    "draft",
    "requests",
    "combined",
    "expire",
    "invariants",
];

/// Reports a module outside the areas, and each path from an area to a later one. `masked` has no comments or strings.
pub(crate) fn check(file: &SourceFile, masked: &str) -> Vec<Violation> {
    let Some(path) = CRATES.iter().find_map(|root| file.path.strip_prefix(root)) else {
        return Vec::new();
    };
    let module = path.split(['/', '.']).next().unwrap_or_default();
    let Some(rank) = AREAS.iter().position(|area| *area == module) else {
        let advice = format!("move `{module}` into one of the areas: {}", AREAS.join(", "));
        let violation = Violation::new(&file.path, 1, "areas", advice);
        return if SHARED.contains(&module) { Vec::new() } else { vec![violation] };
    };
    let to_root = "super::".repeat(path.matches('/').count() + 1);
    let mut violations = Vec::new();
    for (start, root) in masked
        .match_indices("crate::")
        .chain(masked.match_indices(&to_root))
    {
        for name in first_segments(&masked[start + root.len()..]) {
            if AREAS[rank + 1..].contains(&name) {
                let advice =
                    format!("`{module}` must not use `{name}`; move the shared item down, or its user up");
                let line = masked[..start].matches('\n').count() + 1;
                violations.push(Violation::new(&file.path, line, "areas", advice));
            }
        }
    }
    violations
}

/// The first segment of the path at the start of `text`, or of each path in its braces.
fn first_segments(text: &str) -> Vec<&str> {
    let name_at = |start: usize| {
        let mut words = text[start..]
            .trim_start()
            .split(|it: char| !it.is_alphanumeric() && it != '_');
        words.next().unwrap_or_default()
    };
    if !text.starts_with('{') {
        return vec![name_at(0)];
    }
    let mut depth = 0;
    let mut names = Vec::new();
    for (position, character) in text.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(character, '{' | ',') {
            names.push(name_at(position + 1));
        }
    }
    names
}

#[test]
fn a_use_of_a_later_area_is_reported() {
    for (path, text, expected) in [
        (
            "state/src/rows/read.rs",
            "use crate::catalog::Entity; use crate::{Key, access::{jobs, x}};",
            0,
        ),
        ("state/src/rows/read.rs", "use crate::jobs::job::Job;", 1),
        (
            "state/src/rows/read.rs",
            "use crate::{catalog::{a, b},\n jobs, serving::x};",
            2,
        ),
        (
            "state/plan/src/rows/load.rs",
            "fn f() { super::super::jobs::submit(); super::jobs(); }",
            1,
        ),
        ("state/plan/src/rows.rs", "use super::governance::erase;", 1),
        ("state/src/record.rs", "use crate::jobs::job::Job;", 0),
        ("state/src/widgets.rs", "", 1),
        ("node/src/rows.rs", "use crate::jobs::Job;", 0),
    ] {
        assert_eq!(
            check(&SourceFile::sample(path, text), text).len(),
            expected,
            "{path}: {text}"
        );
    }
}
