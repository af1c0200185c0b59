//! Parses dates and times without a zone, in common field orders and with common separators.

use jiff::civil::{Date, DateTime, Time};

use crate::options::DateOrder;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

/// Parses the most common format, `2024-03-04T08:30:00` with an optional fraction, without allocating.
pub(super) fn parse_iso(text: &str) -> Option<DateTime> {
    let (clock, fraction) = text.split_at_checked(19)?;
    let matches_pattern = |(byte, expected): (u8, u8)| match expected {
        b'0' => byte.is_ascii_digit(),
        b'T' => matches!(byte, b'T' | b' '),
        _ => byte == expected,
    };
    if !clock
        .bytes()
        .zip("0000-00-00T00:00:00".bytes())
        .all(matches_pattern)
    {
        return None;
    }
    let nanoseconds = match fraction.strip_prefix('.') {
        None if fraction.is_empty() => 0,
        Some(digits) if is_digits(digits, digits.len()) => {
            let missing = 9_u32.checked_sub(u32::try_from(digits.len()).ok()?)?;
            digits.parse::<i32>().ok()? * 10_i32.pow(missing)
        }
        _ => return None,
    };
    let part = |from: usize| clock[from..from + 2].parse::<i8>().ok();
    let date = Date::new(clock[..4].parse().ok()?, part(5)?, part(8)?).ok()?;
    Some(date.to_datetime(Time::new(part(11)?, part(14)?, part(17)?, nanoseconds).ok()?))
}

/// Splits an ISO 8601 time without minutes, such as `2024-03-04T08Z`, from its zone.
pub(super) fn split_iso_hour(text: &str) -> Option<(&str, &str)> {
    let (hour, zone) = text.split_at_checked(13)?;
    let is_zone = zone.is_empty() || zone.starts_with(['Z', '+', '-']);
    (is_zone && parse_iso(&format!("{hour}:00:00")).is_some()).then_some((hour, zone))
}

/// Parses a local date and time. A date alone means midnight.
pub(super) fn parse(text: &str, order: Option<DateOrder>) -> Result<DateTime, String> {
    let text = with_space_before_time(text);
    let mut words: Vec<&str> = text
        .split_whitespace()
        .map(|word| word.strip_suffix(',').unwrap_or(word))
        .collect();
    if words
        .first()
        .is_some_and(|word| name_index(word, &WEEKDAYS).is_some())
    {
        words.remove(0);
    }
    let time = words
        .iter()
        .position(|word| word.contains(':'))
        .or_else(|| match words.as_slice() {
            [date, time] => (is_digits(date, 8) && (is_digits(time, 4) || is_digits(time, 6))).then_some(1),
            _ => None,
        });
    let (date, time) = words.split_at(time.unwrap_or(words.len()));
    let time = match time {
        [] => Time::midnight(),
        [time] => parse_time(time)?,
        [time, meridiem] => parse_time(&format!("{time}{meridiem}"))?,
        _ => return Err(invalid_timestamp()),
    };
    Ok(parse_date(&date.join("-"), order)?.to_datetime(time))
}

/// The error for an unrecognized format.
fn invalid_timestamp() -> String {
    "is not a timestamp; write it as 2024-03-04T08:30:00Z or 2024-03-04".to_owned()
}

/// Replaces the `T` between date and time with a space.
fn with_space_before_time(text: &str) -> String {
    let bytes = text.as_bytes();
    let is_separator = |position: usize, character: char| {
        let is_digit = |position: usize| bytes.get(position).is_some_and(u8::is_ascii_digit);
        matches!(character, 'T' | 't') && position > 0 && is_digit(position - 1) && is_digit(position + 1)
    };
    let characters = text.char_indices();
    characters
        .map(
            |(position, character)| {
                if is_separator(position, character) { ' ' } else { character }
            },
        )
        .collect()
}

fn is_digits(text: &str, count: usize) -> bool {
    text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The one-based index of a name, written in full or as its first three letters.
fn name_index(word: &str, names: &[&str]) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    let is_match = |name: &&str| **name == word || (word.len() == 3 && name.starts_with(&word));
    let position = names.iter().position(is_match)?;
    i8::try_from(position + 1).ok()
}

fn parse_date(text: &str, order: Option<DateOrder>) -> Result<Date, String> {
    let date = |year: &str, month: i8, day: &str| match (year.len(), year.parse(), day.parse()) {
        (4, Ok(year), Ok(day)) => Date::new(year, month, day).map_err(|_| invalid_timestamp()),
        (2, Ok(_), Ok(_)) => Err("has a two-digit year; write all four digits, as in 2024-03-04".to_owned()),
        _ => Err(invalid_timestamp()),
    };
    if is_digits(text, 8) {
        return date(
            &text[..4],
            text[4..6].parse().map_err(|_| invalid_timestamp())?,
            &text[6..],
        );
    }
    let parts: Vec<&str> = text.split(['-', '/', '.']).collect();
    let [first, second, third] = parts.as_slice() else {
        return Err(invalid_timestamp());
    };
    let number = |text: &str| {
        if is_digits(text, text.len()) && text.len() <= 2 {
            text.parse::<i8>().ok()
        } else {
            None
        }
    };
    match (name_index(first, &MONTHS), name_index(second, &MONTHS)) {
        (Some(month), _) => return date(third, month, second),
        (_, Some(month)) if first.len() == 4 => return date(first, month, third),
        (_, Some(month)) => return date(third, month, first),
        (None, None) => {}
    }
    if first.len() == 4 {
        return date(first, number(second).ok_or_else(invalid_timestamp)?, third);
    }
    if let Some(order) = order {
        let (month, day, name) = match order {
            DateOrder::DayFirst => (second, first, "dmy"),
            DateOrder::MonthFirst => (first, second, "mdy"),
        };
        return match number(month).ok_or_else(invalid_timestamp)? {
            13.. => Err(format!(
                "is not a date in the `date_order` {name}; correct the value or the option"
            )),
            month => date(third, month, day),
        };
    }
    match (number(first), number(second)) {
        (Some(day), Some(month @ 1..=12)) if day > 12 || day == month => date(third, month, first),
        (Some(month @ 1..=12), Some(day)) if day > 12 => date(third, month, second),
        (Some(1..=12), Some(1..=12)) if is_digits(third, 4) => Err(format!(
            "may be {third}-{second:0>2}-{first:0>2} or {third}-{first:0>2}-{second:0>2}; write it in one of these ways"
        )),
        _ => date(third, 0, first),
    }
}

/// `8:30`, `08:30:00.123`, `083000`, `8:30PM`.
fn parse_time(text: &str) -> Result<Time, String> {
    let upper = text.to_ascii_uppercase();
    let (text, meridiem) = match (upper.strip_suffix("AM"), upper.strip_suffix("PM")) {
        (Some(text), _) => (text, Some(0)),
        (_, Some(text)) => (text, Some(12)),
        (None, None) => (upper.as_str(), None),
    };
    let (clock, fraction) = text.split_once(['.', ',']).unwrap_or((text, "0"));
    let parts: Vec<&str> = if clock.contains(':') {
        clock.split(':').collect()
    } else {
        (0..clock.len())
            .step_by(2)
            .filter_map(|from| clock.get(from..from + 2))
            .collect()
    };
    let is_part = |part: &&str| matches!(part.len(), 1 | 2) && is_digits(part, part.len());
    let is_fraction = !fraction.is_empty() && is_digits(fraction, fraction.len());
    if !(2..=3).contains(&parts.len()) || !parts.iter().all(is_part) || !is_fraction {
        return Err(invalid_timestamp());
    }
    let part = |position: usize| parts.get(position).map_or(0, |part| part.parse().unwrap_or(-1));
    let hour: i8 = match (meridiem, part(0)) {
        (None, hour) => hour,
        (Some(offset), 12) => offset,
        (Some(offset), hour @ 1..=11) => hour + offset,
        (Some(_), _) => return Err(invalid_timestamp()),
    };
    let nanoseconds: String = fraction.chars().chain("00000000".chars()).take(9).collect();
    Time::new(
        hour,
        part(1),
        part(2),
        nanoseconds.parse().map_err(|_| invalid_timestamp())?,
    )
    .map_err(|_| invalid_timestamp())
}
