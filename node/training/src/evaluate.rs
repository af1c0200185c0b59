//! Evaluates a registered version on rows of a dataset, for the gate of a pipeline, whichever library trained it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use covey_features::frames::DatasetFile;
use covey_features::push::EVENT_TIME;
use covey_ml::evaluation::EvaluationSums;
use covey_ml::frame::{ColumnValues, Frame};
use covey_ml::{Column, Output, classes, metrics, model};
use covey_registry::registry::external::{process_files, start};
use covey_registry::scorer::{ModelScores, READ_TIMEOUT, Scorer};
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, LeaseOwner};
use covey_state::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::registry::ModelVersion;
use tokio::time::Instant;

use super::worker::DECODING;

/// The name under which memory for the evaluated rows is reserved, and how long to wait for it. It comes from the budget of
/// requests, because the one for jobs may be full of cached training sets.
const NAME: &str = "evaluation";
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Recall metrics, each with the fraction of rows that is flagged.
const RECALLS: [(&str, f64); 3] = [
    ("recall_at_0.1_percent", 0.001),
    ("recall_at_1_percent", 0.01),
    ("recall_at_5_percent", 0.05),
];

/// The metrics of `version` on the rows `rows` of `dataset`, which must have a label. The area under the ROC curve is exact.
pub async fn evaluate(
    context: &Context,
    version: &ModelVersion,
    dataset: &DatasetManifest,
    rows: Range<u64>,
) -> Result<BTreeMap<String, f64>, Failure> {
    let label = dataset
        .spec
        .label
        .clone()
        .ok_or_else(|| Failure::invalid("dataset.label", "the dataset has none"))?;
    let scorer = load(context, version).await?;
    let file = context.artifacts.open_verified(&dataset.artifact).await?;
    let (frame, _memory) = read(context, (file, dataset), rows).await?;
    let inputs = inputs(&frame, version)?;
    let labels = labels(&frame, &label, &scorer)?;
    if let Some(scores) = scorer
        .predict_external(&inputs, Instant::now() + WAIT_TIMEOUT)
        .await
    {
        return measure(&scorer, &labels, scores?);
    }
    context
        .compute
        .run(move || {
            let scores = scorer.predict(&inputs)?;
            measure(&scorer, &labels, scores)
        })
        .await
}

/// Loads a version's model, ready to score.
async fn load(context: &Context, version: &ModelVersion) -> Result<Scorer, Failure> {
    let spec = &version.spec;
    let file = spec
        .artifacts
        .first()
        .ok_or_else(|| Failure::not_found("artifact", "model.json"))?;
    let bytes = context.artifacts.load(file).await?;
    let (name, algorithm) = (
        format!("{}@{}", version.model, version.number),
        spec.algorithm.clone(),
    );
    let read = move || Scorer::read(&algorithm, &bytes);
    let reading = format!("reading model {name} to evaluate it");
    let scorer = context.background.run(&reading, READ_TIMEOUT, read).await??;
    start(context, (name, &version.model), scorer, &process_files(spec)).await
}

/// The columns that a version reads, in its order.
fn inputs(frame: &Frame, version: &ModelVersion) -> Result<Frame, Failure> {
    let input = |name: &String| {
        let column = frame.column(name).cloned();
        column.ok_or_else(|| {
            let (model, number) = (&version.model, version.number);
            let reason = format!("has no column `{name}`, which version {number} of `{model}` reads");
            Failure::invalid("dataset", reason)
        })
    };
    let names = version.spec.signature.iter().map(|field| &field.name);
    let columns: Vec<Column> = names.map(input).collect::<Result<_, _>>()?;
    Frame::new(columns).map_err(invalid)
}

/// The labels in the model's output encoding: class indexes, if it has classes.
fn labels(frame: &Frame, label: &str, scorer: &Scorer) -> Result<Vec<f64>, Failure> {
    let names = match scorer {
        Scorer::Native(model) => {
            let known = model.artifact().algorithm.classes();
            if let Some(strings) = frame.texts(label).ok().filter(|_| !known.is_empty()) {
                return Ok(classes::encode_labels(strings, known));
            }
            return frame.floats(label).map(<[f64]>::to_vec).map_err(invalid);
        }
        Scorer::Imported(_) | Scorer::External(_) => scorer.class_names(),
    };
    let index = |name: &str| {
        names
            .iter()
            .position(|known| known == name)
            .unwrap_or(names.len()) as f64
    };
    let column = frame.column(label).map(|column| &column.values);
    match column {
        Some(ColumnValues::Text(_)) if names.is_empty() => {
            let reason = format!("`{label}` holds strings, but the model has no class names");
            Err(Failure::invalid("dataset.label", reason))
        }
        Some(ColumnValues::Text(strings)) => {
            let number = |text: Option<&str>| text.map_or(f64::NAN, index);
            Ok(strings.iter().map(number).collect())
        }
        // Numeric class names can be arbitrary numbers.
        Some(ColumnValues::Float(numbers)) if names.iter().all(|name| name.parse::<f64>().is_ok()) => {
            let known: Vec<f64> = names.iter().filter_map(|name| name.parse().ok()).collect();
            let number = |label: &f64| match known.iter().position(|known| known == label) {
                Some(index) => index as f64,
                None if known.is_empty() || label.is_nan() => *label,
                None => known.len() as f64,
            };
            Ok(numbers.iter().map(number).collect())
        }
        Some(ColumnValues::Float(numbers)) => Ok(numbers.clone()),
        None => Err(Failure::invalid("dataset", format!("has no column `{label}`"))),
    }
}

/// Computes the metrics for some predictions, ignoring rows without a label.
fn measure(scorer: &Scorer, labels: &[f64], scores: ModelScores) -> Result<BTreeMap<String, f64>, Failure> {
    let width = scorer.outputs().len();
    let output = match scorer.class_names().len() {
        0..=2 => scorer.output(),
        _ => Output::Class,
    };
    let is_labelled = |row: &usize| !labels[*row].is_nan();
    let rows: Vec<usize> = (0..labels.len()).filter(is_labelled).collect();
    let labels: Vec<f64> = rows.iter().map(|row| labels[*row]).collect();
    let probabilities = rows
        .iter()
        .flat_map(|row| &scores.outputs[row * width..(row + 1) * width]);
    let scores = model::ModelOutputs {
        predictions: rows.iter().map(|row| scores.predictions[*row]).collect(),
        probabilities: if scorer.has_class_outputs() {
            probabilities.copied().collect()
        } else {
            Vec::new()
        },
    };
    let sums = EvaluationSums::of(output, &labels, &scores).map_err(invalid)?;
    let mut measured = sums.metrics();
    if output != Output::Class
        && let Ok(exact) = metrics::auc(&labels, &scores.predictions)
    {
        measured.insert("auc".to_owned(), exact);
        let predictions = &scores.predictions;
        let precision = metrics::average_precision(&labels, predictions).map_err(invalid)?;
        measured.insert("average_precision".to_owned(), precision);
        for (name, rate) in RECALLS {
            let recall = metrics::recall_at(&labels, predictions, rate).map_err(invalid)?;
            measured.insert(name.to_owned(), recall);
        }
    }
    Ok(measured)
}

/// Reads a numeric or timestamp column of a dataset, partition by partition.
pub async fn column(context: &Context, dataset: &DatasetManifest, name: &str) -> Result<Vec<f64>, Failure> {
    let file = context.artifacts.open_verified(&dataset.artifact).await?;
    let (mut numbers, mut first) = (Vec::new(), 0);
    for rows in &dataset.partitions {
        let (frame, _memory) = read(context, (file.clone(), dataset), first..first + rows).await?;
        numbers.extend_from_slice(frame.floats(name).map_err(invalid)?);
        first += rows;
    }
    Ok(numbers)
}

/// The column of a dataset with the time of each example.
pub fn time_column(spec: &DatasetSpec) -> &str {
    match &spec.spine {
        Spine::View { timestamp, .. } => timestamp.as_deref().unwrap_or(EVENT_TIME),
        Spine::File { timestamp, .. } => timestamp,
        Spine::Served { .. } => EVENT_TIME,
    }
}

/// Reads some rows of a dataset. The lease holds the memory that they need.
async fn read(
    context: &Context,
    (file, dataset): (LocalArtifact, &DatasetManifest),
    rows: Range<u64>,
) -> Result<(Frame, Lease), Failure> {
    let data = context.compute.run(move || DatasetFile::open(file)).await?;
    let bytes = data.memory_bytes() / dataset.rows.max(1) * (rows.end.saturating_sub(rows.start));
    let budget = &context.memory.requests;
    let memory = budget
        .reserve_or_wait(
            LeaseOwner::unique(NAME),
            DECODING,
            bytes,
            Instant::now() + WAIT_TIMEOUT,
        )
        .await?;
    let frame = context.compute.run(move || data.range(rows)).await?;
    Ok((frame, memory))
}

fn invalid(error: covey_ml::Error) -> Failure {
    Failure::invalid("dataset", error.to_string())
}
