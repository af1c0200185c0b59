//! Takes scheduled backups on one node, one at a time: the control group's leader, or a leader within all region restrictions.
//!
//! An attempt is recorded in the log before it writes anything, and stops when it is superseded or its node loses leadership. The
//! next attempt adopts the backup if it was published, and otherwise reuses the data that was stored.
//!
//! Invariant: expired backups are deleted only after a new one is verified and published.

use std::path::Path;
use std::time::Duration;

use covey_backup::create::{LogHistory, Request, Source as _, abandon, create};
use covey_backup::encryption::Keys;
use covey_backup::retention::{Retention, prune};
use covey_backup::{Backup, Occurrence};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::periodic::NextPass;
use covey_state::topology::backup::{Attempt, AttemptResult, BackupCommand, BackupSchedule, Published};
use covey_state::{GroupId, Timestamp};
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::schedules::{all, check_owner, pending, propose, resolve};
use super::source::{NodeSource, caller};
use crate::admin::fresh_catalog;
use crate::failures::LastFailures;

/// How often due times and leadership are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often each schedule's newest backup is looked up at its destination.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of characters stored of a problem.
const PROBLEM_CHARS_MAX: usize = 500;

/// Takes the backups that are due while this node is responsible for them.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("backups", CHECK_INTERVAL);
    let scheduler = Scheduler {
        context,
        looked_up_at: Instant::now(),
        lookups: LastFailures::new(),
    };
    task.run_paced(scheduler, |scheduler, next| Box::pin(scheduler.pass(next)))
}

struct Scheduler {
    context: Context,
    looked_up_at: Instant,
    /// The failed lookups of the latest round, by schedule.
    lookups: LastFailures<String>,
}

impl Scheduler {
    /// A backup that fails is not a failure of the pass: its schedule records and reports the problem.
    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        if self.looked_up_at.elapsed() >= LOOKUP_INTERVAL {
            self.lookups = replace_deleted(&self.context).await;
            self.looked_up_at = Instant::now();
        }
        let Some((name, attempt)) = next_attempt(&self.context) else {
            return self.lookups.result();
        };
        let recorded = run_attempt(&self.context, &name, attempt).await;
        if let Err(failure) = &recorded {
            let reason = chain(failure);
            tracing::warn!(
                schedule = name,
                reason,
                "failed to record a scheduled backup; retrying"
            );
        }
        // Lets the cached catalog catch up with the result.
        next.after(CHECK_INTERVAL);
        recorded.and(self.lookups.result())
    }
}

/// Whether this node takes the backups. It leads the first group of a namespace whose regions are within those of all others; if
/// there is none, the control group.
fn is_responsible(context: &Context) -> bool {
    let catalog = context.control.current();
    let narrowest = catalog.restricted().find(|it| {
        catalog
            .restricted()
            .all(|other| it.regions.is_within(&other.regions))
    });
    context
        .groups
        .leads(narrowest.map_or(GroupId::CONTROL, |it| GroupId::new(it.span.first)))
}

/// Requests a backup from each idle schedule whose newest one was deleted.
async fn replace_deleted(context: &Context) -> LastFailures<String> {
    let mut failures = LastFailures::new();
    let catalog = context.control.current();
    let now = context.clock.now();
    if catalog.is_fenced || !is_responsible(context) {
        return failures;
    }
    let idle: Vec<(BackupSchedule, String)> = all(&catalog)
        .filter(|state| check_owner(context, state).is_ok())
        .filter(|state| state.running.is_none() && pending(state, now).is_none())
        .filter_map(|state| Some((state.spec.clone(), state.newest.as_ref()?.1.name.clone())))
        .collect();
    for (spec, newest) in idle {
        let name = spec.name.clone();
        if let Err(failure) = replace_if_deleted(context, spec, newest).await {
            let reason = chain(&failure);
            tracing::warn!(
                schedule = name,
                reason,
                "failed to check the newest scheduled backup"
            );
            failures.record(name, Err(failure));
        }
    }
    failures
}

async fn replace_if_deleted(context: &Context, spec: BackupSchedule, newest: String) -> Result<(), Failure> {
    const ACTION: &str = "looking up a backup";
    let node = context.clone();
    let name = spec.name.clone();
    let lookup = covey_runtime::blocking::spawn(move || -> Result<bool, Failure> {
        let (root, _) = resolve(&node, &spec)?;
        Backup::is_in(&root, node.config.connections.buckets(), &newest)
            .map_err(|error| Failure::internal(ACTION, error))
    });
    if lookup.await.map_err(|error| Failure::internal(ACTION, error))?? {
        return Ok(());
    }
    tracing::warn!(
        schedule = name,
        "the newest scheduled backup was deleted; taking another"
    );
    propose(context, &caller(), BackupCommand::Request(name)).await
}

/// The schedule that has waited longest since its last backup, so that a slow one does not starve the others.
fn next_attempt(context: &Context) -> Option<(String, Attempt)> {
    let catalog = context.control.current();
    let now = context.clock.now();
    // A fenced cluster cannot record an attempt.
    if catalog.is_fenced || !is_responsible(context) {
        return None;
    }
    let ready = all(&catalog).filter(|state| state.not_before <= now && check_owner(context, state).is_ok());
    let due = ready.filter_map(|state| Some((state, pending(state, now)?)));
    let (state, due) = due.min_by_key(|(state, _)| state.newest.as_ref().map(|(_, backup)| backup.as_of))?;
    let attempt = Attempt {
        // An interrupted attempt may have published its backup, which is found by its due time.
        due: state.running.map_or(due, |interrupted| interrupted.due),
        node: context.groups.node(),
        started_at: now,
    };
    Some((state.spec.name.clone(), attempt))
}

async fn run_attempt(context: &Context, name: &str, attempt: Attempt) -> Result<(), Failure> {
    propose(
        context,
        &audited(name),
        BackupCommand::Begin(name.to_owned(), attempt),
    )
    .await?;
    let Some(mut cluster) = fresh_catalog(context, &caller()).await?.cluster else {
        return Ok(());
    };
    let state = cluster.backup_schedules.remove(name);
    let Some(state) = state.filter(|state| state.running == Some(attempt)) else {
        return Ok(());
    };
    let job = Job {
        source: NodeSource {
            context: context.clone(),
            cancelled: CancellationToken::new(),
        },
        cluster_id: Uuid::from_u128(cluster.id).to_string(),
        spec: state.spec,
        attempt,
    };
    // The node drops this future when it stops.
    let _cancel = job.source.cancelled.clone().drop_guard();
    let runtime = Handle::current();
    let work = covey_runtime::blocking::spawn(move || job.run(&runtime));
    let result = tokio::select! {
        result = work => result.unwrap_or_else(|error| failed(&error.to_string())),
        () = superseded(context, name, attempt) => return Ok(()),
    };
    match (&result.problem, &result.published) {
        (Some(reason), _) => tracing::warn!(schedule = name, reason, "a scheduled backup failed"),
        (None, Some(backup)) => {
            tracing::info!(schedule = name, backup = backup.name, "took a scheduled backup")
        }
        (None, None) => {}
    }
    propose(
        context,
        &audited(name),
        BackupCommand::Finish(name.to_owned(), attempt, result),
    )
    .await
}

/// The caller for the commands of a schedule that are audited.
fn audited(schedule: &str) -> Caller {
    caller().on_behalf_of("backup", format!("schedule {schedule}"))
}

/// Completes once the attempt must stop.
async fn superseded(context: &Context, name: &str, attempt: Attempt) {
    let mut ticks = interval(CHECK_INTERVAL);
    let mut was_seen = false;
    loop {
        ticks.tick().await;
        let catalog = context.control.current();
        let state = all(&catalog).find(|state| state.spec.name == name);
        let is_current = state.is_some_and(|state| state.running == Some(attempt));
        let is_paused = state.is_some_and(|state| check_owner(context, state).is_err());
        // The cached catalog may not have the attempt yet.
        if (was_seen && !is_current) || is_paused || !is_responsible(context) {
            return;
        }
        was_seen = is_current;
    }
}

/// The work of one attempt. It blocks on the destination.
struct Job {
    source: NodeSource,
    cluster_id: String,
    spec: BackupSchedule,
    attempt: Attempt,
}

impl Job {
    fn run(&self, runtime: &Handle) -> AttemptResult {
        let (root, keys) = match resolve(&self.source.context, &self.spec) {
            Ok(resolved) => resolved,
            Err(failure) => return failed(&chain(&failure)),
        };
        if !self.spec.is_encrypted && self.source.context.config.key.is_some() {
            tracing::warn!(
                schedule = self.spec.name,
                "data that is encrypted at rest is backed up in clear text; set the schedule without --plaintext"
            );
        }
        let occurrence = Occurrence {
            schedule: self.spec.name.clone(),
            due_micros: self.attempt.due.micros(),
        };
        let request = Request {
            root: &root,
            connections: Some(self.source.context.config.connections.buckets()),
            keys: &keys,
            history: LogHistory::Included,
            begun_at: self.attempt.started_at,
            scheduled: Some((self.cluster_id.clone(), occurrence)),
        };
        let creation = self
            .source
            .cancelled
            .run_until_cancelled(create(&self.source, &request));
        match runtime.block_on(creation) {
            Some(Ok(backup)) => self.published(&root, &keys, backup),
            Some(Err(error)) => failed(&error.to_string()),
            None => match abandon(&request) {
                Ok(()) => failed("the attempt was superseded"),
                Err(error) => failed(&error.to_string()),
            },
        }
    }

    fn published(&self, root: &Path, keys: &Keys, backup: Backup) -> AttemptResult {
        let is_complete = backup.manifest.is_complete();
        let lost = backup.manifest.missing_group_names();
        let name = backup.name;
        let missing = backup.manifest.missing.len();
        let not_pruned = self.delete_expired(root, keys, &name).err();
        let problem = match missing {
            _ if !lost.is_empty() => Some(format!(
                "backup `{name}` lacks {lost}, which had no quorum; see `covey recover groups`"
            )),
            0 => not_pruned.map(|reason| format!("expired backups were not deleted: {reason}")),
            _ => Some(format!(
                "backup `{name}` lacks {missing} artifacts that no reachable node had; `covey verify` lists them"
            )),
        };
        let published = Published {
            name,
            as_of: backup
                .manifest
                .cut_micros
                .map_or(self.attempt.due, Timestamp::from_micros),
            is_complete,
        };
        AttemptResult {
            published: Some(published),
            problem: problem.as_deref().map(truncate),
        }
    }

    fn delete_expired(&self, root: &Path, keys: &Keys, written: &str) -> Result<(), String> {
        self.source
            .check_cancelled()
            .map_err(|status| status.message().to_owned())?;
        // The retention may have been extended during the backup.
        let catalog = self.source.context.control.current();
        let current = all(&catalog).find(|state| state.spec.name == self.spec.name);
        let current = current.map_or(&self.spec, |state| &state.spec);
        let keep_for_micros = self.spec.keep_for_micros.max(current.keep_for_micros);
        let retention = Retention {
            cluster_id: &self.cluster_id,
            schedule: &self.spec.name,
            written,
            keep: self.spec.keep.max(current.keep) as usize,
            keep_after: self.attempt.started_at.plus_micros(-keep_for_micros),
        };
        let connections = self.source.context.config.connections.buckets();
        for backup in prune(root, connections, keys, &retention).map_err(|error| error.to_string())? {
            tracing::info!(schedule = self.spec.name, backup, "deleted an expired backup");
        }
        Ok(())
    }
}

fn failed(reason: &str) -> AttemptResult {
    AttemptResult {
        published: None,
        problem: Some(truncate(reason)),
    }
}

fn truncate(problem: &str) -> String {
    problem.chars().take(PROBLEM_CHARS_MAX).collect()
}
