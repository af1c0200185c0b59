//! Checks that files are named after their subject: no `mod.rs`, and no generic names.

use crate::mask::{Masked, is_word_character};
use crate::tree::SourceFile;
use crate::violation::Violation;

const GENERIC_NAMES: [&str; 10] = [
    "utils",
    "util",
    "common",
    "helpers",
    "helper",
    "misc",
    "types",
    "stuff",
    "shared_types",
    "utilities",
];

/// Reports each generic name in the path or among the file's modules.
pub(crate) fn check(file: &SourceFile, masked: &Masked) -> Vec<Violation> {
    let mut violations = Vec::new();
    if file.path.ends_with("/mod.rs") {
        let advice = "use `<module>.rs` next to the directory instead of `mod.rs`";
        violations.push(Violation::new(&file.path, 1, "names", advice));
    }
    let stem = file.path.trim_end_matches(".rs");
    for part in stem.split('/').filter(|part| is_generic(part)) {
        violations.push(Violation::new(&file.path, 1, "names", generic_name_advice(part)));
    }
    for (line, _, after) in masked.words("mod") {
        let name = after
            .trim_start()
            .split(|character| !is_word_character(character))
            .next()
            .unwrap_or_default();
        if is_generic(name) {
            violations.push(Violation::new(
                &file.path,
                line,
                "names",
                generic_name_advice(name),
            ));
        }
    }
    violations
}

fn is_generic(name: &str) -> bool {
    GENERIC_NAMES.contains(&name)
}

fn generic_name_advice(name: &str) -> String {
    format!("`{name}` is too generic; name the module after its contents")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mask::mask;

    fn count(path: &str, text: &str) -> usize {
        check(&SourceFile::sample(path, text), &mask(text)).len()
    }

    #[test]
    fn generic_file_names_are_reported() {
        assert_eq!(count("state/src/id.rs", "mod tests {}\n"), 0);
        assert_eq!(count("state/src/view/mod.rs", ""), 1);
        assert_eq!(count("state/src/utils.rs", ""), 1);
        assert_eq!(count("node/tests/common/cluster.rs", ""), 1);
    }

    #[test]
    fn generic_module_names_are_reported() {
        assert_eq!(count("state/src/id.rs", "pub(crate) mod helpers {}\n"), 1);
        assert_eq!(
            count("state/src/id.rs", "// mod helpers;\nmod types_of_entity;\n"),
            0
        );
    }
}
