//! Erases the input and output files of batch predictions that contain an entity.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::ObjectKind;
use covey_state::erasure::Erasure;
use covey_state::job::{BatchPrediction, Job};
use covey_state::{Key, Record};

use super::datasets::DatasetMatches;
use super::{ContainsEntity, Report, Target, columns};

/// Erases the files, and reports those that cannot be erased. `sets` says which training sets hold one of the entities.
pub(super) async fn erase(
    ctx: &Context,
    caller: &Caller,
    (target, sets): (&Target, &DatasetMatches),
    report: &mut Report,
) -> Result<(), Failure> {
    for (_, record) in ctx.groups.list(caller, Key::Job(String::new())).await? {
        let Record::Job(job) = record else { continue };
        let Some(batch) = job.spec.batch.as_ref().filter(|_| job.erased_at.is_none()) else {
            continue;
        };
        let reason = match contains_entity(ctx, (target, sets), (&job, batch)).await {
            Ok(ContainsEntity::No) => continue,
            Ok(ContainsEntity::Yes) if job.state.is_final() => {
                let (group, id) = (ctx.groups.group_of_name(&job.id), job.id.clone());
                let object = (ObjectKind::Job, job.id.as_str());
                report
                    .propose(ctx, caller, (group, object), Erasure::Job { id })
                    .await?;
                report.record("batch prediction", &job.id, batch.rows);
                continue;
            }
            Ok(ContainsEntity::Yes) => {
                "which is still running: repeat the erasure when it has finished, or cancel it first"
                    .to_owned()
            }
            Ok(ContainsEntity::Unknown) => "which may hold them, as its training set does".to_owned(),
            Err(failure) => format!("which cannot be read: {}", chain(&failure)),
        };
        let description = format!("files of batch prediction `{}`, {reason}", job.id);
        report.remaining.push(description);
    }
    Ok(())
}

/// Whether a batch prediction's input contains one of the entities. The output has the same rows.
async fn contains_entity(
    ctx: &Context,
    (target, sets): (&Target, &DatasetMatches),
    (job, batch): (&Job, &BatchPrediction),
) -> Result<ContainsEntity, Failure> {
    let set = (job.spec.dataset.clone(), job.spec.dataset_version);
    if let Some(contains) = sets.get(&set) {
        return Ok(*contains);
    }
    for names in &target.aliases {
        if let Some(ContainsEntity::Yes) = columns::search(ctx, (target, names), &batch.file).await? {
            return Ok(ContainsEntity::Yes);
        }
    }
    Ok(ContainsEntity::No)
}
