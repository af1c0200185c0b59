//! Compares a vector step with the model version that computed the vectors of a later model's training set.
//!
//! That version is known if a `predict` pipeline wrote the vectors. Pushed vectors have no recorded origin.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::{local_name, project_of};
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::pipeline::Stage;
use covey_state::registry::{ModelVersion, component, embedding};
use covey_state::serving::deployment::Target;
use covey_state::serving::ensemble::{Ensemble, Member};
use covey_state::{Key, Record, Timestamp};

use super::check::inspect_member;

/// Rejects a step if a later model was trained on the vectors of another encoder. `versions` has the primary model first, then the
/// members in order.
pub(super) async fn check(
    context: &Context,
    caller: &Caller,
    ensemble: &Ensemble,
    versions: &[ModelVersion],
) -> Result<(), Failure> {
    for (index, step) in ensemble.steps.iter().enumerate() {
        let field = format!("ensemble.steps[{index}].member");
        for position in (0..1).chain(index + 2..versions.len()) {
            let reader = &versions[position];
            let Some(dimension) = component::vectors_of(&reader.spec.signature).remove(&step.input) else {
                continue;
            };
            for writer in writers(context, caller, reader, &step.input).await? {
                if writer == step.member {
                    continue;
                }
                // Another model may have written other columns of the view.
                let is_encoder = writer.model == step.member.model
                    || inspect_member(context, caller, &field, &writer)
                        .await
                        .is_ok_and(|(_, schema)| embedding::dimension(&schema.outputs) == Some(dimension));
                if is_encoder {
                    let reason = format!(
                        "{}/{} was trained on the vectors of {writer}, not {}; use that version, or compute them again and retrain",
                        reader.model, reader.number, step.member
                    );
                    return Err(Failure::invalid(field, reason));
                }
            }
        }
    }
    Ok(())
}

/// The versions that last wrote to the view of a model's input before its training set was built, one per pipeline.
async fn writers(
    context: &Context,
    caller: &Caller,
    reader: &ModelVersion,
    input: &str,
) -> Result<Vec<Member>, Failure> {
    let Some((name, version)) = &reader.spec.lineage.dataset else {
        return Ok(Vec::new());
    };
    let group = context.groups.group_of_name(name);
    let key = Key::Dataset(name.clone(), *version);
    let record = context.groups.get(caller, group, key, Consistency::Linearizable);
    let Some(manifest) = record.await?.and_then(|it| DatasetManifest::try_from(it).ok()) else {
        return Ok(Vec::new());
    };
    let catalog = context.control.current();
    let mut found = Vec::new();
    for pipeline in catalog.pipelines.values() {
        if project_of(&pipeline.name) != project_of(name) {
            continue;
        }
        let Some(predict) = pipeline.predict.as_ref() else {
            continue;
        };
        let view = predict.into.as_str();
        let local = local_name(view);
        // The features of a shared view with the same local name have the same prefix.
        let is_distinct = manifest
            .view_versions
            .keys()
            .all(|it| it == view || local_name(it) != local);
        let is_source = if input.contains("__") {
            is_distinct && format!("__{input}").contains(&format!("__{local}__"))
        } else {
            manifest.spec.spine.view() == Some(view)
        };
        if is_source {
            let run = (pipeline.name.as_str(), view);
            found.extend(last_writer(context, caller, run, manifest.created_at).await?);
        }
    }
    Ok(found)
}

/// The version of the last run of a pipeline that finished writing to a view before `until`.
async fn last_writer(
    context: &Context,
    caller: &Caller,
    (pipeline, view): (&str, &str),
    until: Timestamp,
) -> Result<Option<Member>, Failure> {
    let from = Key::PipelineRun(pipeline.to_owned(), 0);
    let mut last: Option<(u64, String)> = None;
    for (_, record) in context.groups.list(caller, from).await? {
        if let Record::PipelineRun(run) = record
            && let Stage::Written { job, .. } = &run.stage
            && run.updated_at <= until
            && run.pipeline.predict.as_ref().is_some_and(|it| it.into == view)
        {
            last = last.max(Some((run.number, job.clone())));
        }
    }
    let Some((_, id)) = last else {
        return Ok(None);
    };
    let group = context.groups.group_of_name(&id);
    let key = Key::Job(id);
    let record = context.groups.get(caller, group, key, Consistency::Linearizable);
    let Some(Record::Job(job)) = record.await? else {
        return Ok(None);
    };
    Ok(job.spec.batch.as_ref().map(|batch| Member {
        model: job.spec.model.clone(),
        target: Target::Version(batch.version),
    }))
}
