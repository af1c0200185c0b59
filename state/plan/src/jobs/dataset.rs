//! Handles dataset registration. Each build creates a new version.
//!
//! Invariant: a manifest's partitions add up to its rows, so every job splits it identically.

use std::collections::BTreeSet;

use covey_state::governance::graph::Kind;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_limit, check_object_name, check_text, ensure};
use covey_state::machine::version::ClusterVersion;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::registry::check_artifact;

/// Maximum number of columns, and of partitions, per dataset.
const PARTS_MAX: usize = 65_536;

/// Registers a built dataset.
pub(crate) fn put(draft: &mut Draft<'_>, manifest: &DatasetManifest) -> PlanResult {
    register(draft, manifest).map(CommandOutput::Number)
}

/// Stores a manifest under the next version number, and returns that number.
pub(crate) fn register(draft: &mut Draft<'_>, manifest: &DatasetManifest) -> Result<u64, PlanError> {
    check(manifest, draft.version)?;
    let name = &manifest.spec.name;
    let version = last_version(draft, name)? + 1;
    let registered = DatasetManifest {
        version,
        created_at: draft.now,
        erased_at: None,
        ..manifest.clone()
    };
    draft.put(Key::Dataset(name.clone(), version), registered);
    Ok(version)
}

/// The last version number that a dataset has used; 0 if none. Versions have no gaps after the last deletion.
pub(crate) fn last_version(draft: &Draft<'_>, name: &str) -> Result<u64, Fault> {
    let at_deletion = draft.get::<u64>(&Key::last_number(Kind::Dataset, name))?;
    draft.newest(at_deletion.unwrap_or(0), |version| {
        Key::Dataset(name.to_owned(), version)
    })
}

/// Rejects a manifest that contradicts itself or exceeds a limit.
pub(crate) fn check(manifest: &DatasetManifest, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "spec.name", &manifest.spec.name)?;
    check_object_name(version, "spec.service", &manifest.spec.service)?;
    check_artifact("artifact", &manifest.artifact)?;
    check_limit(manifest.columns.len(), PARTS_MAX, "columns of a dataset")?;
    check_limit(manifest.partitions.len(), PARTS_MAX, "partitions of a dataset")?;
    let mut names = BTreeSet::new();
    for (position, column) in manifest.columns.iter().enumerate() {
        let field = format!("columns[{position}]");
        check_text(&field, column)?;
        ensure(names.insert(column), &field, || {
            format!("`{column}` is there twice")
        })?;
    }
    for (position, column) in manifest.masked.iter().enumerate() {
        ensure(names.contains(column), &format!("masked[{position}]"), || {
            format!("`{column}` is no column of it")
        })?;
    }
    let total: u128 = manifest.partitions.iter().map(|rows| u128::from(*rows)).sum();
    ensure(total == u128::from(manifest.rows), "partitions", || {
        format!("they add up to {total} rows, the file has {}", manifest.rows)
    })?;
    ensure(manifest.content == manifest.artifact.digest, "content", || {
        format!(
            "{} is not the file's digest {}",
            manifest.content, manifest.artifact.digest
        )
    })
}
