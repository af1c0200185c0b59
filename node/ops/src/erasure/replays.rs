//! Finds the entities in the result of a replay. Its rows are logged predictions, so it holds them if one of those is gone.

use covey_datasets::dataset::row_search::{KeyFile, RowFilter};
use covey_features::prediction_log::prediction_records;
use covey_runtime::error::Failure;
use covey_state::jobs::job::{BatchPrediction, Job};
use covey_state::jobs::replay::ID_COLUMN;

use super::Run;

/// The number of predictions that are looked up at once.
const LOOKUP_IDS_MAX: usize = 10_000;

/// Whether a replay's files hold the entities. Call it after their predictions have been erased.
pub(super) async fn holds_entities(
    run: &Run<'_>,
    job: &Job,
    batch: &BatchPrediction,
) -> Result<bool, Failure> {
    if !job.state.is_final() {
        // Its unfinished parts cannot be searched.
        return Ok(true);
    }
    if job.output.is_empty() {
        return Ok(false);
    }
    let file = KeyFile::open(run.ctx, &job.id, &job.output).await?;
    for ids in file.strings(run.ctx, ID_COLUMN).await?.chunks(LOOKUP_IDS_MAX) {
        let records = prediction_records(run.ctx, run.caller, &batch.deployment, ids).await?;
        if records.iter().any(Option::is_none) {
            return Ok(true);
        }
    }
    // An output or a segment of another entity can repeat one of their values.
    let mut values = run.copies.values();
    values.extend(run.target.keys.iter().flatten().cloned());
    let columns = file
        .key_columns()
        .filter(|name| ![ID_COLUMN, "version_before", "version_after"].contains(name));
    let filters = columns.map(|name| RowFilter::with_element(name, &values));
    file.has_row(run.ctx, &filters.collect::<Vec<_>>()).await
}
