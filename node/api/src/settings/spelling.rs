//! Suggests the name that a misspelled one was meant to be. Pure.

/// Longer names get no suggestion, which bounds the quadratic comparison.
const NAME_BYTES_MAX: usize = 255;

/// "did you mean" with the nearest candidate, or `otherwise` if none is near.
pub(super) fn suggest(name: &str, candidates: &[String], otherwise: &str) -> String {
    nearest(name, candidates).map_or_else(|| otherwise.to_owned(), |near| format!("did you mean `{near}`?"))
}

/// The candidate that the fewest edits produce, up to a third of the name's length. A missing `view__` prefix is free.
fn nearest<'a>(name: &str, candidates: &'a [String]) -> Option<&'a String> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let scored = candidates.iter().map(|candidate| {
        let unqualified = candidate.rsplit("__").next().unwrap_or_default();
        (
            distance(name, candidate).min(distance(name, unqualified)),
            candidate,
        )
    });
    let (edits, best) = scored.min()?;
    (edits <= name.len().div_ceil(3)).then_some(best)
}

/// The Levenshtein distance in bytes, ignoring ASCII case.
fn distance(left: &str, right: &str) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (done, from) in left.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], done + 1);
        for (column, to) in right.bytes().enumerate() {
            let substituted = diagonal + usize::from(!from.eq_ignore_ascii_case(&to));
            diagonal = row[column + 1];
            row[column + 1] = substituted.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let names = ["on-call", "cards__amount", "prediction"].map(str::to_owned);
        for (name, expected) in [
            ("oncall", Some("on-call")),
            ("amount", Some("cards__amount")),
            ("cards__amuont", Some("cards__amount")),
            ("Predictions", Some("prediction")),
            ("country", None),
        ] {
            assert_eq!(nearest(name, &names).map(String::as_str), expected, "{name}");
        }
        assert_eq!(distance("kitten", "sitting"), 3);
    }
}
