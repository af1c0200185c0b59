//! The signals of backup schedules.

use covey_files::format_timestamp;
use covey_membership::backup::schedules;
use covey_runtime::control::ControlState;
use covey_runtime::metrics::SignalGauge;
use covey_state::Timestamp;
use covey_state::topology::backup::ScheduleState;

use super::{Observation, Readings, flag};

/// Adds the gauges of each schedule. One that has failed or is overdue exceeds the limit of every `backup` rule.
pub(super) fn measure(readings: &mut Readings, catalog: &ControlState, now: Timestamp) {
    for state in schedules::all(catalog) {
        let name = state.spec.name.as_str();
        let is_overdue = schedules::overdue(state, now).is_some();
        readings.sample(SignalGauge::BackupFailed, &[name], flag(state.problem.is_some()));
        readings.sample(SignalGauge::BackupOverdue, &[name], flag(is_overdue));
        if let Some(problem) = problem(state, now) {
            let observation = Observation::new(format!("backup_schedule/{name}"), f64::INFINITY, problem);
            readings.observations.push(observation.with("schedule", name));
        }
    }
}

/// Describes a schedule whose last attempt failed, or whose backup is overdue.
pub(crate) fn problem(state: &ScheduleState, now: Timestamp) -> Option<String> {
    let overdue = schedules::overdue(state, now).map(|due| {
        let due = format_timestamp(due.micros());
        format!("the backup that was due at {due} is overdue")
    });
    let failed = state
        .problem
        .as_ref()
        .map(|reason| format!("the last attempt failed: {reason}"));
    let parts: Vec<String> = overdue.into_iter().chain(failed).collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}
