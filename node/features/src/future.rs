//! Rejects reads whose windows end in the future. Such a window lacks the events that have not happened yet, and would look like
//! a period without activity.

use std::ops::Range;

use covey_files::format_timestamp;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{FeatureSource, ServicePlan};
use covey_state::Timestamp;
use covey_state::window::MINUTE;

use crate::lookup::{ReadTimes, Times};

/// How far a client's clock may be ahead of this node's.
pub(crate) const CLOCK_SKEW_MICROS_MAX: i64 = 5 * MINUTE;
/// The default `future_tolerance`. A view that declares more expects future events, so its windows may reach that far.
pub(crate) const DEFAULT_TOLERANCE_MICROS: i64 = 60 * MINUTE;

/// Rejects timestamps as of which a window of the plan ends in the future.
pub fn check(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    if matches!(read_times.times, Times::Now(_)) {
        return Ok(());
    }
    let latest = rows.map(|row| read_times.at(row)).max();
    latest.map_or(Ok(()), |at| check_time(plan, at, (now, CLOCK_SKEW_MICROS_MAX)))
}

/// Like [`check`], for one timestamp that may be `skew_micros` ahead of the clock.
pub(crate) fn check_time(
    plan: &ServicePlan,
    at: Timestamp,
    (now, skew_micros): (Timestamp, i64),
) -> Result<(), Failure> {
    if at <= now.plus_micros(skew_micros) {
        return Ok(());
    }
    for read in &plan.views {
        let tolerance = match read.view.definition.future_tolerance_micros {
            declared if declared > DEFAULT_TOLERANCE_MICROS => declared,
            _ => skew_micros,
        };
        for (name, source) in plan.names[read.first..].iter().zip(read.sources.iter()) {
            let FeatureSource::Aggregate(position) = source else {
                continue;
            };
            let end = at.plus_micros(-read.view.stored().aggregates[*position].offset_micros);
            if end > now.plus_micros(tolerance) {
                // The message omits the clock, so that a repeated batch partition has the same output.
                let [at, end] = [at, end].map(|time| format_timestamp(time.micros()));
                let reason = format!(
                    "as of {at}, the window of `{name}` ends in the future, at {end}. Read as of the \
                     forecast origin and pass the horizon as a request feature, or give the aggregate an `offset`"
                );
                return Err(Failure::invalid("as_of", reason));
            }
        }
    }
    Ok(())
}
