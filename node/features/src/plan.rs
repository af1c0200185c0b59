//! The plans for reading feature services, with the schemas that are in use. A plan is cached until the catalog changes.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::catalog::FeatureService;

use super::schema;

/// The plan of a service as currently declared, with the schemas that are in use.
pub async fn current(ctx: &Context, caller: &Caller, service: &str) -> Result<Arc<ServicePlan>, Failure> {
    let catalog = ctx.control.current();
    if let Some(plan) = ctx.plans.get(&catalog, service) {
        return Ok(plan);
    }
    let service = find_service(ctx, service)?;
    let mut schemas = Schemas::new();
    for selection in &service.views {
        if !schemas.contains_key(&selection.view) {
            schemas.insert(
                selection.view.clone(),
                schema::usable(ctx, caller, &selection.view).await?,
            );
        }
    }
    let plan = Arc::new(ServicePlan::resolve(&service, &schemas)?);
    ctx.plans.insert(catalog, service.name, Arc::clone(&plan));
    Ok(plan)
}

/// The declaration of a service.
pub fn find_service(ctx: &Context, service: &str) -> Result<FeatureService, Failure> {
    let found = ctx.control.current().services.get(service).cloned();
    found.ok_or_else(|| ctx.control.missing("service", service))
}
