//! Binds a deployment's feature service to versions that were registered without one.
//!
//! Invariants: a version's own service takes precedence. The deployment's service is read at its pinned revision. A new version is not
//! bound if its inputs have been redefined since, because the definitions that it was trained on are unknown.

use covey_registry::registry::check_vectors;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{DefaultService, DeploymentRecord};
use covey_state::{ClusterFeature, Rejection};

/// A deployment's default service. Nodes before cluster version 3 ignore it.
pub(crate) fn of(catalog: &ControlState, record: &DeploymentRecord) -> Option<DefaultService> {
    let name = record.spec.default_service()?.to_owned();
    let revision = record.pinned_service()?.revision?;
    (catalog.version().supports(ClusterFeature::Revisions)).then_some(DefaultService { name, revision })
}

/// The version as a deployment with this default service serves it. Fails if the service does not provide its inputs.
pub(crate) fn bind(
    catalog: &ControlState,
    service: Option<&DefaultService>,
    mut version: ModelVersion,
) -> Result<ModelVersion, Failure> {
    let Some(DefaultService { name, revision }) = service else {
        return Ok(version);
    };
    if version.spec.service.is_some() {
        return Ok(version);
    }
    let plan = ServicePlan::from_catalog(catalog, ServiceRef::pinned(name, Some(*revision)))?;
    let provided = plan.signature();
    check_vectors(&version.spec.signature, &provided)?;
    for field in &version.spec.signature {
        let problem = match provided.get(field.name.as_str()) {
            Some(kind) if *kind == field.kind => continue,
            Some(_) => "provides with another type",
            None => "does not provide",
        };
        let state = format!(
            "reading `{}`, which revision {revision} of the deployment's service `{name}` {problem}",
            field.name
        );
        return Err(reject(&version, state));
    }
    version.spec.service = Some(name.clone());
    version.spec.service_revision = Some(*revision);
    Ok(version)
}

/// Rejects a version that is new to a deployment if it would get inputs that have been redefined since they were pinned.
pub(crate) fn check_current(
    catalog: &ControlState,
    service: Option<&DefaultService>,
    version: &ModelVersion,
) -> Result<(), Failure> {
    let Some(DefaultService { name, revision }) = service else {
        return Ok(());
    };
    if version.spec.service.is_some() {
        return Ok(());
    }
    let changed = catalog.changed_since(ServiceRef::pinned(name, Some(*revision)));
    let Some(field) = version
        .spec
        .signature
        .iter()
        .find(|it| changed.contains(it.feature()))
    else {
        return Ok(());
    };
    let state = format!(
        "reading `{}`, which has changed since the deployment pinned service `{name}`",
        field.name
    );
    Err(reject(version, state))
}

fn reject(version: &ModelVersion, state: String) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "model version".to_owned(),
        name: format!("{}/{}", version.model, version.number),
        state,
        hint: "register the version with its own feature service and input names".to_owned(),
    })
}
