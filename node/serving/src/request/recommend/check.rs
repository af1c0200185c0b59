//! Checks retrieval settings against a model version's feature service, before either starts to serve.

use covey_features::nearest;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Rejection;
use covey_state::catalog::InstalledView;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::{ModelVersion, SignatureField};
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::serving::retrieval::{NearestSource, Retrieval};
use covey_state::value::FeatureKind;

use super::plan::RetrievalPlan;
use crate::request::ensemble::deployment_of;
use crate::request::pinned::resolve;

/// Rejects a declaration whose retrieval settings do not fit its version. A version that does not exist yet is checked by requests.
pub(crate) async fn check_declaration(
    context: &Context,
    caller: &Caller,
    spec: &Deployment,
) -> Result<(), Failure> {
    let Some(retrieval) = spec.retrieval.as_deref() else {
        return Ok(());
    };
    check_deployment(spec)?;
    let found = async {
        let id = resolve(context, caller, &spec.primary()).await?;
        registry::version(context, caller, &id.model, id.number).await
    };
    let version = match found.await {
        Err(Failure::NotFound { .. }) => return Ok(()),
        found => found?,
    };
    let catalog = context.control.current();
    let existing = catalog
        .deployments
        .get(&spec.name)
        .filter(|it| it.spec.keeps_pin(spec));
    let name = spec.ensemble.as_ref().and_then(|it| it.service.as_deref());
    let declared = existing
        .and_then(DeploymentRecord::pinned_service)
        .or(name.map(ServiceRef::current));
    let service = choose_service(spec, declared, &version)?;
    check_service(&catalog, spec, retrieval, service)
}

/// Rejects a new version of a deployment's model whose service lacks features that retrieval needs. `entry` is its entry's name.
pub(crate) fn check_takeover(
    catalog: &ControlState,
    entry: &str,
    version: &ModelVersion,
) -> Result<(), Failure> {
    let record = catalog.deployments.get(deployment_of(entry));
    let record = record.filter(|record| record.spec.model == version.model);
    let Some((record, retrieval)) = record.and_then(|it| Some((it, it.spec.retrieval.as_deref()?))) else {
        return Ok(());
    };
    let service = service_of(record, version);
    let checked = service.and_then(|it| check_service(catalog, &record.spec, retrieval, it));
    checked.map_err(|failure| {
        Failure::Rejected(Rejection::WrongState {
            kind: "model version".to_owned(),
            name: format!("{}/{}", version.model, version.number),
            state: format!("incompatible with the deployment's retrieval ({failure})"),
            hint: "add the features to its service or to the deployment's `rules_service`, or change `retrieval`".to_owned(),
        })
    })
}

/// The service from which a deployment reads a version's features.
pub(super) fn service_of<'a>(
    record: &'a DeploymentRecord,
    version: &'a ModelVersion,
) -> Result<ServiceRef<'a>, Failure> {
    choose_service(&record.spec, record.pinned_service(), version)
}

/// The names of a deployment's step outputs.
pub(super) fn step_names(spec: &Deployment) -> Vec<&str> {
    let steps = spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
    steps.map(|step| step.input.as_str()).collect()
}

/// An ensemble's service takes precedence over the version's, but a default service does not.
fn choose_service<'a>(
    spec: &Deployment,
    declared: Option<ServiceRef<'a>>,
    version: &'a ModelVersion,
) -> Result<ServiceRef<'a>, Failure> {
    let own = version.spec.pinned_service();
    let service = match spec.default_service() {
        Some(_) => own.or(declared),
        None => declared.or(own),
    };
    service.ok_or_else(|| {
        let model = &version.model;
        let number = version.number;
        let reason = format!(
            "version {number} of model `{model}` has no feature service; set the deployment's `service`"
        );
        Failure::invalid("retrieval", reason)
    })
}

/// Checks that a view has the columns that a search reads, and returns the dimension of its vectors.
pub fn check_search(view: &InstalledView, search: &NearestSource) -> Result<u16, Failure> {
    let (_, dimension) = nearest::vector_column(view, &search.column)?;
    nearest::filter_columns(view, &search.filter)?;
    Ok(dimension)
}

/// A model's inputs, followed by these features. Only their names are meaningful.
pub fn required_inputs<'a>(
    signature: &[SignatureField],
    features: impl Iterator<Item = &'a str>,
) -> Vec<SignatureField> {
    let field = |name: &str| SignatureField {
        name: name.to_owned(),
        kind: FeatureKind::Numeric,
    };
    signature.iter().cloned().chain(features.map(field)).collect()
}

/// The settings with the names that their features have in a plan.
pub(super) fn in_plan(retrieval: &Retrieval, plan: &ServicePlan) -> Retrieval {
    retrieval.renamed(&|name| plan.rule_column(name).to_owned())
}

fn check_service(
    catalog: &ControlState,
    spec: &Deployment,
    retrieval: &Retrieval,
    service: ServiceRef<'_>,
) -> Result<(), Failure> {
    let plan = ServicePlan::from_catalog(catalog, service.with_rules(spec.rule_features().as_ref()))?;
    let retrieval = &in_plan(retrieval, &plan);
    let steps = &step_names(spec);
    let plan = RetrievalPlan::new(&plan, retrieval, steps)?;
    for search in retrieval.searches() {
        let invalid = |reason: String| Failure::invalid("retrieval.sources", reason);
        let view = catalog.views.get(&search.view);
        let view = view.ok_or_else(|| invalid(format!("view `{}` does not exist", search.view)))?;
        plan.check_view(view, &retrieval.item)?;
        let expected = check_search(view, search)?;
        let query = search.query.as_str();
        let column = &search.column;
        if !steps.contains(&query) {
            let found = plan.query_dimension(query)?;
            if found != expected {
                let reason = format!(
                    "the query `{query}` has {found} numbers, the vectors of `{column}` have {expected}"
                );
                return Err(invalid(reason));
            }
        }
    }
    Ok(())
}
