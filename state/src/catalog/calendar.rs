//! Consecutive periods on a local calendar, for windows and forecast grids. Since cluster version 5.
//!
//! For example, the days of `Europe/Berlin` begin at 23:00 or 22:00 UTC, and one of them has 25 hours. Periods are numbered from an *anchor*,
//! a local time at which one of them begins.
//!
//! Invariant: only reads use the time zone database, so releases with different ones cannot make replicas diverge.

use std::fmt;
use std::str::FromStr;

use jiff::tz::{Offset, TimeZone};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::transformation::calendar::{add_interval, month_number, part, time_zone};
use crate::catalog::transformation::{Function, parse_utc};
use crate::id::Timestamp;
use crate::time_span::{DAY, HOUR, SECOND, TimeSpan, format_time_span};

/// The longest period in months.
pub const PERIOD_MONTHS_MAX: u32 = 12;
/// The longest period of another unit.
pub const PERIOD_MICROS_MAX: i64 = 366 * DAY;
/// 2001-01-01, which is a Monday.
const DEFAULT_ANCHOR: Timestamp = Timestamp::from_micros(11_323 * DAY);
/// The last day that every month has.
const ANCHOR_DAY_MAX: i64 = 28;
/// By how much daylight saving time can lengthen any run of periods.
const SHIFT_MICROS_MAX: i64 = 2 * HOUR;

/// The length of a period, such as `1d`, `1w`, `3mo` or `1y`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, schemars::JsonSchema)]
#[serde(try_from = "String")]
#[schemars(description = "A duration such as 1d or 1w, or calendar months or years such as 3mo or 1y.")]
#[schemars(extend("pattern" = "^[0-9]+(ms|s|m|h|d|D|w|W|mo|y)$"))]
pub struct PeriodLength {
    /// 0 unless it is a number of months.
    pub months: u32,
    /// 0 if it is a number of months.
    pub micros: i64,
}

/// Consecutive periods of one length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Calendar {
    /// See [`PeriodLength`].
    #[n(0)]
    pub months: u32,
    #[n(1)]
    pub micros: i64,
    /// An IANA name; `None` for UTC.
    #[n(2)]
    pub time_zone: Option<String>,
    /// A local time, as if it were UTC; `None` for 2001-01-01.
    #[n(3)]
    pub anchor: Option<Timestamp>,
}

/// A calendar with its time zone loaded.
pub struct Periods<'a> {
    calendar: &'a Calendar,
    zone: TimeZone,
}

impl FromStr for PeriodLength {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |unit: &str| text.strip_suffix(unit)?.parse::<u32>().ok();
        let years = || number("y")?.checked_mul(12);
        if let Some(months) = number("mo").or_else(years) {
            return Ok(Self { months, micros: 0 });
        }
        match text.parse::<TimeSpan>() {
            Ok(span) => Ok(Self {
                months: 0,
                micros: span.micros(),
            }),
            Err(reason) => Err(format!("{reason}, nor a number of months such as 1mo")),
        }
    }
}

impl TryFrom<String> for PeriodLength {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for PeriodLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.months {
            0 => f.write_str(&format_time_span(self.micros)),
            months => write!(f, "{months}mo"),
        }
    }
}

impl PeriodLength {
    /// How many `period`s it has; `None` unless that is a positive integer.
    pub fn in_periods(self, period: Self) -> Option<u32> {
        let (own, unit) = match period.months {
            0 => (self.micros, period.micros),
            months => (i64::from(self.months), i64::from(months)),
        };
        let is_multiple = own > 0 && own.checked_rem(unit) == Some(0);
        is_multiple.then(|| u32::try_from(own / unit).ok())?
    }
}

impl Calendar {
    /// A calendar from its declaration, in which the anchor is a date or a local time.
    ///
    /// # Errors
    /// The invalid field and the reason.
    pub fn declared(
        period: PeriodLength,
        time_zone: Option<String>,
        anchor: Option<&str>,
    ) -> Result<Self, (&'static str, String)> {
        let parse = |text: &str| {
            let reason = || {
                format!("`{text}` is not a date or a local time without an offset, such as 2026-01-05 06:00")
            };
            parse_utc(text).ok_or_else(|| ("anchor", reason()))
        };
        let calendar = Self {
            months: period.months,
            micros: period.micros,
            time_zone,
            anchor: anchor.map(parse).transpose()?,
        };
        calendar.validate()?;
        Ok(calendar)
    }

    /// Checks the settings, including the time zone. The other methods require valid ones.
    ///
    /// # Errors
    /// The invalid field and the reason.
    pub fn validate(&self) -> Result<(), (&'static str, String)> {
        let is_valid = match self.months {
            0 => (SECOND..=PERIOD_MICROS_MAX).contains(&self.micros) && self.micros % SECOND == 0,
            months => months <= PERIOD_MONTHS_MAX && self.micros == 0,
        };
        if !is_valid {
            let reason = format!(
                "{} is not 1 to 12 months, or whole seconds up to 366d",
                self.length()
            );
            return Err(("period", reason));
        }
        if let Some(name) = &self.time_zone
            && time_zone(name).is_none()
        {
            return Err((
                "time_zone",
                format!("`{name}` is not an IANA time zone such as Europe/Berlin"),
            ));
        }
        let anchor = self.anchor();
        let year = part(Function::Year, anchor).unwrap_or_default();
        if anchor.micros() % SECOND != 0 || !(1..=9_998).contains(&year) {
            return Err((
                "anchor",
                "it must be a whole second of the years 1 to 9998".to_owned(),
            ));
        }
        match part(Function::Day, anchor) {
            Some(day) if self.months > 0 && day > ANCHOR_DAY_MAX => Err((
                "anchor",
                format!("not every month has a day {day}; choose one up to {ANCHOR_DAY_MAX}"),
            )),
            _ => Ok(()),
        }
    }

    pub const fn length(&self) -> PeriodLength {
        PeriodLength {
            months: self.months,
            micros: self.micros,
        }
    }

    /// An upper bound for the length of this many consecutive periods.
    pub fn longest_micros(&self, periods: u32) -> i64 {
        let nominal = self.micros + i64::from(self.months) * 31 * DAY;
        let shift = if self.time_zone.is_some() && periods > 0 { SHIFT_MICROS_MAX } else { 0 };
        nominal.saturating_mul(i64::from(periods)).saturating_add(shift)
    }

    /// Loads the time zone.
    pub fn periods(&self) -> Periods<'_> {
        let zone = self.time_zone.as_deref().and_then(time_zone);
        Periods {
            calendar: self,
            zone: zone.unwrap_or(TimeZone::UTC),
        }
    }

    fn anchor(&self) -> Timestamp {
        self.anchor.unwrap_or(DEFAULT_ANCHOR)
    }
}

/// Model versions store the digest of this text, so it must not change.
impl fmt::Display for Calendar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} in {}",
            self.length(),
            self.time_zone.as_deref().unwrap_or("UTC")
        )?;
        match self.anchor.and_then(instant) {
            Some(anchor) => write!(f, " from {}", Offset::UTC.to_datetime(anchor)),
            None => Ok(()),
        }
    }
}

impl Periods<'_> {
    /// The start of the period with this number. Period 0 begins at the anchor.
    pub fn start(&self, number: i64) -> Timestamp {
        let Calendar { months, micros, .. } = *self.calendar;
        let anchor = self.calendar.anchor();
        if !self.follows_clock() {
            return self.to_instant(anchor).plus_micros(number.saturating_mul(micros));
        }
        let months = number.saturating_mul(i64::from(months));
        match add_interval(anchor, months, number.saturating_mul(micros)) {
            Some(local) => self.to_instant(local),
            None if number < 0 => Timestamp::MIN,
            None => Timestamp::MAX,
        }
    }

    /// The number of the period that contains a time.
    pub fn number(&self, at: Timestamp) -> i64 {
        let Calendar { months, micros, .. } = *self.calendar;
        let anchor = self.calendar.anchor();
        if !self.follows_clock() {
            return at
                .micros()
                .saturating_sub(self.start(0).micros())
                .div_euclid(micros);
        }
        let local = self.to_local(at);
        let estimate = match months {
            0 => local.micros().saturating_sub(anchor.micros()).div_euclid(micros),
            _ => (month_number(local) - month_number(anchor)).div_euclid(i64::from(months)),
        };
        // A month may begin on a later day, and the clocks may have skipped or repeated a period's start.
        if at < self.start(estimate) {
            estimate - 1
        } else if at >= self.start(estimate + 1) {
            estimate + 1
        } else {
            estimate
        }
    }

    /// The number of the first period that begins at or after a time.
    pub fn first_from(&self, at: Timestamp) -> i64 {
        self.number(at.plus_micros(-1)) + 1
    }

    /// The local time, as if it were UTC.
    pub fn to_local(&self, at: Timestamp) -> Timestamp {
        let offset = instant(at).map_or(0, |it| self.zone.to_offset(it).seconds());
        at.plus_micros(i64::from(offset) * SECOND)
    }

    /// Periods of up to an hour have a fixed length, because daylight saving time would skip or double one.
    const fn follows_clock(&self) -> bool {
        self.calendar.months > 0 || self.calendar.micros > HOUR
    }

    /// A repeated local time is its first occurrence, and a skipped one moves forward with the clocks.
    fn to_instant(&self, local: Timestamp) -> Timestamp {
        let found = instant(local).and_then(|it| self.zone.to_timestamp(Offset::UTC.to_datetime(it)).ok());
        found.map_or(local, |it| Timestamp::from_micros(it.as_microsecond()))
    }
}

/// The second that contains a time; `None` beyond the year 9999.
fn instant(at: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(at.micros().div_euclid(SECOND)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calendar(period: &str, zone: &str, anchor: Option<&str>) -> Calendar {
        Calendar::declared(period.parse().unwrap(), Some(zone.to_owned()), anchor).unwrap()
    }

    fn assert_period(calendar: &Calendar, at: &str, expected: [&str; 2]) {
        let periods = calendar.periods();
        let number = periods.number(parse_utc(at).unwrap());
        let found = [number, number + 1].map(|it| periods.start(it));
        assert_eq!(
            found,
            expected.map(|it| parse_utc(it).unwrap()),
            "{calendar} at {at}"
        );
    }

    #[test]
    fn periods_follow_the_local_clock() {
        let days = calendar("1d", "Europe/Berlin", None);
        assert_period(
            &days,
            "2026-03-29 12:00",
            ["2026-03-28 23:00", "2026-03-29 22:00"],
        );
        assert_period(
            &days,
            "2026-10-24 22:00",
            ["2026-10-24 22:00", "2026-10-25 23:00"],
        );
        let weeks = calendar("1w", "America/New_York", None);
        assert_period(
            &weeks,
            "1969-12-29 04:59",
            ["1969-12-22 05:00", "1969-12-29 05:00"],
        );
        let quarters = calendar("3mo", "UTC", Some("2020-02-15"));
        assert_period(
            &quarters,
            "2026-05-14 00:00",
            ["2026-02-15 00:00", "2026-05-15 00:00"],
        );
        let hours = calendar("1h", "Asia/Kolkata", None);
        assert_period(
            &hours,
            "2026-01-01 10:00",
            ["2026-01-01 09:30", "2026-01-01 10:30"],
        );
    }

    #[test]
    fn a_skipped_start_moves_forward_and_a_repeated_one_counts_once() {
        let nights = calendar("1d", "Europe/Berlin", Some("2026-01-01 02:30"));
        assert_period(
            &nights,
            "2026-03-29 01:10",
            ["2026-03-28 01:30", "2026-03-29 01:30"],
        );
        assert_period(
            &nights,
            "2026-10-25 01:10",
            ["2026-10-25 00:30", "2026-10-26 01:30"],
        );
    }

    #[test]
    fn extreme_times_have_a_period() {
        for period in ["1s", "1d", "1y"] {
            let calendar = calendar(period, "Europe/Berlin", None);
            let periods = calendar.periods();
            let [first, last] = [Timestamp::MIN, Timestamp::MAX].map(|it| periods.number(it));
            assert!(periods.start(first) < periods.start(0) && periods.start(0) < periods.start(last));
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        let field = |period: &str, zone: &str, anchor| {
            Calendar::declared(period.parse().unwrap(), Some(zone.to_owned()), anchor)
                .unwrap_err()
                .0
        };
        assert_eq!(field("0d", "UTC", None), "period");
        assert_eq!(field("2y", "UTC", None), "period");
        assert_eq!(field("1d", "Berlin", None), "time_zone");
        assert_eq!(field("1mo", "UTC", Some("2026-01-31")), "anchor");
        assert_eq!(field("1d", "UTC", Some("2026-01-01T00:00:00+01:00")), "anchor");
    }
}
