//! Checks that a test is ignored only for a reason that the test runner understands, so that it either runs or is reported as skipped.

use crate::mask::Masked;
use crate::tree::SourceFile;
use crate::violation::Violation;

const RUNNER: &str = include_str!("../../../deploy/test.sh");
const ADVICE: &str =
    "write `#[ignore = \"needs NAME\"]` on its own line, with a probe `has_NAME` in deploy/test.sh";

/// Reports each `ignore` attribute without a known reason.
pub(crate) fn check(file: &SourceFile, masked: &Masked) -> Vec<Violation> {
    masked
        .words("ignore")
        .filter(|(line, before, _)| {
            is_attribute(before) && !file.text.lines().nth(line - 1).is_some_and(is_known)
        })
        .map(|(line, ..)| Violation::new(&file.path, line, "skips", ADVICE.to_owned()))
        .collect()
}

fn is_known(line: &str) -> bool {
    let line = line.trim();
    let prerequisite = line
        .strip_prefix("#[ignore = \"needs ")
        .and_then(|rest| rest.strip_suffix("\"]"));
    line == "#[ignore = \"subprocess\"]"
        || prerequisite.is_some_and(|name| RUNNER.contains(&format!("\nhas_{name}()")))
}

/// Whether `before` ends at the beginning of an attribute, or inside a `cfg_attr`.
fn is_attribute(before: &str) -> bool {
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

    #[test]
    fn only_known_reasons_are_accepted() {
        for (text, violations) in [
            ("#[ignore]", 1),
            ("#[ignore = \"slow\"]", 1),
            ("#[ignore = \"needs luck\"]", 1),
            ("#[cfg_attr(miri, ignore)]", 1),
            ("    #[ignore = \"needs mounts\"]", 0),
            ("#[ignore = \"subprocess\"]", 0),
            ("let ignore = 1;", 0),
        ] {
            assert_eq!(
                check(&SourceFile::sample("a.rs", text), &mask(text)).len(),
                violations,
                "{text}"
            );
        }
    }
}
