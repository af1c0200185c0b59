//! Reports the model versions that were trained on an erased entity.
//!
//! Their files hold categories, ranges and split thresholds from the training set, or the example rows of an import. They are not
//! erased, because versions are immutable and may be serving.

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::registry::{VersionId, VersionSpec};
use covey_state::{Key, Record};

use super::datasets::DatasetFindings;
use super::report::title;
use super::{Finding, Report, Run, related};

/// All model versions.
pub(super) async fn list(
    ctx: &Context,
    caller: &Caller,
) -> Result<BTreeMap<VersionId, VersionSpec>, Failure> {
    let mut versions = BTreeMap::new();
    for (key, record) in ctx
        .groups
        .list(caller, Key::ModelVersion(String::new(), 0))
        .await?
    {
        if let (Key::ModelVersion(model, number), Record::ModelVersion(version)) = (key, record) {
            versions.insert(VersionId { model, number }, version.spec);
        }
    }
    Ok(versions)
}

/// Adds those versions to the report. `sets` says which training sets hold one of the entities.
pub(super) async fn report(
    run: &Run<'_>,
    sets: &DatasetFindings,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut imported: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let precondition = if related::reports_views(run) {
        ", but first erase their remaining rows in views, which a new build includes again"
    } else {
        ""
    };
    for (VersionId { model, number }, spec) in list(run.ctx, run.caller).await? {
        let is_own = run.target.has_project(project_of(&model));
        let is_fed = run.lineage.feeds_version(&spec);
        // The rows cannot be searched, because most lack the join keys.
        if spec.verification.is_some() && (is_fed || is_own && has_key_input(run, &spec)) {
            report.left.add(run, (ObjectKind::Model, &model), |model| {
                format!(
                    "model `{model}@{number}`, whose verification rows may hold these entities: delete it if its example rows \
                     included them"
                )
            });
        }
        let Some(dataset) = &spec.lineage.dataset else {
            if is_fed || is_own && spec.service.is_none() {
                imported.entry(model).or_default().push(number.to_string());
            }
            continue;
        };
        let finding = match sets.get(dataset) {
            Some(Finding::Present) => "held these entities",
            Some(Finding::ErasedEarlier) => "was erased earlier and may have held these entities",
            Some(Finding::Possible) => "may hold these entities",
            None if is_own || is_fed => "is not in this cluster and could not be searched",
            Some(Finding::Absent) | None => continue,
        };
        let set = title(&run.mention(ObjectKind::Dataset, &dataset.0), dataset.1);
        report.left.add(run, (ObjectKind::Model, &model), |model| {
            format!(
                "model `{model}@{number}`, trained on `{set}`, which {finding}: its files, report and drift reference can contain \
                 their values; retrain it on a new training set{precondition}"
            )
        });
    }
    for (model, numbers) in imported {
        report.unsearched.add(run, (ObjectKind::Model, &model), |model| {
            format!(
                "the files and drift reference of model `{model}`, whose training data is unknown for version {}",
                numbers.join(", ")
            )
        });
    }
    Ok(())
}

/// Whether an input is named like a join key of the entities, or like an alias of one.
fn has_key_input(run: &Run<'_>, spec: &VersionSpec) -> bool {
    let aliases = run
        .lineage
        .services
        .iter()
        .flat_map(|(_, columns)| &columns.bound);
    let mut keys = aliases.flatten().chain(&run.target.names);
    keys.any(|key| spec.signature.iter().any(|input| input.name == *key))
}
