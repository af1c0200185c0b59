//! Records Covey's own jobs and pipeline runs as runs of an experiment.
//!
//! A group's leader reads the changes and writes them to the runs. Ids, times and steps are derived from the job, so a repeat by
//! another leader is idempotent. The job itself is neither modified nor blocked.

mod tracked_run;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{LedGroups, same_kind};
use covey_runtime::lineage;
use covey_state::access::project::qualify;
use covey_state::governance::lineage::is_class_metric;
use covey_state::jobs::job::Job;
use covey_state::machine::expiry::{Expiry, FINISHED_WORK_RETENTION_MICROS};
use covey_state::registry::tracking::SOFT_DELETE_RETENTION_MICROS;
use covey_state::{ClusterFeature, GroupId, Key, Record, Rejection, Timestamp};
use futures::future::BoxFuture;

use super::{ExperimentOptions, create_experiment, experiment_named};
use tracked_run::TrackedRun;

/// Each project's experiment for Covey's own jobs.
pub const EXPERIMENT: &str = "Covey";
/// How often this node looks for changes in the groups that it leads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the runs up to date.
pub fn sync_runs(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("runs of jobs", POLL_INTERVAL);
    let sync = RunSync {
        led: LedGroups::new(context.groups.clone()),
        context,
        cursors: BTreeMap::new(),
        failures: BTreeMap::new(),
    };
    task.run(sync, |sync| Box::pin(sync.pass()))
}

/// The state between polls.
struct RunSync {
    context: Context,
    led: LedGroups,
    cursors: BTreeMap<GroupId, Timestamp>,
    /// The groups whose last poll failed. A pass skips most unchanged groups.
    failures: BTreeMap<GroupId, Failure>,
}

impl RunSync {
    async fn pass(&mut self) -> Result<(), Failure> {
        let context = &self.context;
        // Older nodes do not support runs.
        if context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::Tracking)
        {
            return Ok(());
        }
        for group in self.led.poll_changed() {
            match sync_group(context, group, &mut self.cursors).await {
                Ok(()) => self.failures.remove(&group),
                Err(failure) => self.failures.insert(group, failure),
            };
        }
        self.failures.retain(|group, _| context.groups.leads(*group));
        match self.failures.first_key_value() {
            Some((group, failure)) => Err(failure.restated(format!("tracking the jobs of {group}"))),
            None => Ok(()),
        }
    }
}

/// Records a group's open jobs and pipeline runs, and those that have ended since the last poll.
async fn sync_group(
    context: &Context,
    group: GroupId,
    cursors: &mut BTreeMap<GroupId, Timestamp>,
) -> Result<(), Failure> {
    let caller = Caller::internal("runs of jobs");
    // Runs of jobs that ended earlier may have been purged, and must not be recreated.
    let first = || {
        context
            .clock
            .now()
            .plus_micros(FINISHED_WORK_RETENTION_MICROS - SOFT_DELETE_RETENTION_MICROS)
    };
    let since = cursors.get(&group).copied().unwrap_or_else(first);
    let mut keys = open_keys(context, &caller, group).await?;
    let (finished, last) = ended_since(context, &caller, group, since).await?;
    keys.extend(finished);
    if keys.is_empty() {
        return Ok(());
    }
    let records = context
        .groups
        .get_many(&caller, group, keys.clone(), Consistency::Local)
        .await?;
    let catalog = context.control.current();
    let mut experiments = BTreeMap::new();
    for (key, record) in keys.iter().zip(records) {
        let (Some(name), Some(tracked)) = (key.name(), record.as_ref().and_then(TrackedRun::from_record))
        else {
            continue;
        };
        let mut tracked = tracked.in_home_of(context, name);
        let existing = tracked.fetch_run(context, &caller).await?;
        if tracked.is_synced(existing.as_ref()) {
            continue;
        }
        if let Some(Record::Job(job)) = &record
            && has_pii_classes(context, &caller, job).await?
        {
            tracked.remove_class_metrics();
        }
        let experiment = match catalog.qualifier(name) {
            Some(project) => qualify(&project.name, EXPERIMENT),
            // The jobs of a deleted project outlive it.
            None if catalog
                .unknown_qualifier(name)
                .is_some_and(|it| catalog.access.rules.is_deleted_project(it)) =>
            {
                continue;
            }
            None => EXPERIMENT.to_owned(),
        };
        let id = match experiments.get(&experiment).copied() {
            Some(id) => id,
            None => ensure_experiment(context, &caller, &experiment).await?,
        };
        experiments.insert(experiment, id);
        let logged = existing.map_or(0, |run| run.counts.points);
        match tracked.write(context, id, logged).await {
            // The rejection concerns this run alone, and no retry changes it.
            Err(Failure::Rejected(reason)) => tracing::warn!(%group, %reason, "cannot record a job as a run"),
            written => written?,
        }
    }
    cursors.insert(group, last);
    Ok(())
}

/// Whether a job has metrics that are named after the values of a PII label. Runs are not masked, so they must not have these.
async fn has_pii_classes(context: &Context, caller: &Caller, job: &Job) -> Result<bool, Failure> {
    let catalog = context.control.current();
    let spec = &job.spec;
    if !job.metrics.keys().any(|name| is_class_metric(name)) || !catalog.has_pii() {
        return Ok(false);
    }
    let Some(dataset) =
        lineage::stored_manifest(context, caller, &spec.dataset, spec.dataset_version).await?
    else {
        return Ok(true);
    };
    let provenance = lineage::of_dataset(context, caller, &dataset.spec, dataset.service_revision).await?;
    Ok(!catalog.lineage().label_sources(&provenance).is_empty())
}

/// The keys of the jobs and pipeline runs that are still open.
async fn open_keys(context: &Context, caller: &Caller, group: GroupId) -> Result<Vec<Key>, Failure> {
    let mut found = Vec::new();
    for from in [Key::OpenJob(String::new()), Key::OpenRun(String::new(), 0)] {
        let keys = context
            .groups
            .scan_all(caller, group, from, same_kind, Consistency::Local)
            .await?;
        found.extend(keys.into_iter().filter_map(|(key, _)| match key {
            Key::OpenJob(id) => Some(Key::Job(id)),
            Key::OpenRun(name, number) => Some(Key::PipelineRun(name, number)),
            _ => None,
        }));
    }
    Ok(found)
}

/// The keys of jobs and pipeline runs whose deletion is scheduled at or after `since`, and the latest such time. Deletion is
/// always a fixed time after completion.
async fn ended_since(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    since: Timestamp,
) -> Result<(Vec<Key>, Timestamp), Failure> {
    let mut found = Vec::new();
    let mut last = since;
    let from = Key::Due(since, Expiry::Responses(Timestamp::MIN));
    let mut pages = context
        .groups
        .pages(caller, group, from, same_kind, Consistency::Local);
    while let Some(page) = pages.next().await? {
        for (key, _) in page {
            let Key::Due(at, due) = key else { continue };
            let ended = match due {
                Expiry::Job(id) => Key::Job(id),
                Expiry::PipelineRun(name, number) => Key::PipelineRun(name, number),
                _ => continue,
            };
            found.push(ended);
            last = at;
        }
    }
    Ok((found, last))
}

/// The id of the experiment with this name, which is created if necessary.
async fn ensure_experiment(context: &Context, caller: &Caller, name: &str) -> Result<u64, Failure> {
    match create_experiment(context, caller, name, ExperimentOptions::default()).await {
        Ok(experiment) => Ok(experiment.id),
        Err(Failure::Rejected(Rejection::Exists { .. })) => {
            Ok(experiment_named(context, caller, name).await?.id)
        }
        Err(failure) => Err(failure),
    }
}
