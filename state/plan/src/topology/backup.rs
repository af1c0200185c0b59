//! Handles commands for backup schedules.

use covey_state::access::WorkOwner;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    abbreviate, check_limit, check_name, check_text, ensure, invalid, wrong_state,
};
use covey_state::time_span::SECOND;
use covey_state::topology::Cluster;
use covey_state::topology::backup::{
    Attempt, AttemptResult, BackupCommand, BackupSchedule, KEEP_MAX, SCHEDULES_MAX, ScheduleState,
};
use covey_state::topology::schedule::{Cron, Schedule};

use crate::draft::{Draft, PlanResult};

const KIND: &str = "backup schedule";

/// Handles a backup command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &BackupCommand) -> PlanResult {
    let mut cluster: Cluster = draft.require(&Key::Cluster, "cluster", "-")?;
    let now = draft.now;
    match command {
        BackupCommand::Put(spec) => put(&mut cluster, spec, draft.owner, now)?,
        BackupCommand::Remove(name) => {
            require(&mut cluster, name)?;
            cluster.backup_schedules.remove(name);
        }
        BackupCommand::Request(name) => {
            let state = require(&mut cluster, name)?;
            state.requested_at = now;
            retry_now(state);
        }
        BackupCommand::Begin(name, attempt) => begin(require(&mut cluster, name)?, *attempt)?,
        BackupCommand::Finish(name, attempt, result) => {
            finish(require(&mut cluster, name)?, *attempt, result, now)?;
            let complete = result.published.as_ref().filter(|backup| backup.is_complete);
            cluster.backup_as_of = cluster
                .backup_as_of
                .max(complete.map(|backup| backup.as_of.min(now)));
        }
    }
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Done)
}

fn require<'a>(cluster: &'a mut Cluster, name: &str) -> Result<&'a mut ScheduleState, Rejection> {
    cluster
        .backup_schedules
        .get_mut(name)
        .ok_or_else(|| Rejection::NotFound {
            kind: KIND.to_owned(),
            name: abbreviate(name),
        })
}

fn put(
    cluster: &mut Cluster,
    spec: &BackupSchedule,
    sender: Option<&WorkOwner>,
    now: Timestamp,
) -> Result<(), Rejection> {
    check(spec)?;
    let stored = cluster.backup_schedules.get(&spec.name);
    let mut state = ScheduleState {
        spec: spec.clone(),
        requested_at: now,
        running: None,
        newest: None,
        problem: None,
        failures: 0,
        not_before: now,
        owner: stored.map_or(sender, |stored| stored.owner.as_ref()).cloned(),
    };
    state.spec.schedule.since = now;
    if let Some(mut existing) = cluster.backup_schedules.remove(&spec.name)
        && existing.spec.destination == spec.destination
        && existing.spec.is_encrypted == spec.is_encrypted
    {
        let Schedule {
            cron,
            time_zone,
            since,
        } = &existing.spec.schedule;
        if (cron, time_zone) == (&spec.schedule.cron, &spec.schedule.time_zone) {
            state.spec.schedule.since = *since;
        }
        retry_now(&mut existing);
        existing.spec = state.spec;
        state = existing;
    }
    cluster.backup_schedules.insert(spec.name.clone(), state);
    check_limit(cluster.backup_schedules.len(), SCHEDULES_MAX, "backup schedules")
}

fn check(spec: &BackupSchedule) -> Result<(), Rejection> {
    check_name("name", &spec.name)?;
    check_text("destination", &spec.destination)?;
    check_text("schedule.cron", &spec.schedule.cron)?;
    check_text("schedule.time_zone", &spec.schedule.time_zone)?;
    Cron::parse(&spec.schedule.cron).map_err(|reason| invalid("schedule.cron", reason))?;
    ensure((1..=KEEP_MAX).contains(&spec.keep), "keep", || {
        format!("{} is not a number from 1 to {KEEP_MAX}", spec.keep)
    })?;
    ensure(spec.keep_for_micros >= 0, "keep_for", || {
        format!("{} microseconds is negative", spec.keep_for_micros)
    })?;
    ensure(spec.overdue_after_micros >= SECOND, "overdue_after", || {
        format!("{} microseconds is less than a second", spec.overdue_after_micros)
    })
}

/// Cancels the delay after a failure.
fn retry_now(state: &mut ScheduleState) {
    if state.failures > 0 {
        state.failures = 0;
        state.not_before = Timestamp::MIN;
    }
}

fn begin(state: &mut ScheduleState, attempt: Attempt) -> Result<(), Rejection> {
    if state.covers(attempt.due) || attempt.started_at < state.not_before {
        return Err(wrong_state(
            KIND,
            &state.spec.name,
            "not due",
            "wait for its next run",
        ));
    }
    state.running = Some(attempt);
    // Backups are named after the second in which they start.
    state.not_before = attempt.started_at.plus_micros(SECOND);
    Ok(())
}

fn finish(
    state: &mut ScheduleState,
    attempt: Attempt,
    result: &AttemptResult,
    now: Timestamp,
) -> Result<(), Rejection> {
    if state.running != Some(attempt) {
        let hint = "a later attempt or declaration has superseded it";
        return Err(wrong_state(
            KIND,
            &state.spec.name,
            "not running this attempt",
            hint,
        ));
    }
    check_text("problem", result.problem.as_deref().unwrap_or_default())?;
    state.running = None;
    state.problem.clone_from(&result.problem);
    if let Some(backup) = &result.published {
        state.newest = Some((attempt.due, backup.clone()));
        state.failures = 0;
    } else {
        state.failures = state.failures.saturating_add(1);
        state.not_before = now.plus_micros(state.retry_micros());
    }
    Ok(())
}
