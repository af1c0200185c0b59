//! Entity erasure: removes all of an entity's data, first through the log and then from every node's files.
//!
//! The groups are searched for matching records, which are erased by commands (`state/src/governance/erasure.rs`). A node that was down
//! learns of the erasure from the log, and purges its files when it returns. A dry run is the same search without the commands.
//!
//! For example, erasing `card_id=card-7` first adds the card to the suppression list, so that sources cannot bring its rows back. It
//! then erases the card's rows, its logged predictions and the training sets that hold it. Finally, each node *purges*: it removes the
//! old values from its Raft logs, state files and artifact chunks. A model that was trained on the card is only reported, because
//! versions are immutable.
//!
//! If the request is interrupted, another node resumes it (`job.rs`).
//!
//! Invariants: nothing is reported as erased before it is committed; a request can be repeated at any time, and covers data added
//! since; anything that may still hold the entities' data is reported.

mod batches;
mod builds;
mod concurrency;
mod contents;
mod copies;
mod datasets;
mod event_log;
mod examples;
mod exports;
mod job;
mod jobs;
mod lineage;
mod lookups;
mod models;
mod predictions;
mod purge;
mod qualifier;
mod records;
mod related;
mod replays;
mod report;
mod resumption;
mod rewrite;
mod skipped;
mod streams;
pub mod suppression;
mod target;
mod unsearched;

use std::collections::BTreeSet;
use std::time::Duration;

use covey_auth::Visibility;
use covey_membership::recovery;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Maintenance;
use covey_runtime::rows::TableRows;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::governance::audit::recordable;
use covey_state::governance::erasure::job::ErasureJob;
use covey_state::rows::suppression::SuppressionLevel;
use covey_state::{ClusterFeature, ClusterVersion, GroupId, Rejection};
use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use builds::Builds;
use copies::Copies;
use datasets::DatasetFindings;
use event_log::ErasedEvents;
use job::{Job, Step};
use lineage::Lineage;
use report::Report;
use target::Target;

pub use job::list;
pub use purge::{purge_local, run_purger};
pub use resumption::run_resumer;

/// How long a group that seems to have no quorum gets to respond, before an erasure continues without it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How to erase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether to only report what would change.
    pub dry_run: bool,
    /// Whether an affected training set gets a new version without the entities' rows.
    pub rewrite_datasets: bool,
    /// Whether to leave the purge to each node's schedule.
    pub defer_purge: bool,
}

/// Whether a file contains one of the entities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// At least one row matches.
    Present,
    /// No row matches.
    Absent,
    /// It cannot be determined.
    Possible,
    /// The file was erased before this request, and its lineage includes the entities.
    ErasedEarlier,
}

/// What every step of an erasure needs.
struct Run<'a> {
    ctx: &'a Context,
    caller: &'a Caller,
    catalog: &'a ControlState,
    target: &'a Target,
    lineage: Lineage<'a>,
    options: Options,
    /// What the report may name, and how; `None` for the stored names of all objects.
    visibility: Option<&'a Visibility>,
    /// Whether it repeats a listed erasure. The groups that it skips then have that erasure or get their own repetition, and are not down.
    is_repetition: bool,
    /// The events of stored streams that refer to the entities.
    events: Vec<ErasedEvents>,
    /// Their values in the features of other entities.
    copies: Copies,
    /// Whether all these events have left their streams.
    has_erased_events: bool,
    /// What makes it resumable.
    job: Option<&'a Job>,
}

/// Where an erasure comes from.
enum Request<'a> {
    /// A client, for one project or for all.
    New {
        entities: &'a TableRows,
        project: Option<&'a str>,
    },
    /// The record of an interrupted erasure, which is in this group.
    Resumed(GroupId, Box<ErasureJob>),
}

/// Erases the entities that have these join keys, one in each row: those of the caller's project, or of all if the request covers
/// them. The report names an object of another project only if the caller may describe it.
pub fn erase<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    entities: &'a TableRows,
    options: Options,
    visibility: &'a Visibility,
) -> BoxFuture<'a, Result<v1::EraseEntitiesReply, Failure>> {
    Box::pin(async move {
        let project = erased_project(caller, visibility, &ObjectKind::ERASED)?;
        // An erasure must search the home of every project.
        let catalog = ctx.groups.sync_catalog(caller).await?;
        check_cluster(catalog.version(), options)?;
        let lost = recovery::lost_groups(ctx, PROBE_TIMEOUT.min(caller.remaining() / 4)).await;
        let caller = &caller
            .clone()
            .skipping(lost)
            .for_maintenance(Maintenance::Erasure);
        let target = Target::resolve(&catalog, entities, project)
            .map_err(|failure| ctx.control.adjust_not_found(failure))?;
        qualifier::check_unambiguous(&catalog, &target)?;
        target.check_stored_keys()?;
        let run = Run {
            options,
            visibility: Some(visibility),
            ..Run::new(ctx, caller, &catalog, &target).await?
        };
        if options.dry_run || !run.is_v3() {
            return erase_once(run).await;
        }
        erase_resumably(run, Request::New { entities, project }).await
    })
}

/// Adds the entities to the suppression list, and erases them as a job.
async fn erase_resumably(run: Run<'_>, request: Request<'_>) -> Result<v1::EraseEntitiesReply, Failure> {
    let Run {
        ctx,
        caller,
        catalog,
        target,
        ..
    } = run;
    let hashes = suppression::record(ctx, caller, catalog, target, SuppressionLevel::Sources).await?;
    let job = match request {
        Request::Resumed(group, record) => Job::new(*record, Some(group)),
        Request::New { entities, project } => {
            let record = ErasureJob {
                id: Uuid::new_v4().simple().to_string(),
                project: project.map(str::to_owned),
                names: entities.names().to_vec(),
                keys: target.given.clone(),
                hashes: hashes.clone(),
                rewrite_datasets: run.options.rewrite_datasets,
                defer_purge: run.options.defer_purge,
                requested_by: recordable(&caller.by),
                started_at: ctx.clock.now(),
                progress: job::progress(ctx, Step::Search),
            };
            Job::new(record, None)
        }
    };
    let mut run = Run {
        job: run.is_targeted().then_some(&job),
        ..run
    };
    let mut report = Report::default();
    tokio::select! {
        erased = erase_everywhere(&mut run, &mut report) => erased?,
        () = job.keep_alive(ctx) => return Ok(v1::EraseEntitiesReply::default()),
    }
    let is_covered = check_covered(caller);
    if is_covered.is_ok() {
        suppression::complete(ctx, caller, catalog, &hashes).await?;
        job.finish(&run, &mut report).await?;
    }
    let reply = purge_and_reply(&run, report).await;
    is_covered.map(|()| reply)
}

/// Fails if the erasure has left out groups. Its entries then stay pending.
fn check_covered(caller: &Caller) -> Result<(), Failure> {
    let skipped: Vec<String> = caller.skipped().iter().map(ToString::to_string).collect();
    if skipped.is_empty() {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "group".to_owned(),
        name: skipped.join(", "),
        state: "without a quorum, so the entities are erased only in the other groups".to_owned(),
        hint: "repeat the erasure when its nodes are back; `covey recover groups` also completes it"
            .to_owned(),
    }))
}

/// Like [`authorized_project`], but the permission to erase is enough.
fn erased_project<'a>(
    caller: &'a Caller,
    visibility: &Visibility,
    kinds: &[ObjectKind],
) -> Result<Option<&'a str>, Failure> {
    let erases_all = visibility.allows(Action::Erase, &Object::all(ObjectKind::Entity));
    authorized_project(caller, visibility, if erases_all { &[] } else { kinds })
}

/// The project of a request; `None` if it covers all, for which the caller must be allowed to alter these kinds cluster-wide.
fn authorized_project<'a>(
    caller: &'a Caller,
    visibility: &Visibility,
    kinds: &[ObjectKind],
) -> Result<Option<&'a str>, Failure> {
    if !caller.lists_all_projects() {
        return Ok(Some(caller.scope().project()));
    }
    // A role that is limited to the default project has been authorized only for that one.
    for kind in kinds {
        visibility.require(Action::Alter, Object::all(*kind))?;
    }
    Ok(None)
}

/// Erases entities of the caller's project that are on the suppression list already, and keeps their rows after the cutoffs.
async fn erase_listed(
    ctx: &Context,
    caller: &Caller,
    entities: &TableRows,
    cutoffs: suppression::Cutoffs,
) -> Result<v1::EraseEntitiesReply, Failure> {
    let catalog = ctx.control.current();
    let mut target = Target::resolve_with(
        &catalog,
        entities,
        Some(caller.scope().project()),
        target::Spelling::Stored,
    )?;
    target.cutoffs = cutoffs;
    let run = Run {
        is_repetition: true,
        ..Run::new(ctx, caller, &catalog, &target).await?
    };
    erase_once(run).await
}

/// Runs an erasure that the suppression list has already, or cannot have.
async fn erase_once(mut run: Run<'_>) -> Result<v1::EraseEntitiesReply, Failure> {
    let mut report = Report::default();
    erase_everywhere(&mut run, &mut report).await?;
    Ok(purge_and_reply(&run, report).await)
}

async fn erase_everywhere(run: &mut Run<'_>, report: &mut Report) -> Result<(), Failure> {
    related::report(run, report).await?;
    run.events = event_log::find(run).await?;
    run.copies = Copies::find(run).await?;
    let sets = erase_data(run, report).await?;
    let run = &*run;
    run.set_step(Step::BatchResults);
    let batches = batches::erase(run, &sets, report).await?;
    exports::report(run, &sets, &batches, report).await?;
    // Likewise listed before the models.
    jobs::report_others(run, &sets, report).await?;
    models::report(run, &sets, report).await?;
    run.copies.report_computed(run, report);
    unsearched::report(run, report).await?;
    if run.target.is_exclusive() {
        let what = "columns that are only named like the join keys, because the request names one entity";
        report.unsearched.add_general(what.to_owned());
    }
    for group in run.caller.skipped() {
        report
            .unsearched
            .add_general(format!("group {group}, which has no quorum"));
    }
    Ok(())
}

async fn purge_and_reply(run: &Run<'_>, report: Report) -> v1::EraseEntitiesReply {
    let nodes = if run.options.dry_run {
        Vec::new()
    } else if run.options.defer_purge {
        purge::deferred(run.ctx)
    } else {
        purge::purge_cluster(run.ctx, &run.node_caller(), &report.positions()).await
    };
    report.into_reply(nodes)
}

/// Erases the events, rows, predictions and training sets.
async fn erase_data(run: &mut Run<'_>, report: &mut Report) -> Result<DatasetFindings, Failure> {
    let (own_streams, other_streams) = streams::covered(run);
    let lost = streams::LostEvents::suppress(run, report).await?;
    let mut builds = Builds::default();
    let mut sets = DatasetFindings::new();
    let has_copies = !run.copies.is_empty() && !run.options.dry_run;
    if has_copies {
        // A repeated erasure finds the copies only while the streams have the events.
        run.set_step(Step::Predictions);
        covey_drift::flush_buffers(run.ctx, &run.node_caller()).await;
        predictions::erase_copies(run, report).await?;
        records::erase_receipt_copies(run, report).await?;
        if !own_streams.is_empty() {
            builds.filter(run, report).await?;
            datasets::erase(run, &mut sets, report).await?;
        }
    }
    run.set_step(Step::Events);
    streams::erase(run, own_streams, &lost, report).await?;
    run.set_step(Step::Rows);
    // Erase rows first, so that no later prediction or training set uses them.
    records::erase_rows(run, report).await?;
    skipped::erase(run, report).await?;
    run.set_step(Step::Predictions);
    // Nodes buffer their newest predictions for a few seconds.
    covey_drift::flush_buffers(run.ctx, &run.node_caller()).await;
    let deployments = predictions::erase(run, report).await?;
    records::erase_receipts(run, report).await?;
    run.set_step(Step::TrainingSets);
    builds.filter(run, report).await?;
    datasets::erase(run, &mut sets, report).await?;
    event_log::report_datasets(run, &deployments, &sets, report).await?;
    if !other_streams.is_empty() {
        run.set_step(Step::Events);
        // The search of a training set reads the events of its spine.
        streams::erase(run, other_streams, &lost, report).await?;
        if !run.options.dry_run {
            run.has_erased_events = true;
            builds.filter(run, report).await?;
            datasets::erase(run, &mut sets, report).await?;
        }
    }
    if has_copies {
        covey_drift::flush_buffers(run.ctx, &run.node_caller()).await;
    }
    // Until now, windows could copy the values again.
    predictions::erase_copies(run, report).await?;
    records::erase_receipt_copies(run, report).await?;
    Ok(sets)
}

fn check_cluster(version: ClusterVersion, options: Options) -> Result<(), Failure> {
    let (required, what) = match (options.dry_run, options.rewrite_datasets) {
        (true, _) => (ClusterVersion::V3, "plan an erasure"),
        (false, true) => (ClusterVersion::V3, "rewrite training sets"),
        (false, false) => (ClusterVersion::V2, "erase entities"),
    };
    if version >= required {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: format!("too old to {what}"),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}

impl<'a> Run<'a> {
    async fn new(
        ctx: &'a Context,
        caller: &'a Caller,
        catalog: &'a ControlState,
        target: &'a Target,
    ) -> Result<Self, Failure> {
        let versions = models::list(ctx, caller).await?;
        Ok(Self {
            ctx,
            caller,
            catalog,
            target,
            lineage: Lineage::new(catalog, target, versions),
            options: Options::default(),
            visibility: None,
            is_repetition: false,
            events: Vec::new(),
            copies: Copies::default(),
            has_erased_events: false,
            job: None,
        })
    }

    fn set_step(&self, step: Step) {
        if let Some(job) = self.job {
            job.set_step(step);
        }
    }

    /// The caller for a step on every node. It skips no group, because garbage collection must know all references, so it gives
    /// up early if one may be lost.
    fn node_caller(&self) -> Caller {
        if self.caller.skipped().is_empty() {
            self.caller.clone()
        } else {
            let limit = PROBE_TIMEOUT.min(self.caller.remaining() / 4);
            self.caller
                .clone()
                .skipping(BTreeSet::new())
                .with_deadline(Instant::now() + limit)
        }
    }

    /// Whether all nodes have the searches of cluster version 3.
    fn is_v3(&self) -> bool {
        self.catalog.version().supports(ClusterFeature::Suppression)
    }

    /// Whether all nodes have the searches and filters of cluster version 5.
    fn is_targeted(&self) -> bool {
        self.catalog.version().supports(ClusterFeature::TargetedErasure)
    }

    /// The project that owns an object.
    fn project_of<'n>(&self, kind: ObjectKind, name: &'n str) -> &'n str {
        self.catalog.access.rules.project_of(kind, name)
    }

    /// The name under which the caller knows an object; `None` if the report must not name it.
    fn show(&self, kind: ObjectKind, name: &str) -> Option<String> {
        let Some(visibility) = self.visibility else {
            return Some(name.to_owned());
        };
        let scope = visibility.scope();
        let is_visible = self.project_of(kind, name) == scope.project() || visibility.describes(kind, name);
        is_visible.then(|| match kind {
            ObjectKind::Job | ObjectKind::Experiment => scope.display_label(name).into_owned(),
            _ => scope.display(name).into_owned(),
        })
    }

    /// Like [`Self::show`], for an object that the description of another one mentions.
    fn mention(&self, kind: ObjectKind, name: &str) -> String {
        self.show(kind, name).unwrap_or_else(|| "(hidden)".to_owned())
    }
}
