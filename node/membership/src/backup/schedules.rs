//! Declares backup schedules, and determines when their backups are due.
//!
//! Invariant: a node writes backups only within its own `--allow-backup` locations, and checks them before every attempt.

use std::path::PathBuf;

use covey_backup::encryption::Keys;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::owners::paused_reason;
use covey_runtime::schedule;
use covey_sources::Address;
use covey_state::access::{Action, Object};
use covey_state::topology::backup::{BackupCommand, BackupSchedule, ScheduleState};
use covey_state::{Command, GroupId, Timestamp};

use crate::admin::fresh_catalog;

/// Creates or changes a schedule, if this node could run it.
pub async fn put(context: &Context, caller: &Caller, mut spec: BackupSchedule) -> Result<(), Failure> {
    schedule::check(&spec.schedule)?;
    let node = context.clone();
    let checked = spec.clone();
    let resolved = covey_runtime::blocking::spawn(move || resolve(&node, &checked)).await;
    let (root, _) = resolved.map_err(|error| Failure::internal("checking a backup destination", error))??;
    spec.destination = root.display().to_string();
    propose(context, caller, BackupCommand::Put(spec)).await
}

/// Requests a backup now, unless the schedule is paused.
pub async fn request(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    if let Some(state) = all(&catalog).find(|state| state.spec.name == name) {
        check_owner(context, state)?;
    }
    propose(context, caller, BackupCommand::Request(name)).await
}

/// The permissions that running a schedule requires. They are those needed to declare it.
pub fn permissions() -> Vec<(Action, Object)> {
    let call =
        covey_proto::access::call("covey.v1.Cluster/PutBackupSchedule").expect("the table has every call");
    call.permissions(&[]).expect("an empty message is well formed")
}

/// Fails with [`Failure::Denied`] while a schedule is paused because its owner has lost access.
pub fn check_owner(context: &Context, state: &ScheduleState) -> Result<(), Failure> {
    context.check_owner(state.owner.as_ref(), &permissions())
}

/// Sends a command to the control group.
pub async fn propose(context: &Context, caller: &Caller, command: BackupCommand) -> Result<(), Failure> {
    let command = Command::Backup(Box::new(command));
    context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await
        .map(drop)
}

/// All schedules with the state of their runs.
pub async fn list(context: &Context, caller: &Caller) -> Result<Vec<v1::BackupScheduleStatus>, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let now = context.clock.now();
    let status = |state: &ScheduleState| v1::BackupScheduleStatus {
        pending: pending(state, now).is_some(),
        overdue: overdue(state, now).is_some(),
        paused_reason: paused_reason(check_owner(context, state)).unwrap_or_default(),
        ..v1::BackupScheduleStatus::from(state.clone())
    };
    Ok(all(&catalog).map(status).collect())
}

/// The schedules in a catalog.
pub fn all(catalog: &ControlState) -> impl Iterator<Item = &ScheduleState> {
    catalog
        .cluster
        .iter()
        .flat_map(|cluster| cluster.backup_schedules.values())
}

/// The last due time up to `now`, unless its backup exists. One backup makes up for all earlier due times.
pub(super) fn pending(state: &ScheduleState, now: Timestamp) -> Option<Timestamp> {
    let requested = Some(state.requested_at).filter(|at| *at <= now);
    let due = schedule::last_due(&state.spec.schedule, now).max(requested);
    due.filter(|due| !state.covers(*due))
}

/// The due time of a backup that should have completed by `now`.
pub fn overdue(state: &ScheduleState, now: Timestamp) -> Option<Timestamp> {
    pending(state, now.plus_micros(-state.spec.overdue_after_micros))
}

/// The destination and keys of a schedule on this node. It reads local files.
pub(super) fn resolve(context: &Context, spec: &BackupSchedule) -> Result<(PathBuf, Keys), Failure> {
    let node = context.groups.node();
    let text = &spec.destination;
    let address = match text.parse::<Address>() {
        Ok(address @ Address::Directory(_)) => address,
        // Do not echo a URL that may contain a password.
        Err(reason) if reason.contains("must not contain credentials") => {
            return Err(Failure::invalid("destination", reason));
        }
        _ => {
            let reason = format!(
                "`{text}` must be an absolute path or s3://bucket/path, or a gs:// or abfss:// URL, without `..`"
            );
            return Err(Failure::invalid("destination", reason));
        }
    };
    if !context
        .config
        .allowed_backups
        .iter()
        .any(|allowed| address.is_within(allowed))
    {
        let reason = format!(
            "node {node} may not write backups to `{address}`; start every node with --allow-backup for this location"
        );
        return Err(Failure::Denied { reason });
    }
    let keys = match (spec.is_encrypted, &context.config.backup_key_file) {
        (false, _) => Ok(Keys::default()),
        (true, Some(file)) => Keys::read(file).map_err(|error| format!("on node {node}, {error}")),
        (true, None) => Err(format!(
            "node {node} has no backup key; start every node with --backup-key-file, or declare the schedule with --plaintext"
        )),
    };
    let keys = keys.map_err(|reason| Failure::invalid("encryption", reason))?;
    Ok((address.to_string().into(), keys))
}

#[cfg(test)]
mod tests {
    use covey_state::time_span::{DAY, HOUR};
    use covey_state::topology::backup::Published;
    use covey_state::topology::schedule::Schedule;

    use super::*;

    fn at(day: i64, hour: i64) -> Timestamp {
        Timestamp::from_micros(day * DAY + hour * HOUR)
    }

    #[test]
    fn backup_is_due_at_declaration_then_by_cron_and_overdue_after_the_grace_period() {
        let mut state = ScheduleState {
            spec: BackupSchedule {
                name: "nightly".to_owned(),
                destination: "/backups".to_owned(),
                schedule: Schedule {
                    cron: "0 3 * * *".to_owned(),
                    time_zone: "UTC".to_owned(),
                    since: at(1, 12),
                },
                keep: 7,
                keep_for_micros: 0,
                overdue_after_micros: 2 * HOUR,
                is_encrypted: false,
            },
            requested_at: at(1, 12),
            running: None,
            newest: None,
            problem: None,
            failures: 0,
            not_before: at(1, 12),
            owner: None,
        };
        let both = |state: &ScheduleState, now| (pending(state, now), overdue(state, now));
        assert_eq!(both(&state, at(1, 13)), (Some(at(1, 12)), None));
        let first = Published {
            name: "first".to_owned(),
            as_of: at(1, 12),
            is_complete: true,
        };
        state.newest = Some((at(1, 12), first));
        assert_eq!(both(&state, at(2, 2)), (None, None));
        assert_eq!(both(&state, at(2, 4)), (Some(at(2, 3)), None));
        assert_eq!(both(&state, at(5, 4)), (Some(at(5, 3)), Some(at(4, 3))));
    }
}
