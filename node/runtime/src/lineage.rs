//! Reads the records that make up an object's [`Provenance`]. See [`covey_state::governance::lineage`].

use covey_cluster::Consistency;
use covey_state::governance::lineage::{Catalog, Provenance};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::jobs::job::JobSpec;
use covey_state::registry::{ModelVersion, TrainingLineage, VersionId, VersionSpec};
use covey_state::serving::deployment::{DefaultService, Deployment, Target};
use covey_state::serving::ensemble::Ensemble;
use covey_state::{ClusterFeature, Key, Record};
use futures::future::BoxFuture;

use crate::caller::Caller;
use crate::context::Context;
use crate::control::ControlState;
use crate::error::Failure;

impl ControlState {
    /// The records that traces read.
    pub fn lineage(&self) -> Catalog<'_> {
        Catalog {
            views: &self.views,
            deleted_views: &self.deleted_views,
            services: &self.services,
            revisions: &self.revisions,
            deployments: &self.deployments,
            derived: &self.derived,
            key_parts: self.key_parts(),
        }
    }
}

/// The manifest of a training set, even if its file was erased.
pub async fn stored_manifest(
    context: &Context,
    caller: &Caller,
    name: &str,
    version: u64,
) -> Result<Option<DatasetManifest>, Failure> {
    // A copied version names its training set `CLUSTER/NAME`.
    if name.contains('/') {
        return Ok(None);
    }
    let record = immutable_record(context, caller, name, Key::Dataset(name.to_owned(), version)).await?;
    Ok(record.and_then(|record| DatasetManifest::try_from(record).ok()))
}

/// Adds the training lineage to a version that predates it, if its training set is in this cluster.
pub fn complete<'a>(
    context: &'a Context,
    caller: &'a Caller,
    spec: &'a mut VersionSpec,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let (Some((name, version)), None) = (&spec.lineage.dataset, &spec.lineage.training) else {
            return Ok(());
        };
        let manifest = stored_manifest(context, caller, name, *version).await?;
        if let Some(manifest) = manifest {
            let provenance = Provenance::of_dataset(&manifest.spec, manifest.service_revision);
            let training = TrainingLineage::new(&manifest, provenance, spec);
            spec.lineage.training = Some(Box::new(training));
        }
        Ok(())
    })
}

/// The provenance of a training set, including that of the prediction log that its examples may come from.
pub fn of_dataset<'a>(
    context: &'a Context,
    caller: &'a Caller,
    spec: &'a DatasetSpec,
    service_revision: Option<u64>,
) -> BoxFuture<'a, Result<Provenance, Failure>> {
    Box::pin(async move {
        let mut provenance = Provenance::of_dataset(spec, service_revision);
        if let Spine::Served { deployment, .. } = &spec.spine {
            provenance.merge(of_log(context, caller, deployment, None).await?);
        }
        Ok(provenance)
    })
}

/// The provenance of a deployment's prediction log and drift results: that of every current and deleted version of every model that
/// it has served. `logged` names a model that a record refers to, because former models are unknown before cluster version 3.
pub fn of_log<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
    logged: Option<&'a str>,
) -> BoxFuture<'a, Result<Provenance, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let (mut provenance, mut models) = catalog.lineage().deployment(deployment);
        models.extend(logged.map(str::to_owned));
        let spec = catalog.deployments.get(deployment).map(|record| &record.spec);
        for model in &models {
            let mut versions = of_model(context, caller, model).await?;
            // The labels of a deployment are not those of its steps.
            if spec.is_some_and(|spec| is_step(spec, model)) && logged != Some(model.as_str()) {
                versions.labels.clear();
            }
            provenance.merge(versions);
        }
        Ok(if models.len() > 1 { provenance.with_all_revisions() } else { provenance })
    })
}

/// The provenance of a batch prediction with this primary version, shared or default service, and pinned deployment.
pub fn of_batch<'a>(
    context: &'a Context,
    caller: &'a Caller,
    primary: &'a VersionId,
    (service, deployment): (Option<&'a DefaultService>, Option<&'a Deployment>),
) -> BoxFuture<'a, Result<Provenance, Failure>> {
    Box::pin(async move {
        let mut provenance = of_version(context, caller, &primary.model, primary.number).await?;
        let ensemble = deployment.and_then(|it| it.ensemble.as_ref());
        let members = ensemble.map(Ensemble::members).unwrap_or_default();
        for (_, member) in members {
            if let Target::Version(number) = member.target {
                provenance.merge(of_version(context, caller, &member.model, number).await?);
            }
        }
        let rules = deployment.and_then(Deployment::rules_reference);
        provenance
            .services
            .extend(rules.map(|it| (it.name.to_owned(), it.revision)));
        if let Some(service) = service {
            provenance
                .services
                .insert((service.name.clone(), Some(service.revision)));
        }
        Ok(provenance)
    })
}

/// The provenance of a replay's features and labels. It is traced in [`ControlState::with_proposal`].
pub fn of_replay<'a>(
    context: &'a Context,
    caller: &'a Caller,
    job: &'a JobSpec,
) -> BoxFuture<'a, Result<Provenance, Failure>> {
    Box::pin(async move {
        let Some(batch) = &job.batch else {
            return Ok(Provenance::unknown());
        };
        let primary = VersionId {
            model: job.model.clone(),
            number: batch.version,
        };
        let pinned = (batch.service.as_ref(), batch.pinned_deployment.as_deref());
        let mut provenance = of_batch(context, caller, &primary, pinned).await?;
        provenance.merge(of_log(context, caller, &batch.deployment, None).await?);
        provenance
            .spines
            .extend(job.replay().and_then(|it| it.events.clone()));
        Ok(provenance)
    })
}

fn is_step(spec: &Deployment, model: &str) -> bool {
    let mut steps = spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
    spec.model != model && steps.any(|step| step.member.model == model)
}

async fn of_version(
    context: &Context,
    caller: &Caller,
    model: &str,
    number: u64,
) -> Result<Provenance, Failure> {
    let key = Key::ModelVersion(model.to_owned(), number);
    match immutable_record(context, caller, model, key).await? {
        Some(Record::ModelVersion(version)) => of_stored(context, caller, *version).await,
        _ => Ok(of_deleted(context, caller, model)
            .await?
            .unwrap_or_else(Provenance::unknown)),
    }
}

async fn of_model(context: &Context, caller: &Caller, model: &str) -> Result<Provenance, Failure> {
    let mut provenance = Provenance::default();
    let from = Key::ModelVersion(model.to_owned(), 0);
    for (_, record) in context.groups.list(caller, from).await? {
        if let Record::ModelVersion(version) = record {
            provenance.merge(of_stored(context, caller, *version).await?);
        }
    }
    // Read last, so that it includes a version that is deleted meanwhile.
    provenance.merge(of_deleted(context, caller, model).await?.unwrap_or_default());
    Ok(provenance)
}

async fn of_stored(
    context: &Context,
    caller: &Caller,
    mut version: ModelVersion,
) -> Result<Provenance, Failure> {
    complete(context, caller, &mut version.spec).await?;
    Ok(Provenance::of_version(&version.model, &version.spec))
}

async fn of_deleted(context: &Context, caller: &Caller, model: &str) -> Result<Option<Provenance>, Failure> {
    // Older nodes neither delete versions nor know the key.
    if context.control.current().version().lacks(ClusterFeature::Lineage) {
        return Ok(None);
    }
    let group = context.groups.group_of_name(model);
    let key = Key::DeletedVersions(model.to_owned());
    let record = context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?;
    Ok(record.and_then(|record| Provenance::try_from(record).ok()))
}

/// A record whose lineage never changes, so that a local read is enough if it finds it.
async fn immutable_record(
    context: &Context,
    caller: &Caller,
    name: &str,
    key: Key,
) -> Result<Option<Record>, Failure> {
    let group = context.groups.group_of_name(name);
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        if let Some(record) = context
            .groups
            .get(caller, group, key.clone(), consistency)
            .await?
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
