//! Validates dataset builds and registers their results.
//!
//! Invariant: a build registers at most one readable version, and a cancelled build registers none.

use covey_state::jobs::build_filter::{BuildFilter, HASHES_MAX};
use covey_state::jobs::dataset::{DatasetManifest, PARTS_MAX, Rewrite};
use covey_state::jobs::job::{DatasetBuild, Filtered, Job, JobSpec, RegisterBuild};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_object_name, conflict, ensure};
use covey_state::machine::version::ClusterVersion;

use super::{CHECKPOINT_BYTES_MAX, put, require_epoch};
use crate::draft::{Draft, PlanError, PlanResult};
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
        filtered,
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
        let required = job.spec.build.as_ref().map_or(0, |it| it.filters.len() as u64);
        let applied = filtered.as_ref().map_or(0, |it| it.filters);
        if applied != required {
            let filters = |count: u64| format!("{count} filters");
            return Err(conflict("job", id, filters(applied), filters(required)).into());
        }
        job.checkpoint.clone_from(checkpoint);
        job.spec.dataset_version = match filtered {
            Some(filtered) if filtered.is_erased => register_erased(draft, manifest, filtered)?,
            _ => dataset::register(draft, manifest)?,
        };
    }
    let version = job.spec.dataset_version;
    put(draft, job);
    Ok(CommandOutput::Number(version))
}

/// Registers a version as erased, so that the purge deletes its files, and then its successor. Returns the last number.
fn register_erased(
    draft: &mut Draft<'_>,
    manifest: &DatasetManifest,
    filtered: &Filtered,
) -> Result<u64, PlanError> {
    dataset::check(manifest, draft.version)?;
    let name = &manifest.spec.name;
    let mut erased = manifest.clone();
    erased.version = dataset::last_version(draft, name)? + 1;
    erased.created_at = draft.now;
    erased.erased_at = Some(draft.now);
    let from = erased.version;
    draft.put(Key::Dataset(name.clone(), from), erased);
    draft.mark_erasure();
    let Some(mut successor) = filtered.successor.clone() else {
        return Ok(from);
    };
    dataset::check(&successor, draft.version)?;
    ensure(successor.spec.name == *name, "filtered.successor", || {
        format!("it is not a version of `{name}`")
    })?;
    successor.version = from + 1;
    successor.created_at = draft.now;
    successor.erased_at = None;
    successor.rewritten = Some(Rewrite {
        from,
        removed_rows: manifest.rows.saturating_sub(successor.rows),
    });
    draft.put(Key::Dataset(name.clone(), from + 1), successor);
    Ok(from + 1)
}

/// Adds filters to a build. Returns 0 if it has ended or registered its result, which an erasure then finds as a training set.
pub(crate) fn filter(draft: &mut Draft<'_>, id: &str, filters: &[BuildFilter]) -> PlanResult {
    let job = draft.get::<Job>(&Key::Job(id.to_owned()))?;
    let Some(mut job) = job.filter(|it| !it.state.is_final() && it.spec.dataset_version == 0) else {
        return Ok(CommandOutput::Number(0));
    };
    let Some(build) = &mut job.spec.build else {
        return Ok(CommandOutput::Number(0));
    };
    let mut added = filters.to_vec();
    added.retain(|it| !build.filters.contains(it));
    let hashes: usize = build.filters.iter().chain(&added).map(BuildFilter::hashes).sum();
    if hashes > HASHES_MAX {
        added = vec![BuildFilter::Everything];
    }
    if !build.filters.contains(&BuildFilter::Everything) {
        build.filters.extend(added);
    }
    put(draft, job);
    Ok(CommandOutput::Number(1))
}
