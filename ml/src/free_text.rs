//! Recognizes string columns that hold free text. A model reads each distinct string as a category, so it can only memorize them.
//!
//! Identifiers also rarely repeat, but have no words. Names of categories have words, but repeat.

use std::collections::BTreeMap;

use crate::frame::strings::StringValues;

/// With fewer values, even categories may not repeat.
const VALUES_MIN: usize = 20;
/// A string with this many words is a phrase.
const WORDS_MIN: usize = 3;
/// So is one with this many letters of a script that has no spaces between words.
const UNSPACED_LETTERS_MIN: usize = 6;

/// Whether at least half of the values that are not missing or empty are phrases that occur only once.
pub fn is_free_text(values: &StringValues) -> bool {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for value in values.iter().flatten().filter(|value| !value.is_empty()) {
        *counts.entry(value).or_default() += 1;
    }
    let present: usize = counts.values().sum();
    let unique = counts
        .into_iter()
        .filter(|(value, count)| *count == 1 && is_phrase(value));
    present >= VALUES_MIN && 2 * unique.count() >= present
}

fn is_phrase(value: &str) -> bool {
    let words = value
        .split_whitespace()
        .filter(|word| word.chars().any(char::is_alphabetic));
    // Thai, Japanese kana and Chinese characters.
    let unspaced = value
        .chars()
        .filter(|letter| matches!(letter, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}'));
    words.count() >= WORDS_MIN || unspaced.count() >= UNSPACED_LETTERS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_detected(rows: usize, value: impl Fn(usize) -> Option<String>) -> bool {
        let mut values = StringValues::with_capacity(rows);
        (0..rows).for_each(|row| values.push(value(row).as_deref()));
        is_free_text(&values)
    }

    #[test]
    fn sentences_are_free_text_even_if_most_are_missing() {
        let sentence = |row: usize| Some(format!("where is order {row}"));
        assert!(is_detected(100, sentence));
        let rare_sentence = |row: usize| if row < 50 { sentence(row) } else { None };
        assert!(is_detected(500, rare_sentence));
        assert!(is_detected(100, |row| Some(format!("注文{row}はどこですか"))));
    }

    #[test]
    fn identifiers_and_repeated_names_are_not() {
        assert!(!is_detected(2_000, |row| Some(format!("merchant-{row:032x}"))));
        assert!(!is_detected(2_000, |row| Some(format!("DE89 3704 0044 {row}"))));
        assert!(!is_detected(2_000, |row| Some(format!(
            "The Corner Shop {}",
            row % 700
        ))));
        assert!(!is_detected(5, |row| Some(format!("The Corner Shop {row}"))));
        assert!(!is_detected(100, |_| None));
    }
}
