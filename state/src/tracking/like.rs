//! SQL `LIKE` pattern matching.

/// Whether `text` matches `pattern`, where `%` matches zero or more characters and `_` exactly one.
pub(super) fn like(pattern: &str, text: &str) -> bool {
    let (pattern, text): (Vec<char>, Vec<char>) = (pattern.chars().collect(), text.chars().collect());
    let (mut at, mut from) = (0, 0);
    // The position of the last `%` and the end of its match. Only the last `%` ever needs backtracking.
    let mut open: Option<(usize, usize)> = None;
    while from < text.len() {
        match pattern.get(at) {
            Some('%') => {
                open = Some((at, from));
                at += 1;
            }
            Some(wanted) if *wanted == '_' || *wanted == text[from] => {
                at += 1;
                from += 1;
            }
            Some(_) | None => {
                let Some((percent, end)) = open else { return false };
                open = Some((percent, end + 1));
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
    fn patterns_are_those_of_sql() {
        for (pattern, fits, fits_not) in [
            ("abc", vec!["abc"], vec!["ab", "abcd", ""]),
            ("%", vec!["", "x", "100%"], vec![]),
            ("a%", vec!["a", "abc"], vec!["ba"]),
            ("%a%b%", vec!["ab", "xaxbx", "aab"], vec!["ba", "a"]),
            ("a_c", vec!["abc", "aéc"], vec!["ac", "abbc"]),
            ("%ab", vec!["ab", "aab", "abab"], vec!["aba"]),
            ("", vec![""], vec!["a"]),
        ] {
            assert!(fits.iter().all(|text| like(pattern, text)), "{pattern}: {fits:?}");
            assert!(
                !fits_not.iter().any(|text| like(pattern, text)),
                "{pattern}: {fits_not:?}"
            );
        }
    }

    #[test]
    fn a_pattern_made_to_take_long_takes_no_longer() {
        assert!(!like(&"%a".repeat(200), &"b".repeat(8_000)));
        assert!(!like(&format!("{}b", "%a".repeat(200)), &"a".repeat(8_000)));
    }
}
