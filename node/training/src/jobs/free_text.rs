//! Warns about string features that hold free text, which a model would read as categories.

use std::time::Duration;

use covey_ml::free_text::is_free_text;
use covey_ml::{FeatureKind, FeatureSpec};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::JobSpec;

use crate::quality::evaluate;
use crate::training_data::columns;
use crate::training_data::stored_dataset::StoredDataset;

/// The number of rows that are examined, from the start of the training set.
const SAMPLE_ROWS_MAX: u64 = 8_192;
/// How long the submission of a job waits for them.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The warnings for a submitted job. Empty if its training set cannot be read in time; the version's report still has them.
pub async fn job_warnings(context: &Context, dataset: &DatasetManifest, job: &JobSpec) -> Vec<String> {
    let Ok(features) = columns::features(&context.control.current(), dataset, job) else {
        return Vec::new();
    };
    match tokio::time::timeout(SUBMIT_TIMEOUT, warnings(context, dataset, &features)).await {
        Ok(Ok(warnings)) => warnings,
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// One warning for each of these inputs that holds free text.
pub(crate) async fn warnings(
    context: &Context,
    dataset: &DatasetManifest,
    features: &[FeatureSpec],
) -> Result<Vec<String>, Failure> {
    let mut strings: Vec<&FeatureSpec> = features.iter().collect();
    strings.retain(|feature| feature.kind == FeatureKind::Categorical);
    let mut warnings = Vec::new();
    if strings.is_empty() {
        return Ok(warnings);
    }
    let file = StoredDataset::open(context, dataset).await?;
    for FeatureSpec { name, .. } in strings {
        let rows = 0..dataset.rows.min(SAMPLE_ROWS_MAX);
        let (frame, _memory) = evaluate::read(context, file.clone().only(name), dataset, rows).await?;
        let column = name.clone();
        let detect = move || frame.texts(&column).is_ok_and(is_free_text);
        if context.compute.run(detect).await {
            warnings.push(format!(
                "`{name}` holds free text, but the model reads each distinct string as a category: it can only memorize the \
                 training rows, so in-sample metrics are misleading and all new strings are treated alike. Train on an \
                 embedding of the text instead, and add `{name}` to `exclude`"
            ));
        }
    }
    Ok(warnings)
}
