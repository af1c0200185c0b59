//! Validates an ensemble when it is declared: its models must exist, have available inputs, and produce the same kind of output.

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_runtime::service_plan::ServicePlan;
use covey_state::ClusterFeature;
use covey_state::registry::ModelVersion;
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::{DefaultService, Deployment, DeploymentRecord};
use covey_state::serving::ensemble::{Ensemble, Fallback, Member};

use super::active::{OutputSchema, check_output_schemas, combined_version};
use crate::replicas::default_service;
use crate::request::pinned::{PinnedVersion, resolve};

/// Rejects an ensemble with incompatible models. The error names the field.
pub(crate) async fn check(context: &Context, caller: &Caller, spec: &Deployment) -> Result<(), Failure> {
    let Some(ensemble) = &spec.ensemble else {
        return Ok(());
    };
    check_deployment(spec)?;
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::Ensembles)
    {
        // The command itself is rejected with a hint.
        return Ok(());
    }
    let primary = spec.primary();
    let members = ensemble.members();
    let named = std::iter::once(("model".to_owned(), &primary));
    let mut versions = Vec::new();
    let mut schemas = Vec::new();
    let members = members
        .into_iter()
        .map(|(field, member)| (format!("{field}.member"), member));
    for (field, member) in named.chain(members) {
        let (version, schema) = inspect_member(context, caller, &field, member).await?;
        versions.push(version);
        schemas.push(schema);
    }
    check_output_schemas(ensemble, &schemas)?;
    super::vector_steps::check(ensemble, &versions.iter().collect::<Vec<_>>(), &schemas)?;
    super::vector_origin::check(context, caller, ensemble, &versions).await?;
    if let Some(service) = check_default_service(context, caller, spec, &versions[0]).await? {
        let bound = default_service::bind(
            &context.control.current(),
            Some(&service),
            versions.swap_remove(0),
        )?;
        return check_fallback(context, caller, ensemble, Some(&service), &bound, &schemas[0]).await;
    }
    if let Some(service) = ensemble
        .service
        .as_ref()
        .filter(|name| context.control.current().services.contains_key(*name))
    {
        covey_runtime::revisions::pin(context, caller, service).await?;
    }
    let catalog = context.control.current();
    let combined = combined_version(&catalog, spec, &versions.iter().collect::<Vec<_>>());
    let combined = combined.map_err(|failure| context.control.adjust_not_found(failure))?;
    check_fallback(context, caller, ensemble, None, &combined, &schemas[0]).await
}

/// Validates the default service of a declaration, if it has one, and returns the revision that will be pinned.
async fn check_default_service(
    context: &Context,
    caller: &Caller,
    spec: &Deployment,
    primary: &ModelVersion,
) -> Result<Option<DefaultService>, Failure> {
    let Some(name) = spec.default_service().map(str::to_owned) else {
        return Ok(None);
    };
    let catalog = context.control.current();
    if let Some(existing) = catalog
        .deployments
        .get(&spec.name)
        .filter(|it| it.spec.keeps_pin(spec))
    {
        let service = default_service::of(&catalog, existing);
        if existing.spec.target != spec.target {
            let current = resolve(context, caller, &existing.spec.primary()).await?;
            if primary.number > current.number {
                default_service::check_current(&catalog, service.as_ref(), primary)?;
            }
        }
        return Ok(service);
    }
    if let Some(own) = primary.spec.service.as_ref().filter(|own| **own != name)
        && spec.ensemble.as_ref().is_some_and(Ensemble::is_service_only)
    {
        let reason = format!(
            "`{name}` would be ignored, because {} has its own feature service `{own}`",
            spec.primary()
        );
        return Err(Failure::invalid("ensemble.service", reason));
    }
    let (_, revision) = covey_runtime::revisions::pin(context, caller, &name).await?;
    Ok(revision.map(|revision| DefaultService { name, revision }))
}

/// A member's version and output schema. This loads its model; members are loaded one at a time.
pub(super) async fn inspect_member(
    context: &Context,
    caller: &Caller,
    field: &str,
    member: &Member,
) -> Result<(ModelVersion, OutputSchema), Failure> {
    let map_error = |failure: Failure| match failure {
        Failure::NotFound { kind, name } => {
            Failure::invalid(field, format!("{kind} `{name}` does not exist"))
        }
        other => other,
    };
    let id = resolve(context, caller, member).await.map_err(map_error)?;
    let pinned = PinnedVersion::load(context, caller, &id, None)
        .await
        .map_err(map_error)?;
    Ok((pinned.version().clone(), OutputSchema::from_model(pinned.model())))
}

/// Rejects a fallback that has a different output, or needs inputs that requests lack.
async fn check_fallback(
    context: &Context,
    caller: &Caller,
    ensemble: &Ensemble,
    service: Option<&DefaultService>,
    combined: &ModelVersion,
    primary: &OutputSchema,
) -> Result<(), Failure> {
    let member = match &ensemble.fallback {
        None => return Ok(()),
        Some(Fallback::Value(value)) => return check_value(*value, primary),
        Some(Fallback::Model(member)) => member,
    };
    let field = "ensemble.fallback.member";
    let (version, schema) = inspect_member(context, caller, field, member).await?;
    let version = default_service::bind(&context.control.current(), service, version)?;
    if schema != *primary {
        let reason = format!(
            "{member} returns {}, but the deployment's own model returns {}",
            schema.describe(),
            primary.describe()
        );
        return Err(Failure::invalid(field, reason));
    }
    let needed = required_columns(context, &version)?;
    let provided = required_columns(context, combined)?;
    let missing: Vec<&String> = needed.iter().filter(|name| !provided.contains(name)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "{member} needs {} in a request, the other models only {}",
        quoted(&missing),
        quoted(&provided)
    );
    Err(Failure::invalid(field, reason))
}

fn check_value(value: f64, primary: &OutputSchema) -> Result<(), Failure> {
    let field = "ensemble.fallback.value";
    if !primary.outputs.is_empty() || !primary.columns.is_empty() {
        let reason = format!(
            "the deployment's own model returns {}; use a model as the fallback",
            primary.describe()
        );
        return Err(Failure::invalid(field, reason));
    }
    if primary.output == covey_ml::Output::Probability && !(0.0..=1.0).contains(&value) {
        let reason = format!("{value} is not a probability, which the deployment's own model returns");
        return Err(Failure::invalid(field, reason));
    }
    Ok(())
}

/// The columns that a request must have for this version.
fn required_columns(context: &Context, version: &ModelVersion) -> Result<Vec<String>, Failure> {
    let signature = &version.spec.signature;
    let Some(service) = version.spec.pinned_service() else {
        return Ok(signature.iter().map(|field| field.name.clone()).collect());
    };
    let plan = ServicePlan::from_catalog(&context.control.current(), service);
    let plan = plan.map_err(|failure| context.control.adjust_not_found(failure))?;
    let pruned = plan.without_missing(signature, &TableRows::default());
    let inputs = pruned.unwrap_or(plan);
    Ok(inputs.inputs().into_iter().map(str::to_owned).collect())
}

/// The version that clients see, with the combined inputs of all models. `primary` is the primary model's version.
pub(crate) async fn public_version(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    primary: ModelVersion,
) -> Result<ModelVersion, Failure> {
    let spec = &record.spec;
    let members = spec.ensemble.as_ref().map(Ensemble::members).unwrap_or_default();
    if members.is_empty() {
        let catalog = context.control.current();
        let bound = default_service::bind(&catalog, default_service::of(&catalog, record).as_ref(), primary)?;
        return Ok(crate::request::outputs::with_inputs(&catalog, spec, bound));
    }
    let mut versions = vec![primary];
    for (_, member) in members {
        let id = resolve(context, caller, member).await?;
        versions.push(registry::version(context, caller, &id.model, id.number).await?);
    }
    combined_version(
        &context.control.current(),
        spec,
        &versions.iter().collect::<Vec<_>>(),
    )
}
