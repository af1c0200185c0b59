//! Checks that deny.toml allows the license of every dependency. cargo-deny does the same, but Debian 12 has no package for it.

use crate::metadata::Metadata;
use crate::tree::Tree;
use crate::violation::Violation;

const ALLOWLIST_FILE: &str = "deny.toml";

/// Reports each crate that declares no license, or one that is not allowed.
pub(crate) fn check(tree: &Tree, metadata: &Metadata) -> Vec<Violation> {
    let allowed = allowlist(&tree.file(ALLOWLIST_FILE).expect("deny.toml is committed").text);
    let violations = metadata.packages.iter().filter_map(|package| {
        let name = &package.name;
        let version = &package.version;
        let license = package.license.as_deref().unwrap_or("none");
        let advice = format!("the license of {name} {version} is not allowed: {license}");
        (!is_allowed(license, &allowed)).then(|| Violation::new(ALLOWLIST_FILE, 1, "licence", advice))
    });
    violations.collect()
}

/// The entries of `licenses.allow`, which has one per line.
fn allowlist(toml: &str) -> Vec<&str> {
    toml.lines()
        .skip_while(|line| *line != "[licenses]")
        .take_while(|line| *line != "]")
        .filter_map(|line| line.trim().strip_prefix('"')?.split('"').next())
        .collect()
}

/// Evaluates an SPDX expression, innermost parentheses first. Old manifests write `/` for `OR`.
fn is_allowed(expression: &str, allowed: &[&str]) -> bool {
    if let Some((head, after)) = expression.split_once(')')
        && let Some((before, inner)) = head.rsplit_once('(')
    {
        let value = if is_allowed(inner, allowed) { allowed[0] } else { "none" };
        return is_allowed(&format!("{before}{value}{after}"), allowed);
    }
    let mut choices = expression.split(" OR ").flat_map(|choice| choice.split('/'));
    choices.any(|choice| choice.split(" AND ").all(|name| allowed.contains(&name.trim())))
}

#[test]
fn only_expressions_that_the_allowlist_satisfies_are_allowed() {
    let allowed = allowlist("[licenses]\nallow = [\n\"MIT\",\n# \"GPL\",\n\"ISC\",\n]\nx = [\n\"GPL\",\n]");
    for expression in ["MIT", "GPL / MIT", "GPL AND MIT OR ISC", "ISC AND (GPL OR (MIT))"] {
        assert!(is_allowed(expression, &allowed), "{expression}");
    }
    for expression in [
        "none",
        "MIT AND GPL",
        "GPL AND (MIT OR ISC)",
        "MIT WITH x",
        "(MIT",
    ] {
        assert!(!is_allowed(expression, &allowed), "{expression}");
    }
}
