//! What applying definitions would change, and what depends on it.

use std::collections::BTreeMap;

use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use futures::future::BoxFuture;
use tonic::{Code, Status};

use crate::compare::{self, NOT_COMPARED, UNCHANGED, UPDATE};
use crate::{Defined as _, Object, is_unsupported, ordered, project, prune, settings};

/// The results of a dry run, by index of the object.
type Planned = BTreeMap<usize, v1::PlannedChange>;

/// Serves `PlanApply`. The dry run decides where it can, and the other definitions are compared with the stored ones.
pub fn plan<'a>(
    client: &'a Client,
    request: &'a v1::ApplyRequest,
) -> BoxFuture<'a, Result<v1::PlanApplyReply, Status>> {
    Box::pin(async move {
        let (positions, objects): (Vec<u32>, Vec<&Object>) = ordered(request)?.into_iter().unzip();
        let client = &client.in_project(&request.project);
        let mut reply = v1::PlanApplyReply::default();
        let mut planned = Planned::new();
        let mut undefined = Vec::new();
        if !request.compare_only {
            undefined = prune::find_undefined(client, request, &objects).await?;
            planned = dry_run(client, &objects, request.atomic, &mut reply).await?;
        }
        let decided = |index: usize| match planned.get(&index)? {
            it if !it.rejection.is_empty() => Some("rejected"),
            it => Some(it.action.as_str()).filter(|action| !action.is_empty()),
        };
        // A dry run lacks some values that applying fills in, such as a job's role. It is right about a view or a service, which an
        // upgrade may resolve differently.
        let is_open = |index: &usize| {
            decided(*index).is_none_or(|it| it == UPDATE && !objects[*index].kind().is_in_catalog())
        };
        let open: Vec<&Object> = (0..objects.len()).filter(is_open).map(|it| objects[it]).collect();
        let mut compared = match compare::changes(client, &open, &objects).await {
            Err(status) if status.code() == Code::PermissionDenied => {
                reply.comparison_failure = Some(crate::status::failure(&status));
                Vec::new().into_iter()
            }
            compared => compared?.into_iter(),
        };
        for (index, (position, object)) in positions.into_iter().zip(&objects).enumerate() {
            let compared = if is_open(&index) { compared.next() } else { None };
            let (change, version) = match (decided(index), compared) {
                (None, Some(compared)) | (_, Some(compared @ (UNCHANGED, _))) => compared,
                (decided, _) => (decided.unwrap_or(NOT_COMPARED), 0),
            };
            let is_stale = version > 0
                && planned.values().any(|it| {
                    it.stale_datasets
                        .contains(&format!("{}@{version}", object.name()))
                });
            reply.steps.push(v1::ApplyStep {
                position: Some(position),
                kind: object.kind().to_string(),
                name: object.name().to_owned(),
                change: if is_stale { UPDATE } else { change }.to_owned(),
                version,
                details: if change == UNCHANGED { None } else { planned.get(&index).cloned() },
            });
        }
        crate::source_changes::describe(client, &objects, &mut reply.steps).await;
        reply.steps.extend(undefined.iter().map(prune::step));
        Ok(reply)
    })
}

/// Runs the objects through the state machine. With an older server or fewer permissions, it only validates them.
async fn dry_run(
    client: &Client,
    objects: &[&Object],
    atomic: bool,
    reply: &mut v1::PlanApplyReply,
) -> Result<Planned, Status> {
    let mut request = v1::CheckDefinitionsRequest {
        atomic,
        ..Default::default()
    };
    let indexes: Vec<usize> = (0..objects.len())
        .filter(|it| add(&mut request, objects[*it]))
        .collect();
    let (request, client) = match project::pending(client, objects).await? {
        Some(name) => (
            project::with_stored_names(&request, name)?,
            client.in_project(ALL_PROJECTS),
        ),
        None => (request, client.clone()),
    };
    let cause = match client.definitions().plan_definitions(request.clone()).await {
        Err(status) if is_unsupported(&status) => status,
        planned => {
            let planned = planned?.into_inner();
            settings::remove_awaited(
                reply.settings.insert(planned.settings.unwrap_or_default()),
                objects,
            );
            return Ok(indexes.into_iter().zip(planned.changes).collect());
        }
    };
    reply.dry_run_failure = Some(crate::status::failure(&cause));
    let rejections = match client.definitions().check_definitions(request).await {
        Err(status) if is_unsupported(&status) => {
            reply.notices.push(format!(
                "the cluster did not validate the definitions: {}",
                status.message()
            ));
            return Ok(Planned::new());
        }
        checked => checked?.into_inner().refusals,
    };
    reply.notices.push(format!(
        "the cluster did not analyze the impact: {}",
        cause.message()
    ));
    let changes = rejections.into_iter().map(|rejection| v1::PlannedChange {
        rejection,
        ..Default::default()
    });
    Ok(indexes.into_iter().zip(changes).collect())
}

/// Adds an object to the request, and returns whether it is of a kind that can be validated without data.
pub(crate) fn add(request: &mut v1::CheckDefinitionsRequest, object: &Object) -> bool {
    match object {
        Object::Namespace(namespace) => request.namespaces.push(namespace.clone()),
        Object::Project(project) => request.projects.push(project.clone()),
        Object::Share(share) => request.shares.push(share.clone()),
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
        | Object::Training(_)
        | Object::BatchPrediction(_) => return false,
    }
    true
}
