//! Recomputes a training set at the log indexes in its manifest: to verify it, or with another revision's features.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::{completeness, retention, snapshot};
use covey_runtime::artifacts::{Output, Upload, assemble};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::revision::ServiceRef;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, PinnedInputs, Spine};
use covey_state::registry::VersionSpec;
use covey_state::registry::output_files::OutputFiles;
use covey_state::{Digest, GroupId, Rejection};

use super::assembly::{BuildSummary, Run, build_part, examples_vanished};
use super::destination::HashingSink;
use super::inputs::{Build, BuildInputs, definitions};
use super::parts::{self, DatasetPlan};
use super::{run_parts_max, with_step_deadline};

/// Whether a rebuild reproduces a version, and the digest of the rebuilt bytes. A version that an erasure has rewritten has no such
/// digest, because it is compared row by row.
pub async fn verify(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
) -> Result<(bool, Option<Digest>), Failure> {
    if dataset.rewritten.is_some() {
        return Ok((reproduces_rows(ctx, caller, dataset).await?, None));
    }
    let rebuilt = rebuild(ctx, caller, dataset).await?;
    Ok((rebuilt == dataset.content, Some(rebuilt)))
}

/// Whether a rebuild has all rows of a version in order. It may have more, because an erasure can leave examples in the spine.
async fn reproduces_rows(ctx: &Context, caller: &Caller, dataset: &DatasetManifest) -> Result<bool, Failure> {
    let caller = &with_step_deadline(caller);
    let mut spec = dataset.spec.clone();
    if matches!(spec.spine, Spine::File { .. }) {
        // A file is sampled by row number, and the numbers have changed.
        spec.sampling = None;
    }
    let inputs = recorded_inputs(ctx, caller, dataset, dataset.pinned_service()).await?;
    let plan = parts::plan(ctx, caller, &spec, &inputs).await?;
    let (output, built) = store(ctx, caller, &spec, &inputs, &plan).await?;
    let weights = usize::from(spec.sampling != dataset.spec.sampling);
    if !dataset.columns.starts_with(&built.columns) || built.columns.len() + weights != dataset.columns.len()
    {
        return Err(service_changed(dataset));
    }
    check_retained(dataset, built.rows.min(dataset.rows))?;
    super::rewrite::has_rows_of(ctx, caller, &output.artifact, &dataset.artifact).await
}

/// Rebuilds a version from its manifest and returns the digest of the bytes.
async fn rebuild(ctx: &Context, caller: &Caller, dataset: &DatasetManifest) -> Result<Digest, Failure> {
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
    let caller = &with_step_deadline(caller);
    let catalog = ctx.control.current();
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
    inputs.plan = Arc::new(ServicePlan::from_catalog(&catalog, service)?);
    inputs.pinned.service_revision = service.revision;
    catalog.check_plan_shared(&inputs.plan)?;
    inputs.plan.check_available(&model.signature)?;
    let groups = inputs.plan.views.iter().flat_map(|read| read.view.span.roots());
    let others = groups_to_pin(&dataset.spec.spine, &dataset.log_indexes, groups);
    let views = completeness::views_of(&inputs.plan);
    let pin = || snapshot::pin(ctx, caller, others.clone());
    let others = completeness::when_complete(ctx, caller, &views, pin).await?;
    inputs.pinned.log_indexes.extend(others);
    let plan = parts::plan(ctx, caller, &dataset.spec, &inputs).await?;
    let (output, built) = store(ctx, caller, &dataset.spec, &inputs, &plan).await?;
    check_retained(dataset, built.rows)?;
    Ok(DatasetManifest {
        content: output.artifact.digest,
        artifact: output.artifact,
        files: OutputFiles::new(output.parts),
        rows: built.rows,
        columns: built.columns,
        partitions: built.partitions,
        service_revision: service.revision,
        ..dataset.clone()
    })
}

/// The groups among `needed` that a rebuild pins at their current indexes. A prediction log has its own features and needs none:
/// any group may hold a part of it, so a new index could add later predictions to the examples.
fn groups_to_pin(
    spine: &Spine,
    pinned: &BTreeMap<GroupId, u64>,
    needed: impl Iterator<Item = GroupId>,
) -> BTreeSet<GroupId> {
    match spine {
        Spine::Served { .. } => BTreeSet::new(),
        _ => needed.filter(|group| !pinned.contains_key(group)).collect(),
    }
}

async fn digest_with(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    service: ServiceRef<'_>,
) -> Result<Digest, Failure> {
    let caller = &with_step_deadline(caller);
    let inputs = recorded_inputs(ctx, caller, dataset, service).await?;
    let plan = parts::plan(ctx, caller, &dataset.spec, &inputs).await?;
    let (digest, built) = match plan.parts.as_slice() {
        [whole] => {
            let mut hasher = HashingSink::default();
            let built = build_part(ctx, caller, &dataset.spec, &inputs, whole, &mut hasher, &|_| {}).await?;
            (hasher.finish(), built)
        }
        // Identical chunks are stored once, so this needs little space if the set is unchanged.
        _ => {
            let (output, built) = store(ctx, caller, &dataset.spec, &inputs, &plan).await?;
            (output.artifact.digest, built)
        }
    };
    if built.columns != dataset.columns {
        return Err(service_changed(dataset));
    }
    check_retained(dataset, built.rows)?;
    Ok(digest)
}

/// Rejects a rebuild from a prediction log that no longer has all the examples.
fn check_retained(dataset: &DatasetManifest, retained: u64) -> Result<(), Failure> {
    if let Spine::Served { deployment, .. } = &dataset.spec.spine
        && retained != dataset.rows
    {
        let rows = dataset.rows;
        let reason = format!(
            "deployment `{deployment}` retains only {retained} of its {rows} predictions; the others expired or were erased"
        );
        return Err(Failure::invalid("spine.served", reason));
    }
    Ok(())
}

/// Builds the parts sequentially and assembles them, as a job does.
async fn store(
    ctx: &Context,
    caller: &Caller,
    spec: &DatasetSpec,
    inputs: &BuildInputs,
    plan: &DatasetPlan,
) -> Result<(Output, BuildSummary), Failure> {
    let name = format!("{}.parquet", spec.name);
    let group = ctx.groups.group_of_name(&spec.name);
    let mut files = Vec::new();
    let mut columns = Vec::new();
    let mut partitions = Vec::new();
    let build = Build {
        ctx,
        caller,
        spec,
        inputs,
    };
    for parts in plan.parts.chunks(run_parts_max(ctx, &plan.parts) as usize) {
        let run = Run::prepare(build, parts).await?;
        for index in 0..parts.len() {
            let mut upload = Upload::for_group(ctx.artifacts.clone(), &name, group);
            let built = run.write(build, index, &mut upload, &|_| {}).await?;
            files.push(upload.finish().await?);
            columns = built.columns;
            partitions.extend(built.partitions);
        }
    }
    let rows: u64 = partitions.iter().sum();
    if rows != plan.rows {
        return Err(examples_vanished());
    }
    let output = assemble(ctx, group, &name, files).await?;
    Ok((
        output,
        BuildSummary {
            rows,
            columns,
            partitions,
        },
    ))
}

async fn recorded_inputs(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    service: ServiceRef<'_>,
) -> Result<BuildInputs, Failure> {
    let pinned = PinnedInputs {
        log_indexes: dataset.log_indexes.clone(),
        view_versions: dataset.view_versions.clone(),
        service_revision: dataset.service_revision,
        cutoff: dataset.cutoff,
        masked: dataset.masked.clone(),
        labels: dataset.labels.clone(),
        part_rows: dataset.part_rows,
        pinned_at: dataset.pinned_at,
        rules: dataset.rules,
        ..PinnedInputs::default()
    };
    let (service, schemas) = definitions(ctx, caller, &pinned, service).await?;
    let plan = ServicePlan::resolve(&service, &schemas).map_err(|_| service_changed(dataset))?;
    retention::check_spine(&dataset.spec.spine, (&plan, &schemas), ctx.clock.now())?;
    Ok(BuildInputs {
        plan: Arc::new(plan),
        schemas,
        pinned,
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

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    #[test]
    fn rebuild_pins_groups_of_new_features_but_no_further_part_of_a_prediction_log() {
        let [old, new] = [1, 2].map(GroupId::new);
        let pinned = BTreeMap::from([(old, 7)]);
        let added = |spine: &Spine| groups_to_pin(spine, &pinned, [old, new].into_iter());
        let from = Timestamp::MIN;
        let until = Timestamp::MAX;
        let served = Spine::Served {
            deployment: "fraud".to_owned(),
            from,
            until,
        };
        assert_eq!(added(&served), BTreeSet::new());
        let view = Spine::View {
            view: "labels".to_owned(),
            timestamp: None,
            from,
            until,
        };
        assert_eq!(added(&view), BTreeSet::from([new]));
    }
}
