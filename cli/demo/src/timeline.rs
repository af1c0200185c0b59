//! Splits the year into intervals: for each, the data that becomes known and the flights to predict.
//!
//! Invariant: while flights are predicted, an interval ends at the latest when the first flight that is due in it lands. So the
//! data that is pushed before a flight is predicted never contains the outcome of that flight.

use super::delay_report::{DelayReport, DelayReporter};
use super::flights::{DAY, Flight, HOUR, Weather, Year};

/// Midnight in New York on the first day of a month of 2013, in microseconds since the epoch (UTC). It ignores daylight saving
/// time, because no flight is scheduled in the hour that would then fall into the other month.
pub(super) fn month_start(month: u32) -> i64 {
    const DAYS_BEFORE: [i64; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];
    const NEW_YEAR: i64 = 1_356_998_400_000_000;
    let index = usize::try_from(month.saturating_sub(1)).unwrap_or(12).min(12);
    NEW_YEAR + DAYS_BEFORE[index] * DAY + 5 * HOUR
}

/// The middle of a month, which is when changes to the cluster happen.
pub(super) fn mid_month(month: u32) -> i64 {
    month_start(month) + 14 * DAY
}

/// The date in New York, such as `15 May`.
pub(super) fn day(at: i64) -> String {
    let month = (1..=12)
        .rev()
        .find(|month| month_start(*month) <= at)
        .unwrap_or(1);
    let day = (at - month_start(month)).div_euclid(DAY) + 1;
    format!("{day} {}", month_name(month))
}

/// A month's short name.
pub(super) fn month_name(month: u32) -> &'static str {
    const NAMES: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    usize::try_from(month)
        .ok()
        .and_then(|month| NAMES.get(month.wrapping_sub(1)))
        .copied()
        .unwrap_or("?")
}

/// The new data and the flights to predict in one interval.
pub(super) struct ReplayInterval<'a> {
    pub(super) weather: &'a [Weather],
    /// The reports of departures and of arrivals.
    pub(super) departures: Vec<DelayReport<'a>>,
    pub(super) arrivals: Vec<DelayReport<'a>>,
    pub(super) landed: Vec<&'a Flight>,
    pub(super) scheduled: &'a [Flight],
}

/// Iterates over the year.
pub(super) struct Timeline<'a> {
    year: &'a Year,
    departures: Vec<DelayReport<'a>>,
    arrivals: Vec<DelayReport<'a>>,
    landings: Vec<&'a Flight>,
    cursor: Cursor,
}

#[derive(Default)]
struct Cursor {
    weather: usize,
    departures: usize,
    arrivals: usize,
    landed: usize,
    scheduled: usize,
}

impl<'a> Timeline<'a> {
    /// Starts at the beginning of the year.
    pub(super) fn new(year: &'a Year) -> Self {
        Self::with_reporter(year, DelayReport::all)
    }

    /// The same year as if every delay had been reported immediately and correctly.
    pub(super) fn without_corrections(year: &'a Year) -> Self {
        Self::with_reporter(year, DelayReport::immediate)
    }

    fn with_reporter(year: &'a Year, reporter: DelayReporter<'a>) -> Self {
        let mut landings: Vec<&Flight> = year
            .flights
            .iter()
            .filter(|flight| flight.landed.is_some())
            .collect();
        landings.sort_by_key(|flight| flight.landed.map(|(at, _)| at));
        Self {
            year,
            departures: delay_reports(year, |flight| flight.departed, reporter),
            arrivals: delay_reports(year, |flight| flight.landed, reporter),
            landings,
            cursor: Cursor::default(),
        }
    }

    /// The latest end of the next interval: `latest`, or the first landing of a flight that is due in the interval.
    pub(super) fn until_landing(&self, latest: i64) -> i64 {
        let mut until = latest;
        for flight in &self.year.flights[self.cursor.scheduled..] {
            if flight.scheduled >= until {
                break;
            }
            if let Some((landed, _)) = flight.landed {
                until = until.min(landed);
            }
        }
        until
    }

    /// All data and flights before `until` that were not returned yet.
    pub(super) fn next(&mut self, until: i64) -> ReplayInterval<'a> {
        let year = self.year;
        let weather = advance(&mut self.cursor.weather, &year.weather, |hour| hour.at < until);
        let departures = advance(&mut self.cursor.departures, &self.departures, |report| {
            report.created_at < until
        });
        let arrivals = advance(&mut self.cursor.arrivals, &self.arrivals, |report| {
            report.created_at < until
        });
        let landed = advance(&mut self.cursor.landed, &self.landings, |flight| {
            before(flight.landed, until)
        });
        let scheduled = advance(&mut self.cursor.scheduled, &year.flights, |flight| {
            flight.scheduled < until
        });
        ReplayInterval {
            weather,
            departures: departures.to_vec(),
            arrivals: arrivals.to_vec(),
            landed: landed.to_vec(),
            scheduled,
        }
    }

    /// Whether everything has been returned.
    pub(super) fn is_finished(&self) -> bool {
        self.cursor.landed == self.landings.len()
            && self.cursor.departures == self.departures.len()
            && self.cursor.arrivals == self.arrivals.len()
            && self.cursor.weather == self.year.weather.len()
            && self.cursor.scheduled == self.year.flights.len()
    }
}

/// The reports of one event of each flight, sorted by the time of the report.
pub(super) fn delay_reports<'a>(
    year: &'a Year,
    event: impl Fn(&Flight) -> Option<(i64, f64)>,
    reporter: DelayReporter<'a>,
) -> Vec<DelayReport<'a>> {
    let flights = year.flights.iter();
    let mut reports: Vec<DelayReport<'_>> = flights
        .flat_map(|flight| event(flight).map_or_else(Vec::new, |event| reporter(flight, event)))
        .collect();
    reports.sort_by_key(|reports| reports.created_at);
    reports
}

fn before(event: Option<(i64, f64)>, until: i64) -> bool {
    event.is_some_and(|(at, _)| at < until)
}

fn advance<'s, T>(from: &mut usize, items: &'s [T], predicate: impl Fn(&T) -> bool) -> &'s [T] {
    let start = *from;
    *from += items[start..].partition_point(predicate);
    &items[start..*from]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn year() -> Year {
        Year::load(Path::new("../../examples/flights/data")).unwrap()
    }

    #[test]
    fn every_flight_is_predicted_once_before_it_lands() {
        let year = year();
        let mut timeline = Timeline::new(&year);
        let mut landed = BTreeSet::new();
        let mut predicted = BTreeSet::new();
        let mut at = month_start(1);
        while !timeline.is_finished() {
            at = timeline.until_landing(at + 8 * HOUR);
            let interval = timeline.next(at);
            landed.extend(interval.landed.iter().map(|flight| flight.id.as_str()));
            for flight in interval.scheduled {
                assert!(predicted.insert(flight.id.as_str()), "{} is due twice", flight.id);
                assert!(!landed.contains(flight.id.as_str()), "{} has landed", flight.id);
            }
        }
        assert_eq!(predicted.len(), year.flights.len());
        assert_eq!(
            landed.len(),
            year.flights
                .iter()
                .filter(|flight| flight.landed.is_some())
                .count()
        );
    }

    #[test]
    fn days_are_formatted_with_the_month_name() {
        assert_eq!(day(mid_month(5)), "15 May");
        assert_eq!(day(month_start(4) - 1), "31 Mar");
        assert_eq!(day(month_start(1)), "1 Jan");
    }

    #[test]
    fn interval_end_is_exclusive() {
        let year = year();
        let mut timeline = Timeline::new(&year);
        let first = year.flights[0].scheduled;
        assert!(timeline.next(first).scheduled.is_empty());
        assert_eq!(timeline.next(first + 1).scheduled[0].id, year.flights[0].id);
    }
}
