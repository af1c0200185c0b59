//! Findings about failed and overdue scheduled backups. Pure.

use covey_membership::backup::schedules;
use covey_proto::v1::{Finding, Severity};
use covey_runtime::control::ControlState;
use covey_state::Timestamp;

use super::finding;
use crate::signals::backups::problem;

pub(super) fn examine(catalog: &ControlState, now: Timestamp) -> Vec<Finding> {
    let findings = schedules::all(catalog).filter_map(|state| {
        let name = &state.spec.name;
        let next = format!("fix the cause, then run `covey backup schedule run {name}`");
        let subject = format!("backup_schedule/{name}");
        Some(finding(
            Severity::Warning,
            ("backup", &subject),
            problem(state, now)?,
            next,
        ))
    });
    findings.collect()
}
