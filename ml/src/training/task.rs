//! Training tasks and their partial results. A task is self-contained, so any worker that holds the partition's rows can execute
//! or retry it.
//!
//! Invariant: `execute` is a pure function of the task and the partition.

use serde::{Deserialize, Serialize};

use super::TrainingSpec;
use super::execute::build_fit_input;
use crate::algorithm::Algorithm;
use crate::bayes::ClassMoments;
use crate::boosting::plan::Plan;
use crate::boosting::pools::{PooledColumn, Tallies};
use crate::boosting::summary::Summary;
use crate::classes::ClassCounts;
use crate::clusters::SeedingSample;
use crate::clusters::sums::{ClusterPartition, ClusterSums};
use crate::error::{Error, Result};
use crate::evaluation::EvaluationSums;
use crate::frame::Frame;
use crate::linear::GramSums;
use crate::local::{LocalFit, LocalFitInput};
use crate::logistic::LogisticSums;
use crate::mixture::settings::MixtureSettings;
use crate::model::{Artifact, Model, sha256_hex};
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::Design;
use crate::preprocess::sums::{NumericSums, PreprocessSums};
use crate::preprocess::survey::PartitionStats;
use crate::profile::ReferenceProfile;
use crate::profile::counts::ProfileCounts;
use crate::report::sums::ReportSums;

/// A task for every partition. The wire format identifies variants by index, so new ones must be appended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Task {
    /// Computes feature statistics.
    Preprocess { spec: TrainingSpec },
    /// Computes the Gram matrix and moments.
    Gram {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
    },
    /// Computes the loss, gradient and Hessian at a point.
    Gradient {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
        /// The number of earlier evaluations.
        round: u32,
        /// One weight per design column, then the intercept.
        point: Vec<f64>,
    },
    /// Fits a library algorithm. Requires a single partition.
    Local {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
    },
    /// Computes metrics on the training rows, and the distribution of predictions.
    Evaluate {
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
    },
    /// Counts the rows in each bin of the reference profile.
    Profile {
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
        /// The profile with its edges frozen.
        profile: ReferenceProfile,
    },
    /// Summarizes feature values for binning.
    Bins { spec: TrainingSpec },
    /// Grows trees. Runs on all partitions of a worker at once: see [`shard`](super::growing::shard).
    Grow {
        spec: TrainingSpec,
        /// Features, bins and settings.
        plan: Plan,
    },
    /// Computes the moments of each class.
    Moments {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
    },
    /// Samples the rows from which the initial centres are chosen.
    Sample {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
        /// Selects the sampled rows.
        draw: SeedingSample,
    },
    /// Sums the rows nearest to each centre.
    Cluster {
        spec: TrainingSpec,
        /// Maps features to design columns.
        preprocessor: Preprocessor,
        /// The completed and maximum numbers of rounds.
        rounds: (u32, u32),
        /// The centres, each with one value per design column.
        centres: Vec<Vec<f64>>,
    },
    /// Computes the sums for the evaluation report.
    Report {
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
        /// Its profile, whose categories and bins the report uses.
        profile: ReferenceProfile,
    },
    /// Tallies the labels of rare categories.
    Pool {
        spec: TrainingSpec,
        /// The columns.
        crowded: Vec<PooledColumn>,
    },
    /// Draws the rows that a mixture is fitted to.
    Draw {
        spec: TrainingSpec,
        /// Maps the numeric features to design columns.
        preprocessor: Preprocessor,
        /// Selects the sampled rows.
        settings: MixtureSettings,
    },
}

/// One partition's result. New variants must be appended, as for `Task`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Partial {
    /// Result of `Task::Preprocess`.
    Preprocess {
        /// Sums of the features.
        sums: PreprocessSums,
        /// Rows whose label is above 0.
        positives: u64,
    },
    /// Result of `Task::Gram`.
    Gram(GramSums),
    /// Result of `Task::Gradient`.
    Gradient {
        /// The task's round, so that a late result is not mistaken for one at a later point.
        round: u32,
        /// Loss, gradient and Hessian.
        sums: LogisticSums,
    },
    /// Result of `Task::Local`.
    Local(LocalFit),
    /// Result of `Task::Evaluate`.
    Evaluate {
        /// Sums of losses and errors.
        sums: EvaluationSums,
        predictions: NumericSums,
    },
    /// Result of `Task::Profile`.
    Profile(ProfileCounts),
    /// Result of `Task::Bins`.
    Bins(Summary),
    /// Result of `Task::Preprocess` if the labels are class names that are not yet known.
    Classes(ClassCounts),
    /// Result of `Task::Moments`.
    Moments(ClassMoments),
    /// Result of `Task::Sample` and `Task::Draw`.
    Sample(Design),
    /// Result of `Task::Cluster`.
    Cluster(ClusterSums),
    /// Result of `Task::Report`.
    Report(Box<ReportSums>),
    /// Result of `Task::Preprocess` for tree training.
    Surveyed {
        /// Feature sums and binning summaries.
        survey: PartitionStats,
        /// Rows whose label is above 0.
        positives: u64,
    },
    /// Result of `Task::Pool`.
    Pool(Tallies),
}

impl Task {
    /// The name used in progress and messages.
    pub fn name(&self) -> &'static str {
        match self {
            Task::Preprocess { .. } => "preprocess",
            Task::Gram { .. } => "gram",
            Task::Gradient { .. } => "gradient",
            Task::Local { .. } => "local",
            Task::Bins { .. } => "bins",
            Task::Grow { .. } => "grow",
            Task::Evaluate { .. } => "evaluate",
            Task::Profile { .. } => "profile",
            Task::Moments { .. } => "moments",
            Task::Sample { .. } | Task::Draw { .. } => "sample",
            Task::Cluster { .. } => "cluster",
            Task::Report { .. } => "report",
            Task::Pool { .. } => "pool",
        }
    }

    pub fn spec(&self) -> &TrainingSpec {
        match self {
            Task::Preprocess { spec }
            | Task::Gram { spec, .. }
            | Task::Gradient { spec, .. }
            | Task::Local { spec, .. }
            | Task::Bins { spec }
            | Task::Grow { spec, .. }
            | Task::Evaluate { spec, .. }
            | Task::Profile { spec, .. }
            | Task::Moments { spec, .. }
            | Task::Sample { spec, .. }
            | Task::Draw { spec, .. }
            | Task::Cluster { spec, .. }
            | Task::Report { spec, .. }
            | Task::Pool { spec, .. } => spec,
        }
    }

    /// The bytes that a worker caches between rounds for `rows` rows, or 0 if the task has no cache.
    pub fn cache_bytes(&self, rows: u64) -> u64 {
        match self {
            Task::Cluster { spec, .. } => ClusterPartition::bytes(rows, spec.features.len()),
            // A search trial ends with its evaluation.
            _ if matches!(self.spec().algorithm, Algorithm::Tried { .. }) => 0,
            _ => self.artifact().map_or(0, |artifact| {
                let outputs = 1 + artifact.parameters.classes() as u64;
                rows.saturating_mul(outputs * size_of::<f64>() as u64)
            }),
        }
    }

    /// The trained model, if the task has one.
    fn artifact(&self) -> Option<&Artifact> {
        match self {
            Task::Evaluate { artifact, .. }
            | Task::Profile { artifact, .. }
            | Task::Report { artifact, .. } => Some(artifact),
            _ => None,
        }
    }

    /// The input of this task's library fit, if any. The fit may be slow, so a caller that needs cancellation runs it in a
    /// separate process and returns [`Partial::Local`].
    pub fn local_fit_input(&self, partition: &Frame) -> Result<Option<LocalFitInput>> {
        if let Task::Local { spec, preprocessor } = self {
            return build_fit_input(spec, preprocessor, partition).map(Some);
        }
        Ok(None)
    }

    /// Prepares the state shared by all partitions.
    ///
    /// # Errors
    /// If the task's model is invalid.
    pub fn prepare(self) -> Result<PreparedTask> {
        let load = |artifact: &Artifact| -> Result<(Model, String)> {
            // The metrics are left out, because evaluation adds to them.
            let identity = serde_json::to_vec(&(self.spec(), &artifact.preprocessor, &artifact.parameters));
            let identity = identity.map_err(|error| Error::Artifact {
                what: "model",
                reason: error.to_string(),
            })?;
            Ok((Model::new(artifact.clone())?, sha256_hex(&identity)))
        };
        let model = self.artifact().map(load).transpose()?;
        Ok(PreparedTask { task: self, model })
    }

    /// Executes the task on one partition. For several, call [`Task::prepare`] once instead.
    pub fn execute(&self, partition: &Frame) -> Result<Partial> {
        self.clone().prepare()?.execute(partition)
    }
}

/// A task that is ready to execute on any partition.
#[derive(Debug)]
pub struct PreparedTask {
    pub(super) task: Task,
    /// The task's model, if it has one, and a digest of what determines its predictions for the report rows.
    pub(super) model: Option<(Model, String)>,
}

impl Partial {
    /// The name of the task that produced this result.
    pub fn name(&self) -> &'static str {
        match self {
            Partial::Preprocess { .. } | Partial::Surveyed { .. } => "preprocess",
            Partial::Gram(_) => "gram",
            Partial::Gradient { .. } => "gradient",
            Partial::Local(_) => "local",
            Partial::Bins(_) => "bins",
            Partial::Evaluate { .. } => "evaluate",
            Partial::Profile(_) => "profile",
            Partial::Classes(_) => "classes",
            Partial::Moments(_) => "moments",
            Partial::Sample(_) => "sample",
            Partial::Cluster(_) => "cluster",
            Partial::Report(_) => "report",
            Partial::Pool(_) => "pool",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::feature::FeatureSpec;
    use crate::frame::Column;
    use crate::training::trainer::Trainer;

    #[test]
    fn variant_tags_are_compatible_with_release_0_1() {
        let numbers: Vec<f64> = (0..20).map(f64::from).collect();
        let columns = vec![Column::float("x", numbers.clone()), Column::float("y", numbers)];
        let rows = Frame::new(columns).unwrap();
        let spec = TrainingSpec {
            algorithm: Algorithm::LinearRegression { l2: 0.0 },
            features: vec![FeatureSpec::numeric("x")],
            label: Some("y".to_owned()),
            weight: None,
        };
        let mut trainer = Trainer::new(spec, 1).unwrap();
        let mut tags = BTreeMap::new();
        while let Some(task) = trainer.next_task() {
            let partial = task.execute(&rows).unwrap();
            let task_bytes = postcard::to_allocvec(&task).unwrap();
            let partial_bytes = postcard::to_allocvec(&partial).unwrap();
            tags.insert(task.name(), (task_bytes[0], partial_bytes[0]));
            trainer.advance(vec![partial]).unwrap();
        }
        let expected = [
            ("preprocess", (0, 0)),
            ("gram", (1, 1)),
            ("evaluate", (4, 4)),
            ("profile", (5, 5)),
        ];
        assert_eq!(tags, expected.into());
    }
}
