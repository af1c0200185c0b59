//! Numeric timestamps: a count of some unit since 1970, or a date without separators.
//!
//! Invariant: a number is read only in a unit that its column has. One number merely suggests a unit, unless it is the time of its
//! row and is [recent](Number::recent_unit).

use std::ops::Range;

use covey_values::Timestamp;
use jiff::civil::DateTime;
use serde::{Deserialize, Serialize};

use super::{MICROS_PER_DAY, Time};
use crate::options::TimestampUnit;

/// The first microsecond of the year 1, and of the year 10000.
const MICROS_MIN: i128 = -62_135_596_800_000_000;
const MICROS_END: i128 = 253_402_300_800_000_000;
/// The number of fractional digits that can affect a microsecond.
const FRACTION_DIGITS: usize = 18;
/// This many numbers that suggest another unit, if they also exceed a twentieth of a column, show that it mixes units.
const MIXED_COUNT_MIN: u64 = 10;
const MIXED_SHARE: u64 = 20;
/// The years 2000 to 2099. Units differ by a factor of 1,000, so a number is among them in at most one.
const RECENT_SECONDS: Range<u64> = 946_684_800..4_102_444_800;
/// How many of each unit in [`SUGGESTED`] make a second.
const PER_SECOND: [u64; 4] = [1, 1_000, 1_000_000, 1_000_000_000];

/// The units that numbers can suggest, with the number of digits that each has for the years 1973 to 2286.
const SUGGESTED: [(TimestampUnit, [usize; 2]); 4] = [
    (TimestampUnit::Seconds, [9, 10]),
    (TimestampUnit::Milliseconds, [12, 13]),
    (TimestampUnit::Microseconds, [15, 16]),
    (TimestampUnit::Nanoseconds, [18, 19]),
];

/// A decimal number without an exponent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Number<'a> {
    is_negative: bool,
    digits: &'a str,
    fraction: &'a str,
}

impl<'a> Number<'a> {
    /// `None` if `text` is not such a number.
    pub(crate) fn new(text: &'a str) -> Option<Self> {
        let text = text.trim();
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let end = unsigned.bytes().position(|byte| !byte.is_ascii_digit());
        let (digits, rest) = unsigned.split_at(end.unwrap_or(unsigned.len()));
        let fraction = rest.strip_prefix('.').or(rest.is_empty().then_some(""))?;
        (!digits.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit())).then_some(Self {
            is_negative: unsigned.len() < text.len(),
            digits,
            fraction,
        })
    }

    /// The time that it is in this unit.
    pub(super) fn read(self, unit: TimestampUnit) -> Result<Time, String> {
        let micros = self.micros(unit);
        let micros = micros.filter(|micros| (MICROS_MIN..MICROS_END).contains(micros));
        let at = micros.and_then(|micros| i64::try_from(micros).ok());
        let time = match unit {
            TimestampUnit::Compact => self.compact().map(Time::Local),
            TimestampUnit::Days => at.and_then(Time::from_local_micros),
            _ => at.map(|micros| Time::Instant(Timestamp::from_micros(micros))),
        };
        time.ok_or_else(|| {
            format!(
                "is not a time in the years 1 to 9999, because the column has {}; correct it, or set `timestamp_unit` \
                 (--timestamp-unit)",
                unit.description()
            )
        })
    }

    /// The microseconds since 1970, rounded down.
    fn micros(self, unit: TimestampUnit) -> Option<i128> {
        let nanos_per_unit: i128 = match unit {
            TimestampUnit::Days => i128::from(MICROS_PER_DAY) * 1_000,
            TimestampUnit::Seconds => 1_000_000_000,
            TimestampUnit::Milliseconds => 1_000_000,
            TimestampUnit::Microseconds => 1_000,
            TimestampUnit::Nanoseconds => 1,
            TimestampUnit::Compact => return None,
        };
        let mut scaled: i128 = self.digits.parse().ok()?;
        let mut divisor: i128 = 1_000;
        for digit in self.fraction.trim_end_matches('0').bytes().take(FRACTION_DIGITS) {
            scaled = scaled.checked_mul(10)?.checked_add((digit - b'0').into())?;
            divisor *= 10;
        }
        let nanos = scaled.checked_mul(nanos_per_unit)?;
        Some(if self.is_negative { -nanos } else { nanos }.div_euclid(divisor))
    }

    /// `20240304`, `202403040830` or `20240304083000`.
    fn compact(self) -> Option<DateTime> {
        let digits = self.digits;
        let part = |from: usize| {
            digits
                .get(from..from + 2)
                .map_or(Some(0), |part| part.parse().ok())
        };
        let is_integer = self.fraction.bytes().all(|digit| digit == b'0');
        if self.is_negative || !is_integer || !matches!(digits.len(), 8 | 12 | 14) {
            return None;
        }
        let year = digits[..4].parse().ok()?;
        DateTime::new(year, part(4)?, part(6)?, part(8)?, part(10)?, part(12)?, 0).ok()
    }

    /// The position in [`SUGGESTED`] of the unit in which it is a usual time. The first and last days of the calendar stand for an
    /// open end in many tables, and have the digit count of another unit.
    fn suggested(self) -> Option<usize> {
        let length = self.magnitude().len();
        let day = i128::from(MICROS_PER_DAY);
        let is_open_end = |micros: i128| {
            (MICROS_MIN - day..=MICROS_MIN + day).contains(&micros)
                || (MICROS_END - 2 * day..=MICROS_END).contains(&micros)
        };
        let may_be_open_end = ["2534", "6213"]
            .iter()
            .any(|start| self.digits.starts_with(start));
        let open_end =
            |(unit, _): &(TimestampUnit, _)| may_be_open_end && self.micros(*unit).is_some_and(is_open_end);
        let usual = || {
            SUGGESTED
                .iter()
                .position(|(_, lengths)| lengths.contains(&length))
        };
        SUGGESTED.iter().position(open_end).or_else(usual)
    }

    /// The Unix time unit in which it falls in the years 2000 to 2099.
    pub(crate) fn recent_unit(self) -> Option<TimestampUnit> {
        if self.is_negative {
            return None;
        }
        let count: u64 = self.digits.parse().ok()?;
        let is_recent = |per_second: &u64| RECENT_SECONDS.contains(&(count / *per_second));
        let position = PER_SECOND.iter().position(is_recent)?;
        Some(SUGGESTED[position].0)
    }

    /// Whether it suggests another unit than this Unix time unit.
    pub(crate) fn contradicts(self, unit: TimestampUnit) -> bool {
        unit != TimestampUnit::Compact
            && self
                .suggested()
                .is_some_and(|position| SUGGESTED[position].0 != unit)
    }

    fn magnitude(self) -> &'a str {
        self.digits.trim_start_matches('0')
    }
}

/// How many numbers of a column suggest each unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnitVotes {
    /// All numbers except 0 and ±1, which are usual in every unit.
    numbers: u64,
    /// In the order of [`SUGGESTED`].
    counts: [u64; 4],
    /// The recent ones among `counts`. A survey of release 0.4 has none, so its file is read as it was then.
    #[serde(default)]
    recent: [u64; 4],
    /// The valid dates without separators, and how many of them also suggest milliseconds.
    compact: u64,
    compact_or_milliseconds: u64,
}

impl UnitVotes {
    /// Counts a number.
    pub(crate) fn add(&mut self, number: Number<'_>) {
        if matches!(number.magnitude(), "" | "1") {
            return;
        }
        let increment = |count: &mut u64| *count = count.saturating_add(1);
        increment(&mut self.numbers);
        let suggested = number.suggested();
        if let Some(position) = suggested {
            increment(&mut self.counts[position]);
            if number.recent_unit().is_some() {
                increment(&mut self.recent[position]);
            }
        }
        if number
            .compact()
            .is_some_and(|at| matches!(at.year(), 1900..2200 | 9999))
        {
            increment(&mut self.compact);
            if suggested.is_some() {
                increment(&mut self.compact_or_milliseconds);
            }
        }
    }

    /// The unit that most of the numbers suggest, unless many suggest another one.
    pub(crate) fn unit(&self) -> Option<TimestampUnit> {
        let is_majority = |count: u64| count > self.numbers / 2;
        let counts = SUGGESTED.iter().map(|(unit, _)| *unit).zip(self.counts);
        let (unit, count) = counts.max_by_key(|(_, count)| *count)?;
        if is_majority(self.compact) {
            return (!is_majority(self.compact_or_milliseconds)).then_some(TimestampUnit::Compact);
        }
        (is_majority(count) && !self.is_mixed(unit)).then_some(unit)
    }

    /// Whether the column may reach back to 1970, where a time looks like a recent one in a coarser unit. Such a column has at least
    /// as many numbers that are not recent as lookalikes.
    pub(crate) fn may_be_historical(&self) -> bool {
        let recent = self.recent.into_iter().fold(0, u64::saturating_add);
        let lookalikes = recent - self.recent.into_iter().max().unwrap_or(0);
        let others = self.numbers.saturating_sub(recent);
        others > 0 && others >= lookalikes
    }

    /// The votes of the numbers that are not recent.
    pub(crate) fn without_recent(mut self) -> Self {
        for (count, recent) in self.counts.iter_mut().zip(self.recent) {
            *count = count.saturating_sub(recent);
            self.numbers = self.numbers.saturating_sub(recent);
        }
        self.recent = [0; 4];
        self
    }

    /// Whether many numbers contradict a unit.
    pub(crate) fn is_mixed(&self, unit: TimestampUnit) -> bool {
        let others = self.dissent(unit);
        others >= MIXED_COUNT_MIN && others > self.numbers / MIXED_SHARE
    }

    /// How many numbers [contradict](Number::contradicts) a unit.
    pub(crate) fn dissent(&self, unit: TimestampUnit) -> u64 {
        let counts = SUGGESTED.iter().zip(self.counts);
        let others = counts.filter(|((other, _), _)| *other != unit && unit != TimestampUnit::Compact);
        others.fold(0, |all, (_, count)| all.saturating_add(count))
    }

    /// Whether no number suggests a unit.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts == [0; 4] && self.compact == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parsing::timestamp::to_text;

    fn unit_of(numbers: &[&str]) -> Option<TimestampUnit> {
        let mut votes = UnitVotes::default();
        numbers
            .iter()
            .for_each(|text| votes.add(Number::new(text).unwrap()));
        votes.unit()
    }

    #[test]
    fn a_column_has_the_unit_that_most_of_its_numbers_suggest() {
        use TimestampUnit::{Compact, Milliseconds, Seconds};
        let seconds = "1709281800";
        let milliseconds = "1709281800000";
        for (numbers, expected) in [
            (
                vec!["2246400000", "473385600000", "-473385600000"],
                Some(Milliseconds),
            ),
            (vec![seconds, seconds, milliseconds], Some(Seconds)),
            (vec![seconds, milliseconds], None),
            (vec!["253402214400", "253402300799", seconds], Some(Seconds)),
            (vec!["253402214400000"], Some(Milliseconds)),
            (vec!["-62135596800000"], Some(Milliseconds)),
            (vec!["0", "-1", "0", seconds], Some(Seconds)),
            (vec!["0", "86400000", "2246400000"], None),
            (vec!["20240304", "99991231", "20240304083000"], Some(Compact)),
            (vec!["202403040830"], None),
            (
                vec!["202403040830", milliseconds, milliseconds],
                Some(Milliseconds),
            ),
            ([vec![seconds; 10], vec![milliseconds; 30]].concat(), None),
            (vec!["45355"], None),
        ] {
            assert_eq!(unit_of(&numbers), expected, "{numbers:?}");
        }
    }

    #[test]
    fn fractions_count_and_round_down() {
        for (text, unit, expected) in [
            ("1.5", TimestampUnit::Milliseconds, "1970-01-01T00:00:00.0015Z"),
            ("-1", TimestampUnit::Nanoseconds, "1969-12-31T23:59:59.999999Z"),
            ("-0.25", TimestampUnit::Seconds, "1969-12-31T23:59:59.75Z"),
            ("2932896", TimestampUnit::Days, "9999-12-31T00:00:00Z"),
        ] {
            let time = Number::new(text).unwrap().read(unit).unwrap();
            assert_eq!(to_text(time.timestamp(None).unwrap().micros()), expected);
        }
        let huge = "9".repeat(38);
        for text in ["1709281800000", huge.as_str()] {
            assert!(Number::new(text).unwrap().read(TimestampUnit::Seconds).is_err());
        }
    }
}
