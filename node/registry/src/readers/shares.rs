//! Finds the deployments that a revoked share has stopped, for status reports. Requests have their own checks.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::project::project_of;
use covey_state::serving::deployment::DeploymentRecord;
use futures::future::BoxFuture;

use super::changes::resolve_member;

/// Checks that the views that a deployment searches, and those of its serving revision, are still shared with its project.
pub fn check_shares<'a>(
    context: &'a Context,
    caller: &'a Caller,
    record: &'a DeploymentRecord,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let spec = record.effective_spec();
        check_searches(&catalog, record)?;
        if !has_revoked_view(&catalog, project_of(&spec.name)) {
            return Ok(());
        }
        let version = resolve_member(context, caller, &catalog, &spec.primary()).await?;
        let own = version.as_ref().and_then(|it| it.spec.pinned_service());
        let service = if spec.ensemble.as_ref().is_none_or(|it| it.members().is_empty()) {
            own.or(record.pinned_service())
        } else {
            record.pinned_service().or(own)
        };
        let Some(service) = service else {
            return Ok(());
        };
        if let Some(rules) = spec.rule_features() {
            return catalog.check_plan_shared(&ServicePlan::from_catalog(
                &catalog,
                service.with_rules(Some(&rules)),
            )?);
        }
        let revision = catalog.definitions(service)?;
        catalog.check_shared(&revision.service.name, revision.views.keys())
    })
}

/// Checks that the views that a deployment searches are still shared with its project.
pub fn check_searches(catalog: &ControlState, record: &DeploymentRecord) -> Result<(), Failure> {
    let searches = record.spec.retrieval.iter().flat_map(|it| it.searches());
    catalog.check_shared(&record.spec.name, searches.map(|search| &search.view))
}

/// Whether any service or revision of a project selects a view that is no longer shared with it.
fn has_revoked_view(catalog: &ControlState, project: &str) -> bool {
    let revisions = catalog.revisions.values();
    revisions
        .flat_map(|all| all.values().map(|it| &it.service))
        .chain(catalog.services.values())
        .filter(|service| project_of(&service.name) == project)
        .flat_map(|service| &service.views)
        .any(|it| !catalog.access.rules.is_view_available(&it.view, project))
}
