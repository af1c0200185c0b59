//! Checks for text that goes stale: TODOs without an issue number, and machine-specific paths.

use crate::mask::is_word_character;
use crate::tree::SourceFile;
use crate::violation::Violation;

const TASK_MARKERS: [&str; 2] = ["TODO", "FIXME"];
const MACHINE_PATHS: [&str; 3] = ["/work/", "/root/", "/home/"];

/// This file is exempt, because its tests must contain the forbidden words.
const EXEMPT: &str = "tools/tidy/src/words.rs";

/// Reports each line with a TODO that names no issue, or with a machine-specific path.
pub(crate) fn check(file: &SourceFile) -> Vec<Violation> {
    if file.path == EXEMPT {
        return Vec::new();
    }
    let mut violations = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        if let Some(word) = TASK_MARKERS.into_iter().find(|word| is_bare_marker(line, word)) {
            let advice = format!("`{word}` without an issue: write `{word}(#123)`, or do it now");
            violations.push(Violation::new(&file.path, index + 1, "words", advice));
        }
        if let Some(path) = MACHINE_PATHS.into_iter().find(|path| is_machine_path(line, path)) {
            let advice = format!("`{path}` is machine-specific; use a repository path or a setting");
            violations.push(Violation::new(&file.path, index + 1, "words", advice));
        }
    }
    violations
}

/// Whether the line has the whole word without `(#number)` after it.
fn is_bare_marker(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = &line[..at];
        let after = &line[at + word.len()..];
        let names_issue = after
            .strip_prefix("(#")
            .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        !before.ends_with(is_word_character) && !after.starts_with(is_word_character) && !names_issue
    })
}

/// Whether the line has an absolute path that begins with `path`, rather than a longer path or an address that contains it.
fn is_machine_path(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = &line[..at];
        let after = &line[at + path.len()..];
        let inside_longer = before.ends_with(|c: char| is_word_character(c) || ".-~}*".contains(c));
        !inside_longer && after.starts_with(|c: char| is_word_character(c) || c == '.')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<usize> {
        check(&SourceFile::sample("README.md", text))
            .iter()
            .map(|violation| violation.line)
            .collect()
    }

    #[test]
    fn a_task_marker_requires_an_issue() {
        assert_eq!(lines("// TODO: later\n// FIXME later\n// TODO(#)\n"), [1, 2, 3]);
        assert!(lines("// TODO(#12): when openraft 0.10 is out\n// METHODTODO\n").is_empty());
    }

    #[test]
    fn a_machine_path_is_reported() {
        assert_eq!(
            lines("see /work/shop\n\"/home/ann/covey\"\ncd /root/.cargo\n"),
            [1, 2, 3]
        );
        assert!(lines("$HOME/work/a https://example.com/home/page network/work/a /workspace/a\n").is_empty());
    }
}
