//! Finds the outputs and retrieval settings that read an earlier definition of a feature.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::control::ControlState;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::ObjectKind;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{Deployment, DeploymentRecord};

use super::deployments::version_id;
use super::{Audit, Ineffective, ineffective};

/// Checks the features that a deployment reads from its rules service.
pub(super) fn check_service(audit: &Audit, catalog: &ControlState, spec: &Deployment) -> Vec<Ineffective> {
    let service = spec.rules_reference();
    let Some(service) = service.filter(|it| audit.may_describe(ObjectKind::Service, it.name)) else {
        return Vec::new();
    };
    let names = catalog.pinned_rule_inputs(spec);
    if names.is_empty() {
        let problem = format!(
            "neither `outputs` nor `retrieval` reads a feature of `{}`",
            service.name
        );
        return vec![ineffective("rules_service", problem, "remove it")];
    }
    let warning = |name| {
        let problem =
            format!("`{name}` is read with its earlier definition, which the deployment has pinned");
        ineffective(
            "rules_service",
            problem,
            "to use the new one, apply the deployment again without `rules_revision`",
        )
    };
    redefined(catalog, service, names)
        .into_iter()
        .map(warning)
        .collect()
}

/// Checks the features that are read with the revision of the version.
pub(super) fn check_model_revision(
    audit: &Audit,
    catalog: &ControlState,
    record: &DeploymentRecord,
    version: &ModelVersion,
) -> Vec<Ineffective> {
    let spec = &record.spec;
    let own = version.spec.pinned_service();
    let service = match spec.default_service() {
        Some(_) => own.or(record.pinned_service()),
        None => record.pinned_service().or(own),
    };
    let Some(service) = service.filter(|it| audit.may_describe(ObjectKind::Service, it.name)) else {
        return Vec::new();
    };
    let pinned = catalog.pinned_rule_inputs(spec);
    let names = spec.rule_inputs().filter(|name| !pinned.contains(name)).collect();
    let field = if spec.retrieval.is_some() { "retrieval" } else { "outputs" };
    let warning = |name| {
        let problem = format!(
            "`{name}` is read with its earlier definition, because {} is served with that",
            version_id(version)
        );
        ineffective(
            field,
            problem,
            "to use the new one, set `rules_service` to a service that has it",
        )
    };
    redefined(catalog, service, names)
        .into_iter()
        .map(warning)
        .collect()
}

/// Those of these features that the service now defines differently.
fn redefined<'a>(
    catalog: &ControlState,
    service: ServiceRef<'_>,
    mut names: BTreeSet<&'a str>,
) -> BTreeSet<&'a str> {
    let [pinned, current] = [service, ServiceRef::current(service.name)].map(|service| {
        let plan = ServicePlan::from_catalog(catalog, service).unwrap_or_default();
        plan.names
            .iter()
            .cloned()
            .zip(plan.fingerprints())
            .collect::<BTreeMap<_, _>>()
    });
    names.retain(|name| {
        pinned
            .get(*name)
            .zip(current.get(*name))
            .is_some_and(|(one, other)| one != other)
    });
    names
}
