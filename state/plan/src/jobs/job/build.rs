//! Validates dataset builds and registers their results.
//!
//! Invariant: a build registers at most one version, and a cancelled build registers none.

use covey_state::jobs::dataset::PARTS_MAX;
use covey_state::jobs::job::{DatasetBuild, JobSpec, RegisterBuild};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_object_name, ensure};
use covey_state::machine::version::ClusterVersion;

use super::{CHECKPOINT_BYTES_MAX, put, require_epoch};
use crate::draft::{Draft, PlanResult};
use crate::jobs::dataset;

/// Validates a build before it is submitted.
pub(super) fn check(spec: &JobSpec, build: &DatasetBuild, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "spec.name", &build.spec.name)?;
    check_object_name(version, "spec.service", &build.spec.service)?;
    ensure(*spec == JobSpec::for_build(build.clone()), "spec", || {
        "a dataset build cannot have the settings of another kind of job".to_owned()
    })?;
    ensure(!build.parts.is_empty(), "build.parts", || {
        "a build needs at least one part".to_owned()
    })?;
    let limit = usize::try_from(PARTS_MAX).unwrap_or(usize::MAX);
    check_limit(build.parts.len(), limit, "parts of a dataset build")
}

/// Registers a build's result and returns its version. A later coordinator gets the same version.
pub(crate) fn register(draft: &mut Draft<'_>, command: &RegisterBuild) -> PlanResult {
    let RegisterBuild {
        id,
        epoch,
        manifest,
        checkpoint,
    } = command;
    let mut job = require_epoch(draft, id, *epoch)?;
    let is_its_result = (job.spec.build.as_ref()).is_some_and(|build| build.spec == manifest.spec);
    ensure(is_its_result, "manifest.spec", || {
        format!(
            "job `{id}` does not build this version of `{}`",
            manifest.spec.name
        )
    })?;
    check_limit(checkpoint.len(), CHECKPOINT_BYTES_MAX, "bytes of a checkpoint")?;
    if job.spec.dataset_version == 0 {
        job.checkpoint.clone_from(checkpoint);
        job.spec.dataset_version = dataset::register(draft, manifest)?;
    }
    let version = job.spec.dataset_version;
    put(draft, job);
    Ok(CommandOutput::Number(version))
}
