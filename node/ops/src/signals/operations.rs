//! The signals of operations: rollbacks, failed jobs and pipeline runs, backups and mirrors.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_files::format_timestamp;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{same_kind, same_named};
use covey_runtime::metrics::SignalGauge;
use covey_state::access::project::local_name;
use covey_state::jobs::job::{JobSpec, JobState};
use covey_state::jobs::pipeline;
use covey_state::serving::rollout;
use covey_state::serving::rollout::RolloutTransition;
use covey_state::time_span::DAY;
use covey_state::{Key, Record, Timestamp};

use super::{Observation, Readings, Scope, age, caller, flag};

/// How long a rollback or a failed job is reported, in microseconds.
const RECENT_MICROS: i64 = DAY;
/// The maximum number of failed jobs that are reported one by one. They are the newest.
const FAILED_JOBS_MAX: usize = 100;
/// A mirror that is further behind counts as retired and has no gauge, in microseconds.
const MIRROR_RETIRED_MICROS: i64 = 7 * DAY;

pub(super) fn rollbacks(context: &Context, scope: Scope<'_>) -> Readings {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    let since = context.clock.now().plus_micros(-RECENT_MICROS);
    for (name, record) in catalog
        .deployments
        .iter()
        .filter(|(name, _)| scope.includes(name))
    {
        let history = record.progress.iter().flat_map(|progress| &progress.history);
        let recent: Vec<&RolloutTransition> = history
            .filter(|step| step.to == rollout::Stage::RolledBack && step.at >= since)
            .collect();
        readings.sample(SignalGauge::Rollbacks, &[name], recent.len() as f64);
        let last_by_version: BTreeMap<u64, Timestamp> =
            recent.iter().map(|step| (step.version, step.at)).collect();
        for (version, at) in last_by_version {
            let at = format_timestamp(at.micros());
            let description =
                format!("version {version} was rolled back at {at}; see `covey deploy show {name}`");
            let observation = Observation::new(format!("deployment/{name}@{version}"), 1.0, description);
            readings
                .observations
                .push(observation.with("deployment", name).with("version", version));
        }
    }
    readings
}

pub(super) async fn failed_jobs(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let since = context.clock.now().plus_micros(-RECENT_MICROS);
    let mut failed: Vec<(Timestamp, String, &'static str)> = Vec::new();
    for group in context.groups.data_groups() {
        let caller = caller();
        let mut pages = context.groups.pages(
            &caller,
            group,
            Key::Job(String::new()),
            same_kind,
            Consistency::Local,
        );
        while let Some(page) = pages.next().await? {
            for (_, record) in page {
                if let Record::Job(job) = record
                    && matches!(job.state, JobState::Failed { .. })
                    && job.updated_at >= since
                    && scope.includes(&job.id)
                {
                    failed.push((job.updated_at, job.id.clone(), kind_of(&job.spec)));
                }
            }
        }
    }
    let mut readings = Readings::default();
    for kind in ["training", "batch", "custom", "dataset"] {
        let count = failed.iter().filter(|(_, _, found)| *found == kind).count();
        readings.sample(SignalGauge::FailedJobs, &[kind], count as f64);
    }
    failed.sort_by_key(|(at, ..)| Reverse(*at));
    for (at, id, kind) in failed.into_iter().take(FAILED_JOBS_MAX) {
        let description = format!("the {kind} job failed at {}", format_timestamp(at.micros()));
        let observation = Observation::new(format!("job/{id}"), 1.0, description);
        readings.observations.push(observation.with("job", id));
    }
    Ok(readings)
}

const fn kind_of(spec: &JobSpec) -> &'static str {
    match (&spec.batch, &spec.run) {
        (Some(_), _) => "batch",
        (None, Some(_)) => "custom",
        (None, None) if spec.build.is_some() => "dataset",
        (None, None) => "training",
    }
}

pub(super) async fn pipelines(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    for name in scope.names(&catalog.pipelines) {
        let last = last_run(context, &name, pipeline::Stage::is_final).await?;
        let failed = last.filter(|run| matches!(run.stage, pipeline::Stage::Failed { .. }));
        let failed_run = failed.map(|run| run.number);
        readings.sample(SignalGauge::PipelineFailed, &[&name], flag(failed_run.is_some()));
        if let Some(run) = failed_run {
            let observation = Observation::new(format!("pipeline/{name}"), 1.0, format!("run {run} failed"));
            readings
                .observations
                .push(observation.with("pipeline", name).with("run", run));
        }
    }
    Ok(readings)
}

/// The decisions that changed in the last successful run of each replay pipeline.
pub(super) async fn replays(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    for name in scope.names(&catalog.pipelines) {
        if !catalog.pipelines[&name].is_replay() {
            continue;
        }
        let last = last_run(context, &name, |it| matches!(it, pipeline::Stage::Written { .. })).await?;
        let Some(run) = last.filter(|run| run.pipeline.is_replay()) else {
            continue;
        };
        if let pipeline::Stage::Written { job, rows, .. } = run.stage {
            let job = local_name(&job);
            let description =
                format!("{rows} decisions would change with today's data; see `covey replay --show {job}`");
            let observation = Observation::new(format!("pipeline/{name}"), rows as f64, description);
            readings
                .observations
                .push(observation.with("pipeline", name).with("run", run.number));
        }
    }
    Ok(readings)
}

/// A pipeline's newest run in a stage that is wanted.
async fn last_run(
    context: &Context,
    name: &str,
    is_wanted: fn(&pipeline::Stage) -> bool,
) -> Result<Option<Box<pipeline::PipelineRun>>, Failure> {
    let caller = caller();
    let group = context.groups.group_of_name(name);
    let first = Key::PipelineRun(name.to_owned(), 0);
    let mut pages = context
        .groups
        .pages(&caller, group, first, same_named, Consistency::Local);
    let mut last = None;
    while let Some(page) = pages.next().await? {
        for (_, record) in page {
            if let Record::PipelineRun(run) = record
                && is_wanted(&run.stage)
            {
                last = Some(run);
            }
        }
    }
    Ok(last)
}

/// Without a backup, rules see the age of the cluster.
pub(super) fn backup(catalog: &ControlState, now: Timestamp) -> Readings {
    let mut readings = Readings::default();
    let Some(cluster) = &catalog.cluster else {
        return readings;
    };
    if let Some(as_of) = cluster.backup_as_of {
        readings.sample(SignalGauge::BackupAge, &[], age(as_of, now));
    }
    super::backups::measure(&mut readings, catalog, now);
    let observation = recovery_point("backup", cluster.backup_as_of, cluster.created_at, now);
    readings.observations.push(observation);
    readings
}

/// Without a mirror, rules see the age of the cluster.
pub(super) fn mirror(catalog: &ControlState, now: Timestamp) -> Readings {
    let mut readings = Readings::default();
    let Some(cluster) = &catalog.cluster else {
        return readings;
    };
    if let Some(as_of) = cluster
        .mirror_as_of
        .filter(|as_of| as_of.plus_micros(MIRROR_RETIRED_MICROS) > now)
    {
        readings.sample(SignalGauge::MirrorLag, &[], age(as_of, now));
    }
    let observation = recovery_point("mirror", cluster.mirror_as_of, cluster.created_at, now);
    readings.observations.push(observation);
    readings
}

fn recovery_point(
    copy: &str,
    as_of: Option<Timestamp>,
    created_at: Timestamp,
    now: Timestamp,
) -> Observation {
    let description = match as_of {
        Some(as_of) => format!(
            "no {copy} has the writes since {}",
            format_timestamp(as_of.micros())
        ),
        None => format!("no {copy} of this cluster has been reported"),
    };
    Observation::new(
        "cluster".to_owned(),
        age(as_of.unwrap_or(created_at), now),
        description,
    )
}
