//! The part of 2013 that the demo replays, and the settings that depend on its length.
//!
//! The live replay dominates the run time: each interval needs a round of replicated writes and a round of predictions, and cannot
//! be longer than its shortest flight. The short period therefore drops months, not flights, which also leaves the features and
//! the initial models identical to those of the full year. The sample also drops flights; see [`sample`].

use super::flights::{DAY, HOUR, Year};
use super::timeline::{mid_month, month_start};
use super::{cluster, sample};

/// The replayed period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Period {
    /// The evening flights of January to May.
    Sample,
    /// January to May.
    #[default]
    Short,
    /// January to December.
    Full,
}

impl Period {
    /// The last month with predictions.
    pub(super) const fn last_month(self) -> u32 {
        match self {
            Self::Sample | Self::Short => 5,
            Self::Full => 12,
        }
    }

    /// The exclusive end, in microseconds since the epoch.
    pub(super) fn end(self) -> i64 {
        month_start(self.last_month() + 1)
    }

    /// The months with predictions, for display.
    pub(super) const fn live_months(self) -> &'static str {
        match self {
            Self::Sample | Self::Short => "April to May",
            Self::Full => "April to December",
        }
    }

    /// The number of data groups. A push costs one replicated write per group, however few rows it has.
    pub(super) const fn groups(self) -> u64 {
        match self {
            Self::Sample => 4,
            Self::Short | Self::Full => cluster::GROUPS,
        }
    }

    /// The length of a replay interval before any model is served, in microseconds.
    pub(super) const fn history_interval(self) -> i64 {
        match self {
            Self::Sample => 10 * DAY,
            Self::Short | Self::Full => 2 * DAY,
        }
    }

    /// The longest replay interval while the models serve, in microseconds. An interval ends earlier if a flight that is due in
    /// it lands.
    pub(super) const fn live_interval(self) -> i64 {
        match self {
            Self::Sample => DAY,
            Self::Short | Self::Full => 8 * HOUR,
        }
    }

    /// When a node is killed, restarted, added and decommissioned. Decommissioning takes weeks of replayed time.
    pub(super) fn node_changes(self) -> [i64; 4] {
        match self {
            Self::Sample | Self::Short => {
                [(4, 10), (4, 18), (4, 26), (5, 8)].map(|(month, day)| month_start(month) + (day - 1) * DAY)
            }
            Self::Full => [5, 6, 7, 8].map(mid_month),
        }
    }

    /// One in this many requests is sampled for the training-serving skew check, which needs 10,000 vectors.
    pub(super) const fn sample_one_in(self) -> u32 {
        match self {
            Self::Sample => 1,
            Self::Short => 4,
            Self::Full => 20,
        }
    }

    /// Drops the data that is not replayed, so that the replay and the final checks use the same input.
    pub(super) fn truncate(self, year: &mut Year) {
        if self == Self::Sample {
            year.flights.retain(sample::contains);
        }
        if self != Self::Full {
            year.flights.retain(|flight| flight.month <= self.last_month());
            year.weather.retain(|hour| hour.at < self.end());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tally::FIRST_MONTH;
    use super::*;

    #[test]
    fn node_changes_happen_in_order_and_under_load() {
        for period in [Period::Sample, Period::Short, Period::Full] {
            let changes = period.node_changes();
            assert!(changes.is_sorted());
            assert!(month_start(FIRST_MONTH) < changes[0]);
            assert!(changes[3] + 21 * DAY < period.end());
        }
    }
}
