//! Chooses the service revision of an ensemble, whose models share one feature read.

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::{ModelVersion, SignatureField};
use covey_state::serving::deployment::Deployment;

/// A revision that defines the inputs of each model as that model pinned them.
pub(super) fn shared_revision<'a>(
    catalog: &ControlState,
    spec: &Deployment,
    name: &'a str,
    versions: &[&ModelVersion],
) -> Result<ServiceRef<'a>, Failure> {
    let mut candidates = Vec::new();
    let mut required = Vec::new();
    for version in versions {
        if let Some(pinned) = version.spec.pinned_service().filter(|pinned| pinned.name == name) {
            candidates.push(version.spec.service_revision);
            required.push((
                &version.spec,
                catalog.definitions(pinned)?.inputs_of(&version.spec),
            ));
        }
    }
    let declared = catalog
        .deployments
        .get(&spec.name)
        .filter(|it| it.spec.ensemble == spec.ensemble && it.pinned_service().is_some());
    candidates.push(declared.map_or_else(|| catalog.current_revision(name), |it| it.service_revision));
    // Models without a service take their inputs from the same revision, so the first one with the most inputs wins.
    let inputs = || {
        versions
            .iter()
            .flat_map(|version| &version.spec.signature)
            .map(SignatureField::feature)
    };
    let mut best: Option<(usize, ServiceRef<'a>)> = None;
    for candidate in candidates
        .into_iter()
        .map(|number| ServiceRef::pinned(name, number))
    {
        let revision = match catalog.definitions(candidate) {
            Err(_) if !required.is_empty() => continue,
            revision => revision?,
        };
        let features = revision.features();
        let provided = inputs()
            .filter(|name| features.iter().any(|it| it.name == *name))
            .count();
        if required
            .iter()
            .all(|(model, pinned)| revision.inputs_of(model) == *pinned)
            && best.is_none_or(|(most, _)| provided > most)
        {
            best = Some((provided, candidate));
        }
    }
    best.map(|(_, service)| service).ok_or_else(|| {
        Failure::invalid("ensemble", format!("its models were trained on conflicting definitions of feature service `{name}`; retrain them on one revision"))
    })
}
