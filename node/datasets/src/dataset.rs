//! Training sets: the features of each example as they were at its time, computed from fixed log indexes.
//!
//! Invariant: the bytes of a training set depend only on its specification and on the log indexes and schema versions in its
//! manifest. They do not depend on the node, the number of threads, or later writes.

mod assembly;
mod count;
mod default_label;
mod destination;
mod examples;
mod file_spine;
mod filtering;
mod gather;
mod grid_spine;
mod inputs;
pub mod job;
mod join;
mod layout;
mod memory;
pub mod null_features;
mod parts;
mod prefix;
mod rebuild;
mod registration;
mod rewrite;
mod row_filter;
pub mod row_search;
mod served_spine;
mod shuffle;
mod slice;
pub mod source_history;
mod spool;
pub mod staleness;
mod view_spine;
pub mod worker;

use std::time::Duration;

pub use count::{ExampleCount, count_examples};
use covey_cluster::Consistency;
use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::job::Job;
use covey_state::{ClusterVersion, Command, Key, Record, Rejection};
use futures::future::BoxFuture;
pub use grid_spine::grid_rows;
use inputs::BuildInputs;
pub use inputs::BuildOptions;
pub use memory::run_parts_max;
pub use rebuild::{for_model, verify};
pub use registration::{expected_manifest, is_erased_since};
pub use rewrite::{Removal, RowMask, without_rows};
pub use served_spine::origins::{Origin, by_fingerprint};
use tokio::time::Instant;

/// The time limit of a single step of a build, which applies even if the caller's deadline is earlier.
const STEP_DEADLINE: Duration = Duration::from_secs(120);

/// The states of a version that an erasure has removed, after its build and during it.
const ERASED: &str = "erased, because it held an entity that was erased";
const WITHDRAWN: &str = "withdrawn, because entities were erased while it was built";

/// Selects the columns to mask, because the caller may not read their PII.
pub type MaskPredicate<'a> = &'a (dyn Fn(Owner<'_>, &str) -> bool + Send + Sync);

/// Builds a new version of a training set, and returns it with warnings. `progress` receives the number of finished rows and the total.
///
/// From cluster version 3, this submits a job and waits for it, and a retry with the same request id waits for the same job.
pub async fn build(
    ctx: &Context,
    caller: &Caller,
    spec: DatasetSpec,
    options: BuildOptions,
    hidden: MaskPredicate<'_>,
    progress: impl Fn(u64, u64) + Send + Sync,
) -> Result<(DatasetManifest, Vec<String>), Failure> {
    if !job::is_supported(ctx) {
        return build_in_request(ctx, caller, spec, hidden, &progress).await;
    }
    let id = job::submit(ctx, caller, spec, options, hidden).await?;
    job::wait(ctx, caller, &id, &progress).await
}

/// Builds a version as one file without a job, which the nodes of earlier releases could not read.
fn build_in_request<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    mut spec: DatasetSpec,
    hidden: MaskPredicate<'a>,
    progress: &'a (dyn Fn(u64, u64) + Sync),
) -> BoxFuture<'a, Result<(DatasetManifest, Vec<String>), Failure>> {
    Box::pin(async move {
        let caller = &with_step_deadline(caller);
        let inputs = BuildInputs::pin(ctx, caller, &mut spec, BuildOptions::default(), hidden).await?;
        let plan = parts::plan(ctx, caller, &spec, &inputs).await?;
        let [part] = plan.parts.as_slice() else {
            // The cluster was raised to version 3 meanwhile, so a retry runs as a job.
            return Err(Failure::unavailable(format!(
                "a build below cluster version {}",
                ClusterVersion::V3
            )));
        };
        let mut upload = Upload::new(ctx.artifacts.clone(), &format!("{}.parquet", spec.name));
        let report = |rows| progress(rows, plan.rows);
        let built = assembly::build_part(ctx, caller, &spec, &inputs, part, &mut upload, &report).await?;
        let pinned = &inputs.pinned;
        let draft = registration::manifest(&spec, pinned, upload.finish().await?, built);
        let caller = &with_step_deadline(caller);
        let version =
            registration::propose(ctx, caller, &spec.name, pinned, Command::PutDataset(draft)).await?;
        registration::confirm(ctx, caller, (&spec.name, version), pinned).await?;
        Ok((
            manifest(ctx, caller, &spec.name, Some(version)).await?,
            plan.warnings,
        ))
    })
}

/// The manifest of a version; without a version number, that of the newest.
pub fn manifest<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    name: &'a str,
    version: Option<u64>,
) -> BoxFuture<'a, Result<DatasetManifest, Failure>> {
    Box::pin(async move {
        let Some(version) = version else {
            return check_not_erased(newest_manifest(ctx, caller, name).await?);
        };
        let group = ctx.groups.group_of_name(name);
        let key = Key::Dataset(name.to_owned(), version);
        match ctx
            .groups
            .get(caller, group, key, Consistency::Linearizable)
            .await?
        {
            Some(Record::Dataset(manifest)) => check_not_erased(*manifest),
            _ => Err(Failure::not_found("dataset", format!("{name} version {version}"))),
        }
    })
}

/// The manifest of a running training job's version. If that was erased after the submission, its file stays until the job ends.
pub async fn of_training(ctx: &Context, caller: &Caller, job: &Job) -> Result<DatasetManifest, Failure> {
    let name = &job.spec.dataset;
    let version = job.spec.dataset_version;
    let key = Key::Dataset(name.clone(), version);
    let group = ctx.groups.group_of_name(name);
    match ctx
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::Dataset(found)) if found.erased_at.is_some_and(|at| job.submitted_at < at) => Ok(*found),
        Some(Record::Dataset(found)) => check_not_erased(*found),
        _ => Err(Failure::not_found("dataset", format!("{name} version {version}"))),
    }
}

/// Like [`manifest`], but follows the versions that erasures have derived from it.
pub async fn newest_successor(
    ctx: &Context,
    caller: &Caller,
    name: &str,
    version: u64,
) -> Result<DatasetManifest, Failure> {
    let failure = match manifest(ctx, caller, name, Some(version)).await {
        Err(erased @ Failure::Rejected(_)) => erased,
        result => return result,
    };
    let mut erased = version;
    for later in list(ctx, caller, name).await? {
        if later.rewritten.is_some_and(|it| it.from == erased) {
            if later.erased_at.is_none() {
                return Ok(later);
            }
            erased = later.version;
        }
    }
    Err(failure)
}

/// The manifest of the newest version, even if its file was erased. For callers that need only the definition.
pub async fn newest_manifest(ctx: &Context, caller: &Caller, name: &str) -> Result<DatasetManifest, Failure> {
    let newest = list(ctx, caller, name).await?.pop();
    // An empty name lists all datasets, and no permission was checked for those.
    let newest = newest.filter(|manifest| manifest.spec.name == name);
    newest.ok_or_else(|| Failure::not_found("dataset", name))
}

/// Rejects a version whose file was erased.
fn check_not_erased(manifest: DatasetManifest) -> Result<DatasetManifest, Failure> {
    if manifest.erased_at.is_none() {
        return Ok(manifest);
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "dataset".to_owned(),
        name: format!("{} version {}", manifest.spec.name, manifest.version),
        state: ERASED.to_owned(),
        hint: "build a new version with `covey dataset build`".to_owned(),
    }))
}

/// Whether a version or a build has failed because of an erasure, so that building it again helps.
pub fn is_lost_to_erasure(failure: &Failure) -> bool {
    matches!(failure, Failure::Rejected(Rejection::WrongState { state, .. }) if [ERASED, WITHDRAWN].contains(&state.as_str()))
}

/// The manifests of all versions of a training set, oldest first; those of all training sets if the name is empty.
pub fn list<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<DatasetManifest>, Failure>> {
    Box::pin(async move {
        let from = Key::Dataset(name.to_owned(), 0);
        let found = ctx.groups.list(caller, from).await?;
        let manifest = |record| match record {
            Record::Dataset(manifest) => Some(*manifest),
            _ => None,
        };
        Ok(found
            .into_iter()
            .filter_map(|(_, record)| manifest(record))
            .collect())
    })
}

/// The same caller with enough time for one more step.
fn with_step_deadline(caller: &Caller) -> Caller {
    caller.restart(caller.deadline.max(Instant::now() + STEP_DEADLINE))
}
