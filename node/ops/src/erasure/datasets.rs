//! Finds the training sets that hold an entity, and erases their files. Most have the join keys of their examples as columns.

use std::collections::BTreeMap;

use covey_features::dataset;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::dataset::DatasetManifest;
use covey_state::erasure::Erasure;

use super::{ContainsEntity, Report, Target, columns, examples};

/// The kind under which the report lists training sets.
pub(super) const KIND: &str = "training set";

/// Whether each training set version contains one of the entities.
pub(super) type DatasetMatches = BTreeMap<(String, u64), ContainsEntity>;

/// Erases the training sets that contain one of the entities. Previously erased sets are also returned as matches.
pub(super) async fn erase(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<DatasetMatches, Failure> {
    let mut matches = DatasetMatches::new();
    for manifest in dataset::list(ctx, caller, "").await? {
        let (name, version) = (manifest.spec.name.clone(), manifest.version);
        let title = format!("{name} version {version}");
        if manifest.erased_at.is_some() {
            matches.insert((name, version), ContainsEntity::Yes);
            continue;
        }
        let contains = contains_entity(ctx, caller, target, &manifest).await;
        matches.insert(
            (name.clone(), version),
            *contains.as_ref().unwrap_or(&ContainsEntity::Unknown),
        );
        match contains {
            Ok(ContainsEntity::No) => {}
            Ok(ContainsEntity::Yes) => {
                let group = ctx.groups.group_of_name(&name);
                let erasure = Erasure::Dataset {
                    name: name.clone(),
                    version,
                };
                let object = (ObjectKind::Dataset, name.as_str());
                report.propose(ctx, caller, (group, object), erasure).await?;
                report.record(KIND, &title, manifest.rows);
            }
            Ok(ContainsEntity::Unknown) => {
                let why = match target
                    .aliases
                    .iter()
                    .any(|names| lacks_lookup_key(&manifest, names))
                {
                    true => "it reads them through a chained lookup whose key it masks or omits",
                    false => "its spine view has limited retention",
                };
                report
                    .remaining
                    .push(format!("training set `{title}`, which may hold them: {why}"));
            }
            Err(failure) => {
                let reason = chain(&failure);
                report
                    .remaining
                    .push(format!("training set `{title}`, which cannot be read: {reason}"));
            }
        }
    }
    Ok(matches)
}

/// Whether a training set has an example of one of the entities, under any name.
async fn contains_entity(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    manifest: &DatasetManifest,
) -> Result<ContainsEntity, Failure> {
    let mut contains = ContainsEntity::No;
    for names in &target.aliases {
        match contains_entity_as(ctx, caller, (target, names), manifest).await? {
            ContainsEntity::Yes => return Ok(ContainsEntity::Yes),
            ContainsEntity::Unknown => contains = ContainsEntity::Unknown,
            ContainsEntity::No => {}
        }
    }
    Ok(contains)
}

/// Whether a training set has an example whose join keys have these names.
async fn contains_entity_as(
    ctx: &Context,
    caller: &Caller,
    (target, names): (&Target, &[String]),
    manifest: &DatasetManifest,
) -> Result<ContainsEntity, Failure> {
    if lacks_lookup_key(manifest, names) {
        return Ok(ContainsEntity::Unknown);
    }
    // A masked column exists but has no values.
    let is_present = |name: &String| manifest.columns.contains(name) && !manifest.masked.contains(name);
    if !names.iter().all(is_present) {
        return examples::search(ctx, caller, (target, names), manifest).await;
    }
    let file = std::slice::from_ref(&manifest.artifact);
    Ok(columns::search(ctx, (target, names), file)
        .await?
        .unwrap_or(ContainsEntity::No))
}

/// Whether a training set reads entities through a chained lookup, but lacks the values of some of these join keys.
fn lacks_lookup_key(manifest: &DatasetManifest, names: &[String]) -> bool {
    let is_looked_up =
        |name: &String| covey_state::catalog::is_lookup_key(name) && manifest.columns.contains(name);
    let is_absent = |name: &String| !manifest.columns.contains(name) || manifest.masked.contains(name);
    names.iter().any(is_looked_up) && names.iter().any(is_absent)
}
