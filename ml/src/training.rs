//! Distributed training in rounds. The coordinator requests partial sums, and workers compute them per partition. Each round
//! advances the coordinator's state by one step, which can be logged, copied and resumed on any node.
//!
//! Invariant: the trained bytes depend only on the spec, the partitions and their order; not on which worker processed which
//! partition, nor on how often the coordinator moved. Library trees, forests and mixtures are an exception (see `local`).

pub mod curve;
pub mod execute;
mod finalize;
mod first_pass;
mod fit;
pub mod fold;
pub mod growing;
pub mod holdout;
mod reduce;
mod reference;
mod sampled_fit;
pub mod task;
pub mod trainer;

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::algorithm::Algorithm;
use crate::classes::{self, ClassCounts};
use crate::error::{Error, Result};
use crate::feature::{FeatureSpec, check_features};
use crate::frame::{ColumnValues, Frame};
use crate::model::Artifact;
use crate::profile::ReferenceProfile;
use crate::search::Outcome;
use execute::PartitionCache;
use fold::RowRole;
use growing::PartitionSpan;
use trainer::Trainer;

/// The algorithm and columns of a training run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrainingSpec {
    /// The algorithm and its hyper-parameters.
    pub algorithm: Algorithm,
    /// The inputs, in signature order.
    pub features: Vec<FeatureSpec>,
    /// The column to predict, holding numbers or class names. `None` if and only if the algorithm is unsupervised.
    pub label: Option<String>,
    /// A float column of row weights of 0 or more, for linear and logistic regression.
    pub weight: Option<String>,
}

impl TrainingSpec {
    /// Validates the spec.
    pub fn check(&self) -> Result<()> {
        self.algorithm.check()?;
        check_features(&self.features)?;
        self.algorithm.check_constraints(&self.features)?;
        self.algorithm.check_inputs(&self.features)?;
        if self.label.is_some() != self.algorithm.output().is_supervised() {
            let expected = "must name a column, except for k_means and gaussian_mixture, which take no label";
            return Err(Error::Setting {
                name: "label",
                value: format!("{:?}", self.label),
                expected,
            });
        }
        if self.has_weights() && !self.algorithm.supports_weights() {
            let expected =
                "must be absent: only linear and logistic regression and trees support row weights";
            return Err(Error::Setting {
                name: "weight",
                value: format!("{:?}", self.weight),
                expected,
            });
        }
        for column in [&self.label, &self.weight].into_iter().flatten() {
            if self.features.iter().any(|feature| feature.name == *column) {
                return Err(Error::DuplicateColumn { name: column.clone() });
            }
        }
        Ok(())
    }

    /// Whether rows can have weights other than 1.
    pub(crate) fn has_weights(&self) -> bool {
        self.weight.is_some() || self.algorithm.sampling().is_some()
    }

    /// The rows of a partition that can be trained on: those whose label is not missing.
    pub(crate) fn rows<'a>(&self, partition: &'a Frame) -> Result<TrainingRows<'a>> {
        self.rows_with_role(partition, |role| role == RowRole::Train)
    }

    /// The evaluation rows: the validation rows in a search trial, otherwise the training rows.
    pub(crate) fn evaluation_rows<'a>(&self, partition: &'a Frame) -> Result<TrainingRows<'a>> {
        self.rows_with_role(partition, |role| role == RowRole::Validation)
    }

    /// Each row's role in a search trial, or `None` outside a search.
    pub(crate) fn row_roles(&self, partition: &Frame) -> Result<Option<Vec<RowRole>>> {
        match &self.algorithm {
            Algorithm::Tried { fold, .. } => fold.row_roles(partition).map(Some),
            _ => Ok(None),
        }
    }

    /// The labelled rows. In a search trial, only those whose role matches `includes`.
    pub(crate) fn rows_with_role<'a>(
        &self,
        partition: &'a Frame,
        includes: impl Fn(RowRole) -> bool,
    ) -> Result<TrainingRows<'a>> {
        let roles = self.row_roles(partition)?;
        self.rows_where(partition, |row| {
            roles.as_ref().is_none_or(|roles| includes(roles[row]))
        })
    }

    /// The labelled rows that match the predicate, or all rows without a label column.
    pub(crate) fn rows_where<'a>(
        &self,
        partition: &'a Frame,
        predicate: impl Fn(usize) -> bool,
    ) -> Result<TrainingRows<'a>> {
        let (frame, labels) = match &self.label {
            None => (Cow::Borrowed(partition), Vec::new()),
            Some(label) => {
                let numbers = self.numeric_labels(partition, label)?;
                let mask: Vec<bool> = numbers
                    .iter()
                    .enumerate()
                    .map(|(row, number)| !number.is_nan() && predicate(row))
                    .collect();
                let mut labels = Vec::with_capacity(numbers.len());
                labels.extend((0..mask.len()).filter(|row| mask[*row]).map(|row| numbers[row]));
                self.check_labels(label, &labels)?;
                (partition.filter(&mask)?, labels)
            }
        };
        let mut weights = match &self.weight {
            None => vec![1.0; frame.rows()],
            Some(weight) => check_weights(weight, frame.floats(weight)?)?,
        };
        if let Some(sampling) = self.algorithm.sampling() {
            for (weight, label) in weights.iter_mut().zip(&labels) {
                *weight *= sampling.weight(*label);
            }
        }
        Ok(TrainingRows {
            frame,
            labels,
            weights,
        })
    }

    /// The label of each row as a number, NaN where it is missing.
    pub(crate) fn numeric_labels<'a>(&self, frame: &'a Frame, label: &str) -> Result<Cow<'a, [f64]>> {
        match self.algorithm.classes() {
            [] => frame.floats(label).map(Cow::Borrowed),
            classes => Ok(Cow::Owned(classes::encode_labels(frame.texts(label)?, classes))),
        }
    }

    /// Counts a partition's classes if the label is a string and the class names are not yet known.
    pub(crate) fn discover_classes(&self, partition: &Frame) -> Result<Option<ClassCounts>> {
        let label = self.label.as_ref().and_then(|label| partition.column(label));
        match label.map(|column| &column.values) {
            Some(ColumnValues::Text(labels)) if self.algorithm.classes().is_empty() => {
                ClassCounts::of(labels).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn check_labels(&self, name: &str, labels: &[f64]) -> Result<()> {
        let check = self.algorithm.label_check();
        let invalid = |(row, label): (usize, &f64)| Some((row, check(*label)?));
        match labels.iter().enumerate().find_map(invalid) {
            None => Ok(()),
            Some((row, expected)) => Err(Error::Value {
                name: name.to_owned(),
                row,
                value: labels[row],
                expected,
            }),
        }
    }
}

fn check_weights(name: &str, values: &[f64]) -> Result<Vec<f64>> {
    match values
        .iter()
        .position(|value| !(*value >= 0.0 && value.is_finite()))
    {
        None => Ok(values.to_vec()),
        Some(row) => {
            let expected = "a weight must be 0 or above and finite";
            Err(Error::Value {
                name: name.to_owned(),
                row,
                value: values[row],
                expected,
            })
        }
    }
}

/// The rows of one partition that training uses.
pub(crate) struct TrainingRows<'a> {
    /// The rows with all their columns.
    pub(crate) frame: Cow<'a, Frame>,
    /// One label per row; empty without a label column.
    pub(crate) labels: Vec<f64>,
    /// One weight per row.
    pub(crate) weights: Vec<f64>,
}

/// The outcome of training.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrainedModel {
    /// The model.
    pub artifact: Artifact,
    /// The distributions it was trained on, against which drift is measured.
    pub profile: ReferenceProfile,
}

/// Trains in this process, partition by partition: the reference for every distributed run.
///
/// An algorithm that is not distributed is given all partitions joined into one.
pub fn train(spec: &TrainingSpec, partitions: &[Frame]) -> Result<TrainedModel> {
    let (trainer, _) = run(spec, partitions)?;
    Ok(trainer
        .into_trained()
        .expect("a trainer without a next task has finished"))
}

/// Runs a search trial in this process.
///
/// # Errors
/// As [`train`].
pub fn run_trial(spec: &TrainingSpec, partitions: &[Frame]) -> Result<Outcome> {
    let (trainer, curve) = run(spec, partitions)?;
    let metrics = trainer.trial_metrics().cloned().unwrap_or_default();
    Ok(Outcome::new(metrics, &curve))
}

/// Runs all tasks. Also returns the held-out loss after each round of trees.
fn run(spec: &TrainingSpec, partitions: &[Frame]) -> Result<(Trainer, Vec<f64>)> {
    let joined;
    let partitions = if spec.algorithm.is_distributed() {
        partitions
    } else {
        joined = [Frame::concat(partitions)?];
        &joined
    };
    let mut trainer = Trainer::new(spec.clone(), partitions.len())?;
    let mut curve = Vec::new();
    let spans = PartitionSpan::from_sizes(partitions.iter().map(Frame::rows));
    let mut cache: Vec<PartitionCache> = partitions.iter().map(|_| PartitionCache::default()).collect();
    while let Some(task) = trainer.next_task()
        && trainer.trial_metrics().is_none()
    {
        if let Some(growing) = trainer.tree_training() {
            let numbers: Vec<u32> = (0..partitions.len() as u32).collect();
            let mut shard = growing::shard(trainer.spec(), &growing.plan, partitions, &numbers)?;
            let mut coordinator = growing.coordinator()?;
            while let Some(command) = coordinator.next_command() {
                coordinator.advance(shard.execute(&command)?)?;
            }
            trainer.finish_trees(&coordinator)?;
            let losses = coordinator.rounds().iter().filter_map(|round| round.loss);
            curve = losses.collect();
            continue;
        }
        let task = task.prepare()?;
        let partials = partitions.iter().zip(&spans).zip(&mut cache);
        let partials = partials.map(|(partition, cache)| task.execute_in(partition, cache));
        trainer.advance(partials.collect::<Result<_>>()?)?;
    }
    Ok((trainer, curve))
}
