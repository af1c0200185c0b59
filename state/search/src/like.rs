//! SQL `LIKE` pattern matching.

/// Whether `text` matches `pattern`, where `%` matches zero or more characters and `_` exactly one.
pub(super) fn like(pattern: &str, text: &str) -> bool {
    let pattern: Vec<char> = pattern.chars().collect();
    let text: Vec<char> = text.chars().collect();
    let mut at = 0;
    let mut from = 0;
    // The position of the last `%` and the end of its match. Only the last `%` ever needs backtracking.
    let mut backtrack: Option<(usize, usize)> = None;
    while from < text.len() {
        match pattern.get(at) {
            Some('%') => {
                backtrack = Some((at, from));
                at += 1;
            }
            Some(expected) if *expected == '_' || *expected == text[from] => {
                at += 1;
                from += 1;
            }
            Some(_) | None => {
                let Some((percent, end)) = backtrack else {
                    return false;
                };
                backtrack = Some((percent, end + 1));
                at = percent + 1;
                from = end + 1;
            }
        }
    }
    pattern[at..].iter().all(|rest| *rest == '%')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_sql_semantics() {
        for (pattern, matching, non_matching) in [
            ("abc", vec!["abc"], vec!["ab", "abcd", ""]),
            ("%", vec!["", "x", "100%"], vec![]),
            ("a%", vec!["a", "abc"], vec!["ba"]),
            ("%a%b%", vec!["ab", "xaxbx", "aab"], vec!["ba", "a"]),
            ("a_c", vec!["abc", "aéc"], vec!["ac", "abbc"]),
            ("%ab", vec!["ab", "aab", "abab"], vec!["aba"]),
            ("", vec![""], vec!["a"]),
        ] {
            assert!(
                matching.iter().all(|text| like(pattern, text)),
                "{pattern}: {matching:?}"
            );
            assert!(
                !non_matching.iter().any(|text| like(pattern, text)),
                "{pattern}: {non_matching:?}"
            );
        }
    }

    #[test]
    fn adversarial_pattern_does_not_blow_up() {
        assert!(!like(&"%a".repeat(200), &"b".repeat(8_000)));
        assert!(!like(&format!("{}b", "%a".repeat(200)), &"a".repeat(8_000)));
    }
}
