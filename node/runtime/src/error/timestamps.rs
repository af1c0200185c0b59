//! Converts timestamps in the messages of the state machine to a readable form.
//!
//! A group's responses are replicated state, so their text cannot change. It has timestamps in Unix microseconds, which are
//! converted to RFC 3339 when the text leaves the cluster.

use covey_files::format_timestamp;
use covey_state::time_span::format_time_span;

/// The text before a duration, which is also in microseconds but is not a timestamp.
const DURATION_PREFIX: &str = "tolerance of ";
/// The texts after a duration.
const DURATION_SUFFIXES: [&str; 4] = [
    "is not a window",
    "is not a length of time",
    "is not a multiple",
    "must be from",
];

/// The same text with its timestamps in RFC 3339.
pub fn format_timestamps(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    for word in text.split_inclusive(' ') {
        rest = &rest[word.len()..];
        let is_duration =
            output.ends_with(DURATION_PREFIX) || DURATION_SUFFIXES.iter().any(|it| rest.starts_with(it));
        let is_punctuation = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let bare = word.trim_matches(is_punctuation);
        let micros = bare.strip_suffix("us").and_then(|digits| digits.parse().ok());
        let formatted = match micros {
            Some(micros) if is_duration => format_time_span(micros),
            Some(micros) => format_timestamp(micros),
            None => bare.to_owned(),
        };
        match word.split_once(bare) {
            Some((before, after)) if !bare.is_empty() => output.extend([before, &formatted, after]),
            _ => output.push_str(word),
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timestamps_are_formatted_as_rfc_3339() {
        let message = "event time 1709281800000000us is after the group's clock 0us by more than the tolerance of 3600000000us";
        let expected = "event time 2024-03-01T08:30:00Z is after the group's clock 1970-01-01T00:00:00Z \
                        by more than the tolerance of 1h";
        assert_eq!(format_timestamps(message), expected);
        assert_eq!(
            format_timestamps("found timestamp \"-1000000us\""),
            "found timestamp \"1969-12-31T23:59:59Z\""
        );
        for same in [
            "alert `model/1/17us` exists",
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
