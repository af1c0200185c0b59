//! Applies definitions in dependency order.

use std::collections::BTreeSet;

use covey_cli_core::error::CliError;
use covey_cli_core::output::warn;
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use futures::stream::{self, StreamExt as _};

use super::settings;
use crate::commands::model::Import;
use crate::commands::{dataset, feature, job, namespace};
use crate::definition::{Kind, Object};

/// Applies the objects, which must be sorted by kind. `on_applied` receives the position and the version of each applied object.
pub(crate) async fn apply_objects(
    client: &Client,
    objects: &[Object],
    is_atomic: bool,
    mut on_applied: impl FnMut(usize, u64),
) -> Result<(), CliError> {
    // The client's project may not exist yet.
    let cluster = client.in_project(ALL_PROJECTS);
    declare_namespaces(&cluster, objects, &mut on_applied).await?;
    apply_each(&cluster, objects, |kind| kind == Kind::Project, &mut on_applied).await?;
    if is_atomic {
        declare_atomically(client, objects, &mut on_applied).await?;
    } else {
        declare_catalog(client, objects, &mut on_applied).await?;
    }
    apply_each(
        client,
        objects,
        |kind| kind > Kind::FeatureService,
        &mut on_applied,
    )
    .await
}

/// Applies the objects of some kinds, one at a time.
async fn apply_each(
    client: &Client,
    objects: &[Object],
    includes: impl Fn(Kind) -> bool,
    on_applied: &mut impl FnMut(usize, u64),
) -> Result<(), CliError> {
    for (position, object) in objects.iter().enumerate() {
        if !includes(object.kind()) {
            continue;
        }
        if let Some(version) = apply(client, object)
            .await
            .map_err(|error| error.during(&format!("{} `{}`", object.kind().name(), object.name())))?
        {
            on_applied(position, version);
        }
    }
    Ok(())
}

/// Declares the namespaces, which entities may name, and waits until the groups of each one exist.
async fn declare_namespaces(
    client: &Client,
    objects: &[Object],
    on_applied: &mut impl FnMut(usize, u64),
) -> Result<(), CliError> {
    for (position, object) in objects.iter().enumerate() {
        if let Object::Namespace(request) = object {
            let add_context = |error: CliError| error.during(&format!("Namespace `{}`", request.name));
            let put = crate::residency::put_namespace(client, request.clone()).await;
            let is_restricted = !put.map_err(add_context)?.regions.is_empty();
            namespace::wait_until_created(client, &request.name, client.timeout())
                .await
                .map_err(add_context)?;
            if is_restricted {
                let moved =
                    crate::residency::wait_until_confined(client, &request.name, client.timeout()).await;
                // The restriction is in force, and a large move can take much longer.
                if let Err(error) = moved {
                    warn(&format!(
                        "{}; see `covey namespace show {}`",
                        error.message(),
                        request.name
                    ));
                }
            }
            on_applied(position, 0);
        }
    }
    Ok(())
}

/// Limits of catalog requests. A request with few objects finishes long before its deadline; requests in flight at the same time
/// share disk syncs.
const OBJECTS_PER_REQUEST: usize = 100;
const REQUESTS_IN_FLIGHT: usize = 16;

/// Declares entities, views, shares and services in turn, and waits until the views are active. Objects of one kind do not refer to
/// each other, so their order does not matter.
async fn declare_catalog(
    client: &Client,
    objects: &[Object],
    on_applied: &mut impl FnMut(usize, u64),
) -> Result<(), CliError> {
    for kind in [Kind::Entity, Kind::FeatureView, Kind::FeatureService] {
        if kind == Kind::FeatureService {
            apply_each(client, objects, |it| it == Kind::Share, on_applied).await?;
        }
        let of_kind = objects.iter().enumerate();
        let of_kind: Vec<(usize, &Object)> = of_kind.filter(|(_, object)| object.kind() == kind).collect();
        let mut responses = stream::iter(of_kind.chunks(OBJECTS_PER_REQUEST))
            .map(|chunk| declare(client, chunk, v1::ApplyCatalogRequest::default()))
            .buffered(REQUESTS_IN_FLIGHT);
        while let Some(applied) = responses.next().await {
            for (position, version) in applied? {
                on_applied(position, version);
            }
        }
    }
    let views = objects.iter().filter(|object| object.kind() == Kind::FeatureView);
    let views: Vec<&str> = views.map(Object::name).collect();
    if views.is_empty() {
        return Ok(());
    }
    wait_active(client, &views).await
}

/// Declares all entities, views and services in one log entry, and then the shares.
async fn declare_atomically(
    client: &Client,
    objects: &[Object],
    on_applied: &mut impl FnMut(usize, u64),
) -> Result<(), CliError> {
    // An older server would ignore the flag, so first call an RPC that came with it.
    if let Err(status) = client
        .definitions()
        .plan_definitions(v1::CheckDefinitionsRequest::default())
        .await
        && status.code() != tonic::Code::PermissionDenied
    {
        return Err(CliError::from(status).during("checking that the server supports --atomic"));
    }
    let in_catalog = |(_, it): &(usize, &Object)| {
        matches!(it.kind(), Kind::Entity | Kind::FeatureView | Kind::FeatureService)
    };
    let catalog: Vec<_> = objects.iter().enumerate().filter(in_catalog).collect();
    if !catalog.is_empty() {
        let request = v1::ApplyCatalogRequest {
            atomic: true,
            ..Default::default()
        };
        for (position, version) in declare(client, &catalog, request).await? {
            on_applied(position, version);
        }
    }
    apply_each(client, objects, |kind| kind == Kind::Share, on_applied).await
}

/// Declares some catalog objects in one request and returns the position and the version of each.
async fn declare(
    client: &Client,
    chunk: &[(usize, &Object)],
    mut request: v1::ApplyCatalogRequest,
) -> Result<Vec<(usize, u64)>, CliError> {
    for (_, object) in chunk {
        match object {
            Object::Entity(entity) => request.entities.push(entity.clone()),
            Object::FeatureView(view) => request.views.push(view.clone()),
            Object::FeatureService(service) => request.services.push(service.clone()),
            Object::Namespace(_)
            | Object::Project(_)
            | Object::Share(_)
            | Object::Model(_)
            | Object::Dataset(_)
            | Object::Training(..)
            | Object::Pipeline(_)
            | Object::Deployment(_)
            | Object::Monitor(_)
            | Object::Source(_)
            | Object::AlertRule(_)
            | Object::Role(_)
            | Object::RoleBinding(_)
            | Object::BatchPrediction(_) => {}
        }
    }
    let reply = client.features().apply_catalog(request).await?;
    let applied = chunk.iter().zip(reply.into_inner().applied);
    Ok(applied
        .map(|((position, _), applied)| (*position, applied.version))
        .collect())
}

/// Waits until every data group has installed the views.
async fn wait_active(client: &Client, views: &[&str]) -> Result<(), CliError> {
    wait_for(
        "waiting for every group to install the views",
        client.timeout(),
        async || {
            let catalog = feature::catalog(client).await?;
            let active = catalog.views.iter().filter(|view| view.active);
            let active: BTreeSet<&str> = active
                .filter_map(|view| view.definition.as_ref().map(|view| view.name.as_str()))
                .collect();
            let remaining = views.iter().filter(|name| !active.contains(*name)).count();
            Ok(if remaining == 0 {
                PollOutcome::Reached(())
            } else {
                PollOutcome::Pending(format!("{remaining} views are being installed"))
            })
        },
    )
    .await
}

/// Applies one object and returns its version; `None` for catalog objects and namespaces, which are already declared.
async fn apply(client: &Client, object: &Object) -> Result<Option<u64>, CliError> {
    match object {
        Object::Namespace(_) | Object::Entity(_) | Object::FeatureView(_) | Object::FeatureService(_) => {
            Ok(None)
        }
        Object::Project(project) => apply_project(client, project).await.map(|()| Some(0)),
        Object::Share(share) => {
            let share = Some(share.clone());
            client
                .projects()
                .share_view(v1::ShareViewRequest { share, force: false })
                .await?;
            Ok(Some(0))
        }
        Object::Model(import) => apply_model(client, import).await.map(Some),
        Object::Dataset(spec) => apply_dataset(client, spec).await.map(Some),
        Object::Training(id, spec) => apply_training(client, id, spec).await.map(Some),
        Object::Pipeline(pipeline) => {
            let request = v1::ApplyPipelineRequest {
                pipeline: Some(pipeline.clone()),
            };
            client.monitoring().apply_pipeline(request).await?;
            Ok(Some(0))
        }
        Object::Deployment(spec) => {
            let request = v1::ApplyDeploymentRequest {
                spec: Some(spec.clone()),
            };
            let reply = client.serving().apply_deployment(request).await?.into_inner();
            Ok(Some(reply.revision))
        }
        Object::Monitor(monitor) => {
            let request = v1::ApplyMonitorRequest {
                monitor: Some(monitor.clone()),
            };
            client.monitoring().apply_monitor(request).await?;
            Ok(Some(0))
        }
        Object::Source(source) => crate::commands::source::apply(client, source)
            .await
            .map(|()| Some(0)),
        Object::AlertRule(rule) => {
            let rule = Some(rule.clone());
            let request = v1::ApplyAlertRuleRequest { rule };
            client.alerting().apply_alert_rule(request).await?;
            Ok(Some(0))
        }
        Object::Role(role) => {
            let role = Some(role.clone());
            client.access().apply_role(v1::ApplyRoleRequest { role }).await?;
            Ok(Some(0))
        }
        Object::RoleBinding(binding) => {
            crate::access::require_projects(client, &binding.project).await?;
            let binding = Some(binding.clone());
            let request = v1::ApplyRoleBindingRequest { binding };
            client.access().apply_role_binding(request).await?;
            Ok(Some(0))
        }
        Object::BatchPrediction(batch) => Ok(Some(batch.run(client).await?.version)),
    }
}

async fn apply_project(client: &Client, project: &v1::Project) -> Result<(), CliError> {
    let project = Some(project.clone());
    client
        .projects()
        .apply_project(v1::ApplyProjectRequest {
            origins: Vec::new(),
            project,
        })
        .await?;
    Ok(())
}

/// Registers a model, or reuses the version with the same files, which keeps its reference rows.
async fn apply_model(client: &Client, import: &Import) -> Result<u64, CliError> {
    if import.reference.is_some()
        && let Some(reused) = import.registration(client).await?.version
    {
        settings::check_reference(client, import, reused).await;
    }
    import.apply(client).await
}

/// Builds a dataset, unless a version of it was already built from the same specification and feature definitions.
async fn apply_dataset(client: &Client, spec: &v1::DatasetSpec) -> Result<u64, CliError> {
    let request = v1::CheckDatasetRequest {
        spec: Some(spec.clone()),
        definitions_only: false,
    };
    if let Some(existing) = dataset::up_to_date(client, request).await? {
        return Ok(existing);
    }
    Ok(dataset::build(client, spec.clone()).await?.version)
}

/// Submits a job and waits for it to finish. Resubmitting an existing ID is a no-op.
async fn apply_training(client: &Client, id: &str, spec: &v1::JobSpec) -> Result<u64, CliError> {
    let request = v1::SubmitJobRequest {
        id: id.to_owned(),
        spec: Some(spec.clone()),
    };
    let submitted = client.training().submit_job(request).await?.into_inner();
    submitted.warnings.iter().for_each(|warning| warn(warning));
    let finished = job::wait_until_finished(client, id).await?;
    match finished.state() {
        v1::JobState::Succeeded => Ok(finished.version),
        _ => Err(CliError::rejected(
            format!("the job did not succeed: {}", finished.reason),
            if spec.run.is_some() { "see `covey job logs`" } else { "see `covey job show`" },
        )),
    }
}
