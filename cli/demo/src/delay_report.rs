//! Reports of flight delays. Most delays are reported once and immediately. Some are reported hours late, and some are wrong at
//! first and corrected a day later. Each report has its own creation time.

use super::flights::{DAY, Flight, HOUR, MINUTE};

/// One in this many flights is reported late, and another one wrongly at first.
const ONE_IN: u32 = 50;
/// How late a late report is.
const LATE_BY: i64 = 5 * HOUR;
/// The error of a wrong report, in minutes.
const WRONG_BY: f64 = 20.0;

/// One report about a flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct DelayReport<'y> {
    pub(super) flight: &'y Flight,
    /// When the flight left or landed.
    pub(super) at: i64,
    pub(super) created_at: i64,
    /// The reported delay in minutes.
    pub(super) delay: f64,
}

/// Generates the reports of a flight that left or landed at a given time with a given delay.
pub(super) type DelayReporter<'y> = fn(&'y Flight, (i64, f64)) -> Vec<DelayReport<'y>>;

impl<'y> DelayReport<'y> {
    /// A single report, immediate and correct.
    pub(super) fn immediate(flight: &'y Flight, (at, delay): (i64, f64)) -> Vec<Self> {
        let created_at = at;
        vec![Self {
            flight,
            at,
            created_at,
            delay,
        }]
    }

    /// All reports of a flight that left or landed at a given time with a given delay; the last one is correct.
    pub(super) fn all(flight: &'y Flight, (at, delay): (i64, f64)) -> Vec<Self> {
        let report = |created_at: i64, delay: f64| Self {
            flight,
            at,
            created_at,
            delay,
        };
        match crc32c::crc32c(flight.id.as_bytes()) % ONE_IN {
            0 => vec![report(at + LATE_BY, delay)],
            // The extra minute keeps the correction's creation time distinct from other flights' reports.
            1 => vec![report(at, delay + WRONG_BY), report(at + DAY + MINUTE, delay)],
            _ => vec![report(at, delay)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_reports_are_late_or_corrected_and_the_last_is_accurate() {
        let flight = |number: u32| Flight {
            id: format!("UA{number}"),
            month: 1,
            hour: 7,
            day_of_week: 1,
            carrier: "UA".to_owned(),
            tail: None,
            origin: "JFK".to_owned(),
            dest: "LAX".to_owned(),
            distance: 2_475.0,
            scheduled: 0,
            departed: None,
            landed: None,
        };
        let mut late = 0;
        let mut corrected = 0;
        for number in 0..5_000 {
            let flight = flight(number);
            let reports = DelayReport::all(&flight, (HOUR, 3.0));
            late += u32::from(reports[0].created_at > HOUR);
            corrected += u32::from(reports.len() > 1);
            assert_eq!(reports.last().map(|reports| reports.delay), Some(3.0));
        }
        assert!(
            (50..200).contains(&late) && (50..200).contains(&corrected),
            "{late}, {corrected}"
        );
    }
}
