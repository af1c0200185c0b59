//! Reads a version's training set for the parts of its drift reference that the training rounds do not produce: the long tails of
//! categorical features, the noise between windows, and segments.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use covey_datasets::dataset;
use covey_datasets::frames::DatasetFile;
use covey_ml::profile::TrainingSource;
use covey_ml::profile::segments::SegmentCounts;
use covey_ml::profile::tail::TailSurvey;
use covey_ml::training::growing::PartitionSpan;
use covey_ml::{Artifact, Frame, Model, ProfileCounts, ReferenceProfile, TrainingSpec};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::memory::{LeaseOwner, Purpose};
use covey_state::ClusterFeature;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::{ModelVersion, component};
use tokio::time::Instant;

use crate::scorer::Scorer;

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading the drift reference from a training set",
    hint: "train on fewer features",
};
/// How long to wait for that memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of rows read at once.
const PART_ROWS_MAX: usize = 65_536;
/// The number of rows read for segments. A larger training set is sampled evenly.
const SEGMENT_ROWS_MAX: usize = 1 << 20;
/// The number of rows that the sample for the noise is drawn from. A larger training set is read in evenly spaced parts.
const HISTORY_ROWS_MAX: usize = 1 << 22;

/// Copies rows of a training set, if they are already decoded in memory.
pub type RowCache = Arc<dyn Fn(Range<usize>) -> Option<Frame> + Send + Sync>;

/// The state of a pass that samples a training set.
struct Sampler {
    /// `None` if all rows have one time.
    parts: Option<Vec<Frame>>,
    /// `None` if no feature has a long tail.
    tails: Option<TailSurvey>,
    profile: ReferenceProfile,
    spec: TrainingSpec,
    /// The event time column.
    time: String,
    /// The number of rows that the pass reads.
    rows: usize,
}

/// Completes the profile of a newly trained model.
pub async fn complete(
    context: &Context,
    dataset: &DatasetManifest,
    spec: &TrainingSpec,
    artifact: &Artifact,
    mut profile: ReferenceProfile,
    cache: Option<RowCache>,
) -> Result<ReferenceProfile, Failure> {
    // Workers of earlier releases count the predictions for training rows.
    let is_upgraded = context
        .control
        .current()
        .version()
        .supports(ClusterFeature::DriftDetails);
    profile.held_out = is_upgraded && spec.has_held_out_rows(dataset.rows as usize);
    // The hash would confirm a guess at a PII column that the model does not use, also at one that is marked later. Earlier
    // releases need it to find the training set.
    let control = context.control.current();
    let omits_hash = control.version().supports(ClusterFeature::ColumnGrants) || {
        let caller = Caller::internal("lineage");
        let provenance =
            lineage::of_dataset(context, &caller, &dataset.spec, dataset.service_revision).await?;
        let owner = Owner::Dataset(&dataset.spec, &provenance);
        dataset.columns.iter().any(|name| {
            let is_unused = profile.features.iter().all(|it| it.name != *name);
            is_unused
                && !dataset.masked.contains(name)
                && !control.lineage().pii_sources(owner, name).is_empty()
        })
    };
    profile.training = Some(Box::new(TrainingSource {
        spec: spec.clone(),
        dataset_sha256: if omits_hash { String::new() } else { dataset.content.to_string() },
    }));
    profile.vectors = vectors(&profile).into_keys().collect();
    add_tails_and_history(context, dataset, spec, artifact.clone(), profile, cache).await
}

/// Records the rare categories of all rows and, from a sample, how the windows of the training period differ.
async fn add_tails_and_history(
    context: &Context,
    dataset: &DatasetManifest,
    spec: &TrainingSpec,
    artifact: Artifact,
    profile: ReferenceProfile,
    cache: Option<RowCache>,
) -> Result<ReferenceProfile, Failure> {
    let file = context
        .artifacts
        .open_lazy(std::slice::from_ref(&dataset.artifact))?;
    let time = dataset.spec.time_column().to_owned();
    let span = context
        .compute
        .run(move || DatasetFile::open(file))
        .await?
        .span(&time);
    let parts = span.is_some_and(|(first, last)| first != last).then(Vec::new);
    let tails = TailSurvey::new(&profile);
    if parts.is_none() && tails.is_none() {
        return Ok(profile);
    }
    let rows_max = if tails.is_some() { usize::MAX } else { HISTORY_ROWS_MAX };
    let vectors = vectors(&profile);
    let rows = rows_max.min(dataset.rows as usize);
    let state = Sampler {
        parts,
        tails,
        profile,
        spec: spec.clone(),
        time,
        rows,
    };
    let Sampler {
        parts,
        tails,
        mut profile,
        time,
        ..
    } = read_cached(context, dataset, cache, vectors, rows_max, state, sample_part).await?;
    if let Some(tails) = tails {
        tails.finish(&mut profile);
    }
    let Some(parts) = parts else {
        return Ok(profile);
    };
    let record = move || -> Result<ReferenceProfile, Failure> {
        let sample = Frame::concat(&parts).map_err(count_error)?;
        drop(parts);
        let model = Scorer::Native(Box::new(Model::new(artifact).map_err(count_error)?));
        let predictions = model.predict(&sample)?.predictions;
        let times = sample.floats(&time).map_err(count_error)?;
        profile
            .record_history(&sample, &predictions, times)
            .map_err(count_error)?;
        Ok(profile)
    };
    context.compute.run(record).await
}

/// Counts the rare categories of one part, and samples its inputs and event times.
fn sample_part(sampler: &mut Sampler, part: &Frame, span: &PartitionSpan) -> Result<(), Failure> {
    let Sampler {
        parts,
        tails,
        profile,
        spec,
        time,
        rows,
    } = sampler;
    let inputs = spec.reference_inputs(part, span).map_err(count_error)?;
    if let Some(tails) = tails {
        tails.add(profile, &inputs).map_err(count_error)?;
    }
    let Some(parts) = parts else {
        return Ok(());
    };
    let mask = profile.history_sample(span.first..span.first + inputs.rows(), *rows);
    let sample = inputs.filter(&mask).map_err(count_error)?;
    let columns = sample
        .columns()
        .iter()
        .filter(|it| it.name == *time || profile.position(&it.name).is_some());
    parts.push(Frame::new(columns.cloned().collect()).map_err(count_error)?);
    Ok(())
}

/// The training set of a version that Covey trained, unless it was deleted or erased, or is in another cluster.
pub async fn training_set(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
    profile: &ReferenceProfile,
) -> Result<Option<DatasetManifest>, Failure> {
    let Some((name, number)) = &version.spec.lineage.dataset else {
        return Ok(None);
    };
    let manifest = match dataset::manifest(context, caller, name, Some(*number)).await {
        Ok(manifest) => manifest,
        Err(Failure::NotFound { .. } | Failure::Rejected(_)) => return Ok(None),
        Err(failure) => return Err(failure),
    };
    let is_same = match &profile.training {
        // The lineage of a copy names its source cluster, and a set outlives the versions that a job trained on it.
        Some(training) if training.dataset_sha256.is_empty() => version.spec.lineage.job.is_some(),
        Some(training) => training.dataset_sha256 == manifest.content.to_string(),
        None => profile
            .features
            .iter()
            .all(|it| manifest.columns.contains(&it.name)),
    };
    Ok(is_same.then_some(manifest))
}

/// The reference counts of each segment of a column, by name: those stored in the profile, or else those of the training set. Empty
/// if there are neither.
pub async fn segments(
    context: &Context,
    caller: &Caller,
    (version, profile): (&ModelVersion, &Arc<ReferenceProfile>),
    column: &str,
) -> Result<BTreeMap<String, ProfileCounts>, Failure> {
    let mut stored = profile.segments.clone();
    stored.retain(|segment, _| covey_state::monitoring::monitor::segment_column(segment) == column);
    if !stored.is_empty() {
        return Ok(stored);
    }
    let Some(counts) = SegmentCounts::new(profile, column) else {
        return Ok(stored);
    };
    let Some(dataset) = training_set(context, caller, version, profile).await? else {
        return Ok(stored);
    };
    let Some(model @ Scorer::Native(_)) = in_process_model(context, version).await? else {
        return Ok(stored);
    };
    let state = (counts, Arc::clone(profile), model);
    let (counts, ..) = read(
        context,
        &dataset,
        vectors(profile),
        SEGMENT_ROWS_MAX,
        state,
        count_segments,
    )
    .await?;
    Ok(counts.into_counts().collect())
}

/// Reads a version's model, unless it needs a process of its own.
pub async fn in_process_model(context: &Context, version: &ModelVersion) -> Result<Option<Scorer>, Failure> {
    let name = format!(
        "version {} of model `{}` for drift monitoring",
        version.number, version.model
    );
    let model = super::load::read(context, &name, &version.model, &version.spec).await?;
    Ok(Some(model).filter(|model| !matches!(model, Scorer::External(..))))
}

/// Counts one part of a training set. A profile of an earlier release does not say which rows it describes, so all are counted.
fn count_segments(
    (counts, profile, model): &mut (SegmentCounts, Arc<ReferenceProfile>, Scorer),
    part: &Frame,
    span: &PartitionSpan,
) -> Result<(), Failure> {
    let spec = profile.training.as_ref().map(|training| &training.spec);
    let inputs = spec.map(|spec| spec.reference_inputs(part, span));
    let inputs = inputs.transpose().map_err(count_error)?;
    let inputs = inputs.as_deref().unwrap_or(part);
    counts.observe_reference(profile, inputs).map_err(count_error)?;
    let scored = spec.map(|spec| spec.reference_predictions(part, span));
    let scored = scored.transpose().map_err(count_error)?;
    let scored = scored.as_deref().unwrap_or(part);
    let predictions = model.predict(scored)?.predictions;
    counts
        .observe_predictions(profile, scored, &predictions)
        .map_err(count_error)
}

/// Visits evenly spaced parts of a training set, with at most about `rows_max` rows. The last one is always included,
/// because it usually has the held-out rows.
pub async fn read<T: Send + 'static>(
    context: &Context,
    dataset: &DatasetManifest,
    vectors: BTreeMap<String, u16>,
    rows_max: usize,
    state: T,
    visit: fn(&mut T, &Frame, &PartitionSpan) -> Result<(), Failure>,
) -> Result<T, Failure> {
    read_cached(context, dataset, None, vectors, rows_max, state, visit).await
}

/// Like [`read`], but decodes only the parts that are not in the cache.
async fn read_cached<T: Send + 'static>(
    context: &Context,
    dataset: &DatasetManifest,
    cache: Option<RowCache>,
    vectors: BTreeMap<String, u16>,
    rows_max: usize,
    mut state: T,
    visit: fn(&mut T, &Frame, &PartitionSpan) -> Result<(), Failure>,
) -> Result<T, Failure> {
    let file = context
        .artifacts
        .open_lazy(std::slice::from_ref(&dataset.artifact))?;
    let largest = dataset.partitions.iter().max().map_or(1, |rows| *rows as usize);
    let rows = dataset.rows as usize;
    let size = largest.clamp(1, PART_ROWS_MAX);
    let sizes: Vec<usize> = (0..rows)
        .step_by(size)
        .map(|first| size.min(rows - first))
        .collect();
    let spans = PartitionSpan::from_sizes(sizes);
    let stride = rows.div_ceil(rows_max).max(1);
    let file = context.compute.run(move || DatasetFile::open(file)).await?;
    let file = file.with_vectors(vectors);
    for span in spans.into_iter().rev().step_by(stride) {
        let data = file.clone();
        let cache = cache.clone();
        let bytes = data.memory_bytes() / dataset.rows * span.rows as u64;
        let owner = LeaseOwner::unique("drift reference");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let budget = &context.memory.requests;
        let _memory = budget.reserve_or_wait(owner, READING, bytes, deadline).await?;
        let work = move || -> Result<T, Failure> {
            let end = span.first + span.rows;
            let part = match cache.and_then(|copy| copy(span.first..end)) {
                Some(part) => part,
                None => data.range(span.first as u64..end as u64)?,
            };
            visit(&mut state, &part, &span)?;
            Ok(state)
        };
        state = context.compute.run(work).await?;
    }
    Ok(state)
}

/// The vectors that the profile's model reads, with their dimensions.
fn vectors(profile: &ReferenceProfile) -> BTreeMap<String, u16> {
    component::vectors(profile.features.iter().map(|feature| feature.name.as_str()))
}

fn count_error(error: covey_ml::Error) -> Failure {
    Failure::internal("counting the drift reference", error)
}
