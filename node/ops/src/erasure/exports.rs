//! Reports the exported copies of training sets and batch predictions, which the cluster cannot erase.

use covey_features::dataset;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{Key, Record};

use super::ContainsEntity;
use super::datasets::DatasetMatches;

/// Describes the exports of every output that is erased or may hold the entities. Call this after erasing the outputs, when no
/// export of them can start.
pub(super) async fn describe(
    ctx: &Context,
    caller: &Caller,
    sets: &DatasetMatches,
) -> Result<Vec<String>, Failure> {
    let may_hold = |name: &str, version: u64| {
        let found = sets.get(&(name.to_owned(), version));
        matches!(found, Some(ContainsEntity::Yes | ContainsEntity::Unknown))
    };
    let mut found = Vec::new();
    let mut add = |locations: &[String], output: String| {
        let describe = |location: &String| {
            format!("`{location}`, an export of {output}, which may hold them: delete it there")
        };
        found.extend(locations.iter().map(describe));
    };
    for manifest in dataset::list(ctx, caller, "").await? {
        let (name, version) = (&manifest.spec.name, manifest.version);
        if may_hold(name, version) {
            add(
                &manifest.files.exports,
                format!("training set `{name} version {version}`"),
            );
        }
    }
    for (_, record) in ctx.groups.list(caller, Key::Job(String::new())).await? {
        if let Record::Job(job) = record
            && (job.erased_at.is_some() || may_hold(&job.spec.dataset, job.spec.dataset_version))
        {
            add(&job.files.exports, format!("batch prediction `{}`", job.id));
        }
    }
    Ok(found)
}
