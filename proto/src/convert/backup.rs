//! Conversions for backup schedules. The state machine validates the values.

use covey_state::Timestamp;
use covey_state::time_span::HOUR;
use covey_state::topology::backup::{BackupSchedule, ScheduleState};
use covey_state::topology::schedule::Schedule;

use crate::v1;

/// The number of backups kept by a schedule that specifies none.
const KEEP_DEFAULT: u32 = 7;

impl From<v1::BackupSchedule> for BackupSchedule {
    fn from(wire: v1::BackupSchedule) -> Self {
        Self {
            name: wire.name,
            destination: wire.destination,
            schedule: Schedule {
                cron: wire.cron,
                time_zone: if wire.time_zone.is_empty() { "UTC".to_owned() } else { wire.time_zone },
                since: Timestamp::default(),
            },
            keep: wire.keep.unwrap_or(KEEP_DEFAULT),
            keep_for_micros: wire.keep_for_micros,
            overdue_after_micros: wire.overdue_after_micros.unwrap_or(HOUR),
            is_encrypted: !wire.plaintext,
        }
    }
}

impl From<BackupSchedule> for v1::BackupSchedule {
    fn from(spec: BackupSchedule) -> Self {
        Self {
            name: spec.name,
            destination: spec.destination,
            cron: spec.schedule.cron,
            time_zone: spec.schedule.time_zone,
            keep: Some(spec.keep),
            keep_for_micros: spec.keep_for_micros,
            overdue_after_micros: Some(spec.overdue_after_micros),
            plaintext: !spec.is_encrypted,
        }
    }
}

/// `pending` and `overdue` depend on the time, and are left unset.
impl From<ScheduleState> for v1::BackupScheduleStatus {
    fn from(state: ScheduleState) -> Self {
        let newest = state.newest.map(|(_, backup)| backup);
        Self {
            schedule: Some(state.spec.into()),
            running_on: state
                .running
                .map(|attempt| attempt.node.to_string())
                .unwrap_or_default(),
            newest_as_of_micros: newest.as_ref().map_or(0, |backup| backup.as_of.micros()),
            newest: newest.map(|backup| backup.name).unwrap_or_default(),
            problem: state.problem.unwrap_or_default(),
            owner: covey_state::access::WorkOwner::label(state.owner.as_ref()),
            ..Self::default()
        }
    }
}
