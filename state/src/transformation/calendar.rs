//! Gregorian calendar fields of a timestamp, in UTC.

use super::function::Function;
use crate::id::Timestamp;
use crate::window::{DAY, HOUR, MINUTE};

/// The days in 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;
/// The days from 1 March of the year 0 to 1970.
const DAYS_BEFORE_1970: i64 = 719_468;

/// The calendar field that `function` extracts, if any. Sunday is day 0 of the week.
pub(super) fn part(function: Function, at: Timestamp) -> Option<i64> {
    let (days, time) = (at.micros().div_euclid(DAY), at.micros().rem_euclid(DAY));
    Some(match function {
        Function::Year => date(days).0,
        Function::Month => date(days).1,
        Function::Day => date(days).2,
        Function::Hour => time / HOUR,
        Function::Minute => time % HOUR / MINUTE,
        Function::DayOfWeek => (days + 4).rem_euclid(7),
        _ => return None,
    })
}

/// Year, month and day, by Hinnant's method: years begin in March, so that the leap day is their last.
fn date(days: i64) -> (i64, i64, i64) {
    let days = days + DAYS_BEFORE_1970;
    let (era, day_of_era) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let since_march = (5 * day_of_year + 2) / 153;
    let (month, day) = (
        (since_march + 2) % 12 + 1,
        day_of_year - (153 * since_march + 2) / 5 + 1,
    );
    (400 * era + year + i64::from(month <= 2), month, day)
}
