//! Validates batch prediction jobs.

use covey_state::jobs::job::{BatchPrediction, JobSpec, RowTime};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    BATCH_CHUNKS_MAX, FILE_PARTS_MAX, check_limit, check_object_name, check_text, ensure,
};
use covey_state::machine::version::ClusterVersion;

use crate::registry::check_artifact;

/// Maximum number of parts in the result, which has the same rows with more columns.
pub(super) const RESULT_PARTS_MAX: usize = 64;

/// Validates a batch prediction's input, model and chunking.
pub(super) fn check(
    spec: &JobSpec,
    batch: &BatchPrediction,
    version: ClusterVersion,
) -> Result<(), Rejection> {
    check_object_name(version, "model", &spec.model)?;
    if !spec.dataset.is_empty() {
        check_object_name(version, "dataset", &spec.dataset)?;
    }
    check_object_name(version, "batch.deployment", &batch.deployment)?;
    ensure(batch.version > 0, "batch.version", || {
        "versions count from 1".to_owned()
    })?;
    ensure(
        !batch.file.is_empty() || batch.replay.is_some(),
        "batch.file",
        || "a batch prediction needs a file of rows".to_owned(),
    )?;
    check_limit(batch.file.len(), FILE_PARTS_MAX, "parts of a file")?;
    for (position, part) in batch.file.iter().enumerate() {
        check_artifact(&format!("batch.file[{position}]"), part)?;
    }
    let chunks = batch.chunk_count();
    ensure(chunks > 0, "batch.rows", || {
        format!("{} rows in pieces of {}", batch.rows, batch.partition_rows)
    })?;
    if chunks > BATCH_CHUNKS_MAX {
        return Err(Rejection::Limit {
            what: "pieces of a batch prediction".to_owned(),
            limit: BATCH_CHUNKS_MAX,
        });
    }
    match &batch.as_of {
        Some(RowTime::Column(name)) => check_text("batch.as_of", name),
        Some(RowTime::Fixed(_)) | None => Ok(()),
    }
}
