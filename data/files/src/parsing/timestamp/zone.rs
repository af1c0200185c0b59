//! The time zone of a local time: `Z`, `+01:00`, `+0100`, `Europe/Berlin`, `[Europe/Berlin]`.

use covey_values::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// A parsed time zone.
pub(super) enum Zone {
    /// An offset from UTC.
    Offset(Offset),
    /// The rules of a named time zone.
    Named(TimeZone),
    /// The rules of a named time zone, and which of its offsets is meant.
    NamedWithOffset(TimeZone, Offset),
}

/// Parses the name of a zone, or an offset such as `+01:00`.
pub(crate) fn parse(text: &str) -> Option<TimeZone> {
    match split_offset(&format!("00:00{text}")) {
        Ok(("00:00", Some(OffsetSuffix::Offset(offset)))) => Some(TimeZone::fixed(offset)),
        _ => TimeZone::get(text).ok().filter(|zone| !zone.is_unknown()),
    }
}

/// Splits a timestamp into its local time and its zone, if it has one.
pub(super) fn split(text: &str) -> Result<(&str, Option<Zone>), String> {
    let (text, time_zone) = split_zone_name(text)?;
    let (text, offset) = split_offset(text)?;
    let zone = match (time_zone, offset) {
        (None, None) => return Ok((text, None)),
        // A time that is marked as UTC is UTC, even if the text names a zone too.
        (_, Some(OffsetSuffix::Utc)) => Zone::Offset(Offset::UTC),
        (None, Some(OffsetSuffix::Offset(offset))) => Zone::Offset(offset),
        (Some(time_zone), None) => Zone::Named(time_zone),
        (Some(time_zone), Some(OffsetSuffix::Offset(offset))) => Zone::NamedWithOffset(time_zone, offset),
    };
    Ok((text, Some(zone)))
}

enum OffsetSuffix {
    Utc,
    Offset(Offset),
}

/// Splits off a trailing zone name.
fn split_zone_name(text: &str) -> Result<(&str, Option<TimeZone>), String> {
    let (rest, name) = match text.strip_suffix(']').and_then(|text| text.split_once('[')) {
        Some((rest, name)) => (rest, name.trim_start_matches('!')),
        None => match text.rsplit_once(' ') {
            Some((rest, name)) if is_name(name) => (rest, name),
            _ => return Ok((text, None)),
        },
    };
    let time_zone = TimeZone::get(name)
        .map_err(|_| format!("is in `{name}`, which is not a time zone; write an offset such as +01:00"))?;
    Ok((rest.trim_end(), Some(time_zone)))
}

/// `Europe/Berlin`, but not `2024/03/04`.
fn is_name(text: &str) -> bool {
    text.contains('/') && text.starts_with(|first: char| first.is_ascii_alphabetic())
}

/// Splits off a trailing offset, which can only follow a time of day: `2024-03-04` ends with a day.
fn split_offset(text: &str) -> Result<(&str, Option<OffsetSuffix>), String> {
    let Some(time) = find_time(text) else {
        return Ok((text, None));
    };
    for utc in ["UTC", "GMT", "Z", "z"] {
        if let Some(rest) = text.strip_suffix(utc) {
            return Ok((rest.trim_end(), Some(OffsetSuffix::Utc)));
        }
    }
    if let Some((rest, name)) = text.rsplit_once(' ')
        && name.len() > 2
        && name.bytes().all(|byte| byte.is_ascii_uppercase())
        && rest.len() > time
    {
        return Err(format!(
            "is in `{name}`, an abbreviation shared by several time zones; write an offset such as +01:00"
        ));
    }
    let Some(sign) = text[time..].rfind(['+', '-']).map(|sign| sign + time) else {
        return Ok((text, None));
    };
    let digits = text[sign + 1..].replace(':', "");
    let part = |from: usize| digits.get(from..from + 2).map_or(Ok(0), str::parse::<i32>);
    let is_offset = matches!(digits.len(), 2 | 4 | 6) && digits.bytes().all(|byte| byte.is_ascii_digit());
    let seconds = match (is_offset, part(0), part(2), part(4)) {
        (true, Ok(hours @ 0..=18), Ok(minutes @ 0..=59), Ok(seconds @ 0..=59)) => {
            (hours * 60 + minutes) * 60 + seconds
        }
        _ => {
            return Err(format!(
                "ends with `{}`, which is not an offset; write it as +01:00",
                &text[sign..]
            ));
        }
    };
    let seconds = if text.as_bytes()[sign] == b'-' { -seconds } else { seconds };
    let offset = Offset::from_seconds(seconds).map_err(|error| error.to_string())?;
    Ok((text[..sign].trim_end(), Some(OffsetSuffix::Offset(offset))))
}

/// Locates the time of day by a `T` between digits, or else by its first colon.
fn find_time(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let is_digit = |position: usize| bytes.get(position).is_some_and(u8::is_ascii_digit);
    let after_t = |position: &usize| {
        matches!(bytes[*position], b'T' | b't')
            && *position > 0
            && is_digit(position - 1)
            && is_digit(position + 1)
    };
    (0..bytes.len()).find(after_t).or_else(|| text.find(':'))
}

impl Zone {
    /// The instant at which the zone had this local time.
    pub(super) fn instant(&self, local: DateTime) -> Result<Timestamp, String> {
        super::since_epoch(local, self.offset(local)?)
    }

    /// The offset from UTC that the zone had at this local time.
    fn offset(&self, local: DateTime) -> Result<Offset, String> {
        let (time_zone, explicit) = match self {
            Self::Offset(offset) => return Ok(*offset),
            Self::Named(time_zone) => (time_zone, None),
            Self::NamedWithOffset(time_zone, offset) => (time_zone, Some(*offset)),
        };
        let name = time_zone.iana_name().unwrap_or("that zone");
        match (time_zone.to_ambiguous_timestamp(local).offset(), explicit) {
            (AmbiguousOffset::Unambiguous { offset }, None) => Ok(offset),
            (AmbiguousOffset::Unambiguous { offset }, Some(explicit)) if offset == explicit => Ok(explicit),
            (AmbiguousOffset::Fold { before, after }, Some(explicit))
                if [before, after].contains(&explicit) =>
            {
                Ok(explicit)
            }
            (AmbiguousOffset::Fold { before, after }, None) => Err(format!(
                "occurs twice in {name}, where clocks were put back; add {before} or {after} to the time"
            )),
            (AmbiguousOffset::Gap { .. }, None) => Err(format!(
                "does not exist in {name}, where clocks were put forward; write it in UTC"
            )),
            (_, Some(explicit)) => Err(format!(
                "has offset {explicit} and zone {name}, which do not match; remove one of them"
            )),
        }
    }
}
