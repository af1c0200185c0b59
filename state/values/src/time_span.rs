//! Human-readable durations: `90s`, `15m`, `3h`, `7d`, `500ms`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

/// One second in microseconds.
pub const SECOND: i64 = 1_000_000;
/// One minute in microseconds.
pub const MINUTE: i64 = 60 * SECOND;
/// One hour in microseconds.
pub const HOUR: i64 = 60 * MINUTE;
/// One day in microseconds.
pub const DAY: i64 = 24 * HOUR;

/// One millisecond in microseconds.
const MILLISECOND: i64 = SECOND / 1_000;

/// A non-negative duration, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize, schemars::JsonSchema)]
#[serde(try_from = "String")]
#[schemars(description = "A duration such as 90s, 15m, 3h or 7d.", extend("pattern" = "^[0-9]+(ms|s|m|h|d|D|w|W)$"))]
pub struct TimeSpan(i64);

impl TimeSpan {
    /// The duration in microseconds.
    pub const fn micros(self) -> i64 {
        self.0
    }

    /// Converts to a `Duration`.
    pub fn duration(self) -> Duration {
        Duration::from_micros(self.0.unsigned_abs())
    }
}

impl FromStr for TimeSpan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("`{text}` is not a duration such as 90s, 15m, 3h or 7d");
        let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
        let number: i64 = digits
            .parse()
            .ok()
            .filter(|number| *number >= 0)
            .ok_or_else(invalid)?;
        let unit = match &text[digits.len()..] {
            "ms" => MILLISECOND,
            "s" => SECOND,
            "m" => MINUTE,
            "h" => HOUR,
            "d" | "D" => DAY,
            "w" | "W" => 7 * DAY,
            _ => return Err(invalid()),
        };
        number
            .checked_mul(unit)
            .map(Self)
            .ok_or_else(|| format!("`{text}` is too long"))
    }
}

impl TryFrom<String> for TimeSpan {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_time_span(self.0))
    }
}

/// Formats a duration in the largest unit that divides it, for instance `90m` or `7d`.
pub fn format_time_span(micros: i64) -> String {
    for (unit, suffix) in [(DAY, "d"), (HOUR, "h"), (MINUTE, "m"), (SECOND, "s")] {
        if micros % unit == 0 {
            return format!("{}{suffix}", micros / unit);
        }
    }
    format!("{micros}us")
}

/// Formats microseconds since 1970 in RFC 3339, or as a number if they are outside the calendar's range.
pub fn format_timestamp(micros: i64) -> String {
    jiff::Timestamp::from_microsecond(micros).map_or_else(|_| micros.to_string(), |at| at.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_parsed_and_formatted() {
        for (text, micros) in [
            ("500ms", 500_000),
            ("90s", 90 * SECOND),
            ("3h", 3 * HOUR),
            ("7d", 7 * DAY),
            ("7D", 7 * DAY),
            ("2w", 14 * DAY),
        ] {
            assert_eq!(text.parse::<TimeSpan>().map(TimeSpan::micros), Ok(micros));
        }
        assert_eq!(TimeSpan(3 * HOUR).to_string(), "3h");
    }

    #[test]
    fn invalid_duration_is_rejected_with_an_example() {
        for text in ["", "3", "h", "-3h", "3 h", "3M", "99999999999999d"] {
            let error = text.parse::<TimeSpan>().unwrap_err();
            assert!(error.contains(text), "{error}");
        }
    }
}
