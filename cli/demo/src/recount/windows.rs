//! The expected content of views with windows, computed from the individual flights.

use std::collections::BTreeMap;

use super::expected::{Cell, ExpectedRow, ExpectedView};
use crate::delay_report::DelayReport;
use crate::flights::{DAY, Flight, HOUR, MINUTE, Year};
use crate::timeline::{delay_reports, month_start};

/// The offset of the read timestamps from a tile boundary.
const TILE_OFFSET: i64 = 2 * MINUTE + 31_000_000;
/// The width of the tiles of windows shorter than 12 hours. Longer windows have tiles of one hour.
const FIVE_MINUTES: i64 = 5 * MINUTE;

/// How a feature is computed from the rows of a key.
#[derive(Debug, Clone, Copy)]
enum Feature {
    /// The value of the newest row, unless it is older than the time to live.
    Latest { ttl: i64 },
    /// The number of rows in a window.
    Count { window: i64 },
    /// The mean of the values in a window.
    Mean { window: i64 },
    /// The newest value in a window.
    Last { window: i64 },
}

/// A view with windows.
struct View {
    service: &'static str,
    key: &'static str,
    features: Vec<(&'static str, Feature)>,
    /// The interval between the requested times: the length of the window that counts rows.
    step: i64,
    /// The flights by key, sorted by time.
    rows: BTreeMap<String, Vec<FlightEvent>>,
}

/// A departure or a landing.
#[derive(Debug, Clone, PartialEq)]
struct FlightEvent {
    at: i64,
    /// All reports of the delay, in order of creation: the creation time, the position among all reports, and the delay.
    reports: Vec<(i64, usize, f64)>,
}

impl FlightEvent {
    /// The last report that was created before `at`.
    fn report_as_of(&self, at: i64) -> Option<(i64, usize, f64)> {
        self.reports
            .iter()
            .rev()
            .find(|(created_at, ..)| *created_at < at)
            .copied()
    }
}

/// The expected content of each view.
pub(super) fn expected_views(year: &Year) -> Vec<ExpectedView> {
    let [day, week] = [DAY, 7 * DAY];
    let views = [
        View {
            service: "recount_origin",
            key: "origin",
            features: vec![
                ("origin_departures__dep_delay", Feature::Latest { ttl: day }),
                (
                    "origin_departures__dep_delay_mean_3h",
                    Feature::Mean { window: 3 * HOUR },
                ),
                (
                    "origin_departures__dep_delay_count_3h",
                    Feature::Count { window: 3 * HOUR },
                ),
            ],
            step: 3 * HOUR,
            rows: rows(year, |flight| Some(&flight.origin), |flight| flight.departed),
        },
        View {
            service: "recount_carrier",
            key: "carrier",
            features: vec![
                ("carrier_arrivals__arr_delay", Feature::Latest { ttl: 2 * day }),
                (
                    "carrier_arrivals__arr_delay_mean_1d",
                    Feature::Mean { window: day },
                ),
                (
                    "carrier_arrivals__arr_delay_count_1d",
                    Feature::Count { window: day },
                ),
            ],
            step: day,
            rows: rows(year, |flight| Some(&flight.carrier), |flight| flight.landed),
        },
        View {
            service: "recount_tail",
            key: "tailnum",
            features: vec![
                ("tail_arrivals__arr_delay", Feature::Latest { ttl: 2 * week }),
                ("tail_arrivals__arr_delay_last_1d", Feature::Last { window: day }),
                ("tail_arrivals__arr_delay_mean_7d", Feature::Mean { window: week }),
                (
                    "tail_arrivals__arr_delay_count_7d",
                    Feature::Count { window: week },
                ),
            ],
            step: week,
            rows: rows(year, |flight| flight.tail.as_ref(), |flight| flight.landed),
        },
    ];
    views.iter().map(View::expected).collect()
}

/// The flights by key, sorted by time.
fn rows<'y>(
    year: &'y Year,
    key: impl Fn(&'y Flight) -> Option<&'y String>,
    event: impl Fn(&Flight) -> Option<(i64, f64)>,
) -> BTreeMap<String, Vec<FlightEvent>> {
    let mut events: BTreeMap<&String, BTreeMap<&String, FlightEvent>> = BTreeMap::new();
    for (position, report) in delay_reports(year, event, DelayReport::all)
        .into_iter()
        .enumerate()
    {
        let Some(key) = key(report.flight) else { continue };
        let key_events = events.entry(key).or_default();
        let fact = key_events.entry(&report.flight.id).or_insert(FlightEvent {
            at: report.at,
            reports: Vec::new(),
        });
        fact.reports.push((report.created_at, position, report.delay));
    }
    let sorted = |(key, events): (&String, BTreeMap<&String, FlightEvent>)| {
        let mut events: Vec<FlightEvent> = events.into_values().collect();
        events.sort_by_key(|fact| fact.at);
        (key.clone(), events)
    };
    events.into_iter().map(sorted).collect()
}

impl View {
    fn expected(&self) -> ExpectedView {
        let mut rows = Vec::new();
        for (key, events) in &self.rows {
            let last = events.last().map_or(0, |fact| fact.at);
            let mut at = month_start(1) + TILE_OFFSET;
            while at < last + self.step {
                let feature = |(_, feature): &(_, Feature)| feature.compute(events, at);
                rows.push(ExpectedRow {
                    key: key.clone(),
                    at: Some(at),
                    expected: self.features.iter().map(feature).collect(),
                });
                at += self.step;
            }
        }
        let is_count = |(_, feature): &(_, Feature)| matches!(feature, Feature::Count { .. });
        ExpectedView {
            service: self.service,
            key: self.key,
            columns: self.features.iter().map(|(name, _)| (*name).to_owned()).collect(),
            count_column: self.features.iter().position(is_count),
            rows,
        }
    }
}

impl Feature {
    /// The feature as of `at`, from all rows of one key, sorted by time.
    fn compute(self, events: &[FlightEvent], at: i64) -> Cell {
        match self {
            // Rows older than the time to live are not read.
            Self::Latest { ttl } => Cell::optional_number(newest(events, at - ttl, at)),
            Self::Count { window } => {
                let rows = within(events, window_start(at, window), at).count();
                Cell::integer(i64::try_from(rows).unwrap_or(i64::MAX))
            }
            Self::Mean { window } => {
                // Delays are whole minutes, so their sum is exact.
                let delays = within(events, window_start(at, window), at).map(|(.., delay)| delay);
                let (count, sum) = delays.fold((0.0, 0.0), |(count, sum), delay| (count + 1.0, sum + delay));
                Cell::optional_number((count > 0.0).then(|| sum / count))
            }
            Self::Last { window } => Cell::optional_number(newest(events, window_start(at, window), at)),
        }
    }
}

/// The beginning of a window as of `at`: the beginning of the tile that contains `at - window`, as documented.
fn window_start(at: i64, window: i64) -> i64 {
    let hop = if window < 12 * HOUR { FIVE_MINUTES } else { HOUR };
    (at - window).div_euclid(hop) * hop
}

/// For each flight from `from` until `at`, its time and the last report created before `at`: creation time, position and delay.
fn within(events: &[FlightEvent], from: i64, at: i64) -> impl Iterator<Item = (i64, i64, usize, f64)> {
    let from = events.partition_point(|fact| fact.at < from);
    let until = events.partition_point(|fact| fact.at < at);
    let visible = move |fact: &FlightEvent| {
        fact.report_as_of(at)
            .map(|(created_at, position, delay)| (fact.at, created_at, position, delay))
    };
    events[from..until.max(from)].iter().filter_map(visible)
}

/// The delay of the newest flight. Of several flights at the same time, the one with the last report counts.
fn newest(events: &[FlightEvent], from: i64, at: i64) -> Option<f64> {
    let newest =
        within(events, from, at).max_by_key(|(at, created_at, position, _)| (*at, *created_at, *position));
    newest.map(|(.., delay)| delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fact(at: i64, reports: &[(i64, f64)]) -> FlightEvent {
        let reports = reports
            .iter()
            .enumerate()
            .map(|(position, (created_at, delay))| (*created_at, position, *delay));
        FlightEvent {
            at,
            reports: reports.collect(),
        }
    }

    #[test]
    fn window_starts_at_a_tile_boundary_and_excludes_its_end() {
        let events: Vec<FlightEvent> = (0..20)
            .map(|n| fact(n * MINUTE, &[(n * MINUTE, n as f64)]))
            .collect();
        let at = 3 * HOUR + 12 * MINUTE;
        let window = 3 * HOUR;
        assert_eq!(Feature::Count { window }.compute(&events, at), Cell::integer(10));
        assert_eq!(Feature::Mean { window }.compute(&events, at), Cell::number(14.5));
        assert_eq!(Feature::Last { window }.compute(&events, at), Cell::number(19.0));
        assert_eq!(Feature::Mean { window }.compute(&events, at + DAY), Cell::Null);
    }

    #[test]
    fn ttl_is_inclusive() {
        let events = [fact(0, &[(0, 1.0)]), fact(5, &[(5, 2.0)]), fact(5, &[(5, 3.0)])];
        let latest = Feature::Latest { ttl: 10 };
        assert_eq!(latest.compute(&events, 5), Cell::number(1.0));
        assert_eq!(latest.compute(&events, 15), Cell::number(3.0));
        assert_eq!(latest.compute(&events, 16), Cell::Null);
        assert_eq!(latest.compute(&events, -1), Cell::Null);
    }

    #[test]
    fn later_reports_are_invisible_to_earlier_reads() {
        let events = [fact(0, &[(0, 1.0), (20, 2.0)]), fact(3, &[(10, 9.0)])];
        let latest = Feature::Latest { ttl: 100 };
        assert_eq!(latest.compute(&events, 10), Cell::number(1.0));
        assert_eq!(latest.compute(&events, 11), Cell::number(9.0));
        assert_eq!(
            Feature::Mean { window: HOUR }.compute(&events, 21),
            Cell::number(5.5)
        );
    }
}
