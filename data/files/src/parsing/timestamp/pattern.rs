//! Timestamps in a format that the user gives, in `strptime` notation.

use covey_values::Timestamp;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::TimeZone;

use super::Time;
use super::zone::Zone;

/// Checks that a format is valid and determines a date.
pub(crate) fn check(format: &str) -> Result<(), String> {
    let zone = TimeZone::get("Europe/Berlin").map_err(|error| error.to_string())?;
    let sample = jiff::Timestamp::constant(1_735_120_800, 123_456_000).to_zoned(zone);
    let text = strtime::format(format, &sample).map_err(|error| error.to_string())?;
    let parsed = strtime::parse(format, &text).map_err(|error| error.to_string())?;
    read(&parsed).map(drop)
}

/// Parses a timestamp. The error is worded to follow the quoted input in a sentence.
pub(super) fn parse(text: &str, format: &str) -> Result<Time, String> {
    let parsed = strtime::parse(format, text).map_err(|_| {
        format!(
            "does not have the format `{format}`; correct it, or set `timestamp_format` (--timestamp-format)"
        )
    })?;
    // `%Y` also matches fewer digits.
    if parsed
        .year()
        .is_some_and(|year| year < 1_000 && !text.contains(&format!("{year:04}")))
    {
        return Err(
            "does not have a four-digit year; for two digits, use %y in `timestamp_format`".to_owned(),
        );
    }
    read(&parsed)
}

/// Whether a text is an ISO 8601 time, which every column accepts unless its format puts the day in the month's place.
pub(super) fn is_iso(text: &str, format: &str) -> bool {
    let starts_with_date =
        matches!(text.as_bytes(), [year, _, _, _, b'-', _, _, b'-', _, _, ..] if year.is_ascii_digit());
    starts_with_date && !format.starts_with("%Y-%d")
}

fn read(parsed: &BrokenDownTime) -> Result<Time, String> {
    if let Some(at) = parsed.timestamp() {
        return Ok(Time::Instant(Timestamp::from_micros(at.as_microsecond())));
    }
    let local = parsed.to_datetime();
    let local = local.map_err(|_| "does not give a valid date and time".to_owned())?;
    let named = parsed
        .iana_time_zone()
        .map(|name| TimeZone::get(name).map_err(|_| format!("is in `{name}`, which is not a time zone")));
    let zone = match (named.transpose()?, parsed.offset()) {
        (None, None) => return Ok(Time::Local(local)),
        (None, Some(offset)) => Zone::Offset(offset),
        (Some(zone), None) => Zone::Named(zone),
        (Some(zone), Some(offset)) => Zone::NamedWithOffset(zone, offset),
    };
    zone.instant(local).map(Time::Instant)
}
