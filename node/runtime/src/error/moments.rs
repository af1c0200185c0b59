//! Converts timestamps in the messages of the state machine to a readable form.
//!
//! A group's responses are replicated state, so their text cannot change. It has timestamps in Unix microseconds, which are
//! converted to RFC 3339 when the text leaves the cluster.

use covey_files::moment_text;
use covey_state::window::window_text;

/// The text before a duration, which is also in microseconds but is not a timestamp.
const LENGTH: &str = "tolerance of ";

/// The same text with its timestamps in RFC 3339.
pub fn readable(text: &str) -> String {
    let mut read = String::with_capacity(text.len());
    for word in text.split_inclusive(' ') {
        let is_mark = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let bare = word.trim_matches(is_mark);
        let micros = bare.strip_suffix("us").and_then(|digits| digits.parse().ok());
        let told = match micros {
            Some(micros) if read.ends_with(LENGTH) => window_text(micros),
            Some(micros) => moment_text(micros),
            None => bare.to_owned(),
        };
        match word.split_once(bare) {
            Some((before, after)) if !bare.is_empty() => read.extend([before, &told, after]),
            _ => read.push_str(word),
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_told_in_rfc_3339_and_lengths_and_names_are_not() {
        let said = "event time 1709281800000000us is after the group's clock 0us by more than the tolerance of 3600000000us";
        let expected = "event time 2024-03-01T08:30:00Z is after the group's clock 1970-01-01T00:00:00Z \
                        by more than the tolerance of 1h";
        assert_eq!(readable(said), expected);
        assert_eq!(
            readable("found timestamp \"-1000000us\""),
            "found timestamp \"1969-12-31T23:59:59Z\""
        );
        for same in [
            "alert `model/1/17us` exists",
            "status of us",
            "a  b ",
            "",
            "é - us",
        ] {
            assert_eq!(readable(same), same);
        }
    }
}
