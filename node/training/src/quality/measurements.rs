//! Collects labels and predictions, and computes exact metrics from them. Pure.
//!
//! Invariant: errors quote neither labels nor class names, which may be PII.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use covey_ml::evaluation::EvaluationSums;
use covey_ml::model::ModelOutputs;
use covey_ml::quality::{LabeledScores, Sample, query_numbers};
use covey_ml::sampling::{Sampling, WeightedRanking};
use covey_ml::{Artifact, Column, ColumnValues, Frame, Output, classes, metrics};
use covey_registry::scorer::{ModelScores, Scorer};
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::SignatureField;

use crate::jobs::settings::{query_column, sampling};
use crate::quality::scored_rows::ScoredRows;
use crate::training_data::row_origins::{RowOrigins, retain_rows};

/// Recall metrics, each with the fraction of rows that is flagged.
const RECALLS: [(&str, f64); 3] = [
    ("recall_at_0.1_percent", 0.001),
    ("recall_at_1_percent", 0.01),
    ("recall_at_5_percent", 0.05),
];

/// The rows that a model has been evaluated on so far.
pub(crate) struct Measurements {
    scorer: Arc<Scorer>,
    output: Output,
    inputs: Vec<String>,
    /// `None` for a clustering. An anomaly model needs none either.
    label: Option<String>,
    labels: Vec<f64>,
    sampling: Option<Sampling>,
    /// The labels as the dataset has them; empty without sampling.
    stored_labels: Vec<f64>,
    scores: ModelScores,
    /// The query column of each partition, for a ranking model.
    queries: Vec<Frame>,
    inertia: Option<f64>,
    origins: RowOrigins,
}

impl Measurements {
    /// Starts an evaluation. The dataset needs a label, unless the model is unsupervised.
    pub(crate) fn new(
        scorer: Arc<Scorer>,
        signature: &[SignatureField],
        dataset: &DatasetManifest,
        origins: RowOrigins,
    ) -> Result<Self, Failure> {
        let output = match scorer.class_names().len() {
            0..=2 => scorer.output(),
            _ => Output::Class,
        };
        let label = match &dataset.spec.label {
            _ if output == Output::Cluster => None,
            None if output.is_supervised() => {
                return Err(Failure::invalid("dataset.label", "the dataset has none"));
            }
            label => label.clone(),
        };
        let is_ranker = native(&scorer).is_some_and(|model| query_column(&model.algorithm).is_some());
        if dataset.spec.sampling.is_some() && (is_ranker || !output.is_supervised()) {
            let reason = format!(
                "`{}` has negative sampling, which ranking, clustering and anomaly metrics cannot correct for; build it without sampling",
                dataset.spec.name
            );
            return Err(Failure::invalid("dataset", reason));
        }
        Ok(Self {
            scorer,
            output,
            inputs: signature.iter().map(|field| field.name.clone()).collect(),
            label,
            labels: Vec::new(),
            sampling: sampling(dataset),
            stored_labels: Vec::new(),
            scores: ModelScores::default(),
            queries: Vec::new(),
            inertia: None,
            origins,
        })
    }

    /// The memory per row: its outputs, label and prediction, and scratch space for sorting.
    pub(crate) fn row_bytes(&self) -> u64 {
        let copies = if self.sampling.is_some() { 2 } else { 1 };
        8 * copies * (self.scorer.outputs().len() as u64 + 5) + self.origins.row_bytes()
    }

    /// Adds the rows in `mask` that have a label, or all of them for an anomaly model. Returns their inputs, whose scores must be
    /// added next.
    pub(crate) fn add_rows(&mut self, frame: &Frame, mut mask: Vec<bool>) -> Result<Frame, Failure> {
        if self.output == Output::Anomaly {
            // Class names do not say which rows are anomalies.
            let numbers = self.label.as_ref().and_then(|label| frame.floats(label).ok());
            let rows = (0..mask.len()).filter(|row| mask[*row]);
            self.labels
                .extend(rows.map(|row| numbers.map_or(f64::NAN, |numbers| numbers[row])));
        } else if let Some(label) = &self.label {
            for (is_selected, label) in mask.iter_mut().zip(labels(frame, label, &self.scorer)?) {
                *is_selected &= !label.is_nan();
                if *is_selected {
                    self.labels.push(label);
                }
            }
        }
        let frame = frame.filter(&mask).map_err(invalid)?;
        self.origins.add(&frame);
        if let Some(label) = self.label.as_ref()
            && self.sampling.is_some()
        {
            self.stored_labels
                .extend_from_slice(frame.floats(label).map_err(invalid)?);
        }
        let inputs = select(&frame, &self.inputs)?;
        if let Some(model) = native(&self.scorer) {
            if let Some(column) = query_column(&model.algorithm) {
                self.queries.push(select(&frame, std::slice::from_ref(column))?);
            }
            if let Some(inertia) = metrics::inertia(model, &inputs).map_err(invalid)? {
                *self.inertia.get_or_insert(0.0) += inertia;
            }
        }
        Ok(inputs)
    }

    /// Adds the scores of the last rows.
    pub(crate) fn add_scores(&mut self, scores: ModelScores) {
        self.scores.append(scores);
    }

    /// The labels and predictions themselves.
    pub(crate) fn into_rows(mut self) -> Result<ScoredRows, Failure> {
        self.check()?;
        self.drop_unlabeled();
        let column = native(&self.scorer).and_then(|model| query_column(&model.algorithm));
        let mut queries = Vec::new();
        if let Some(column) = column
            && !self.labels.is_empty()
        {
            let frame = Frame::concat(&self.queries).map_err(invalid)?;
            queries = query_numbers(&frame, column).map_err(invalid)?;
        }
        let rows = ScoredRows {
            output: self.output,
            labels: self.labels,
            predictions: self.scores.predictions,
            probabilities: if self.scorer.has_class_outputs() { self.scores.outputs } else { Vec::new() },
            queries,
            classes: self.scorer.class_names().to_vec(),
            origins: self.origins,
        };
        Ok(rows.allow_unseen_classes())
    }

    /// A summary for calibration; `None` unless the model is a binary classifier and all labels are its classes.
    pub(crate) fn labeled_scores(&self) -> Option<LabeledScores> {
        let sample = Sample {
            entities: &self.origins.entities,
            times: &self.origins.times,
            ..Sample::new(self.output, &self.labels, &self.scores.predictions)
        };
        let scores = LabeledScores::of(&sample).ok()?;
        let Some(sampling) = self.sampling else {
            return Some(scores);
        };
        let weight = |class: f64| {
            let row = self.labels.iter().position(|label| *label == class);
            row.map(|row| sampling.weight(self.stored_labels[row]))
        };
        Some(scores.oversampled(weight(0.0)? / weight(1.0)?))
    }

    /// The metrics by name. Undefined ones are omitted.
    pub(crate) fn into_metrics(mut self) -> Result<BTreeMap<String, f64>, Failure> {
        self.check()?;
        let scores = ModelOutputs {
            predictions: take(&mut self.scores.predictions),
            probabilities: if self.scorer.has_class_outputs() {
                take(&mut self.scores.outputs)
            } else {
                Vec::new()
            },
        };
        let mut measured = EvaluationSums::of_sample(
            self.output,
            (self.labels.as_slice(), self.stored_labels.as_slice()),
            &scores,
            self.sampling,
        )
        .map_err(invalid)?
        .metrics();
        self.scores.predictions = scores.predictions;
        self.drop_unlabeled();
        let labels = &self.labels;
        let predictions = &self.scores.predictions;
        measured.extend(self.inertia.map(|inertia| ("inertia".to_owned(), inertia)));
        let column = native(&self.scorer).and_then(|model| query_column(&model.algorithm));
        if let Some(column) = column
            && !labels.is_empty()
        {
            let queries = Frame::concat(&self.queries).map_err(invalid)?;
            let ndcg = metrics::ndcg(labels, predictions, &queries, column.as_str());
            measured.insert("ndcg".to_owned(), ndcg.map_err(invalid)?);
        }
        if self.output != Output::Class
            && let Ok(exact) = metrics::auc(labels, predictions)
        {
            measured.insert("auc".to_owned(), exact);
            // Sampling one class does not bias AUC, but it biases these metrics.
            let weight = |label: &f64| self.sampling.map_or(1.0, |sampling| sampling.weight(*label));
            let weights: Vec<f64> = self.stored_labels.iter().map(weight).collect();
            let weighted = self
                .sampling
                .map(|_| WeightedRanking::new(labels, predictions, &weights));
            let precision = match &weighted {
                Some(ranking) => ranking.average_precision(),
                None => metrics::average_precision(labels, predictions).map_err(invalid)?,
            };
            measured.insert("average_precision".to_owned(), precision);
            for (name, rate) in RECALLS {
                let recall = match &weighted {
                    Some(ranking) => ranking.recall_at(rate),
                    None => metrics::recall_at(labels, predictions, rate).map_err(invalid)?,
                };
                measured.insert(name.to_owned(), recall);
            }
        }
        measured.retain(|_, value| value.is_finite());
        Ok(measured)
    }

    /// Removes the rows without a label, which only the scores of an anomaly model include.
    fn drop_unlabeled(&mut self) {
        if self.output == Output::Anomaly {
            let is_labeled: Vec<bool> = self.labels.iter().map(|label| !label.is_nan()).collect();
            retain_rows(&mut self.labels, &is_labeled);
            retain_rows(&mut self.scores.predictions, &is_labeled);
            self.origins.retain(&is_labeled);
        }
    }

    /// Rejects missing predictions, and labels that the model cannot be compared with.
    fn check(&self) -> Result<(), Failure> {
        let predictions = &self.scores.predictions;
        let missing = predictions.iter().filter(|value| value.is_nan()).count();
        if missing > 0 {
            let reason = format!(
                "the model returns no prediction for {missing} of {} rows",
                predictions.len()
            );
            return Err(Failure::invalid("dataset", reason));
        }
        let classes = self.scorer.class_names().len();
        let is_index = |label: &f64| *label >= 0.0 && label.fract() == 0.0;
        let is_known = |label: &f64| *label < classes.max(2) as f64;
        let labels = || self.labels.iter();
        let matches = match self.output {
            Output::Number | Output::Cluster | Output::Anomaly => true,
            Output::Probability if classes == 0 => labels().all(|label| (0.0..=1.0).contains(label)),
            // An unseen class counts as a wrong prediction.
            Output::Probability | Output::Class => labels().all(is_index) && labels().any(is_known),
        };
        match &self.label {
            Some(label) if !matches && !self.labels.is_empty() => {
                let reason = format!("the values of `{label}` are not the classes of the model");
                Err(Failure::invalid("dataset.label", reason))
            }
            _ => Ok(()),
        }
    }
}

/// The metrics to show to a user. Fails if no row of `source` was evaluated.
pub(crate) fn relevant(
    mut metrics: BTreeMap<String, f64>,
    source: &str,
) -> Result<BTreeMap<String, f64>, Failure> {
    if metrics.get("rows").is_none_or(|rows| *rows == 0.0) {
        return Err(Failure::invalid(
            "dataset.label",
            format!("no row of {source} has a label"),
        ));
    }
    if metrics.contains_key("ndcg") {
        // Error metrics do not apply to ranking.
        metrics.retain(|name, _| name == "ndcg" || name == "rows");
    }
    Ok(metrics)
}

/// The error for rows that a model cannot use.
pub(crate) fn invalid(error: covey_ml::Error) -> Failure {
    Failure::invalid("dataset", error.to_string())
}

fn native(scorer: &Scorer) -> Option<&Artifact> {
    match scorer {
        Scorer::Native(model) => Some(model.artifact()),
        Scorer::Imported(..) | Scorer::External(..) => None,
    }
}

/// The named columns, in this order.
fn select(frame: &Frame, names: &[String]) -> Result<Frame, Failure> {
    let column = |name: &String| {
        let missing = || Failure::invalid("dataset", format!("has no numeric or string column `{name}`"));
        frame.column(name).cloned().ok_or_else(missing)
    };
    let columns: Vec<Column> = names.iter().map(column).collect::<Result<_, _>>()?;
    Frame::new(columns).map_err(invalid)
}

/// The labels in the model's output encoding: class indexes, if it has classes.
fn labels(frame: &Frame, label: &str, scorer: &Scorer) -> Result<Vec<f64>, Failure> {
    let names = match scorer {
        Scorer::Native(model) => {
            let known = model.artifact().algorithm.classes();
            if known.is_empty() {
                return frame.floats(label).map(<[f64]>::to_vec).map_err(invalid);
            }
            if let Ok(strings) = frame.texts(label) {
                return Ok(classes::encode_labels(strings, known));
            }
            known
        }
        Scorer::Imported(..) | Scorer::External(..) => scorer.class_names(),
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
