//! Scores the rows of a dataset with any model, one partition at a time. Holdout metrics, `Training.Evaluate` and pipeline gates
//! all use it, so they agree on the same rows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use covey_ml::quality::LabeledScores;
use covey_ml::training::holdout::TestSplit;
use covey_ml::{Frame, Model, Output, TrainedModel, Trainer};
use covey_registry::registry;
use covey_registry::scorer::Scorer;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, LeaseOwner};
use covey_state::ClusterFeature;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::{ModelVersion, SignatureField, component};
use futures::future::try_join_all;
use tokio::time::Instant;

use crate::quality::measurements::{Measurements, invalid, relevant};
use crate::quality::scored_rows::ScoredRows;
use crate::training_data::row_origins::RowOrigins;
use crate::training_data::stored_dataset::StoredDataset;
use crate::workers::worker::DECODING;

/// The name under which memory for the evaluated rows is reserved, and how long to wait for it. It comes from the budget of
/// requests, because the one for jobs may be full of cached training sets.
const NAME: &str = "evaluation";
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of partitions of one column that are read concurrently.
const CONCURRENT_READS: usize = 8;

/// The predictions of `version` for the labeled ones among `rows` of `dataset`. The lease holds their memory.
pub(crate) async fn score_rows(
    context: &Context,
    version: &ModelVersion,
    dataset: &DatasetManifest,
    rows: Range<u64>,
) -> Result<(ScoredRows, Lease), Failure> {
    let scorer = load(context, version, dataset).await?;
    let origins = RowOrigins::of(&context.control.current(), dataset);
    let (measurements, memory) = score(
        context,
        scorer,
        &version.spec.signature,
        dataset,
        rows,
        None,
        origins,
    )
    .await?;
    Ok((
        context.compute.run(move || measurements.into_rows()).await?,
        memory,
    ))
}

/// Loads a version, if the dataset has its inputs.
pub(crate) async fn load(
    context: &Context,
    version: &ModelVersion,
    dataset: &DatasetManifest,
) -> Result<Scorer, Failure> {
    for name in version.spec.signature.iter().map(SignatureField::feature) {
        if !dataset.columns.iter().any(|column| column == name) {
            let model = &version.model;
            let number = version.number;
            let reason = format!("has no column `{name}`, which version {number} of `{model}` reads");
            return Err(Failure::invalid("dataset", reason));
        }
    }
    Ok(registry::load(context, version).await?.scorer)
}

/// The metrics of a newly trained model on its test rows, and a binary classifier's scores of them; empty without a holdout.
pub(crate) async fn holdout_metrics(
    context: &Context,
    dataset: &DatasetManifest,
    (trainer, trained): (&Trainer, &TrainedModel),
) -> Result<(BTreeMap<String, f64>, Option<LabeledScores>), Failure> {
    let Some(split) = trainer.spec().algorithm.test_split() else {
        return Ok((BTreeMap::new(), None));
    };
    let signature = registry::signature(&trained.artifact.features);
    let artifact = trained.artifact.clone();
    let model = context.compute.run(move || Model::new(artifact)).await;
    let scorer = Scorer::Native(Box::new(model.map_err(invalid)?));
    let calibrates = scorer.output() == Output::Probability
        && context
            .control
            .current()
            .version()
            .supports(ClusterFeature::EstimatedQuality);
    let origins = if calibrates {
        RowOrigins::of(&context.control.current(), dataset)
    } else {
        RowOrigins::default()
    };
    let rows = 0..dataset.rows;
    let split = Some(split);
    let (measurements, _memory) = score(context, scorer, &signature, dataset, rows, split, origins).await?;
    let summarize = move || {
        let scores = if calibrates { measurements.labeled_scores() } else { None };
        (measurements.into_metrics(), scores)
    };
    let (metrics, scores) = context.compute.run(summarize).await;
    Ok((relevant(metrics?, "the holdout set")?, scores))
}

/// The metrics of a model on a range of rows.
pub(crate) async fn measure(
    context: &Context,
    scorer: Scorer,
    signature: &[SignatureField],
    dataset: &DatasetManifest,
    rows: Range<u64>,
) -> Result<BTreeMap<String, f64>, Failure> {
    let origins = RowOrigins::default();
    let (measurements, _memory) = score(context, scorer, signature, dataset, rows, None, origins).await?;
    context.compute.run(move || measurements.into_metrics()).await
}

/// Scores a range of rows, or only the test rows of a split. The lease holds the memory of the scores.
async fn score(
    context: &Context,
    scorer: Scorer,
    signature: &[SignatureField],
    dataset: &DatasetManifest,
    rows: Range<u64>,
    split: Option<&TestSplit>,
    origins: RowOrigins,
) -> Result<(Measurements, Lease), Failure> {
    let scorer = Arc::new(scorer);
    let mut measurements = Measurements::new(Arc::clone(&scorer), signature, dataset, origins)?;
    let count = rows
        .end
        .saturating_sub(rows.start + split.map_or(0, TestSplit::training_rows));
    let scores_memory = reserve(context, count.saturating_mul(measurements.row_bytes())).await?;
    let file = StoredDataset::open(context, dataset).await?;
    let file = file.with_vectors(component::vectors_of(signature));
    let mut first = 0;
    for (number, size) in dataset.partitions.iter().enumerate() {
        let range = rows.start.max(first)..rows.end.min(first + size);
        first += size;
        if range.is_empty() || split.is_some_and(|split| split.test_rows_in(number, *size) == 0) {
            continue;
        }
        let start = range.start as usize;
        let split = split.cloned();
        let (frame, _memory) = read(context, file.clone(), dataset, range).await?;
        let select = move || -> Result<(Frame, Measurements), Failure> {
            let mask = match split {
                Some(split) => split.test_mask(&frame, start).map_err(invalid)?,
                None => vec![true; frame.rows()],
            };
            Ok((measurements.add_rows(&frame, mask)?, measurements))
        };
        let inputs;
        (inputs, measurements) = context.compute.run(select).await?;
        if inputs.rows() == 0 {
            continue;
        }
        let external = scorer
            .predict_external(&inputs, Instant::now() + WAIT_TIMEOUT)
            .await;
        let scores = match external {
            Some(scores) => scores?,
            None => {
                let scorer = Arc::clone(&scorer);
                context.compute.run(move || scorer.predict(&inputs)).await?
            }
        };
        measurements.add_scores(scores);
    }
    Ok((measurements, scores_memory))
}

/// The first and the last time of a training set, according to the statistics in its file.
pub(crate) async fn span(
    context: &Context,
    dataset: &DatasetManifest,
) -> Result<Option<(i64, i64)>, Failure> {
    let file = StoredDataset::open(context, dataset).await?;
    Ok(file.file().span(dataset.spec.time_column()))
}

/// Reads a numeric or timestamp column of a dataset, partition by partition.
pub async fn column(context: &Context, dataset: &DatasetManifest, name: &str) -> Result<Vec<f64>, Failure> {
    let file = StoredDataset::open(context, dataset).await?.only(name);
    let mut numbers = Vec::new();
    let mut first = 0_u64;
    for wave in dataset.partitions.chunks(CONCURRENT_READS) {
        let mut reads = Vec::new();
        for size in wave {
            let file = file.clone();
            let rows = first..first + size;
            first += size;
            // A finished read releases its memory at once, because the others may wait for it.
            reads.push(async move { read(context, file, dataset, rows).await.map(|(frame, _)| frame) });
        }
        for frame in try_join_all(reads).await? {
            numbers.extend_from_slice(frame.floats(name).map_err(invalid)?);
        }
    }
    Ok(numbers)
}

/// Whether a dataset has this column as numbers.
pub(crate) async fn is_numeric(
    context: &Context,
    dataset: &DatasetManifest,
    name: &str,
) -> Result<bool, Failure> {
    let file = StoredDataset::open(context, dataset).await?.only(name);
    let (frame, _memory) = read(context, file, dataset, 0..dataset.rows.min(1)).await?;
    Ok(frame.floats(name).is_ok())
}

/// Reads some rows of a dataset. The lease holds the memory that they need.
pub(crate) async fn read(
    context: &Context,
    file: StoredDataset,
    dataset: &DatasetManifest,
    rows: Range<u64>,
) -> Result<(Frame, Lease), Failure> {
    file.fetch(rows.clone()).await?;
    let bytes = file.file().memory_bytes() / dataset.rows.max(1) * (rows.end.saturating_sub(rows.start));
    let memory = reserve(context, bytes).await?;
    let frame = context.compute.run(move || file.read(rows)).await?;
    Ok((frame, memory))
}

async fn reserve(context: &Context, bytes: u64) -> Result<Lease, Failure> {
    let budget = &context.memory.requests;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    budget
        .reserve_or_wait(LeaseOwner::unique(NAME), DECODING, bytes, deadline)
        .await
}
