//! Computes when a schedule was last due. Pure except for the bundled time zone database.
//!
//! Invariants: a time skipped by a DST change runs right after the gap, and a repeated time runs once.

use covey_state::Timestamp;
use covey_state::topology::schedule::{Cron, Schedule};
use jiff::ToSpan;
use jiff::tz::TimeZone;

use crate::error::Failure;

/// Rejects an invalid schedule. The error names the field.
pub fn check(schedule: &Schedule) -> Result<(), Failure> {
    parse(schedule).map(drop)
}

/// The last due time at or before `now` and after the schedule was declared; `None` if there is none or the schedule is invalid.
pub fn last_due(schedule: &Schedule, now: Timestamp) -> Option<Timestamp> {
    let (cron, zone) = parse(schedule).ok()?;
    let local = |at: Timestamp| {
        let at = jiff::Timestamp::from_microsecond(at.micros()).ok()?;
        Some(at.to_zoned(zone.clone()).date())
    };
    let mut date = local(now)?;
    let first = local(schedule.since)?;
    while date >= first {
        let month = date.month().unsigned_abs().into();
        let day = date.day().unsigned_abs().into();
        let weekday = date.weekday().to_sunday_zero_offset().unsigned_abs().into();
        if cron.matches_day(month, day, weekday) {
            let at = |(hour, minute): (u32, u32)| {
                let time = date.at(i8::try_from(hour).ok()?, i8::try_from(minute).ok()?, 0, 0);
                let at = time.to_zoned(zone.clone()).ok()?.timestamp();
                Some(Timestamp::from_micros(at.as_microsecond()))
            };
            if let Some(last) = cron.times().filter_map(at).find(|at| *at <= now) {
                return Some(last).filter(|last| *last > schedule.since);
            }
        }
        date = date.checked_sub(1_i32.day()).ok()?;
    }
    None
}

fn parse(schedule: &Schedule) -> Result<(Cron, TimeZone), Failure> {
    let cron = Cron::parse(&schedule.cron).map_err(|reason| Failure::invalid("schedule.cron", reason))?;
    let zone = TimeZone::get(&schedule.time_zone).map_err(|_| {
        let reason = format!(
            "`{}` is not a time zone such as Europe/Berlin or UTC",
            schedule.time_zone
        );
        Failure::invalid("schedule.time_zone", reason)
    })?;
    Ok((cron, zone))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp::from_micros(text.parse::<jiff::Timestamp>().unwrap().as_microsecond())
    }

    fn schedule(cron: &str) -> Schedule {
        Schedule {
            cron: cron.to_owned(),
            time_zone: "Europe/Berlin".to_owned(),
            since: at("2026-01-01T00:00:00Z"),
        }
    }

    fn last(cron: &str, now: &str) -> Option<Timestamp> {
        last_due(&schedule(cron), at(now))
    }

    #[test]
    fn schedule_follows_daylight_saving_time() {
        assert_eq!(
            last("0 3 * * *", "2026-02-10T02:00:00Z"),
            Some(at("2026-02-10T02:00:00Z"))
        );
        assert_eq!(
            last("0 3 * * *", "2026-02-10T01:59:59Z"),
            Some(at("2026-02-09T02:00:00Z"))
        );
        assert_eq!(
            last("0 3 * * *", "2026-07-10T01:00:00Z"),
            Some(at("2026-07-10T01:00:00Z"))
        );
        assert_eq!(
            last("0 9 * * mon", "2026-12-20T12:00:00Z"),
            Some(at("2026-12-14T08:00:00Z"))
        );
    }

    #[test]
    fn skipped_time_still_runs_and_repeated_time_runs_once() {
        // On 29 March, 02:00 becomes 03:00; on 25 October, 02:30 occurs twice.
        assert_eq!(
            last("30 2 * * *", "2026-03-29T12:00:00Z"),
            Some(at("2026-03-29T01:30:00Z"))
        );
        assert_eq!(
            last("30 2 * * *", "2026-10-25T12:00:00Z"),
            Some(at("2026-10-25T00:30:00Z"))
        );
    }

    #[test]
    fn times_before_declaration_are_not_backfilled() {
        assert_eq!(last("0 3 * * *", "2026-01-01T01:00:00Z"), None);
        assert_eq!(last("0 3 1 6 *", "2026-05-01T00:00:00Z"), None);
    }

    #[test]
    fn invalid_schedule_is_rejected_with_its_field() {
        let unknown_zone = Schedule {
            time_zone: "Europe/Bonn".to_owned(),
            ..schedule("0 3 * * *")
        };
        let error = check(&unknown_zone).unwrap_err().to_string();
        assert!(
            error.contains("schedule.time_zone") && error.contains("`Europe/Bonn`"),
            "{error}"
        );
        assert!(
            check(&schedule("0 3"))
                .unwrap_err()
                .to_string()
                .contains("schedule.cron")
        );
    }
}
