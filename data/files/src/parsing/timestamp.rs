//! Parses timestamps: RFC 3339 and the unambiguous formats of pandas, SQL, R, Spark and spreadsheets.
//!
//! Invariants: a timestamp without a zone is in its column's zone, by default UTC; an ambiguous one is rejected, and the error says how to write it.

mod calendar;
mod numeric;
mod pattern;
mod zone;

use covey_values::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span};

pub(crate) use self::numeric::{Number, UnitVotes};
pub(crate) use self::pattern::check as check_format;
use self::zone::Zone;
pub(crate) use self::zone::parse as parse_zone;
use crate::options::DateOrder;
use crate::parsing::conventions::Conventions;

/// The Unix epoch.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Microseconds per day.
pub(crate) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// A time as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Time {
    /// It has no zone.
    Local(DateTime),
    /// It has a zone, or counts from the Unix epoch.
    Instant(Timestamp),
}

impl Time {
    /// The time without a zone that is this long after the start of 1970, within the years -9999 to 9999.
    pub(crate) fn from_local_micros(micros: i64) -> Option<Self> {
        let local = EPOCH.checked_add(SignedDuration::from_micros(micros));
        local.ok().map(Self::Local)
    }

    /// The point in time. `zone` is that of local times, if it is not UTC.
    pub(crate) fn timestamp(self, zone: Option<&TimeZone>) -> Result<Timestamp, String> {
        match (self, zone) {
            (Self::Instant(at), _) => Ok(at),
            (Self::Local(local), None) => since_epoch(local, Offset::UTC),
            (Self::Local(local), Some(zone)) => Zone::Named(zone.clone()).instant(local),
        }
    }

    /// The days since 1970 of a time at midnight. An instant may be at midnight in UTC or in `zone`.
    pub(crate) fn days(self, zone: Option<&TimeZone>) -> Result<i32, String> {
        let micros = self.timestamp(None)?.micros();
        let in_zone = || {
            let (Self::Instant(_), Some(zone)) = (self, zone) else {
                return None;
            };
            let offset = zone.to_offset(jiff::Timestamp::from_microsecond(micros).ok()?);
            Some(micros + i64::from(offset.seconds()) * 1_000_000)
        };
        let is_midnight = |micros: &i64| micros % MICROS_PER_DAY == 0;
        let midnight = Some(micros).filter(is_midnight);
        let midnight = midnight.or_else(|| in_zone().filter(is_midnight));
        let days = midnight.and_then(|micros| i32::try_from(micros / MICROS_PER_DAY).ok());
        days.ok_or_else(|| "has a time of day; declare the column as timestamp".to_owned())
    }
}

/// What a date shows about the order of day and month. The character is its separator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DateShape {
    /// The order does not matter, or it is not a numeric date that ends with the year.
    Neutral,
    /// It is valid in both orders.
    Ambiguous(char),
    /// It can only be read in this order.
    Shows(DateOrder, char),
}

/// Classifies a text, which may not be a valid timestamp.
pub(crate) fn shape(text: &str) -> DateShape {
    let is_other = |character: char| !character.is_ascii_digit();
    let text = text.trim_start_matches(is_other);
    let mut fields = text.split(is_other);
    let (Some(first), Some(second), Some(year)) = (fields.next(), fields.next(), fields.next()) else {
        return DateShape::Neutral;
    };
    let separator = text[first.len()..].chars().next().unwrap_or_default();
    if first.len() > 2 || year.len() != 4 || !"-/. ".contains(separator) {
        return DateShape::Neutral;
    }
    match (first.parse::<u8>(), second.parse::<u8>()) {
        (Ok(one @ 1..=12), Ok(other @ 1..=12)) if one != other => DateShape::Ambiguous(separator),
        (Ok(13..), Ok(1..=12)) => DateShape::Shows(DateOrder::DayFirst, separator),
        (Ok(1..=12), Ok(13..)) => DateShape::Shows(DateOrder::MonthFirst, separator),
        _ => DateShape::Neutral,
    }
}

/// Parses a timestamp that belongs to no column. The error is worded to follow the quoted input in a sentence.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_with(text, &Conventions::ALONE)?.timestamp(None)
}

/// Whether a text is a time without a zone.
pub fn is_local(text: &str) -> bool {
    matches!(parse_with(text, &Conventions::ALONE), Ok(Time::Local(_)))
}

/// Parses a time by the conventions of its column.
pub(crate) fn parse_with(text: &str, conventions: &Conventions) -> Result<Time, String> {
    let text = text.trim();
    if let Some(number) = Number::new(text)
        && conventions.has_numeric_times()
    {
        return number.read(conventions.unit.of(number)?);
    }
    if let Some(format) = &conventions.format {
        let parsed = pattern::parse(text, format);
        if parsed.is_ok() || !pattern::is_iso(text, format) {
            return parsed;
        }
    }
    let order = conventions.dates.order_of(text);
    parse_in_order(text, order).map_err(|reason| {
        if order.is_none() && parse_in_order(text, Some(DateOrder::DayFirst)).is_ok() {
            format!("{reason}, or set `date_order` (--date-order) to dmy or mdy")
        } else {
            reason
        }
    })
}

/// Parses a time that is not a number. `order` applies to dates that end with the year.
fn parse_in_order(text: &str, order: Option<DateOrder>) -> Result<Time, String> {
    let utc = text.strip_suffix('Z');
    match (calendar::parse_iso(utc.unwrap_or(text)), utc) {
        (Some(local), None) => return Ok(Time::Local(local)),
        (Some(local), Some(_)) => return since_epoch(local, Offset::UTC).map(Time::Instant),
        (None, _) => {}
    }
    if let Some((hour, zone)) = calendar::split_iso_hour(text) {
        return parse_in_order(&format!("{hour}:00{zone}"), order);
    }
    let (local, zone) = zone::split(text)?;
    let local = calendar::parse(local, order)?;
    zone.map_or(Ok(Time::Local(local)), |zone| {
        zone.instant(local).map(Time::Instant)
    })
}

/// The instant of a local time with this offset, rounded down to a microsecond.
fn since_epoch(local: DateTime, offset: Offset) -> Result<Timestamp, String> {
    let since_epoch = local.duration_since(EPOCH) - SignedDuration::from_secs(offset.seconds().into());
    i64::try_from(since_epoch.as_nanos().div_euclid(1_000))
        .map(Timestamp::from_micros)
        .map_err(|_| "is out of range".to_owned())
}

/// Formats a timestamp as RFC 3339. Years outside its range of 0 to 9999 are not clamped.
pub fn to_text(micros: i64) -> String {
    if let Ok(at) = jiff::Timestamp::from_microsecond(micros) {
        return at.to_string();
    }
    match EPOCH.checked_add(SignedDuration::from_micros(micros)) {
        Ok(at) => format!("{at}Z"),
        Err(_) if micros < 0 => "before the year -9999".to_owned(),
        Err(_) => "after the year 9999".to_owned(),
    }
}

/// Formats a date given as days since 1970.
pub(crate) fn format_date(days: i32) -> String {
    let day = Span::new()
        .try_days(days)
        .and_then(|days| EPOCH.date().checked_add(days));
    match day {
        Ok(day) => day.to_string(),
        Err(_) if days < 0 => "before the year -9999".to_owned(),
        Err(_) => "after the year 9999".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        match parse(text) {
            Ok(at) => to_text(at.micros()),
            Err(reason) => reason,
        }
    }

    #[test]
    fn many_formats_parse_to_the_same_timestamp() {
        for text in [
            "2024-03-01T08:30:00Z",
            "2024-03-01t08:30:00z",
            "2024-03-01 08:30:00",
            "2024-03-01 08:30",
            "2024-03-01 08:30:00 UTC",
            "2024-03-01 08:30:00+00",
            "2024-03-01 09:30:00+01:00",
            "2024-03-01 09:30:00+0100",
            "2024-03-01 09:30:00 +0100",
            "2024-03-01T09:30:00.000000000+01:00",
            "2024-03-01T09:30:00+01:00[Europe/Berlin]",
            "2024-03-01T08:30:00Z[Europe/Berlin]",
            "2024-03-01T09:30:00[Europe/Berlin]",
            "2024-03-01T09:30:00 Europe/Berlin",
            "2024-03-01 03:30:00 America/New_York",
            "2024/03/01 08:30:00",
            "2024-3-1 8:30",
            "20240301T083000Z",
            "20240301 083000",
            "20240301083000",
            "01-Mar-2024 08:30:00",
            "1 March 2024 8:30 AM",
            "Mar 1, 2024 8:30:00 am",
            "Fri, 01 Mar 2024 09:30:00 +0100",
            "1709281800",
            "1709281800.0",
            "1709281800000",
            "1709281800000000",
            "1709281800000000000",
        ] {
            assert_eq!(read(text), "2024-03-01T08:30:00Z", "{text}");
        }
    }

    #[test]
    fn date_is_midnight_utc_and_must_be_unambiguous() {
        for text in [
            "2024-05-25",
            "2024/05/25",
            "25/05/2024",
            "05/25/2024",
            "25.05.2024",
            "20240525",
            "25-MAY-2024",
        ] {
            assert_eq!(read(text), "2024-05-25T00:00:00Z", "{text}");
        }
        assert_eq!(read("05/05/2024"), "2024-05-05T00:00:00Z");
        for text in ["03/04/2024", "04.03.2025 08:10", "3-4-2024 10:00"] {
            assert!(read(text).contains("write"), "{text}: {}", read(text));
        }
        assert_eq!(
            read("03/04/2024"),
            "may be 2024-04-03 or 2024-03-04; write it in one of these ways, or set `date_order` (--date-order) to dmy or mdy"
        );
    }

    #[test]
    fn extreme_timestamps_are_preserved() {
        assert_eq!(read("9999-12-31"), "9999-12-31T00:00:00Z");
        assert_eq!(read("9999-12-31 23:59:59.999999"), "9999-12-31T23:59:59.999999Z");
        assert_eq!(read("0001-01-01"), "0001-01-01T00:00:00Z");
        assert_eq!(read("1969-12-31T23:59:59.5Z"), "1969-12-31T23:59:59.5Z");
        assert_eq!(to_text(i64::MAX), "after the year 9999");
    }

    #[test]
    fn conflicting_or_ambiguous_zone_is_rejected() {
        for (text, reason) in [
            ("2025-10-26T02:30:00 Europe/Berlin", "occurs twice"),
            ("2025-03-30T02:30:00 Europe/Berlin", "does not exist"),
            ("2025-07-04T08:30:00+05:00[Europe/Berlin]", "do not match"),
            ("2025-07-04T08:30:00 Europe/Atlantis", "is not a time zone"),
            ("2025-07-04 08:30:00 CST", "several"),
        ] {
            assert!(read(text).contains(reason), "{text}: {}", read(text));
        }
        assert_eq!(
            read("2025-10-26T02:30:00+01:00 Europe/Berlin"),
            "2025-10-26T01:30:00Z"
        );
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "noon",
            "2024",
            "2024-13-01",
            "2024-02-30",
            "03/04/24",
            "45355",
            "45355.5",
            "08:30",
            "2024-03",
            "12.5",
            "-5",
            "2024-03-01 25:00",
            "2024-03-01 08:30 08:31",
            "0000-00-00",
            "20241332",
            "2024-03-01T",
            "1e9",
            "2024-W10-1",
            "202403010830",
            "2024-03-01 13:30 PM",
            "2024-03-01 08:30:00 +25:00",
            "",
        ] {
            assert!(parse(text).is_err(), "{text}: {}", read(text));
        }
    }
}
