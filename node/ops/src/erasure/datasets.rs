//! Finds the training sets that hold an entity, and erases their files. Most have the join keys of their examples as columns.

use std::collections::BTreeMap;

use covey_features::dataset;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::dataset::DatasetManifest;
use covey_state::erasure::Erasure;

use super::{Held, Report, Target, columns, examples};

/// The kind under which the report lists training sets.
pub(super) const KIND: &str = "training set";

/// Whether each training set version contains one of the entities.
pub(super) type Verdicts = BTreeMap<(String, u64), Held>;

/// Erases the training sets that contain one of the entities. Previously erased sets are also returned as matches.
pub(super) async fn erase(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    report: &mut Report,
) -> Result<Verdicts, Failure> {
    let mut verdicts = Verdicts::new();
    for manifest in dataset::list(ctx, caller, "").await? {
        let (name, version) = (manifest.spec.name.clone(), manifest.version);
        let title = format!("{name} version {version}");
        if manifest.erased_at.is_some() {
            verdicts.insert((name, version), Held::Yes);
            continue;
        }
        let held = holds(ctx, caller, target, &manifest).await;
        verdicts.insert((name.clone(), version), *held.as_ref().unwrap_or(&Held::Unknown));
        match held {
            Ok(Held::No) => {}
            Ok(Held::Yes) => {
                let group = ctx.groups.group_of_name(&name);
                let erasure = Erasure::Dataset {
                    name: name.clone(),
                    version,
                };
                let object = (ObjectKind::Dataset, name.as_str());
                report.tell(ctx, caller, (group, object), erasure).await?;
                report.note(KIND, &title, manifest.rows);
            }
            Ok(Held::Unknown) => {
                let why = "its spine view has limited retention";
                report
                    .left
                    .push(format!("training set `{title}`, which may hold them: {why}"));
            }
            Err(failure) => {
                let reason = chain(&failure);
                report
                    .left
                    .push(format!("training set `{title}`, which cannot be read: {reason}"));
            }
        }
    }
    Ok(verdicts)
}

/// Whether a training set has an example of one of the entities, under any name.
async fn holds(
    ctx: &Context,
    caller: &Caller,
    target: &Target,
    manifest: &DatasetManifest,
) -> Result<Held, Failure> {
    let mut held = Held::No;
    for names in &target.known_as {
        match holds_as(ctx, caller, (target, names), manifest).await? {
            Held::Yes => return Ok(Held::Yes),
            Held::Unknown => held = Held::Unknown,
            Held::No => {}
        }
    }
    Ok(held)
}

/// Whether a training set has an example whose join keys have these names.
async fn holds_as(
    ctx: &Context,
    caller: &Caller,
    (target, names): (&Target, &[String]),
    manifest: &DatasetManifest,
) -> Result<Held, Failure> {
    // A masked column exists but has no values.
    let is_there = |name: &String| manifest.columns.contains(name) && !manifest.masked.contains(name);
    if !names.iter().all(is_there) {
        return examples::search(ctx, caller, (target, names), manifest).await;
    }
    let file = std::slice::from_ref(&manifest.artifact);
    Ok(columns::search(ctx, (target, names), file)
        .await?
        .unwrap_or(Held::No))
}
