//! Date and time functions on the proleptic Gregorian calendar, in UTC.
//!
//! Time zones come from the database in the binary, so results do not depend on the machine.

use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::function::Function as F;
use crate::id::Timestamp;
use crate::time_span::{DAY, HOUR, MINUTE, SECOND};

/// The days in 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;
/// The days from 1 March of the year 0 to 1970.
const DAYS_BEFORE_1970: i64 = 719_468;
/// No timestamp has a later year, or an earlier one than its negative.
const YEAR_MAX: u64 = 300_000;
const WEEK: i64 = 7 * DAY;

/// A unit of `date_diff`, `date_trunc` and intervals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeUnit {
    /// This many calendar months.
    Months(i64),
    /// This many microseconds.
    Micros(i64),
}

impl TimeUnit {
    /// All units with their names.
    pub const ALL: [(&str, Self); 10] = [
        ("year", Self::Months(12)),
        ("quarter", Self::Months(3)),
        ("month", Self::Months(1)),
        ("week", Self::Micros(WEEK)),
        ("day", Self::Micros(DAY)),
        ("hour", Self::Micros(HOUR)),
        ("minute", Self::Micros(MINUTE)),
        ("second", Self::Micros(SECOND)),
        ("millisecond", Self::Micros(1_000)),
        ("microsecond", Self::Micros(1)),
    ];

    /// The unit with this name, in the singular or the plural and in any case.
    pub fn named(name: &str) -> Option<Self> {
        let singular = name.strip_suffix(['s', 'S']).unwrap_or(name);
        let found = Self::ALL
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(singular));
        found.map(|(_, unit)| *unit)
    }

    /// The start of the unit that contains `at`. Weeks start on Monday.
    pub(super) fn truncate(self, at: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Months(months) => first_of_month(month_number(at).div_euclid(months) * months),
            Self::Micros(WEEK) => midnight(days(at) - days_since_monday(days(at))),
            Self::Micros(micros) => Some(at.floor_to(micros)),
        }
    }

    /// The number of unit boundaries from `start` to `end`. As in DuckDB, weeks are whole multiples of seven calendar days.
    pub(super) fn count_between(self, start: Timestamp, end: Timestamp) -> Option<i64> {
        let number = |at: Timestamp| match self {
            Self::Months(months) => month_number(at).div_euclid(months),
            Self::Micros(micros) => at.micros().div_euclid(micros.min(DAY)),
        };
        let count = number(end).checked_sub(number(start))?;
        Some(if self == Self::Micros(WEEK) { count / 7 } else { count })
    }
}

/// The calendar field that `function` extracts, if any.
pub(in crate::catalog) fn part(function: F, at: Timestamp) -> Option<i64> {
    let days = days(at);
    let time = at.micros().rem_euclid(DAY);
    // An ISO week belongs to the year of its Thursday.
    let thursday = days - days_since_monday(days) + 3;
    let day_of_year = |days: i64| days - days_of(date(days).0, 1, 1) + 1;
    Some(match function {
        F::Year => date(days).0,
        F::Quarter => (date(days).1 + 2) / 3,
        F::Month => date(days).1,
        F::Day => date(days).2,
        F::Hour => time / HOUR,
        F::Minute => time % HOUR / MINUTE,
        F::Second => time % MINUTE / SECOND,
        F::DayOfWeek => (days + 4).rem_euclid(7),
        F::IsoDayOfWeek => days_since_monday(days) + 1,
        F::DayOfYear => day_of_year(days),
        F::Week => (day_of_year(thursday) + 6) / 7,
        F::IsoYear => date(thursday).0,
        _ => return None,
    })
}

/// Midnight of a date; `None` if there is no such date.
pub(super) fn make_date(year: i64, month: i64, day: i64) -> Option<Timestamp> {
    let is_plausible =
        year.unsigned_abs() <= YEAR_MAX && (1..=12).contains(&month) && (1..=31).contains(&day);
    if !is_plausible {
        return None;
    }
    let days = days_of(year, month, day);
    let start = midnight(days)?;
    (date(days) == (year, month, day)).then_some(start)
}

/// Midnight of the last day in the month of `at`.
pub(super) fn last_day(at: Timestamp) -> Option<Timestamp> {
    Some(first_of_month(month_number(at) + 1)?.plus_micros(-DAY))
}

/// Adds months, then microseconds. A day that the new month lacks becomes its last day.
pub(in crate::catalog) fn add_interval(at: Timestamp, months: i64, micros: i64) -> Option<Timestamp> {
    let month = first_of_month(month_number(at).checked_add(months)?)?;
    let day = month
        .plus_micros((date(days(at)).2 - 1) * DAY)
        .min(last_day(month)?);
    let moved = day.micros().checked_add(at.micros().rem_euclid(DAY))?;
    moved.checked_add(micros).map(Timestamp::from_micros)
}

/// The timestamp whose UTC fields are the local time in an IANA time zone; `None` for an unknown zone.
pub(super) fn local_time(zone: &str, at: Timestamp) -> Option<Timestamp> {
    let instant = jiff::Timestamp::from_second(at.micros().div_euclid(SECOND)).ok()?;
    let offset = time_zone(zone)?.to_offset(instant);
    Some(at.plus_micros(i64::from(offset.seconds()) * SECOND))
}

/// Whether this is the name of an IANA time zone.
pub fn is_time_zone(name: &str) -> bool {
    time_zone(name).is_some()
}

pub(in crate::catalog) fn time_zone(name: &str) -> Option<TimeZone> {
    let zone = TimeZoneDatabase::bundled().get(name).ok();
    zone.filter(|zone| !zone.is_unknown())
}

/// Parses a UTC date or time such as `2025-12-24` or `2025-12-24 18:00:00`. It must not have an offset.
pub fn parse_utc(text: &str) -> Option<Timestamp> {
    let pieces = jiff::fmt::temporal::Pieces::parse(text).ok()?;
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let instant = TimeZone::UTC.to_timestamp(civil).ok()?;
    let is_plain = pieces.offset().is_none() && pieces.time_zone_annotation().is_none();
    is_plain.then(|| Timestamp::from_micros(instant.as_microsecond()))
}

const fn days(at: Timestamp) -> i64 {
    at.micros().div_euclid(DAY)
}

const fn days_since_monday(days: i64) -> i64 {
    (days + 3).rem_euclid(7)
}

fn midnight(days: i64) -> Option<Timestamp> {
    days.checked_mul(DAY).map(Timestamp::from_micros)
}

/// The months since January of the year 0.
pub(in crate::catalog) fn month_number(at: Timestamp) -> i64 {
    let (year, month, _) = date(days(at));
    12 * year + month - 1
}

fn first_of_month(number: i64) -> Option<Timestamp> {
    make_date(number.div_euclid(12), number.rem_euclid(12) + 1, 1)
}

/// Year, month and day, by Hinnant's method: years begin in March, so that the leap day is their last.
fn date(days: i64) -> (i64, i64, i64) {
    let days = days + DAYS_BEFORE_1970;
    let era = days.div_euclid(ERA_DAYS);
    let day_of_era = days.rem_euclid(ERA_DAYS);
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let since_march = (5 * day_of_year + 2) / 153;
    let month = (since_march + 2) % 12 + 1;
    let day = day_of_year - (153 * since_march + 2) / 5 + 1;
    (400 * era + year + i64::from(month <= 2), month, day)
}

/// The inverse of [`date`].
fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let era = year.div_euclid(400);
    let year = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * ERA_DAYS + 365 * year + year / 4 - year / 100 + day_of_year - DAYS_BEFORE_1970
}
