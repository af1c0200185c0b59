//! Executes training tasks on a partition.
//!
//! Invariant: a result depends only on the task and the rows. Cached state affects only speed.

use std::borrow::Cow;

use super::growing::{PartitionSpan, report_rows, with_rows};
use super::holdout::without_test_rows;
use super::task::{Partial, PreparedTask, Task};
use super::{TrainingRows, TrainingSpec};
use crate::algorithm::Algorithm;
use crate::bayes::ClassMoments;
use crate::boosting::pools::Tallies;
use crate::boosting::summary::Summary;
use crate::clusters::sums::ClusterPartition;
use crate::error::{Error, Result};
use crate::evaluation::EvaluationSums;
use crate::frame::Frame;
use crate::linear::GramSums;
use crate::local::LocalFitInput;
use crate::logistic::{LogisticSums, classes};
use crate::model::{Artifact, Model, ModelOutputs};
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::{Design, Encoder};
use crate::preprocess::sums::{NumericSums, PreprocessSums};
use crate::preprocess::survey::PartitionStats;
use crate::profile::ReferenceProfile;
use crate::profile::counts::ProfileCounts;
use crate::report::sums::ReportSums;

/// What a worker keeps of a partition between tasks.
#[derive(Debug, Default)]
pub struct PartitionCache {
    /// Between k-means rounds: the encoded rows and their distance bounds. The row count distinguishes jobs that hold out
    /// different rows.
    clusters: Option<(Preprocessor, ClusterPartition, usize)>,
    /// Between evaluation, profile and report: a model's digest and its outputs for the report rows.
    outputs: Option<(String, ModelOutputs)>,
}

impl PartitionCache {
    fn get_or_encode(
        &mut self,
        spec: &TrainingSpec,
        preprocessor: &Preprocessor,
        partition: &Frame,
        clusters: usize,
    ) -> Result<&mut ClusterPartition> {
        let cached = self.clusters.take().filter(|(cached, rows, size)| {
            cached == preprocessor && *size == partition.rows() && rows.clusters() == clusters
        });
        let cached = match cached {
            Some(cached) => cached,
            None => {
                let design = encode(spec, preprocessor, partition)?;
                (
                    preprocessor.clone(),
                    ClusterPartition::new(design, clusters),
                    partition.rows(),
                )
            }
        };
        Ok(&mut self.clusters.insert(cached).1)
    }
}

impl PreparedTask {
    /// Executes the task on a single partition, without a cache.
    ///
    /// # Errors
    /// If the rows cannot be used for the task.
    pub fn execute(&self, partition: &Frame) -> Result<Partial> {
        let spans = PartitionSpan::from_sizes([partition.rows()]);
        self.execute_in((partition, &spans[0]), &mut PartitionCache::default())
    }

    /// Executes the task on one partition of a dataset.
    ///
    /// # Errors
    /// As [`PreparedTask::execute`].
    pub fn execute_in(
        &self,
        (partition, span): (&Frame, &PartitionSpan),
        cache: &mut PartitionCache,
    ) -> Result<Partial> {
        // These tasks select their rows themselves, because they also read the test rows.
        if matches!(
            self.task,
            Task::Evaluate { .. } | Task::Profile { .. } | Task::Report { .. }
        ) {
            return self.compute(partition, span, cache);
        }
        let (training, span) = without_test_rows(&self.task.spec().algorithm, partition, span)?;
        self.compute(&training, &span, cache)
    }

    fn compute(
        &self,
        partition: &Frame,
        span: &PartitionSpan,
        cache: &mut PartitionCache,
    ) -> Result<Partial> {
        match &self.task {
            Task::Preprocess { spec } => preprocess(spec, partition),
            Task::Gram { spec, preprocessor } => {
                let rows = spec.rows(partition)?;
                let design = Encoder::new(preprocessor).encode(&rows.frame)?;
                let sums = GramSums::partial(&design, &rows.labels, &rows.weights);
                sums.map(Partial::Gram)
            }
            Task::Gradient {
                spec,
                preprocessor,
                round,
                point,
            } => {
                let sums = logistic_sums(spec, preprocessor, point, partition)?;
                Ok(Partial::Gradient { round: *round, sums })
            }
            Task::Local { spec, preprocessor } => {
                let fitting = build_fit_input(spec, preprocessor, partition)?;
                fitting.run(&mut |_| {}).map(Partial::Local)
            }
            Task::Bins { spec } => {
                Summary::of(&spec.features, &spec.rows(partition)?.frame).map(Partial::Bins)
            }
            Task::Pool { spec, crowded } => with_rows(spec, partition, span, |rows| {
                Tallies::of(crowded, &spec.features, rows).map(Partial::Pool)
            }),
            Task::Moments { spec, preprocessor } => moments(spec, preprocessor, partition),
            Task::Sample {
                spec,
                preprocessor,
                draw,
            } => {
                let sampled = partition.filter(&draw.mask(partition.rows()))?;
                encode(spec, preprocessor, &sampled).map(Partial::Sample)
            }
            Task::Draw {
                spec,
                preprocessor,
                settings,
            } => {
                let sampled = partition.filter(&settings.sample_mask(span))?;
                encode(spec, preprocessor, &sampled).map(Partial::Sample)
            }
            Task::Cluster {
                spec,
                preprocessor,
                centres,
                ..
            } => {
                let rows = cache.get_or_encode(spec, preprocessor, partition, centres.len())?;
                Ok(Partial::Cluster(rows.sums(centres)))
            }
            Task::Grow { .. } => Err(Error::UnexpectedPartial {
                expected: "shard",
                actual: "partition",
            }),
            Task::Evaluate { spec, artifact } => self.evaluate(spec, artifact, partition, span, cache),
            Task::Profile { spec, profile, .. } => self.profile(spec, profile, partition, span, cache),
            Task::Report { spec, profile, .. } => {
                let rows = report_rows(spec, partition, span)?;
                let outputs = self.report_outputs(&rows.0, cache)?;
                ReportSums::partial(spec, &rows, self.model(), profile, outputs, span.partitions)
                    .map(|sums| Partial::Report(Box::new(sums)))
            }
        }
    }

    fn evaluate(
        &self,
        spec: &TrainingSpec,
        artifact: &Artifact,
        partition: &Frame,
        span: &PartitionSpan,
        cache: &mut PartitionCache,
    ) -> Result<Partial> {
        let sums = |rows: &TrainingRows<'_>, outputs: &ModelOutputs| {
            let labels = (rows.labels.as_slice(), rows.labels.as_slice());
            EvaluationSums::of_sample(artifact.output, labels, outputs, spec.algorithm.sampling())
        };
        let evaluate = || -> Result<(EvaluationSums, ModelOutputs)> {
            let (training, _) = without_test_rows(&spec.algorithm, partition, span)?;
            let rows = spec.evaluation_rows(&training)?;
            let outputs = self.model().predict_with_probabilities(&rows.frame)?;
            Ok((sums(&rows, &outputs)?, outputs))
        };
        // A search trial ends before its profile is built.
        if matches!(spec.algorithm, Algorithm::Tried { .. }) {
            let (sums, outputs) = evaluate()?;
            let predictions = NumericSums::of(&outputs.predictions);
            return Ok(Partial::Evaluate { sums, predictions });
        }
        let (rows, is_held_out) = report_rows(spec, partition, span)?;
        let outputs = self.report_outputs(&rows, cache)?;
        Ok(Partial::Evaluate {
            sums: if is_held_out { evaluate()?.0 } else { sums(&rows, outputs)? },
            predictions: NumericSums::of(&reference_predictions(spec, &rows, span, outputs)),
        })
    }

    fn profile(
        &self,
        spec: &TrainingSpec,
        profile: &ReferenceProfile,
        partition: &Frame,
        span: &PartitionSpan,
        cache: &mut PartitionCache,
    ) -> Result<Partial> {
        let mut counts = ProfileCounts::zero(profile);
        counts.observe_inputs(profile, &*spec.reference_inputs(partition, span)?)?;
        let (rows, _) = report_rows(spec, partition, span)?;
        let outputs = self.report_outputs(&rows, cache)?;
        counts.observe_predictions(profile, &reference_predictions(spec, &rows, span, outputs));
        Ok(Partial::Profile(counts))
    }

    /// The model's outputs for a partition's report rows.
    fn report_outputs<'a>(
        &self,
        rows: &TrainingRows<'_>,
        cache: &'a mut PartitionCache,
    ) -> Result<&'a ModelOutputs> {
        let (model, digest) = self.model.as_ref().expect("the task's model was loaded");
        let cached = match cache.outputs.take().filter(|(cached, _)| cached == digest) {
            Some(cached) => cached,
            None => (digest.clone(), model.predict_with_probabilities(&rows.frame)?),
        };
        Ok(&cache.outputs.insert(cached).1)
    }

    fn model(&self) -> &Model {
        &self.model.as_ref().expect("the task's model was loaded").0
    }
}

/// The predictions that the profile counts, out of those for the report rows.
fn reference_predictions<'a>(
    spec: &TrainingSpec,
    rows: &TrainingRows<'_>,
    span: &PartitionSpan,
    outputs: &'a ModelOutputs,
) -> Cow<'a, [f64]> {
    let Some(mask) = spec.uniform_mask(&rows.labels, span) else {
        return Cow::Borrowed(&outputs.predictions);
    };
    let predictions = outputs.predictions.iter().zip(mask);
    predictions
        .filter_map(|(prediction, is_counted)| is_counted.then_some(*prediction))
        .collect()
}

/// Computes feature statistics, or class counts if the class names are not yet known.
fn preprocess(spec: &TrainingSpec, partition: &Frame) -> Result<Partial> {
    if let Some(classes) = spec.discover_classes(partition)? {
        return Ok(Partial::Classes(classes));
    }
    let rows = spec.rows(partition)?;
    let positives = rows.labels.iter().filter(|label| **label > 0.0).count() as u64;
    if matches!(spec.algorithm.base(), Algorithm::GrownTrees { .. }) {
        let survey = PartitionStats::of(&spec.features, &rows.frame)?;
        return Ok(Partial::Surveyed { survey, positives });
    }
    let sums = PreprocessSums::of(&spec.features, &rows.frame)?;
    Ok(Partial::Preprocess { sums, positives })
}

/// The moments of each class.
fn moments(spec: &TrainingSpec, preprocessor: &Preprocessor, partition: &Frame) -> Result<Partial> {
    let rows = spec.rows(partition)?;
    let design = Encoder::new(preprocessor).encode(&rows.frame)?;
    let classes = spec.algorithm.classes().len().max(2);
    ClassMoments::partial(&design, &rows.labels, classes).map(Partial::Moments)
}

/// The sums of a logistic regression at a point.
fn logistic_sums(
    spec: &TrainingSpec,
    preprocessor: &Preprocessor,
    point: &[f64],
    partition: &Frame,
) -> Result<LogisticSums> {
    let rows = spec.rows(partition)?;
    let design = Encoder::new(preprocessor).encode(&rows.frame)?;
    match spec.algorithm.classes().len() {
        0..=2 => LogisticSums::partial(&design, &rows.labels, &rows.weights, point),
        class_count => classes::partial(&design, &rows.labels, &rows.weights, point, class_count),
    }
}

fn encode(spec: &TrainingSpec, preprocessor: &Preprocessor, partition: &Frame) -> Result<Design> {
    Encoder::new(preprocessor).encode(&spec.rows(partition)?.frame)
}

/// Builds the input of a library fit.
pub(super) fn build_fit_input(
    spec: &TrainingSpec,
    preprocessor: &Preprocessor,
    partition: &Frame,
) -> Result<LocalFitInput> {
    let rows = spec.rows(partition)?;
    Ok(LocalFitInput {
        algorithm: spec.algorithm.base().clone(),
        design: Encoder::new(preprocessor).encode(&rows.frame)?,
        labels: rows.labels,
    })
}
