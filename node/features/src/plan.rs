//! The plans for reading feature services, with the schemas that are in use. A plan is cached until the catalog changes.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::ClusterFeature;
use covey_state::catalog::FeatureService;
use covey_state::catalog::revision::ServiceRef;
use covey_state::monitoring::prediction_log::LoggedDefinitions;

use super::schema;

/// The plan of a service as currently declared, with the schemas that are in use.
pub async fn current(ctx: &Context, caller: &Caller, service: &str) -> Result<Arc<ServicePlan>, Failure> {
    resolve(ctx, caller, ServiceRef::current(service)).await
}

/// The plan of a service or of a pinned revision.
pub async fn resolve(
    ctx: &Context,
    caller: &Caller,
    service: ServiceRef<'_>,
) -> Result<Arc<ServicePlan>, Failure> {
    let catalog = ctx.control.current();
    if let Some(plan) = ctx.plans.get(&catalog, service) {
        return Ok(plan);
    }
    let mut plan = if service.revision.is_some() && catalog.version().supports(ClusterFeature::Revisions) {
        ServicePlan::from_catalog(&catalog, service)
            .map_err(|failure| ctx.control.adjust_not_found(failure))?
    } else {
        with_usable_schemas(ctx, caller, service.name).await?
    };
    if catalog.version().supports(ClusterFeature::Fingerprints) {
        plan.fingerprint_column =
            Some(LoggedDefinitions::column_name(&plan.names, &plan.fingerprints()).into());
    }
    let plan = Arc::new(plan);
    // A revocation changes the catalog, and so ends the use of the cached plan.
    ctx.control.current().check_plan_shared(&plan)?;
    ctx.plans.insert(catalog, service, Arc::clone(&plan));
    Ok(plan)
}

async fn with_usable_schemas(ctx: &Context, caller: &Caller, name: &str) -> Result<ServicePlan, Failure> {
    let service = find_service(ctx, name)?;
    let mut schemas = Schemas::new();
    for selection in &service.views {
        if !schemas.contains_key(&selection.view) {
            schemas.insert(
                selection.view.clone(),
                schema::usable(ctx, caller, &selection.view).await?,
            );
        }
    }
    // An atomic apply changes a service before its views are active. Every schema version can read the stored rows.
    ServicePlan::resolve(&service, &schemas).or_else(|failure| {
        let catalog = ctx.control.current();
        if catalog.version().supports(ClusterFeature::Revisions) {
            ServicePlan::from_catalog(&catalog, ServiceRef::current(name))
        } else {
            Err(failure)
        }
    })
}

/// The declaration of a service.
pub fn find_service(ctx: &Context, service: &str) -> Result<FeatureService, Failure> {
    let found = ctx.control.current().services.get(service).cloned();
    found.ok_or_else(|| ctx.control.missing("service", service))
}
