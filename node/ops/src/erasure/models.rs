//! Reports the model versions that were trained on an erased entity.
//!
//! Their files hold categories, ranges and split thresholds from the training set, or the example rows of an import. They are not
//! erased, because versions are immutable and may be serving.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::VersionSpec;
use covey_state::{Key, Record};

use super::datasets::{DatasetMatches, KIND};
use super::{ContainsEntity, Report, Target};

/// Adds those versions to the report. `sets` says which training sets hold one of the entities.
pub(super) async fn report_affected(
    ctx: &Context,
    caller: &Caller,
    (target, sets): (&Target, &DatasetMatches),
    report: &mut Report,
) -> Result<(), Failure> {
    let mut versions = ctx
        .groups
        .list(caller, Key::ModelVersion(String::new(), 0))
        .await?;
    versions.sort_by(|(one, _), (other, _)| one.cmp(other));
    for (_, record) in versions {
        let Record::ModelVersion(version) = record else {
            continue;
        };
        if may_have_examples(target, &version.spec) {
            report.remaining.push(format!(
                "model `{}@{}`, whose verification rows may hold these entities: delete it if its example rows included them",
                version.model, version.number
            ));
        }
        let Some(dataset) = &version.spec.lineage.dataset else {
            continue;
        };
        let title = format!("{} version {}", dataset.0, dataset.1);
        let finding = match sets.get(dataset) {
            Some(ContainsEntity::No) => continue,
            Some(ContainsEntity::Yes) if report.erased.contains_key(&(KIND, title.clone())) => {
                "held these entities"
            }
            Some(ContainsEntity::Yes) => "was erased earlier and may have held these entities",
            Some(ContainsEntity::Unknown) => "may hold these entities",
            None => "is not in this cluster and could not be searched",
        };
        report.remaining.push(format!(
            "model `{}@{}`, trained on `{title}`, which {finding}: its files and report can contain their values; retrain it on a new \
             training set",
            version.model, version.number
        ));
    }
    Ok(())
}

/// Whether a version has verification rows with the entities' features or join keys. The rows cannot be searched, because most lack
/// the keys.
fn may_have_examples(target: &Target, spec: &VersionSpec) -> bool {
    let mut views = target.views.iter().map(|(view, _)| &view.definition.name);
    let mut keys = target.aliases.iter().flatten();
    spec.verification.is_some()
        && (views.any(|view| spec.lineage.view_versions.contains_key(view))
            || keys.any(|key| spec.signature.iter().any(|input| input.name == *key)))
}
