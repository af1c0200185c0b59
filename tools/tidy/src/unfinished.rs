//! Checks that nothing is unfinished: no placeholders, no debugging output, and no tests that expect a panic.

use crate::mask::Masked;
use crate::tree::SourceFile;
use crate::violation::Violation;

const MACROS: [&str; 3] = ["todo", "unimplemented", "dbg"];

/// Reports each placeholder macro and each forbidden test attribute.
pub(crate) fn check(file: &SourceFile, masked: &Masked) -> Vec<Violation> {
    let mut violations = Vec::new();
    for name in MACROS {
        for (line, _, after) in masked.words(name) {
            if after.starts_with('!') && !after.starts_with("!=") {
                let advice = format!("`{name}!` marks unfinished work; finish or remove it");
                violations.push(Violation::new(&file.path, line, "unfinished", advice));
            }
        }
    }
    for (line, before, _) in masked.words("should_panic") {
        if is_attribute(before) {
            let advice = "`#[should_panic]`: assert on the returned error instead".to_owned();
            violations.push(Violation::new(&file.path, line, "unfinished", advice));
        }
    }
    violations
}

/// Whether `before` ends at the beginning of an attribute, or inside a `cfg_attr`.
pub(crate) fn is_attribute(before: &str) -> bool {
    let before = before.trim_end();
    before.ends_with("#[")
        || before
            .rfind("#[cfg_attr(")
            .is_some_and(|at| !before[at..].contains(']'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mask::mask;

    fn lines(text: &str) -> Vec<usize> {
        check(&SourceFile::sample("a.rs", text), &mask(text))
            .iter()
            .map(|violation| violation.line)
            .collect()
    }

    #[test]
    fn placeholders_are_reported() {
        assert_eq!(
            lines("fn f() {\n    todo!()\n}\nfn g() { dbg!(1); unimplemented!(\"h\") }\n"),
            [2, 4, 4]
        );
    }

    #[test]
    fn expected_panics_are_reported() {
        assert_eq!(lines("#[test]\n#[should_panic(expected = \"a\")]\n"), [2]);
    }

    #[test]
    fn the_same_words_in_other_contexts_are_allowed() {
        assert!(
            lines("// todo!()\nlet todo = \"dbg!\"; let ignore = todo != 1;\n#[serde(skip)] struct A;\n")
                .is_empty()
        );
    }
}
