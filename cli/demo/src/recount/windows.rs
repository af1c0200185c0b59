//! The expected content of views with windows, computed from the individual flights.

use std::collections::BTreeMap;

use super::sheet::{Cell, Sheet, SheetRow};
use crate::flights::{DAY, Flight, HOUR, MINUTE, Year};
use crate::timeline::{month_start, told};
use crate::told::Told;

/// The offset of the read timestamps from a tile boundary.
const INSIDE_A_TILE: i64 = 2 * MINUTE + 31_000_000;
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
    rows: BTreeMap<String, Vec<Fact>>,
}

/// A departure or a landing.
#[derive(Debug, Clone, PartialEq)]
struct Fact {
    at: i64,
    /// All reports of the delay, in order of creation: the creation time, the position among all reports, and the delay.
    told: Vec<(i64, usize, f64)>,
}

impl Fact {
    /// The last report that was created before `at`.
    fn known(&self, at: i64) -> Option<(i64, usize, f64)> {
        self.told.iter().rev().find(|(made, ..)| *made < at).copied()
    }
}

/// The expected content of each view.
pub(super) fn sheets(year: &Year) -> Vec<Sheet> {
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
    views.iter().map(View::sheet).collect()
}

/// The flights by key, sorted by time.
fn rows<'y>(
    year: &'y Year,
    key: impl Fn(&'y Flight) -> Option<&'y String>,
    event: impl Fn(&Flight) -> Option<(i64, f64)>,
) -> BTreeMap<String, Vec<Fact>> {
    let mut facts: BTreeMap<&String, BTreeMap<&String, Fact>> = BTreeMap::new();
    for (place, told) in told(year, event, Told::all).into_iter().enumerate() {
        let Some(key) = key(told.flight) else { continue };
        let of_key = facts.entry(key).or_default();
        let fact = of_key.entry(&told.flight.id).or_insert(Fact {
            at: told.at,
            told: Vec::new(),
        });
        fact.told.push((told.made, place, told.delay));
    }
    let in_order = |(key, facts): (&String, BTreeMap<&String, Fact>)| {
        let mut facts: Vec<Fact> = facts.into_values().collect();
        facts.sort_by_key(|fact| fact.at);
        (key.clone(), facts)
    };
    facts.into_iter().map(in_order).collect()
}

impl View {
    fn sheet(&self) -> Sheet {
        let mut rows = Vec::new();
        for (key, facts) in &self.rows {
            let last = facts.last().map_or(0, |fact| fact.at);
            let mut at = month_start(1) + INSIDE_A_TILE;
            while at < last + self.step {
                let feature = |(_, feature): &(_, Feature)| feature.of(facts, at);
                rows.push(SheetRow {
                    key: key.clone(),
                    at: Some(at),
                    expected: self.features.iter().map(feature).collect(),
                });
                at += self.step;
            }
        }
        let is_count = |(_, feature): &(_, Feature)| matches!(feature, Feature::Count { .. });
        Sheet {
            service: self.service,
            key: self.key,
            columns: self.features.iter().map(|(name, _)| (*name).to_owned()).collect(),
            counts_in: self.features.iter().position(is_count),
            rows,
        }
    }
}

impl Feature {
    /// The feature as of `at`, from all rows of one key, sorted by time.
    fn of(self, facts: &[Fact], at: i64) -> Cell {
        match self {
            // Rows older than the time to live are not read.
            Self::Latest { ttl } => Cell::maybe(newest(facts, at - ttl, at)),
            Self::Count { window } => {
                let rows = within(facts, tail(at, window), at).count();
                Cell::integer(i64::try_from(rows).unwrap_or(i64::MAX))
            }
            Self::Mean { window } => {
                // Delays are whole minutes, so their sum is exact.
                let delays = within(facts, tail(at, window), at).map(|(.., delay)| delay);
                let (count, sum) = delays.fold((0.0, 0.0), |(count, sum), delay| (count + 1.0, sum + delay));
                Cell::maybe((count > 0.0).then(|| sum / count))
            }
            Self::Last { window } => Cell::maybe(newest(facts, tail(at, window), at)),
        }
    }
}

/// The beginning of a window as of `at`: the beginning of the tile that contains `at - window`, as documented.
fn tail(at: i64, window: i64) -> i64 {
    let hop = if window < 12 * HOUR { FIVE_MINUTES } else { HOUR };
    (at - window).div_euclid(hop) * hop
}

/// For each flight from `from` until `at`, its time and the last report created before `at`: creation time, position and delay.
fn within(facts: &[Fact], from: i64, at: i64) -> impl Iterator<Item = (i64, i64, usize, f64)> {
    let from = facts.partition_point(|fact| fact.at < from);
    let until = facts.partition_point(|fact| fact.at < at);
    let known = move |fact: &Fact| {
        fact.known(at)
            .map(|(made, place, delay)| (fact.at, made, place, delay))
    };
    facts[from..until.max(from)].iter().filter_map(known)
}

/// The delay of the newest flight. Of several flights at the same time, the one with the last report counts.
fn newest(facts: &[Fact], from: i64, at: i64) -> Option<f64> {
    let newest = within(facts, from, at).max_by_key(|(at, made, place, _)| (*at, *made, *place));
    newest.map(|(.., delay)| delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fact(at: i64, told: &[(i64, f64)]) -> Fact {
        let told = told
            .iter()
            .enumerate()
            .map(|(place, (made, delay))| (*made, place, *delay));
        Fact {
            at,
            told: told.collect(),
        }
    }

    #[test]
    fn a_window_begins_with_the_tile_that_its_start_falls_into_and_ends_before_its_moment() {
        let facts: Vec<Fact> = (0..20)
            .map(|n| fact(n * MINUTE, &[(n * MINUTE, n as f64)]))
            .collect();
        let at = 3 * HOUR + 12 * MINUTE;
        let window = 3 * HOUR;
        assert_eq!(Feature::Count { window }.of(&facts, at), Cell::integer(10));
        assert_eq!(Feature::Mean { window }.of(&facts, at), Cell::number(14.5));
        assert_eq!(Feature::Last { window }.of(&facts, at), Cell::number(19.0));
        assert_eq!(Feature::Mean { window }.of(&facts, at + DAY), Cell::Null);
    }

    #[test]
    fn the_latest_row_lives_through_its_last_moment() {
        let facts = [fact(0, &[(0, 1.0)]), fact(5, &[(5, 2.0)]), fact(5, &[(5, 3.0)])];
        let latest = Feature::Latest { ttl: 10 };
        assert_eq!(latest.of(&facts, 5), Cell::number(1.0));
        assert_eq!(latest.of(&facts, 15), Cell::number(3.0));
        assert_eq!(latest.of(&facts, 16), Cell::Null);
        assert_eq!(latest.of(&facts, -1), Cell::Null);
    }

    #[test]
    fn what_was_said_later_was_not_known_before() {
        let facts = [fact(0, &[(0, 1.0), (20, 2.0)]), fact(3, &[(10, 9.0)])];
        let latest = Feature::Latest { ttl: 100 };
        assert_eq!(latest.of(&facts, 10), Cell::number(1.0));
        assert_eq!(latest.of(&facts, 11), Cell::number(9.0));
        assert_eq!(Feature::Mean { window: HOUR }.of(&facts, 21), Cell::number(5.5));
    }
}
