//! Recomputes a training set at the log indexes in its manifest: to verify it, or with another revision's features.

use std::sync::Arc;

use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::dataset::{DatasetManifest, Spine};
use covey_state::registry::VersionSpec;
use covey_state::revision::ServiceRef;
use covey_state::{Digest, Rejection};

use super::destination::HashingSink;
use super::{BuildInputs, assemble, with_step_deadline};
use crate::{retention, schema};

/// Rebuilds a version from its manifest and returns the digest of the bytes.
pub async fn rebuild(ctx: &Context, caller: &Caller, dataset: &DatasetManifest) -> Result<Digest, Failure> {
    let pinned = digest_with(ctx, caller, dataset, dataset.pinned_service()).await;
    // An older dataset may predate the definitions that the upgrade pinned, and the user may have restored its own.
    let may_be_restored =
        dataset.service_revision.is_none() && !ctx.control.current().stale_features(dataset).is_empty();
    if may_be_restored && pinned.as_ref().ok() != Some(&dataset.content) {
        return digest_with(ctx, caller, dataset, ServiceRef::current(&dataset.spec.service)).await;
    }
    pinned
}

/// The same examples with the features that a model version is pinned to. The result is not registered.
pub async fn for_model(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    model: &VersionSpec,
) -> Result<DatasetManifest, Failure> {
    let (caller, catalog) = (&with_step_deadline(caller), ctx.control.current());
    let Some(service) = model
        .pinned_service()
        .filter(|it| it.name == dataset.spec.service)
    else {
        return Ok(dataset.clone());
    };
    if catalog.definitions(service)?.inputs_of(model)
        == catalog.definitions(dataset.pinned_service())?.inputs_of(model)
    {
        return Ok(dataset.clone());
    }
    let mut inputs = recorded_inputs(ctx, caller, dataset, dataset.pinned_service()).await?;
    (inputs.plan, inputs.revision) = (
        Arc::new(ServicePlan::from_catalog(&catalog, service)?),
        service.revision,
    );
    inputs.plan.check_available(&model.signature)?;
    let groups = inputs.plan.views.iter().flat_map(|read| read.view.span.iter());
    let others = groups
        .filter(|group| !dataset.log_indexes.contains_key(group))
        .collect();
    inputs
        .log_indexes
        .extend(super::log_indexes(ctx, caller, others).await?);
    let mut upload = Upload::new(ctx.artifacts.clone(), &dataset.artifact.name);
    let built = assemble(ctx, caller, (&dataset.spec, &inputs), &mut upload, &|_, _| {}).await?;
    let artifact = upload.finish().await?;
    Ok(DatasetManifest {
        content: artifact.digest,
        artifact,
        rows: built.rows,
        columns: built.columns,
        partitions: built.partitions,
        service_revision: service.revision,
        ..dataset.clone()
    })
}

async fn digest_with(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    service: ServiceRef<'_>,
) -> Result<Digest, Failure> {
    let caller = &with_step_deadline(caller);
    let inputs = recorded_inputs(ctx, caller, dataset, service).await?;
    let mut hasher = HashingSink::default();
    let built = assemble(ctx, caller, (&dataset.spec, &inputs), &mut hasher, &|_, _| {}).await?;
    if built.columns != dataset.columns {
        return Err(service_changed(dataset));
    }
    if let Spine::Served { deployment, .. } = &dataset.spec.spine
        && built.rows != dataset.rows
    {
        let (rows, retained) = (dataset.rows, built.rows);
        let reason = format!("deployment `{deployment}` retains only {retained} of its {rows} predictions");
        return Err(Failure::invalid("spine.served", reason));
    }
    Ok(hasher.finish())
}

async fn recorded_inputs(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    service: ServiceRef<'_>,
) -> Result<BuildInputs, Failure> {
    let (catalog, mut schemas) = (ctx.control.current(), Schemas::new());
    for (name, version) in &dataset.view_versions {
        let view = catalog
            .views
            .get(name)
            .ok_or_else(|| ctx.control.missing("view", name))?;
        let recorded = schema::version(ctx, caller, view, *version).await?;
        schemas.insert(name.clone(), Arc::new(recorded.on_rows_of(view)));
    }
    let definitions = catalog
        .definitions(service)
        .map_err(|failure| ctx.control.adjust_not_found(failure))?;
    let mut service = definitions.service.clone();
    // The revision is shared by all schema versions that agree on its features, and these may have others too.
    for selection in service
        .views
        .iter_mut()
        .filter(|it| it.features.is_empty() && dataset.service_revision.is_some())
    {
        selection.features = definitions.views[&selection.view].definition.feature_names();
    }
    let plan = ServicePlan::resolve(&service, &schemas).map_err(|_| service_changed(dataset))?;
    retention::check_spine(&dataset.spec.spine, (&plan, &schemas), ctx.clock.now())?;
    Ok(BuildInputs {
        plan: Arc::new(plan),
        revision: dataset.service_revision,
        schemas,
        log_indexes: dataset.log_indexes.clone(),
        cutoff: dataset.cutoff,
        masked: dataset.masked.clone(),
        labels: dataset.labels.clone(),
    })
}

fn service_changed(dataset: &DatasetManifest) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "feature service".to_owned(),
        name: dataset.spec.service.clone(),
        state: format!(
            "different from when dataset `{}` version {} was built",
            dataset.spec.name, dataset.version
        ),
        hint: "restore its earlier definition to verify this version".to_owned(),
    })
}
