//! Keeps the lineage that prediction logs need after the definitions behind them have changed or are gone.
//!
//! Invariant: nothing is recorded before cluster version 3, and nothing that was recorded is deleted.

use covey_state::catalog::FeatureService;
use covey_state::governance::lineage::{History, Provenance};
use covey_state::key::Key;
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::DeploymentRecord;

use crate::draft::{Draft, PlanError};

/// Records the request features that a service marks `pii`.
pub(crate) fn keep_marks(draft: &mut Draft<'_>, service: &FeatureService) -> Result<(), PlanError> {
    let marked = service.request.iter().filter(|feature| feature.pii);
    let names = marked.map(|feature| feature.name.as_str());
    extend(draft, History::PiiRequests, &service.name, names)
}

/// Records the models and the service of a declaration that is being replaced or removed.
pub(crate) fn keep_deployment(draft: &mut Draft<'_>, former: &DeploymentRecord) -> Result<(), PlanError> {
    let spec = &former.spec;
    // Without a log only drift results remain, and those of a single model name their version.
    if !spec.log_predictions && spec.ensemble.is_none() {
        return Ok(());
    }
    extend(draft, History::Models, &spec.name, spec.model_names())?;
    extend(
        draft,
        History::RulesServices,
        &spec.name,
        spec.rules_reference().map(|it| it.name),
    )?;
    let service = former.pinned_service().map(|service| service.name);
    extend(draft, History::Services, &spec.name, service)
}

/// Adds the provenance of versions that are being deleted to that of the model's earlier deletions.
pub(crate) fn keep_versions(
    draft: &mut Draft<'_>,
    model: &str,
    deleted: &[ModelVersion],
) -> Result<(), PlanError> {
    if deleted.is_empty() {
        return Ok(());
    }
    let key = Key::DeletedVersions(model.to_owned());
    let mut provenance: Provenance = draft.get(&key)?.unwrap_or_default();
    for version in deleted {
        provenance.merge(Provenance::of_version(model, &version.spec));
    }
    draft.put(key, provenance);
    Ok(())
}

fn extend<'a>(
    draft: &mut Draft<'_>,
    history: History,
    object: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<(), PlanError> {
    if draft.version.lacks(ClusterFeature::Lineage) {
        return Ok(());
    }
    for name in names {
        let key = Key::Derived(history.of(object), name.to_owned());
        if draft.view().get(&key)?.is_none() {
            draft.put(key, Record::Marker);
        }
    }
    Ok(())
}
