//! The definitions that a caller may read. Permission to use an object includes reading the schemas behind it.

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_features::catalog::StoredCatalog;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{DeploymentRecord, Target};

/// Reduces the catalog to the objects that the request lists, the views that are shared with its project, and the services, views
/// and entities behind whatever the caller may read or predict with.
pub(crate) async fn visible(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    mut catalog: StoredCatalog,
) -> Result<StoredCatalog, Failure> {
    catalog
        .services
        .retain(|service| visibility.covers(ObjectKind::Service, &service.name));
    let is_readable =
        |name: &String| visibility.allows(Action::Read, &Object::named(ObjectKind::Service, name));
    let mut used: BTreeSet<String> = catalog
        .services
        .iter()
        .map(|it| it.name.clone())
        .filter(is_readable)
        .collect();
    if used.len() < catalog.services.len() {
        let control = context.control.current();
        for (name, record) in &control.deployments {
            if visibility.covers(ObjectKind::Deployment, name) && may_predict(visibility, record) {
                used.extend(service_of(context, caller, record).await?);
            }
        }
    }
    catalog
        .services
        .retain(|it| used.contains(&it.name) || visibility.describes(ObjectKind::Service, &it.name));
    let services = catalog
        .services
        .iter()
        .filter(|service| used.contains(&service.name));
    let control = context.control.current();
    let mut selected: BTreeSet<&str> = BTreeSet::new();
    for service in services {
        selected.extend(service.views.iter().map(|it| it.view.as_str()));
        selected.extend(control.events_of(service));
    }
    catalog.views.retain(|view| {
        let name = &view.definition.name;
        let is_available = visibility.covers(ObjectKind::View, name)
            || visibility
                .rules()
                .is_view_available(name, visibility.scope().project());
        selected.contains(name.as_str()) || is_available && visibility.describes(ObjectKind::View, name)
    });
    let keyed: BTreeSet<&String> = catalog.views.iter().map(|view| &view.definition.entity).collect();
    catalog
        .entities
        .retain(|it| keyed.contains(&it.name) || visibility.lists(ObjectKind::Entity, &it.name));
    Ok(catalog)
}

/// Whether the caller may predict with a deployment that serves this model.
pub(crate) fn may_predict_with(context: &Context, visibility: &Visibility, model: &str) -> bool {
    let control = context.control.current();
    control.deployments.values().any(|record| {
        let mut members = record
            .spec
            .ensemble
            .iter()
            .flat_map(|ensemble| ensemble.members());
        let serves = record.spec.model == model || members.any(|(_, member)| member.model == model);
        serves && may_predict(visibility, record)
    })
}

/// A model version with nothing but its inputs.
pub(crate) fn inputs_only(version: ModelVersion) -> v1::ModelVersion {
    let version = v1::ModelVersion::from(version);
    let spec = version.spec.map(|spec| v1::VersionSpec {
        signature: spec.signature,
        service: spec.service,
        service_revision: spec.service_revision,
        ..Default::default()
    });
    v1::ModelVersion {
        model: version.model,
        number: version.number,
        spec,
        ..Default::default()
    }
}

fn may_predict(visibility: &Visibility, record: &DeploymentRecord) -> bool {
    visibility.allows(
        Action::Predict,
        &Object::named(ObjectKind::Deployment, &record.spec.name),
    )
}

/// The service that provides a deployment's inputs, if any.
async fn service_of(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<Option<String>, Failure> {
    if let Some(service) = record.pinned_service() {
        return Ok(Some(service.name.to_owned()));
    }
    let spec = record.effective_spec();
    let version = match &spec.target {
        Target::Alias(alias) => registry::by_alias(context, caller, &spec.model, alias).await,
        Target::Version(number) => registry::version(context, caller, &spec.model, *number).await,
    };
    match version {
        Ok(version) => Ok(version.spec.service),
        Err(Failure::NotFound { .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}
