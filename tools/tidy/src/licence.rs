//! Checks that the licence of every dependency is allowed by deny.toml.
//!
//! The list is shared with cargo-deny. SPDX expressions are evaluated by their rules: `OR` needs one side, `AND` needs both, and a
//! licence with an exception counts as a separate licence.

use crate::metadata::{Metadata, Package};
use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

const ALLOWLIST_FILE: &str = "deny.toml";
const LOCK: &str = "Cargo.lock";

/// Reports each crate whose licence expression the list does not satisfy.
pub(crate) fn check(tree: &Tree, metadata: &Metadata) -> Vec<Violation> {
    let allowed = tree
        .file(ALLOWLIST_FILE)
        .map(allowed_licences)
        .unwrap_or_default();
    if allowed.is_empty() {
        let advice = "list the licences that dependencies may have: [licenses], then allow = [\"…\"]";
        return vec![Violation::new(ALLOWLIST_FILE, 1, "licence", advice)];
    }
    let rejected = metadata
        .packages
        .iter()
        .filter_map(|package| Some((package, rejection_reason(package, &allowed)?)));
    rejected
        .map(|(package, advice)| {
            let entry = format!("name = \"{}\"", package.name);
            let line = tree.file(LOCK).map_or(1, |lock| lock.line_of(&entry));
            Violation::new(LOCK, line, "licence", advice)
        })
        .collect()
}

/// The quoted strings of `allow = [ … ]` in the section `[licenses]`.
fn allowed_licences(file: &SourceFile) -> Vec<String> {
    let lines = file
        .text
        .lines()
        .map(str::trim)
        .skip_while(|line| *line != "[licenses]")
        .skip(1);
    lines
        .take_while(|line| !line.starts_with('[') || line.starts_with("[\""))
        .skip_while(|line| !line.starts_with("allow = ["))
        .take_while(|line| !line.starts_with(']'))
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| line.split('"').skip(1).step_by(2).map(str::to_owned))
        .collect()
}

fn rejection_reason(package: &Package, allowed: &[String]) -> Option<String> {
    let Package {
        name,
        version,
        license,
        ..
    } = package;
    let Some(expression) = license else {
        return Some(format!("{name} {version} declares no licence"));
    };
    let is_allowed = Expression::new(expression, allowed).evaluate();
    (!is_allowed)
        .then(|| format!("{name} {version} is `{expression}`, which {ALLOWLIST_FILE} does not allow"))
}

/// A parser that evaluates a licence expression token by token.
struct Expression<'a> {
    tokens: Vec<String>,
    position: usize,
    allowed: &'a [String],
}

impl<'a> Expression<'a> {
    /// Splits the expression into tokens. Old manifests write `MIT/Apache-2.0` for `MIT OR Apache-2.0`.
    fn new(expression: &str, allowed: &'a [String]) -> Self {
        let spaced = expression
            .replace('/', " OR ")
            .replace('(', " ( ")
            .replace(')', " ) ");
        Self {
            tokens: spaced.split_whitespace().map(str::to_owned).collect(),
            position: 0,
            allowed,
        }
    }

    /// Whether the whole expression is well formed and satisfied by the list.
    fn evaluate(mut self) -> bool {
        self.parse_or() && self.position == self.tokens.len()
    }

    fn parse_or(&mut self) -> bool {
        let mut satisfied = self.parse_and();
        while self.take("OR") {
            satisfied |= self.parse_and();
        }
        satisfied
    }

    fn parse_and(&mut self) -> bool {
        let mut satisfied = self.parse_term();
        while self.take("AND") {
            satisfied &= self.parse_term();
        }
        satisfied
    }

    fn parse_term(&mut self) -> bool {
        if self.take("(") {
            let satisfied = self.parse_or();
            return self.take(")") && satisfied;
        }
        let mut licence = self.next();
        if self.take("WITH") {
            licence = format!("{licence} WITH {}", self.next());
        }
        self.allowed.contains(&licence)
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.tokens.get(self.position).is_some_and(|next| next == token);
        self.position += usize::from(is_next);
        is_next
    }

    fn next(&mut self) -> String {
        let token = self.tokens.get(self.position).cloned().unwrap_or_default();
        self.position += 1;
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(expression: &str) -> bool {
        let allowed = ["MIT", "Apache-2.0", "Apache-2.0 WITH LLVM-exception"].map(str::to_owned);
        Expression::new(expression, &allowed).evaluate()
    }

    #[test]
    fn or_needs_one_side_while_and_needs_both() {
        for expression in [
            "MIT",
            "MIT/GPL-3.0",
            "GPL-3.0 OR MIT",
            "(MIT OR Apache-2.0) AND Apache-2.0",
        ] {
            assert!(is_allowed(expression), "{expression}");
        }
        for expression in [
            "GPL-3.0",
            "MIT AND GPL-3.0",
            "(MIT OR GPL-3.0) AND ISC",
            "ISC/GPL-3.0",
            "",
        ] {
            assert!(!is_allowed(expression), "{expression}");
        }
    }

    #[test]
    fn a_licence_with_an_exception_is_distinct() {
        assert!(is_allowed("Apache-2.0 WITH LLVM-exception"));
        assert!(!is_allowed("MIT WITH LLVM-exception"));
    }

    #[test]
    fn a_malformed_expression_is_rejected() {
        for expression in ["(MIT", "MIT)", "MIT MIT", "OR MIT"] {
            assert!(!is_allowed(expression), "{expression}");
        }
    }

    #[test]
    fn the_allowlist_comes_from_the_licenses_section() {
        let text = "[bans]\nallow = [\"no\"]\n[licenses]\n# allow = [\"no\"]\nallow = [\n  \"MIT\", # why\n  \"ISC\",\n]\nx = [\"no\"]\n[sources]\n";
        assert_eq!(
            allowed_licences(&SourceFile::sample(ALLOWLIST_FILE, text)),
            ["MIT", "ISC"]
        );
    }

    #[test]
    fn a_crate_without_a_licence_is_rejected() {
        let text = r#"{"id": "a", "name": "a", "version": "1.0.0", "license": null, "dependencies": []}"#;
        let package: Package = serde_json::from_str(text).expect("a package as cargo prints it");
        assert_eq!(
            rejection_reason(&package, &["MIT".to_owned()]).as_deref(),
            Some("a 1.0.0 declares no licence")
        );
    }
}
