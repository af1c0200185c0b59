//! Cron expressions. They describe local calendar times; callers apply the time zone.
//!
//! The fields follow cron(5): minute, hour, day of month, month and day of week, with `*`, lists, ranges, steps, and English
//! month and day names. As in cron, if both day fields are restricted, a day matches if either does.

use std::ops::RangeInclusive;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// The maximum number of days in each month.
const MONTH_LENGTHS: [u32; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/// A recurring schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Schedule {
    /// The cron expression.
    #[n(0)]
    pub cron: String,
    /// The IANA time zone name.
    #[n(1)]
    pub time_zone: String,
    /// When it was declared. Earlier occurrences are not caught up.
    #[n(2)]
    pub since: Timestamp,
}

/// A parsed cron expression. Each field is a bit set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both day fields are restricted, so that matching either is enough.
    either: bool,
}

impl Cron {
    /// Parses an expression.
    ///
    /// # Errors
    /// When it is malformed or matches no existing day. The error names the invalid field.
    pub fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!(
                "`{text}` has {} fields; give minute, hour, day of the month, month and day of the week",
                fields.len()
            ));
        };
        // Sunday is 0 and 7.
        let weekday_bits = parse_field("day of the week", weekdays, 0..=7, &WEEKDAYS, 0)?;
        let cron = Self {
            minutes: parse_field("minute", minutes, 0..=59, &[], 0)?,
            hours: parse_field("hour", hours, 0..=23, &[], 0)?,
            days: parse_field("day of the month", days, 1..=31, &[], 0)?,
            months: parse_field("month", months, 1..=12, &MONTHS, 1)?,
            weekdays: weekday_bits | weekday_bits >> 7 & 1,
            either: !days.starts_with('*') && !weekdays.starts_with('*'),
        };
        let has_matching_day =
            |month: u32| has(cron.months, month) && has_any(cron.days, MONTH_LENGTHS[month as usize - 1]);
        if cron.either || (1..=12).any(has_matching_day) {
            Ok(cron)
        } else {
            Err(format!("`{text}` names a day that no month has"))
        }
    }

    /// Whether it matches a day. `weekday` 0 is Sunday.
    pub const fn matches_day(&self, month: u32, day: u32, weekday: u32) -> bool {
        let is_day = has(self.days, day);
        let is_weekday = has(self.weekdays, weekday);
        let day_matches = if self.either { is_day || is_weekday } else { is_day && is_weekday };
        has(self.months, month) && day_matches
    }

    /// The matching times of day as (hour, minute), latest first.
    pub fn times(&self) -> impl Iterator<Item = (u32, u32)> + use<> {
        let Self { hours, minutes, .. } = *self;
        let hours = (0..24).rev().filter(move |hour| has(hours, *hour));
        hours.flat_map(move |hour| {
            let minutes = (0..60).rev().filter(move |minute| has(minutes, *minute));
            minutes.map(move |minute| (hour, minute))
        })
    }
}

const fn has(set: u64, number: u32) -> bool {
    set >> number & 1 == 1
}

/// Whether the set contains any number from 1 to `last`.
const fn has_any(set: u64, last: u32) -> bool {
    set & ((2 << last) - 2) != 0
}

/// Parses one field into a bit set. `names` map to numbers starting at `first`.
fn parse_field(
    field: &str,
    text: &str,
    range: RangeInclusive<u32>,
    names: &[&str],
    first: u32,
) -> Result<u64, String> {
    let min = *range.start();
    let max = *range.end();
    let invalid = |part: &str| format!("`{part}` is no {field} from {min} to {max}");
    let number = |part: &str| {
        let named = names.iter().position(|name| part.eq_ignore_ascii_case(name));
        let named = named
            .and_then(|index| u32::try_from(index).ok())
            .map(|index| index + first);
        let number = named
            .or_else(|| part.parse().ok())
            .filter(|number| range.contains(number));
        number.ok_or_else(|| invalid(part))
    };
    let mut all = 0;
    for part in text.split(',') {
        let (span, step) = match part.split_once('/') {
            Some((span, step)) => (
                span,
                step.parse()
                    .ok()
                    .filter(|step| *step > 0)
                    .ok_or_else(|| invalid(part))?,
            ),
            None => (part, 1),
        };
        let (from, to) = match span.split_once('-') {
            _ if span == "*" => (min, max),
            Some((from, to)) => (number(from)?, number(to)?),
            None if part.contains('/') => (number(span)?, max),
            None => (number(span)?, number(span)?),
        };
        if from > to {
            return Err(invalid(part));
        }
        all |= (from..=to).step_by(step).fold(0, |set, number| set | 1 << number);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(text: &str) -> Vec<u32> {
        let cron = Cron::parse(text).unwrap();
        // A month that begins on a Sunday.
        (1..=31)
            .filter(|day| cron.matches_day(10, *day, (day - 1) % 7))
            .collect()
    }

    #[test]
    fn times_of_a_day_come_latest_first() {
        let times: Vec<_> = Cron::parse("*/30 6,18-19 * * *").unwrap().times().collect();
        assert_eq!(times, [(19, 30), (19, 0), (18, 30), (18, 0), (6, 30), (6, 0)]);
    }

    #[test]
    fn either_day_field_matches_when_both_are_restricted() {
        assert_eq!(days("0 0 * * mon"), [2, 9, 16, 23, 30]);
        assert_eq!(days("0 0 */10 OCT *"), [1, 11, 21, 31]);
        assert_eq!(days("0 0 1,15 * 7"), [1, 8, 15, 22, 29]);
        assert_eq!(days("0 0 3 * 0"), [1, 3, 8, 15, 22, 29]);
        assert!(days("0 0 * 11 *").is_empty());
    }

    #[test]
    fn invalid_expression_error_names_the_field() {
        for (text, expected) in [
            ("0 3 * *", "has 4 fields"),
            ("60 3 * * *", "`60` is no minute from 0 to 59"),
            ("0 3 * * Montag", "`Montag` is no day of the week"),
            ("0 5-3 * * *", "`5-3` is no hour"),
            ("*/0 3 * * *", "`*/0` is no minute"),
            ("0 3 31 feb,jun *", "a day that no month has"),
        ] {
            let error = Cron::parse(text).unwrap_err();
            assert!(error.contains(expected), "no `{expected}` in `{error}`");
        }
    }
}
