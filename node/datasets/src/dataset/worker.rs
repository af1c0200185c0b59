//! The steps of a build job that its workers and its coordinator run: computing a part, and registering the result.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use covey_features::completeness;
use covey_runtime::artifacts::{BatchCheckpoint, Upload, assemble};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::job::{DatasetBuild, Job, RegisterBuild};
use covey_state::registry::Artifact;
use covey_state::registry::output_files::OutputFiles;
use covey_state::{Command, Rejection};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use super::assembly::{self, BuildSummary, CONCURRENT_PARTS, Run};
use super::inputs::{Build, BuildInputs};
use super::memory::{RUN_PARTS_MAX, extra_writers};
use super::{filtering, job, newest_successor, registration, with_step_deadline};

/// The name of a build's coordinator in the log.
const COORDINATOR: &str = "job coordinator";

/// A build whose pinned definitions are resolved on this node.
pub struct LoadedBuild {
    build: DatasetBuild,
    inputs: BuildInputs,
    /// The user whose memory limit applies.
    submitted_by: String,
    /// The runs by their first part and end. A run lasts as long as a request for one of its parts.
    runs: Mutex<BTreeMap<(u64, u64), Weak<SharedRun>>>,
}

/// A run, which the first request for one of its parts prepares.
struct SharedRun {
    prepared: OnceCell<(Run, OwnedSemaphorePermit)>,
    writers: Semaphore,
}

impl LoadedBuild {
    /// Resolves the definitions of a build.
    pub fn open<'a>(
        ctx: &'a Context,
        build: &'a DatasetBuild,
        submitted_by: &'a str,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let caller = Caller::internal(submitted_by);
            let caught_up = ctx
                .control
                .wait_for(|catalog| catalog.index >= build.catalog_index, caller.deadline);
            // A restored cluster may number its entries differently, so its current catalog is tried anyway.
            let lag = caught_up.await.err();
            let caller = &with_step_deadline(&caller);
            let inputs = BuildInputs::resolve(ctx, caller, &build.spec, &build.pinned).await;
            Ok(Self {
                build: build.clone(),
                inputs: inputs.map_err(|failure| lag.unwrap_or(failure))?,
                submitted_by: submitted_by.to_owned(),
                runs: Mutex::default(),
            })
        })
    }

    /// Computes a part and stores it on the members of the dataset's group. Every node and attempt gives the same bytes.
    ///
    /// The concurrent calls for the parts of a `run` share one join, which holds one of the `slots` until the last call ends.
    pub fn part<'a>(
        &'a self,
        ctx: &'a Context,
        number: u64,
        run: Range<u64>,
        slots: &'a Arc<Semaphore>,
    ) -> BoxFuture<'a, Result<Artifact, Failure>> {
        Box::pin(async move {
            let DatasetBuild { spec, parts, .. } = &self.build;
            if !run.contains(&number) || run.end > parts.len() as u64 || run.end - run.start > RUN_PARTS_MAX {
                let reason = format!(
                    "there is no part {number} in a run {run:?} of {} parts",
                    parts.len()
                );
                return Err(Failure::invalid("piece", reason));
            }
            let caller = &with_step_deadline(&Caller::internal(&self.submitted_by));
            let build = Build {
                ctx,
                caller,
                spec,
                inputs: &self.inputs,
            };
            let shared = self.shared_run(ctx, &run);
            let parts = &parts[run.start as usize..run.end as usize];
            let prepare = move || async move {
                let slot = Arc::clone(slots).acquire_owned().await;
                let slot = slot.expect("the semaphore is never closed");
                Ok::<_, Failure>((Run::prepare(build, parts).await?, slot))
            };
            let (prepared, _) = shared.prepared.get_or_try_init(prepare).await?;
            let _writer = shared
                .writers
                .acquire()
                .await
                .expect("the semaphore is never closed");
            ctx.compute.run(|| fail::fail_point!("build::part")).await;
            let name = format!("{}.parquet", spec.name);
            let group = ctx.groups.group_of_name(&spec.name);
            let mut upload = Upload::for_group(ctx.artifacts.clone(), &name, group);
            prepared
                .write(build, (number - run.start) as usize, &mut upload, &|_| {})
                .await?;
            upload.finish().await
        })
    }

    fn shared_run(&self, ctx: &Context, run: &Range<u64>) -> Arc<SharedRun> {
        let mut runs = self.runs.lock();
        runs.retain(|_, shared| shared.strong_count() > 0);
        let known = runs.entry((run.start, run.end)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let shared = Arc::new(SharedRun {
                prepared: OnceCell::new(),
                writers: Semaphore::new(CONCURRENT_PARTS + extra_writers(ctx, &self.build.parts)),
            });
            *known = Arc::downgrade(&shared);
            shared
        })
    }
}

/// Assembles the finished parts and registers them as a version, which must then be confirmed. The checkpoint keeps only the chunks that
/// the version does not use.
pub fn register<'a>(
    ctx: &'a Context,
    job: &'a Job,
    build: &'a DatasetBuild,
    checkpoint: &'a mut BatchCheckpoint,
) -> BoxFuture<'a, Result<u64, Failure>> {
    Box::pin(async move {
        let name = build.spec.name.as_str();
        let pinned = &build.pinned;
        let views: Vec<&str> = pinned.view_ids.keys().map(String::as_str).collect();
        completeness::check_since(ctx, &views, pinned.pinned_at.unwrap_or(job.submitted_at))?;
        let file_name = format!("{name}.parquet");
        let group = ctx.groups.group_of_name(name);
        let output = assemble(ctx, group, &file_name, checkpoint.files()).await?;
        let has_lost_examples = output.rows < build.rows
            && registration::has_erasures(ctx, &coordinator(), &pinned.log_indexes).await?;
        if output.rows != build.rows && !has_lost_examples {
            return Err(assembly::examples_vanished());
        }
        let built = summary(ctx, &output.artifact).await?;
        let leftovers = checkpoint.leftovers(&output.artifact);
        let mut manifest = registration::manifest(&build.spec, pinned, output.artifact, built);
        manifest.files = OutputFiles::new(output.parts);
        let mut command = RegisterBuild {
            id: job.id.clone(),
            epoch: job.epoch,
            manifest,
            checkpoint: leftovers.to_bytes(),
            filtered: None,
        };
        let mut filters = build.filters.clone();
        loop {
            let caller = coordinator().on_behalf_of(&job.submitted_by, format!("job {}", job.id));
            if !filters.is_empty() {
                let earlier = command.filtered.take();
                let applied = filtering::apply(ctx, &caller, &job.id, &command.manifest, &filters, earlier);
                command.filtered = Some(applied.await?);
            }
            let caller = with_step_deadline(&caller);
            let proposed = Command::RegisterBuild(Box::new(command.clone()));
            let conflict = match registration::propose(ctx, &caller, name, pinned, proposed).await {
                Ok(version) => {
                    *checkpoint = leftovers;
                    return Ok(version);
                }
                Err(conflict @ Failure::Rejected(Rejection::Conflict { .. })) => conflict,
                Err(failure) => return Err(failure),
            };
            // Each round needs another erasure.
            let stored = job::find(ctx, &coordinator(), &job.id).await?;
            match stored.and_then(|it| it.spec.build) {
                Some(current) if current.filters.len() > filters.len() => filters = current.filters,
                _ => return Err(conflict),
            }
        }
    })
}

/// Withdraws a build's version and returns an error, if it may hold erased entities or one of its views was deleted.
pub async fn confirm(ctx: &Context, build: &DatasetBuild, version: u64) -> Result<(), Failure> {
    let name = &build.spec.name;
    registration::confirm(ctx, &coordinator(), (name, version), &build.pinned).await?;
    match newest_successor(ctx, &coordinator(), name, version).await {
        Err(Failure::Rejected(Rejection::WrongState { .. })) => Err(registration::withdrawn(name, version)),
        // Its owner may have deleted it already.
        Ok(_) | Err(Failure::NotFound { .. }) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// The error to report for a failed build: the deletion of one of its views, which makes parts fail in many ways, or else `failure`.
pub async fn root_cause(ctx: &Context, build: &DatasetBuild, failure: Failure) -> Failure {
    match registration::check_views_exist(ctx, &coordinator(), &build.pinned).await {
        Err(gone @ Failure::Rejected(_)) => gone,
        Ok(()) | Err(_) => failure,
    }
}

fn coordinator() -> Caller {
    with_step_deadline(&Caller::internal(COORDINATOR))
}

/// Reads a file's columns and partitions, which are its row groups, from its footer.
async fn summary(ctx: &Context, artifact: &Artifact) -> Result<BuildSummary, Failure> {
    let file = ctx.artifacts.open_lazy(std::slice::from_ref(artifact))?;
    file.fetch_footer().await?;
    let head = ctx
        .compute
        .run(move || covey_files::read_parquet_metadata(&file))
        .await;
    let head = head.map_err(|error| Failure::internal("reading the footer of a dataset", error))?;
    let groups = head.metadata().row_groups().iter();
    let partitions: Vec<u64> = groups.map(|group| group.num_rows().unsigned_abs()).collect();
    Ok(BuildSummary {
        rows: partitions.iter().sum(),
        columns: head
            .schema()
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect(),
        partitions,
    })
}
