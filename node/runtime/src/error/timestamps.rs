//! Converts the timestamps and durations in the messages of the state machine to a readable form.
//!
//! A group's responses are replicated state, so released messages keep their microseconds until they leave the cluster. Any other
//! message formats its own times.
//!
//! Invariant: only the listed phrases change, and never within a quoted name or value.

use covey_files::format_timestamp;
use covey_state::time_span::format_time_span;

/// The released phrases. Each field stands for a number with the suffix `us`.
const PHRASES: [&str; 9] = [
    "time {time} is after the group's clock {time} by more than the tolerance of {duration}",
    "event time {time} is before {time}, since when this view keeps its rows",
    ", found timestamp {time}",
    " declared values, found {time}",
    "the next run may be as of {time} or later",
    "the period from {time} until {time} does not contain a whole window",
    "{duration} is not between 1s and 366d",
    "{duration} is not between 0s and 366d",
    "{duration} is less than 1s",
];

/// The same message with its timestamps in RFC 3339, and its durations in their largest unit.
pub fn format_timestamps(text: &str) -> String {
    let has_micros = |it: &[u8]| it[0].is_ascii_digit() && it.ends_with(b"us");
    if !text.as_bytes().windows(3).any(has_micros) {
        return text.to_owned();
    }
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        if let Some((formatted, after)) = PHRASES.iter().find_map(|phrase| format_phrase(phrase, rest)) {
            output.push_str(&formatted);
            rest = after;
        } else {
            let (token, after) = rest.split_at(token_length(rest));
            output.push_str(token);
            rest = after;
        }
    }
    output
}

/// If `text` starts with the phrase, its readable form and the text after it.
fn format_phrase<'a>(phrase: &str, mut text: &'a str) -> Option<(String, &'a str)> {
    let mut output = String::new();
    for part in phrase.split(['{', '}']) {
        if matches!(part, "time" | "duration") {
            let sign = usize::from(text.starts_with('-'));
            let digits = text[sign..].bytes().take_while(u8::is_ascii_digit).count();
            let (number, after) = text.split_at(sign + digits);
            text = after.strip_prefix("us")?;
            let micros: i64 = number.parse().ok()?;
            let formatted = if part == "time" { format_timestamp(micros) } else { format_time_span(micros) };
            output.push_str(&formatted);
        } else {
            text = text.strip_prefix(part)?;
            output.push_str(part);
        }
    }
    Some((output, text))
}

/// The bytes of the first quotation, word or other character. An abbreviated value has no closing quote.
fn token_length(text: &str) -> usize {
    let end = match text.chars().next() {
        Some(quote @ ('`' | '"')) => {
            let mut is_escaped = false;
            let closing = text[1..].find(|letter: char| {
                let closes = letter == quote && !is_escaped;
                is_escaped = quote == '"' && letter == '\\' && !is_escaped;
                closes
            });
            closing.map(|position| position + 2)
        }
        Some(first) if first.is_alphanumeric() => text.find(|letter: char| !letter.is_alphanumeric()),
        other => other.map(char::len_utf8),
    };
    end.unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_phrases_get_timestamps_and_durations() {
        for (message, expected) in [
            (
                "event time 1709281800000000us is after the group's clock 0us by more than the tolerance of 3600000000us",
                "event time 2024-03-01T08:30:00Z is after the group's clock 1970-01-01T00:00:00Z by more than the tolerance of 1h",
            ),
            (
                "column `5us` must be int64, found timestamp -1000000us",
                "column `5us` must be int64, found timestamp 1969-12-31T23:59:59Z",
            ),
            (
                "delay is invalid: -60000000us is not between 0s and 366d",
                "delay is invalid: -1m is not between 0s and 366d",
            ),
        ] {
            assert_eq!(format_timestamps(message), expected);
        }
    }

    #[test]
    fn names_values_and_other_messages_are_unchanged() {
        for same in [
            "alert `model/1/17us` exists",
            "model `17us` does not exist",
            "column `size` must be int64, found string \"10us\"",
            "found string \"a\\\", found timestamp 5us\"",
            "found string \"a, found timestamp 5us…",
            "the script failed: took 250us",
            "500000us is not a window from 1s to 400d",
            "status of us",
            "a  b ",
            "",
            "é - us",
        ] {
            assert_eq!(format_timestamps(same), same);
        }
    }
}
