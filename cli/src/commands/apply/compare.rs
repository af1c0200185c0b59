//! Compares definitions with the state of the cluster, to show what applying them would change.

use std::collections::{BTreeMap, BTreeSet};

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::metadata::ALL_PROJECTS;
use covey_proto::v1;

use super::project::pending;
use crate::commands::model::{Import, ModelRegistration};
use crate::commands::predict::BatchPrediction;
use crate::commands::{alert, dataset, deploy, feature, namespace, project};
use crate::definition::{Kind, Object};

/// What applying an object would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// The object does not exist yet.
    Create,
    /// The object exists with a different definition.
    Update,
    /// The object exists as defined.
    Keep,
    /// This version of the dataset is up to date, unless its features change too.
    KeepVersion(u64),
    /// The cluster would reject the definition.
    Rejected,
    /// The cluster was not queried.
    Unknown,
}

impl Change {
    /// The change as one word.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Keep | Self::KeepVersion(_) => "unchanged",
            Self::Rejected => "rejected",
            Self::Unknown => "not compared",
        }
    }

    /// The change that took place, given the version that applying the object returned.
    pub(super) const fn resulting_in(self, version: u64) -> Self {
        match self {
            Self::KeepVersion(expected) if expected != version => Self::Update,
            change => change,
        }
    }

    fn for_model(import: &Import, state: ModelRegistration) -> Self {
        let is_aliased = import.alias.is_none() || state.alias_version == state.version;
        match state {
            ModelRegistration {
                is_registered: false, ..
            } => Self::Create,
            ModelRegistration { version: Some(_), .. } if is_aliased => Self::Keep,
            _ => Self::Update,
        }
    }

    fn between(desired: &Object, existing: Option<&Object>) -> Self {
        match (desired.kind(), existing) {
            (_, None) if matches!(desired, Object::Share(it) if it.projects.is_empty()) => Self::Keep,
            (_, None) => Self::Create,
            (_, Some(existing)) if existing == desired => Self::Keep,
            (_, Some(Object::Namespace(existing))) if is_same_namespace(desired, existing) => Self::Keep,
            (_, Some(Object::Entity(existing))) if is_same_entity(desired, existing) => Self::Keep,
            (_, Some(Object::Training(_, existing))) if is_same_job(desired, existing) => Self::Keep,
            (_, Some(Object::Pipeline(existing))) if is_same_pipeline(desired, existing) => Self::Keep,
            (_, Some(Object::Monitor(existing))) if is_same_monitor(desired, existing) => Self::Keep,
            (_, Some(_)) => Self::Update,
        }
    }
}

/// Whether a namespace exists as defined. A definition without a number of groups, or without regions, matches any.
fn is_same_namespace(desired: &Object, existing: &v1::PutNamespaceRequest) -> bool {
    let Object::Namespace(desired) = desired else {
        return false;
    };
    let groups = if desired.groups == 0 { existing.groups } else { desired.groups };
    v1::PutNamespaceRequest {
        groups,
        regions: desired.regions.clone().or_else(|| existing.regions.clone()),
        ..desired.clone()
    } == *existing
}

/// Whether an entity is declared as defined. A definition without a namespace matches any.
fn is_same_entity(desired: &Object, existing: &v1::Entity) -> bool {
    let mut existing = existing.clone();
    existing.namespace.clear();
    *desired == Object::Entity(existing)
}

/// Whether a job was submitted as defined. A definition without a dataset version matches any version.
fn is_same_job(desired: &Object, existing: &v1::JobSpec) -> bool {
    let Object::Training(_, desired) = desired else {
        return false;
    };
    let newest = v1::JobSpec {
        dataset_version: 0,
        ..existing.clone()
    };
    *desired == newest
}

/// Whether a monitor is declared as defined, in a cluster that cannot store which of its settings are defaults.
fn is_same_monitor(desired: &Object, existing: &v1::Monitor) -> bool {
    let Object::Monitor(desired) = desired else {
        return false;
    };
    let stored = v1::Monitor {
        defaults: None,
        ..desired.clone()
    };
    stored == *existing
}

/// Whether a pipeline is declared as defined. A program without a role matches any role.
fn is_same_pipeline(desired: &Object, existing: &v1::Pipeline) -> bool {
    let mut existing = existing.clone();
    existing.run.iter_mut().for_each(|program| program.role.clear());
    *desired == Object::Pipeline(existing)
}

/// The change for each object, in the order of the objects.
pub(super) async fn changes(client: &Client, objects: &[Object]) -> Result<Vec<Change>, CliError> {
    let kinds = objects.iter().map(Object::kind).collect();
    let existing = list_objects(client, kinds, objects).await?;
    let is_new_project = pending(client, objects).await?.is_some();
    let by_name: BTreeMap<(Kind, &str), &Object> =
        existing.iter().map(|it| ((it.kind(), it.name()), it)).collect();
    let known = |object: &Object| by_name.get(&(object.kind(), object.name())).copied();
    let mut changes = Vec::with_capacity(objects.len());
    for object in objects {
        changes.push(match object {
            object if is_new_project => Change::between(object, known(object)),
            // A binding that a project's admin has created has a qualified name.
            Object::RoleBinding(binding) if known(object).is_none() => {
                let name = format!("{}.{}", binding.project, binding.name);
                let qualified = Object::RoleBinding(v1::RoleBinding {
                    name,
                    ..binding.clone()
                });
                Change::between(&qualified, known(&qualified))
            }
            Object::Model(import) => Change::for_model(import, import.registration(client).await?),
            Object::BatchPrediction(batch) => batch_change(client, batch).await?,
            Object::Training(id, v1::JobSpec { run: Some(run), .. }) => {
                program_change(client, id, run).await?
            }
            Object::Dataset(spec) if known(object).is_some() => {
                let request = v1::CheckDatasetRequest {
                    spec: Some(spec.clone()),
                    definitions_only: true,
                };
                dataset::up_to_date(client, request)
                    .await?
                    .map_or(Change::Update, Change::KeepVersion)
            }
            object => Change::between(object, known(object)),
        });
    }
    Ok(changes)
}

/// The change for a batch prediction. A finished one whose result file is missing is only downloaded again.
async fn batch_change(client: &Client, batch: &BatchPrediction) -> Result<Change, CliError> {
    let id = batch.id.clone().unwrap_or_default();
    let job = match client.training().get_job(v1::GetJobRequest { id }).await {
        Ok(job) => job.into_inner(),
        Err(status) if status.code() == tonic::Code::NotFound => return Ok(Change::Create),
        Err(status) => return Err(status.into()),
    };
    Ok(if batch.is_same(client, &job).await? { Change::Keep } else { Change::Update })
}

/// The change for a job with a program. A definition without a role matches any role.
async fn program_change(client: &Client, id: &str, desired: &v1::Program) -> Result<Change, CliError> {
    let id = id.to_owned();
    let mut existing = match client.training().get_job(v1::GetJobRequest { id }).await {
        Ok(job) => job
            .into_inner()
            .spec
            .and_then(|spec| spec.run)
            .unwrap_or_default(),
        Err(status) if status.code() == tonic::Code::NotFound => return Ok(Change::Create),
        Err(status) => return Err(status.into()),
    };
    if desired.role.is_empty() {
        existing.role.clear();
    }
    Ok(if existing == *desired { Change::Keep } else { Change::Update })
}

/// The definitions of these kinds that the cluster holds. The client's project need not exist if it is among the `defined` objects.
pub(super) async fn list_objects(
    client: &Client,
    kinds: BTreeSet<Kind>,
    defined: &[Object],
) -> Result<Vec<Object>, CliError> {
    let (cluster, mut existing) = (client.in_project(ALL_PROJECTS), Vec::new());
    if kinds.contains(&Kind::Namespace) {
        existing.extend(namespaces(&cluster).await?);
    }
    if kinds.contains(&Kind::Project) {
        existing.extend(project::list(client).await?.into_iter().map(|mut it| {
            it.created_at_micros = 0;
            Object::Project(it)
        }));
    }
    if kinds.contains(&Kind::Role) {
        let reply = cluster.access().list_roles(v1::ListRolesRequest {}).await?;
        let custom = reply.into_inner().roles.into_iter().filter(|it| !it.built_in);
        existing.extend(custom.map(Object::Role));
    }
    if kinds.contains(&Kind::RoleBinding) {
        let reply = cluster
            .access()
            .list_role_bindings(v1::ListRoleBindingsRequest {})
            .await?;
        existing.extend(reply.into_inner().bindings.into_iter().map(Object::RoleBinding));
    }
    if pending(client, defined).await?.is_none() {
        existing.extend(list_in_project(client, &kinds).await?);
    }
    Ok(existing)
}

/// The definitions of these kinds in the client's project, and those that other projects share with it.
async fn list_in_project(client: &Client, kinds: &BTreeSet<Kind>) -> Result<Vec<Object>, CliError> {
    let includes = |kind: Kind| kinds.contains(&kind);
    let mut existing = Vec::new();
    if includes(Kind::Share) {
        existing.extend(project::shares(client).await?.into_iter().map(Object::Share));
    }
    if includes(Kind::Entity) || includes(Kind::FeatureView) || includes(Kind::FeatureService) {
        let catalog = feature::catalog(client).await?;
        existing.extend(catalog.entities.into_iter().map(Object::Entity));
        let views = catalog.views.into_iter().filter_map(|view| view.definition);
        existing.extend(views.map(Object::FeatureView));
        existing.extend(catalog.services.into_iter().map(Object::FeatureService));
    }
    if includes(Kind::Dataset) {
        let manifests = dataset::versions(client, "").await?;
        existing.extend(
            manifests
                .into_iter()
                .filter_map(|manifest| manifest.spec)
                .map(Object::Dataset),
        );
    }
    if includes(Kind::Training) {
        let request = v1::ListJobsRequest::default();
        let jobs = client.training().list_jobs(request).await?.into_inner().jobs;
        existing.extend(
            jobs.into_iter()
                .map(|job| Object::Training(job.id, job.spec.unwrap_or_default())),
        );
    }
    if includes(Kind::Pipeline) {
        let request = v1::ListPipelinesRequest {};
        let reply = client.monitoring().list_pipelines(request).await?.into_inner();
        existing.extend(reply.pipelines.into_iter().map(Object::Pipeline));
    }
    if includes(Kind::Deployment) {
        let deployments = deploy::deployments(client, "").await?;
        existing.extend(
            deployments
                .into_iter()
                .filter_map(|each| each.spec)
                .map(Object::Deployment),
        );
    }
    if includes(Kind::Monitor) {
        let request = v1::ListMonitorsRequest {};
        let reply = client.monitoring().list_monitors(request).await?.into_inner();
        existing.extend(reply.monitors.into_iter().map(Object::Monitor));
    }
    if includes(Kind::Source) {
        let sources = crate::commands::source::list(client).await?.into_iter();
        existing.extend(sources.filter_map(|entry| entry.source).map(Object::Source));
    }
    if includes(Kind::AlertRule) {
        let rules = alert::list(client).await?.into_iter();
        existing.extend(rules.filter_map(|entry| entry.rule).map(Object::AlertRule));
    }
    Ok(existing)
}

async fn namespaces(client: &Client) -> Result<impl Iterator<Item = Object>, CliError> {
    let known = namespace::list(client).await?.into_iter();
    Ok(known.map(|known| {
        Object::Namespace(v1::PutNamespaceRequest {
            name: known.name,
            home: known.home,
            survive: known.survive,
            groups: known.groups,
            regions: Some(v1::Regions { names: known.regions }),
        })
    }))
}
