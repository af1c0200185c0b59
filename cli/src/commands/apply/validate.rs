//! Server-side validation of the definitions in a dry run.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_proto::v1;
use tonic::Code;

use crate::definition::Object;

/// Fails with a reason for each object that the cluster would reject. The objects must be sorted by kind.
pub(super) async fn validate_objects(client: &Client, objects: &[Object]) -> Result<(), CliError> {
    let mut request = v1::CheckDefinitionsRequest::default();
    let validated: Vec<&Object> = objects
        .iter()
        .filter(|object| add(&mut request, object))
        .collect();
    let reasons = match client.definitions().check_definitions(request).await {
        Err(status) if [Code::Unimplemented, Code::PermissionDenied].contains(&status.code()) => {
            print_notice(&format!(
                "the cluster did not validate the definitions: {}",
                status.message()
            ));
            return Ok(());
        }
        reply => reply?.into_inner().refusals,
    };
    let rejected = validated
        .iter()
        .zip(reasons)
        .filter(|(_, reason)| !reason.is_empty());
    let rejected = rejected
        .map(|(object, reason)| format!("\n  {} `{}`: {reason}", object.kind().name(), object.name()));
    match rejected.collect::<String>() {
        none if none.is_empty() => Ok(()),
        details => Err(CliError::rejected(
            format!("the cluster would reject:{details}"),
            "nothing has changed; correct the definitions, beginning with the first",
        )),
    }
}

/// Adds an object to the request, and returns whether it is of a kind that can be validated without data.
fn add(request: &mut v1::CheckDefinitionsRequest, object: &Object) -> bool {
    match object {
        Object::Namespace(namespace) => request.namespaces.push(namespace.clone()),
        Object::Entity(entity) => request.entities.push(entity.clone()),
        Object::FeatureView(view) => request.views.push(view.clone()),
        Object::FeatureService(service) => request.services.push(service.clone()),
        Object::Pipeline(pipeline) => request.pipelines.push(pipeline.clone()),
        Object::Deployment(spec) => request.deployments.push(spec.clone()),
        Object::Monitor(monitor) => request.monitors.push(monitor.clone()),
        Object::AlertRule(rule) => request.alert_rules.push(rule.clone()),
        Object::Role(role) => request.roles.push(role.clone()),
        Object::RoleBinding(binding) => request.bindings.push(binding.clone()),
        Object::Source(_)
        | Object::Model(_)
        | Object::Dataset(_)
        | Object::Training(..)
        | Object::BatchPrediction(_) => return false,
    }
    true
}
