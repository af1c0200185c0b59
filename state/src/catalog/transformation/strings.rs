//! String functions. Positions and lengths count Unicode code points, from 1.

use super::function::Function as F;

/// Maximum length of an intermediate string, in bytes; a longer one is null.
const BYTES_MAX: usize = 64 << 10;
/// Maximum product of the two lengths in `like` and `levenshtein`, which bounds their time. Above it, the result is null.
const COMPARISONS_MAX: usize = 1 << 22;

/// Joins strings; `None` if the result is too long.
pub(super) fn concat<T: AsRef<str>>(parts: impl IntoIterator<Item = T>) -> Option<String> {
    parts.into_iter().try_fold(String::new(), |joined, part| {
        (joined.len() + part.as_ref().len() <= BYTES_MAX).then(|| joined + part.as_ref())
    })
}

/// Up to `length` characters, starting at position `first`.
pub(super) fn substring(text: &str, first: i64, length: i64) -> Option<String> {
    let skipped = usize::try_from(first.checked_sub(1)?).ok()?;
    Some(text.chars().skip(skipped).take(length.try_into().ok()?).collect())
}

/// The part with this number, counted from the end if it is negative.
pub(super) fn split_part(text: &str, delimiter: &str, number: i64) -> Option<String> {
    let index = usize::try_from(number.unsigned_abs().checked_sub(1)?).ok()?;
    let part = if number.is_negative() {
        text.rsplit(delimiter).nth(index)
    } else {
        text.split(delimiter).nth(index)
    };
    (!delimiter.is_empty()).then(|| part.unwrap_or_default().to_owned())
}

/// Removes `characters`, or else Unicode spaces, from the ends that `function` names.
pub(super) fn trim(function: F, text: &str, characters: Option<&str>) -> String {
    let is_space =
        |it: char| it.is_whitespace() && !it.is_control() && !matches!(it, '\u{2028}' | '\u{2029}');
    let is_trimmed = |it: char| characters.map_or_else(|| is_space(it), |set| set.contains(it));
    match function {
        F::LeftTrim => text.trim_start_matches(is_trimmed),
        F::RightTrim => text.trim_end_matches(is_trimmed),
        _ => text.trim_matches(is_trimmed),
    }
    .to_owned()
}

/// `left` or `right`: that many characters from one end, or all but that many if `count` is negative.
pub(super) fn end(function: F, text: &str, count: i64) -> String {
    let length = text.chars().count();
    let magnitude = usize::try_from(count.unsigned_abs()).map_or(length, |count| count.min(length));
    let kept = if count < 0 { length - magnitude } else { magnitude };
    let skipped = if function == F::Left { 0 } else { length - kept };
    text.chars().skip(skipped).take(kept).collect()
}

/// `lpad` or `rpad`: pads or cuts a string to `length` characters.
pub(super) fn pad(function: F, text: &str, length: i64, padding: &str) -> Option<String> {
    let length = usize::try_from(length.max(0))
        .ok()
        .filter(|it| *it <= BYTES_MAX)?;
    let kept: String = text.chars().take(length).collect();
    let missing = length - kept.chars().count();
    if missing > 0 && padding.is_empty() {
        return None;
    }
    let padding: String = padding.chars().cycle().take(missing).collect();
    concat(if function == F::LeftPad { [padding, kept] } else { [kept, padding] })
}

/// Replaces every occurrence of `old`, unless it is empty.
pub(super) fn replace(text: &str, old: &str, new: &str) -> Option<String> {
    if old.is_empty() {
        Some(text.to_owned())
    } else {
        concat(text.split(old).flat_map(|part| [new, part]).skip(1))
    }
}

/// The position of the first occurrence; 0 if there is none.
pub(super) fn position(text: &str, part: &str) -> usize {
    text.find(part)
        .map_or(0, |offset| text[..offset].chars().count() + 1)
}

/// Whether a string matches a pattern, in which `%` is any string and `_` any character.
pub(super) fn like(text: &str, pattern: &str) -> Option<bool> {
    let (text, pattern) = characters(text, pattern)?;
    // Where to continue after a mismatch: the last `%` absorbs one more character.
    let mut at = 0;
    let mut next = 0;
    let mut retry = None;
    while at < text.len() {
        match (pattern.get(next), retry) {
            (Some('%'), _) => (next, retry) = (next + 1, Some((at + 1, next + 1))),
            (Some(expected), _) if *expected == '_' || *expected == text[at] => {
                (at, next) = (at + 1, next + 1)
            }
            (_, Some(resumed)) => ((at, next), retry) = (resumed, Some((resumed.0 + 1, resumed.1))),
            (_, None) => return Some(false),
        }
    }
    Some(pattern[next..].iter().all(|it| *it == '%'))
}

/// The smallest number of insertions, deletions and substitutions that turn one string into the other.
pub(super) fn levenshtein(one: &str, other: &str) -> Option<usize> {
    let (one, other) = characters(one, other)?;
    let mut distances: Vec<usize> = (0..=other.len()).collect();
    for (row, left) in one.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut distances[0], row + 1);
        for (column, right) in other.iter().enumerate() {
            let substituted = diagonal + usize::from(left != right);
            diagonal = distances[column + 1];
            distances[column + 1] = substituted.min(diagonal + 1).min(distances[column] + 1);
        }
    }
    distances.pop()
}

fn characters(one: &str, other: &str) -> Option<(Vec<char>, Vec<char>)> {
    let one: Vec<char> = one.chars().collect();
    let other: Vec<char> = other.chars().collect();
    (one.len().saturating_mul(other.len()) <= COMPARISONS_MAX).then_some((one, other))
}
