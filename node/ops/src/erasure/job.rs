//! Makes an erasure resumable; see [`covey_state::governance::erasure::job`]. Since cluster version 5.
//!
//! Before its first change, an erasure stores its request in the group that it is about to change. It then reports its progress there
//! every few seconds. If the reports stop, that group's leader [repeats](super::resumption) the request.
//!
//! Invariant: an erasure that has erased anything has a record until it has erased everything.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_runtime::metrics::Maintenance;
use covey_state::access::ObjectKind;
use covey_state::governance::erasure::Erasure;
use covey_state::governance::erasure::job::{ErasureJob, ErasureProgress};
use covey_state::machine::output::CommandOutput;
use covey_state::{ClusterFeature, Command, Digest, GroupId, Key, Position};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{Report, Run, erased_project};

/// How often a running erasure reports its progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// An erasure counts as interrupted after this many microseconds without a report.
const SILENCE_MICROS: i64 = 30 * covey_state::time_span::SECOND;

/// What an erasure is working on.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Search,
    Events,
    Rows,
    Predictions,
    TrainingSets,
    BatchResults,
}

/// An erasure that runs on this node.
pub(super) struct Job {
    record: ErasureJob,
    /// The group that has the record, once there is one.
    group: OnceCell<GroupId>,
    step: Mutex<Step>,
    is_resumed: bool,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Search => "search",
            Self::Events => "events",
            Self::Rows => "rows",
            Self::Predictions => "predictions",
            Self::TrainingSets => "training sets",
            Self::BatchResults => "batch results",
        }
    }
}

impl Job {
    /// A job without a stored record, or one that is resumed from its record in a group.
    pub(super) fn new(record: ErasureJob, stored_in: Option<GroupId>) -> Self {
        Self {
            record,
            group: OnceCell::new_with(stored_in),
            step: Mutex::new(Step::Search),
            is_resumed: stored_in.is_some(),
        }
    }

    pub(super) fn set_step(&self, step: Step) {
        *self.step.lock() = step;
    }

    /// Stores the record in a group that is about to be changed, unless it is stored already.
    pub(super) async fn begin_in(&self, ctx: &Context, group: GroupId) -> Result<(), Failure> {
        let begin = || async {
            let mut record = self.record.clone();
            record.progress = progress(ctx, *self.step.lock());
            propose(ctx, group, Erasure::Begin(Box::new(record))).await?;
            Ok::<_, Failure>(group)
        };
        self.group.get_or_try_init(begin).await.map(drop)
    }

    /// Reports the progress periodically. Returns only if the job was resumed, and another request has finished it since.
    pub(super) async fn keep_alive(&self, ctx: &Context) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Some(group) = self.group.get() else { continue };
            let report = Erasure::Progress {
                id: self.record.id.clone(),
                progress: progress(ctx, *self.step.lock()),
            };
            match propose(ctx, *group, report).await {
                Ok((CommandOutput::Number(0), _)) if self.is_resumed => return,
                Ok(_) => {}
                Err(failure) => {
                    tracing::debug!(error = chain(&failure), "cannot report an erasure's progress")
                }
            }
        }
    }

    /// Ends this job, and the earlier ones for the same entities. Those that also have others are reported.
    pub(super) async fn finish(&self, run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
        let own: BTreeSet<&Digest> = self.record.hashes.iter().collect();
        let mut finished = Vec::new();
        for (group, job) in stored(run.ctx, run.caller).await? {
            if job.id == self.record.id || job.hashes.iter().all(|it| own.contains(it)) {
                finished.push((group, job.id));
            } else if job.hashes.iter().any(|it| own.contains(it)) {
                let what = "their join keys in the record of another erasure, until that has finished";
                report.left.add_general(what.to_owned());
            }
        }
        for position in try_join_all(finished.iter().map(|(group, id)| end(run.ctx, *group, id))).await? {
            report.add_position(position);
        }
        Ok(())
    }
}

/// A report of this node, now.
pub(super) fn progress(ctx: &Context, step: Step) -> ErasureProgress {
    ErasureProgress {
        node: ctx.groups.node(),
        step: step.name().to_owned(),
        at: ctx.clock.now(),
    }
}

/// Whether no node seems to run an erasure.
pub(super) fn is_interrupted(ctx: &Context, job: &ErasureJob) -> bool {
    job.progress.at.plus_micros(SILENCE_MICROS) < ctx.clock.now()
}

/// Deletes a record. The group's replicas must then purge it.
pub(super) async fn end(ctx: &Context, group: GroupId, id: &str) -> Result<Position, Failure> {
    let (_, position) = propose(ctx, group, Erasure::End { id: id.to_owned() }).await?;
    Ok(position)
}

async fn propose(
    ctx: &Context,
    group: GroupId,
    erasure: Erasure,
) -> Result<(CommandOutput, Position), Failure> {
    // The number of reports depends on the hardware.
    let is_counted = !matches!(erasure, Erasure::Progress { .. });
    let caller = Caller::internal("erasure").for_maintenance(is_counted.then_some(Maintenance::Erasure));
    let applied = ctx
        .groups
        .propose_unique(&caller, group, Command::Erase(erasure))
        .await?;
    Ok((applied.response, applied.position))
}

/// The records in the groups that the caller does not skip.
async fn stored(ctx: &Context, caller: &Caller) -> Result<Vec<(GroupId, ErasureJob)>, Failure> {
    let catalog = ctx.groups.fresh_catalog(caller).await?;
    if catalog.version().lacks(ClusterFeature::TargetedErasure) {
        return Ok(Vec::new());
    }
    let mut scans = Vec::new();
    for group in catalog.created_groups() {
        if group != GroupId::CONTROL && !caller.skips(group) {
            scans.push(stored_in(ctx, caller, group, Consistency::Linearizable));
        }
    }
    Ok(try_join_all(scans).await?.concat())
}

/// The records in one group.
pub(super) async fn stored_in(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    consistency: Consistency,
) -> Result<Vec<(GroupId, ErasureJob)>, Failure> {
    let first = Key::Erasure(String::new());
    let records = ctx
        .groups
        .scan_all(caller, group, first, same_kind, consistency)
        .await?;
    let jobs = records
        .into_iter()
        .filter_map(|(_, record)| ErasureJob::try_from(record).ok());
    Ok(jobs.map(|job| (group, job)).collect())
}

/// The unfinished erasures of the caller's project, or of all if the request covers them. Oldest first.
pub async fn list(
    ctx: &Context,
    caller: &Caller,
    visibility: &Visibility,
) -> Result<v1::ListErasuresReply, Failure> {
    let project = erased_project(caller, visibility, &ObjectKind::ERASED)?;
    let mut jobs = stored(ctx, caller).await?;
    jobs.retain(|(_, job)| project.is_none() || job.project.as_deref() == project);
    jobs.sort_by_key(|(_, job)| job.started_at);
    let describe = |(_, job): (GroupId, ErasureJob)| v1::UnfinishedErasure {
        interrupted: is_interrupted(ctx, &job),
        id: job.id,
        entities: job.keys.len() as u64,
        requested_by: job.requested_by,
        started_at_micros: job.started_at.micros(),
        node: job.progress.node.to_string(),
        step: job.progress.step,
        reported_at_micros: job.progress.at.micros(),
    };
    let erasures = jobs.into_iter().map(describe).collect();
    Ok(v1::ListErasuresReply { erasures })
}
