//! The difference between a trace and its golden file.

/// The lines that differ, after stripping the common prefix and suffix.
pub(crate) fn differences(golden: &str, trace: &str) -> String {
    let old: Vec<&str> = golden.lines().collect();
    let new: Vec<&str> = trace.lines().collect();
    let begin = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let old = &old[begin..];
    let new = &new[begin..];
    let end = old
        .iter()
        .rev()
        .zip(new.iter().rev())
        .take_while(|(old, new)| old == new)
        .count();
    let removed = old[..old.len() - end].iter().map(|line| format!("-{line}\n"));
    let added = new[..new.len() - end].iter().map(|line| format!("+{line}\n"));
    removed.chain(added).collect()
}

#[test]
fn a_mismatch_shows_the_lines_that_differ() {
    assert_eq!(differences("a\nb\nc", "a\nd\nc"), "-b\n+d\n");
    assert_eq!(differences("a\nb", "a\nb"), "");
}
