//! The grid spine of a forecast: every entity of a view at regular origins, times a list of horizons.
//!
//! Horizon `h` targets the event times from `origin + (h - 1) * period` up to `origin + h * period`, exclusively. On a calendar, these are
//! the periods that follow the origin, whatever their lengths.
//!
//! Invariant: no example depends on a row that occurred or became known at or after `until`.

use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::calendar::{Calendar, PERIOD_MICROS_MAX};
use crate::id::Timestamp;
use crate::time_span::SECOND;

/// The column with an example's horizon.
pub const HORIZON_COLUMN: &str = "horizon";
/// The column with the start of an example's target period.
pub const TARGET_TIME_COLUMN: &str = "target_time";
/// The UTC or local date of the target time as the integer `YYYYMMDD`. Unlike a string, such a join key has only one spelling.
/// A grid has it only if its service needs it.
pub const TARGET_DATE_COLUMN: &str = "target_date";
/// The largest horizon.
pub const HORIZON_MAX: u32 = 10_000;
/// The maximum number of origins in a training set.
pub const ORIGINS_MAX: u64 = 1_000_000;

/// How the values in a target period become a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum LabelFunction {
    /// Their sum; zero without values.
    #[n(0)]
    Sum,
    /// Their number.
    #[n(1)]
    Count,
    /// Their mean. As for the following functions, a period without values is not an example.
    #[n(2)]
    Mean,
    /// The smallest.
    #[n(3)]
    Min,
    /// The largest.
    #[n(4)]
    Max,
    /// The newest.
    #[n(5)]
    Last,
}

/// Every entity of a view at regular origins, times a list of horizons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct GridSpine {
    /// The view with the entities and the label column.
    #[n(0)]
    pub view: String,
    /// The first origin.
    #[n(1)]
    pub from: Timestamp,
    /// The exclusive end of the origins. Labels are read as of this time.
    #[n(2)]
    pub until: Timestamp,
    /// The time between origins; 0 on a calendar.
    #[n(3)]
    pub every_micros: i64,
    /// The length of a target period; 0 on a calendar.
    #[n(4)]
    pub period_micros: i64,
    /// The target periods of an origin, ascending from 1.
    #[n(5)]
    pub horizons: Vec<u32>,
    /// How the label is aggregated.
    #[n(6)]
    pub function: LabelFunction,
    /// How long after its end a period's rows have all arrived.
    #[n(7)]
    pub delay_micros: i64,
    #[cbor(n(8), skip_if = "GridOptions::is_default")]
    #[serde(skip)]
    pub options: GridOptions,
    #[n(9)]
    #[serde(skip)]
    pub calendar: Option<Box<GridCalendar>>,
}

/// The target periods of a grid on a calendar. Its first origin is the first start of one at or after `from`. Since cluster version 5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct GridCalendar {
    #[n(0)]
    pub periods: Calendar,
    /// The number of periods between origins.
    #[n(1)]
    pub every: u32,
}

/// The target periods that a grid with labels leaves out. Since cluster version 4.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct GridOptions {
    /// Those without rows, whose sum and count are otherwise zero.
    #[n(0)]
    pub skip_empty: bool,
    /// Those after the entity's last row.
    #[n(1)]
    pub skip_inactive: bool,
}

impl GridOptions {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl LabelFunction {
    const ALL: [Self; 6] = [
        Self::Sum,
        Self::Count,
        Self::Mean,
        Self::Min,
        Self::Max,
        Self::Last,
    ];

    /// Its name in definitions.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Count => "count",
            Self::Mean => "mean",
            Self::Min => "min",
            Self::Max => "max",
            Self::Last => "last",
        }
    }
}

impl FromStr for LabelFunction {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|function| function.name() == name);
        found.ok_or_else(|| format!("`{name}` is not one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

impl GridSpine {
    /// Checks the settings. The other methods require valid ones.
    ///
    /// # Errors
    /// The invalid field and the reason.
    pub fn validate(&self) -> Result<(), (&'static str, String)> {
        let period = self.period_micros;
        let every = self.every_micros;
        let delay = self.delay_micros;
        if let Some(calendar) = &self.calendar {
            calendar.periods.validate()?;
            if period != 0 || every != 0 || calendar.every == 0 {
                let reason = "a grid on a calendar has a positive number of periods between origins, and no fixed lengths";
                return Err(("every", reason.to_owned()));
            }
        } else if !(SECOND..=PERIOD_MICROS_MAX).contains(&period) {
            return Err(("period", format!("{period}us is not between 1s and 366d")));
        } else if every < SECOND {
            return Err(("every", format!("{every}us is less than 1s")));
        }
        if !(0..=PERIOD_MICROS_MAX).contains(&delay) {
            return Err(("delay", format!("{delay}us is not between 0s and 366d")));
        }
        if self.horizons.is_empty() {
            return Err(("horizons", "it is empty; 1 is the first period".to_owned()));
        }
        let mut previous = 0;
        for &horizon in &self.horizons {
            if horizon <= previous || horizon > HORIZON_MAX {
                let reason =
                    format!("they must ascend from 1 to at most {HORIZON_MAX}, but {horizon} does not");
                return Err(("horizons", reason));
            }
            previous = horizon;
        }
        if self.from >= self.until {
            return Err(("until", "it must be after `from`".to_owned()));
        }
        Ok(())
    }

    pub fn origin_count(&self) -> u64 {
        self.origins_before(self.until)
    }

    /// The origin with this number, from 0.
    pub fn origin(&self, number: u64) -> Timestamp {
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        let Some(calendar) = &self.calendar else {
            return self.from.plus_micros(number.saturating_mul(self.every_micros));
        };
        let periods = calendar.periods.periods();
        let distance = number.saturating_mul(i64::from(calendar.every));
        periods.start(periods.first_from(self.from).saturating_add(distance))
    }

    /// The start of a target period.
    pub fn target_time(&self, origin: Timestamp, horizon: u32) -> Timestamp {
        self.advance(origin, i64::from(horizon) - 1)
    }

    /// The exclusive end of the period that starts at `target_time`.
    pub fn target_end(&self, target_time: Timestamp) -> Timestamp {
        self.advance(target_time, 1)
    }

    /// The target time as the local time of the grid's calendar, or else of UTC.
    pub fn local_time(&self, target_time: Timestamp) -> Timestamp {
        let calendar = self.calendar.as_ref();
        calendar.map_or(target_time, |it| it.periods.periods().to_local(target_time))
    }

    /// Whether all rows of the period that ends at `end` have arrived by `until`.
    pub fn is_complete(&self, end: Timestamp) -> bool {
        end.plus_micros(self.delay_micros) <= self.until
    }

    /// The time from an origin until all its labels are known; on a calendar, an upper bound.
    pub fn reach_micros(&self) -> i64 {
        let horizon = self.horizons.last().copied().unwrap_or(0);
        let periods = match &self.calendar {
            Some(calendar) => calendar.periods.longest_micros(horizon),
            None => i64::from(horizon) * self.period_micros,
        };
        periods + self.delay_micros
    }

    /// The last origin for a forecast at `as_of`: an integer number of periods from `from`, or of `every` if that is shorter.
    pub fn latest_origin(&self, as_of: Timestamp) -> Timestamp {
        if self.calendar.is_some() {
            return self.advance(as_of, 0);
        }
        let step = self.period_micros.min(self.every_micros);
        let phase = as_of.micros().rem_euclid(step) - self.from.micros().rem_euclid(step);
        as_of.plus_micros(-phase.rem_euclid(step))
    }

    /// The grid with only this origin, for a set without labels.
    pub fn at_origin(&self, origin: Timestamp) -> Self {
        Self {
            from: origin,
            until: origin.plus_micros(1),
            ..self.clone()
        }
    }

    /// Moves the grid to another time range. Its origins keep their phase, such as Mondays at midnight.
    pub fn set_range(&mut self, (from, until): (Timestamp, Timestamp)) {
        self.until = until;
        if let Some(calendar) = &self.calendar {
            let periods = calendar.periods.periods();
            let first = periods.first_from(from);
            let phase = (periods.first_from(self.from) - first).rem_euclid(i64::from(calendar.every));
            self.from = periods.start(first + phase);
            return;
        }
        let step = self.every_micros;
        let phase = self.from.micros().rem_euclid(step) - from.micros().rem_euclid(step);
        self.from = from.plus_micros(phase.rem_euclid(step));
    }

    /// The start of the period that is this many after the one that starts at `start`, or on a calendar contains it.
    fn advance(&self, start: Timestamp, count: i64) -> Timestamp {
        let Some(calendar) = &self.calendar else {
            return start.plus_micros(count * self.period_micros);
        };
        let periods = calendar.periods.periods();
        periods.start(periods.number(start) + count)
    }

    fn origins_before(&self, end: Timestamp) -> u64 {
        let end = end.max(self.from);
        if let Some(calendar) = &self.calendar {
            let periods = calendar.periods.periods();
            let span = periods.first_from(end).abs_diff(periods.first_from(self.from));
            return span.div_ceil(u64::from(calendar.every));
        }
        let span = end.micros().abs_diff(self.from.micros());
        span.div_ceil(self.every_micros.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time_span::DAY;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_micros(number * DAY)
    }

    fn weekly() -> GridSpine {
        GridSpine {
            view: "sales".to_owned(),
            from: day(4),
            until: day(25),
            every_micros: 7 * DAY,
            period_micros: DAY,
            horizons: vec![1, 7],
            function: LabelFunction::Sum,
            delay_micros: 0,
            options: GridOptions::default(),
            calendar: None,
        }
    }

    #[test]
    fn origins_end_before_until_and_a_period_may_end_at_it() {
        let mut grid = weekly();
        assert_eq!((grid.origin_count(), grid.origin(2)), (3, day(18)));
        assert_eq!(grid.target_time(day(18), 7), day(24));
        assert!(grid.is_complete(grid.target_end(day(24))));
        grid.delay_micros = 1;
        assert!(grid.is_complete(day(24)) && !grid.is_complete(day(25)));
    }

    #[test]
    fn other_ranges_and_forecasts_keep_the_phase() {
        let mut grid = weekly();
        assert_eq!(grid.latest_origin(day(30).plus_micros(5)), day(30));
        assert_eq!(grid.latest_origin(day(-2)), day(-2));
        for (from, first) in [(day(-9), -3), (day(11), 11), (day(11).plus_micros(1), 18)] {
            grid.set_range((from, day(40)));
            assert_eq!((grid.from, grid.until), (day(first), day(40)));
        }
    }

    #[test]
    fn a_calendar_grid_keeps_its_months_in_another_range() {
        let at = |text| crate::catalog::transformation::parse_utc(text).unwrap();
        let periods =
            Calendar::declared("1mo".parse().unwrap(), Some("Europe/Berlin".to_owned()), None).unwrap();
        let mut grid = GridSpine {
            from: at("2026-01-15"),
            until: at("2026-10-31 23:00"),
            every_micros: 0,
            period_micros: 0,
            calendar: Some(Box::new(GridCalendar { periods, every: 3 })),
            ..weekly()
        };
        assert_eq!(grid.validate(), Ok(()));
        assert_eq!((grid.origin_count(), grid.origin(1)), (3, at("2026-04-30 22:00")));
        assert_eq!(grid.target_time(grid.origin(0), 3), at("2026-03-31 22:00"));
        assert_eq!(grid.latest_origin(at("2026-06-30 21:59")), at("2026-05-31 22:00"));
        grid.set_range((at("2026-06-01"), at("2027-01-01")));
        assert_eq!(grid.from, at("2026-07-31 22:00"));
    }

    #[test]
    fn horizons_must_ascend_from_one() {
        assert_eq!(weekly().validate(), Ok(()));
        for horizons in [vec![], vec![0], vec![2, 2], vec![3, 1], vec![HORIZON_MAX + 1]] {
            let grid = GridSpine { horizons, ..weekly() };
            assert_eq!(grid.validate().unwrap_err().0, "horizons");
        }
    }
}
