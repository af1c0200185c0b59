//! Compares definitions with the stored objects. It needs no dry run, and so also works with nodes of earlier releases.

use std::collections::{BTreeMap, BTreeSet};

use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;
use tonic::{Code, Status};

use crate::{Defined as _, Kind, Object, is_unsupported, project};

pub(crate) const CREATE: &str = "create";
pub(crate) const UPDATE: &str = "update";
pub(crate) const UNCHANGED: &str = "unchanged";
pub(crate) const NOT_COMPARED: &str = "not compared";

/// The change for each object, and the version of each dataset that is up to date.
pub(crate) async fn changes(
    client: &Client,
    objects: &[&Object],
    defined: &[&Object],
) -> Result<Vec<(&'static str, u64)>, Status> {
    let existing = list_objects(client, &objects.iter().map(|it| it.kind()).collect(), defined).await?;
    let is_new_project = project::pending(client, defined).await?.is_some();
    let by_name: BTreeMap<(Kind, &str), &Object> = existing.iter().map(|it| (it.id(), it)).collect();
    let known = |object: &Object| by_name.get(&object.id()).copied();
    let mut changes = Vec::with_capacity(objects.len());
    for &object in objects {
        let mut version = 0;
        let change = match object {
            _ if is_new_project => between(object, known(object)),
            // A binding that a project's admin has created has a qualified name.
            Object::RoleBinding(binding) if known(object).is_none() => {
                let name = format!("{}.{}", binding.project, binding.name);
                let qualified = Object::RoleBinding(v1::RoleBinding {
                    name,
                    ..binding.clone()
                });
                between(&qualified, known(&qualified))
            }
            // Only the client has their files.
            Object::Model(_) | Object::BatchPrediction(_) => NOT_COMPARED,
            Object::Training(job) if object.kind() == Kind::Job => {
                between(object, find_job(client, &job.id).await?.as_ref())
            }
            Object::Dataset(spec) if known(object).is_some() => {
                version = current_dataset(client, spec, true).await?.version;
                if version == 0 { UPDATE } else { UNCHANGED }
            }
            _ => between(object, known(object)),
        };
        changes.push((change, version));
    }
    Ok(changes)
}

fn between(desired: &Object, existing: Option<&Object>) -> &'static str {
    match existing {
        None if matches!(desired, Object::Share(it) if it.projects.is_empty()) => UNCHANGED,
        None => CREATE,
        Some(existing) if existing == desired || as_defined(existing.clone(), desired) == *desired => {
            UNCHANGED
        }
        Some(_) => UPDATE,
    }
}

/// A stored object without the fields that the definition leaves to the cluster.
fn as_defined(mut stored: Object, desired: &Object) -> Object {
    match (&mut stored, desired) {
        (Object::Namespace(stored), Object::Namespace(desired)) => {
            stored.groups = if desired.groups == 0 { 0 } else { stored.groups };
            if desired.regions.is_none() {
                stored.regions = None;
            }
        }
        (Object::Entity(stored), Object::Entity(desired)) => {
            if desired.namespace.is_empty() {
                stored.namespace.clear();
            }
            match (&mut stored.events, &desired.events) {
                (Some(stored), Some(desired)) => stored.adopted = desired.adopted,
                (events, None) => *events = None,
                (None, Some(_)) => {}
            }
        }
        (
            Object::Training(v1::SubmitJobRequest {
                spec: Some(stored), ..
            }),
            _,
        ) => {
            stored.dataset_version = 0;
            stored.run.iter_mut().for_each(|program| program.role.clear());
        }
        (Object::Pipeline(stored), _) => stored.run.iter_mut().for_each(|program| program.role.clear()),
        // An older cluster cannot store which settings are defaults.
        (Object::Monitor(stored), Object::Monitor(desired)) => {
            stored.defaults = stored.defaults.or(desired.defaults)
        }
        _ => {}
    }
    stored
}

async fn find_job(client: &Client, id: &str) -> Result<Option<Object>, Status> {
    match client
        .training()
        .get_job(v1::GetJobRequest { id: id.to_owned() })
        .await
    {
        Ok(reply) => Ok(Some(job(reply.into_inner()))),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}

fn job(job: v1::Job) -> Object {
    Object::Training(v1::SubmitJobRequest {
        id: job.id,
        spec: job.spec,
    })
}

/// The version of a dataset that was built from the same specification and feature definitions, or 0.
pub async fn current_dataset(
    client: &Client,
    spec: &v1::DatasetSpec,
    definitions_only: bool,
) -> Result<v1::CheckDatasetReply, Status> {
    let request = v1::CheckDatasetRequest {
        spec: Some(spec.clone()),
        definitions_only,
    };
    match client.features().check_dataset(request).await {
        // Older servers have no revisions.
        Err(status) if is_unsupported(&status) => {
            let same = datasets(client, &spec.name)
                .await?
                .into_iter()
                .filter(|it| it.spec.as_ref() == Some(spec));
            Ok(v1::CheckDatasetReply {
                version: same.map(|it| it.version).max().unwrap_or(0),
                ..Default::default()
            })
        }
        reply => Ok(reply?.into_inner()),
    }
}

async fn datasets(client: &Client, name: &str) -> Result<Vec<v1::DatasetManifest>, Status> {
    let request = v1::ListDatasetsRequest {
        name: name.to_owned(),
        chunks_of: Some(0),
    };
    Ok(client
        .features()
        .list_datasets(request)
        .await?
        .into_inner()
        .datasets)
}

/// The definitions of these kinds that the cluster holds. The client's project need not exist if it is among the `defined` objects.
pub(crate) async fn list_objects(
    client: &Client,
    kinds: &BTreeSet<Kind>,
    defined: &[&Object],
) -> Result<Vec<Object>, Status> {
    let cluster = client.in_project(ALL_PROJECTS);
    let mut existing = Vec::new();
    let is_new_project = project::pending(client, defined).await?.is_some();
    // One call lists all kinds of the catalog.
    let lists: BTreeSet<Kind> = kinds
        .iter()
        .map(|it| if it.is_in_catalog() { Kind::Entity } else { *it })
        .collect();
    for kind in lists {
        if !kind.is_in_project() {
            existing.extend(list(&cluster, kind).await?);
        } else if !is_new_project {
            existing.extend(list(client, kind).await?);
        }
    }
    Ok(existing)
}

/// The objects of a kind, including those that other projects share with the client's.
async fn list(client: &Client, kind: Kind) -> Result<Vec<Object>, Status> {
    macro_rules! listed {
        ($service:ident.$call:ident().$field:ident) => {
            client
                .$service()
                .$call(tonic::Request::new(Default::default()))
                .await?
                .into_inner()
                .$field
                .into_iter()
        };
    }
    Ok(match kind {
        Kind::Namespace => listed!(cluster.list_namespaces().namespaces)
            .map(namespace)
            .collect(),
        Kind::Project => listed!(projects.list_projects().projects)
            .map(|it| {
                Object::Project(v1::Project {
                    created_at_micros: 0,
                    ..it
                })
            })
            .collect(),
        Kind::Entity | Kind::FeatureView | Kind::FeatureService => catalog(client).await?,
        Kind::Share => listed!(projects.list_shares().shares)
            .map(Object::Share)
            .collect(),
        Kind::Source => listed!(sources.list_sources().sources)
            .filter_map(|it| it.source.map(Object::Source))
            .collect(),
        Kind::Dataset => datasets(client, "")
            .await?
            .into_iter()
            .filter_map(|it| it.spec.map(Object::Dataset))
            .collect(),
        Kind::Training => listed!(training.list_jobs().jobs).map(job).collect(),
        Kind::Pipeline => listed!(monitoring.list_pipelines().pipelines)
            .map(Object::Pipeline)
            .collect(),
        Kind::Deployment => listed!(serving.list_deployments().deployments)
            .filter_map(|it| it.spec.map(Object::Deployment))
            .collect(),
        Kind::Monitor => listed!(monitoring.list_monitors().monitors)
            .map(Object::Monitor)
            .collect(),
        Kind::AlertRule => listed!(alerting.list_alert_rules().rules)
            .filter_map(|it| it.rule.map(Object::AlertRule))
            .collect(),
        Kind::Role => listed!(access.list_roles().roles)
            .filter(|it| !it.built_in)
            .map(Object::Role)
            .collect(),
        Kind::RoleBinding => listed!(access.list_role_bindings().bindings)
            .map(Object::RoleBinding)
            .collect(),
        Kind::Model | Kind::BatchPrediction | Kind::Job => Vec::new(),
    })
}

fn namespace(known: v1::Namespace) -> Object {
    let v1::Namespace {
        name,
        home,
        survive,
        groups,
        regions,
        ..
    } = known;
    Object::Namespace(v1::PutNamespaceRequest {
        name,
        home,
        survive,
        groups,
        regions: Some(v1::Regions { names: regions }),
    })
}

async fn catalog(client: &Client) -> Result<Vec<Object>, Status> {
    let catalog = client
        .features()
        .get_catalog(v1::GetCatalogRequest::default())
        .await?
        .into_inner();
    let entities = catalog.entities.into_iter().map(Object::Entity);
    let views = catalog
        .views
        .into_iter()
        .filter_map(|it| it.definition.map(Object::FeatureView));
    let services = catalog.services.into_iter().map(Object::FeatureService);
    Ok(entities.chain(views).chain(services).collect())
}
