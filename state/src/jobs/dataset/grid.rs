//! The grid spine of a forecast: every entity of a view at regular origins, times a list of horizons.
//!
//! Horizon `h` targets the event times from `origin + (h - 1) * period` up to `origin + h * period`, exclusively.
//!
//! Invariant: no example depends on a row that occurred or became known at or after `until`.

use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::time_span::{DAY, SECOND};

/// The column with an example's horizon.
pub const HORIZON_COLUMN: &str = "horizon";
/// The column with the start of an example's target period.
pub const TARGET_TIME_COLUMN: &str = "target_time";
/// The UTC date of the target time as the integer `YYYYMMDD`. Unlike a string, such a join key has only one spelling.
/// A grid has it only if its service needs it.
pub const TARGET_DATE_COLUMN: &str = "target_date";
/// The largest horizon.
pub const HORIZON_MAX: u32 = 10_000;
/// The maximum number of origins in a training set.
pub const ORIGINS_MAX: u64 = 1_000_000;
/// The longest period and delay.
const PERIOD_MICROS_MAX: i64 = 366 * DAY;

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
    /// The time between origins.
    #[n(3)]
    pub every_micros: i64,
    /// The length of a target period.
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
        if !(SECOND..=PERIOD_MICROS_MAX).contains(&period) {
            return Err(("period", format!("{period}us is not between 1s and 366d")));
        }
        if every < SECOND {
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
        self.from.plus_micros(number.saturating_mul(self.every_micros))
    }

    /// The start of a target period.
    pub fn target_time(&self, origin: Timestamp, horizon: u32) -> Timestamp {
        origin.plus_micros((i64::from(horizon) - 1) * self.period_micros)
    }

    /// Whether all rows of the period that starts at `target_time` have arrived by `until`.
    pub fn is_complete(&self, target_time: Timestamp) -> bool {
        target_time.plus_micros(self.period_micros + self.delay_micros) <= self.until
    }

    /// The time from an origin until all its labels are known.
    pub fn reach_micros(&self) -> i64 {
        i64::from(self.horizons.last().copied().unwrap_or(0)) * self.period_micros + self.delay_micros
    }

    /// The last origin for a forecast at `as_of`: an integer number of periods from `from`, or of `every` if that is shorter.
    pub fn latest_origin(&self, as_of: Timestamp) -> Timestamp {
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
        let step = self.every_micros;
        let phase = self.from.micros().rem_euclid(step) - from.micros().rem_euclid(step);
        self.from = from.plus_micros(phase.rem_euclid(step));
        self.until = until;
    }

    fn origins_before(&self, end: Timestamp) -> u64 {
        let span = end.max(self.from).micros().abs_diff(self.from.micros());
        span.div_ceil(self.every_micros.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        }
    }

    #[test]
    fn origins_end_before_until_and_a_period_may_end_at_it() {
        let mut grid = weekly();
        assert_eq!((grid.origin_count(), grid.origin(2)), (3, day(18)));
        assert_eq!(grid.target_time(day(18), 7), day(24));
        assert!(grid.is_complete(day(24)));
        grid.delay_micros = 1;
        assert!(grid.is_complete(day(23)) && !grid.is_complete(day(24)));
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
    fn horizons_must_ascend_from_one() {
        assert_eq!(weekly().validate(), Ok(()));
        for horizons in [vec![], vec![0], vec![2, 2], vec![3, 1], vec![HORIZON_MAX + 1]] {
            let grid = GridSpine { horizons, ..weekly() };
            assert_eq!(grid.validate().unwrap_err().0, "horizons");
        }
    }
}
