//! Compares definitions with the state of the cluster, to show what applying them would change.

use std::collections::{BTreeMap, BTreeSet};

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::v1;

use crate::definition::{Kind, Object};
use crate::verbs::model::{Import, Standing};
use crate::verbs::predict::BatchPrediction;
use crate::verbs::{alert, dataset, deploy, feature, namespace};

/// What applying an object would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// The object does not exist yet.
    Create,
    /// The object exists with a different definition.
    Update,
    /// The object exists as defined.
    Keep,
    /// The cluster was not queried.
    Unknown,
}

impl Change {
    /// The change as one word.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Keep => "unchanged",
            Self::Unknown => "not compared",
        }
    }

    fn of_model(import: &Import, standing: Standing) -> Self {
        let is_aliased = import.alias.is_none() || standing.alias_at == standing.version;
        match standing {
            Standing {
                is_registered: false, ..
            } => Self::Create,
            Standing { version: Some(_), .. } if is_aliased => Self::Keep,
            _ => Self::Update,
        }
    }

    fn of(wanted: &Object, there: Option<&Object>) -> Self {
        match (wanted.kind(), there) {
            (_, None) => Self::Create,
            (_, Some(there)) if there == wanted => Self::Keep,
            (_, Some(Object::Namespace(there))) if is_same(wanted, there) => Self::Keep,
            (_, Some(Object::Training(_, there))) if is_same_job(wanted, there) => Self::Keep,
            (_, Some(Object::Pipeline(there))) if is_same_pipeline(wanted, there) => Self::Keep,
            (_, Some(_)) => Self::Update,
        }
    }
}

/// Whether a namespace exists as defined. A definition without a number of groups matches any number.
fn is_same(wanted: &Object, there: &v1::PutNamespaceRequest) -> bool {
    let Object::Namespace(wanted) = wanted else {
        return false;
    };
    let groups = if wanted.groups == 0 {
        there.groups
    } else {
        wanted.groups
    };
    v1::PutNamespaceRequest {
        groups,
        ..wanted.clone()
    } == *there
}

/// Whether a job was submitted as defined. A definition without a dataset version matches any version.
fn is_same_job(wanted: &Object, there: &v1::JobSpec) -> bool {
    let Object::Training(_, wanted) = wanted else {
        return false;
    };
    let newest = v1::JobSpec {
        dataset_version: 0,
        ..there.clone()
    };
    *wanted == newest
}

/// Whether a pipeline is declared as defined. A program without a role matches any role.
fn is_same_pipeline(wanted: &Object, there: &v1::Pipeline) -> bool {
    let mut there = there.clone();
    there.run.iter_mut().for_each(|program| program.role.clear());
    *wanted == Object::Pipeline(there)
}

/// The change for each object, in the order of the objects.
pub(super) async fn changes(client: &Client, objects: &[Object]) -> Result<Vec<Change>, CliError> {
    let kinds = objects.iter().map(Object::kind).collect();
    let there = everything(client, &kinds).await?;
    let mut named: BTreeMap<(Kind, &str), Vec<&Object>> = BTreeMap::new();
    for known in &there {
        named.entry((known.kind(), known.name())).or_default().push(known);
    }
    // A dataset is listed once for each version; one version with the wanted specification is enough.
    let known = |object: &Object| {
        let versions = named.get(&(object.kind(), object.name()))?;
        let same = versions.iter().find(|known| **known == object);
        same.or(versions.last()).copied()
    };
    let mut changes = Vec::with_capacity(objects.len());
    for object in objects {
        changes.push(match object {
            Object::Model(import) => Change::of_model(import, import.standing(client).await?),
            Object::BatchPrediction(batch) => of_batch(client, batch).await?,
            Object::Training(id, v1::JobSpec { run: Some(run), .. }) => of_program(client, id, run).await?,
            object => Change::of(object, known(object)),
        });
    }
    Ok(changes)
}

/// The change for a batch prediction. A finished one whose result file is missing is only downloaded again.
async fn of_batch(client: &Client, batch: &BatchPrediction) -> Result<Change, CliError> {
    let id = batch.id.clone().unwrap_or_default();
    let job = match client.training().get_job(v1::GetJobRequest { id }).await {
        Ok(job) => job.into_inner(),
        Err(status) if status.code() == tonic::Code::NotFound => return Ok(Change::Create),
        Err(status) => return Err(status.into()),
    };
    Ok(match batch.is_same(client, &job).await? {
        true => Change::Keep,
        false => Change::Update,
    })
}

/// The change for a job with a program. A definition without a role matches any role.
async fn of_program(client: &Client, id: &str, wanted: &v1::Program) -> Result<Change, CliError> {
    let id = id.to_owned();
    let mut there = match client.training().get_job(v1::GetJobRequest { id }).await {
        Ok(job) => job
            .into_inner()
            .spec
            .and_then(|spec| spec.run)
            .unwrap_or_default(),
        Err(status) if status.code() == tonic::Code::NotFound => return Ok(Change::Create),
        Err(status) => return Err(status.into()),
    };
    if wanted.role.is_empty() {
        there.role.clear();
    }
    Ok(if there == *wanted {
        Change::Keep
    } else {
        Change::Update
    })
}

/// The definitions of these kinds that the cluster holds.
pub(super) async fn everything(client: &Client, kinds: &BTreeSet<Kind>) -> Result<Vec<Object>, CliError> {
    let asked = |kind: Kind| kinds.contains(&kind);
    let mut there = Vec::new();
    if asked(Kind::Namespace) {
        there.extend(namespaces(client).await?);
    }
    if asked(Kind::Entity) || asked(Kind::FeatureView) || asked(Kind::FeatureService) {
        let catalog = feature::catalog(client).await?;
        there.extend(catalog.entities.into_iter().map(Object::Entity));
        let views = catalog.views.into_iter().filter_map(|view| view.definition);
        there.extend(views.map(Object::FeatureView));
        there.extend(catalog.services.into_iter().map(Object::FeatureService));
    }
    if asked(Kind::Dataset) {
        let manifests = dataset::versions(client, "").await?;
        there.extend(
            manifests
                .into_iter()
                .filter_map(|manifest| manifest.spec)
                .map(Object::Dataset),
        );
    }
    if asked(Kind::Training) {
        let request = v1::ListJobsRequest {};
        let jobs = client.training().list_jobs(request).await?.into_inner().jobs;
        there.extend(
            jobs.into_iter()
                .map(|job| Object::Training(job.id, job.spec.unwrap_or_default())),
        );
    }
    if asked(Kind::Pipeline) {
        let request = v1::ListPipelinesRequest {};
        let reply = client.monitoring().list_pipelines(request).await?.into_inner();
        there.extend(reply.pipelines.into_iter().map(Object::Pipeline));
    }
    if asked(Kind::Deployment) {
        let deployments = deploy::deployments(client, "").await?;
        there.extend(
            deployments
                .into_iter()
                .filter_map(|each| each.spec)
                .map(Object::Deployment),
        );
    }
    if asked(Kind::Monitor) {
        let request = v1::ListMonitorsRequest {};
        let reply = client.monitoring().list_monitors(request).await?.into_inner();
        there.extend(reply.monitors.into_iter().map(Object::Monitor));
    }
    if asked(Kind::Source) {
        let sources = crate::verbs::source::list(client).await?.into_iter();
        there.extend(sources.filter_map(|listed| listed.source).map(Object::Source));
    }
    if asked(Kind::AlertRule) {
        let rules = alert::list(client).await?.into_iter();
        there.extend(rules.filter_map(|listed| listed.rule).map(Object::AlertRule));
    }
    if asked(Kind::Role) || asked(Kind::RoleBinding) {
        there.extend(rules(client).await?);
    }
    Ok(there)
}

async fn namespaces(client: &Client) -> Result<impl Iterator<Item = Object>, CliError> {
    let known = namespace::list(client).await?.into_iter();
    Ok(known.map(|known| {
        Object::Namespace(v1::PutNamespaceRequest {
            name: known.name,
            home: known.home,
            survive: known.survive,
            groups: known.groups,
        })
    }))
}

/// All roles and bindings.
async fn rules(client: &Client) -> Result<Vec<Object>, CliError> {
    let roles = client.access().list_roles(v1::ListRolesRequest {}).await?;
    let request = v1::ListRoleBindingsRequest {};
    let bindings = client.access().list_role_bindings(request).await?;
    let roles = roles.into_inner().roles.into_iter().map(Object::Role);
    let bindings = bindings.into_inner().bindings.into_iter();
    Ok(roles.chain(bindings.map(Object::RoleBinding)).collect())
}
