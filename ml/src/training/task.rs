//! What a coordinator asks of a partition, and the answer. A task carries all that its execution needs, so
//! any worker that holds the partition's rows can answer it, again if need be.
//!
//! Invariant: `execute` is a pure function of the task and the partition.

use serde::{Deserialize, Serialize};

use super::TrainingSpec;
use super::answer::fitting;
use crate::bayes::ClassMoments;
use crate::boosting::plan::Plan;
use crate::boosting::pools::{Crowded, Tallies};
use crate::boosting::summary::Summary;
use crate::classes::ClassCounts;
use crate::clusters::Draw;
use crate::clusters::sums::{ClusterSums, Clustered};
use crate::error::Result;
use crate::evaluation::EvaluationSums;
use crate::frame::Frame;
use crate::linear::GramSums;
use crate::local::{Fitting, LocalFit};
use crate::logistic::LogisticSums;
use crate::model::{Artifact, Model};
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::Design;
use crate::preprocess::sums::{NumericSums, PreprocessSums};
use crate::preprocess::survey::Survey;
use crate::profile::ReferenceProfile;
use crate::profile::counts::ProfileCounts;
use crate::report::sums::ReportSums;

/// A question to every partition. Nodes of two releases tell the variants apart by their places, so a new one comes last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Task {
    /// How are the features distributed?
    Preprocess {
        /// What is trained.
        spec: TrainingSpec,
    },
    /// What are the Gram matrix and moments?
    Gram {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
    },
    /// What are the loss, gradient and Hessian at this point?
    Gradient {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
        /// Evaluations made before this one.
        round: u32,
        /// One weight per design column, then the intercept.
        point: Vec<f64>,
    },
    /// Which parameters does a library algorithm find? Asked only when there is one partition.
    Local {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
    },
    /// How well does the model predict its training rows, and how are its predictions distributed?
    Evaluate {
        /// What is trained.
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
    },
    /// How many rows fall into each bin of the reference profile?
    Profile {
        /// What is trained.
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
        /// The profile with its edges frozen.
        profile: ReferenceProfile,
    },
    /// How are the values of the features distributed, for their bins?
    Bins {
        /// What is trained.
        spec: TrainingSpec,
    },
    /// Grows trees. It is asked of all partitions of a worker at once: see [`shard`](super::growing::shard).
    Grow {
        /// What is trained.
        spec: TrainingSpec,
        /// Features, bins and settings.
        plan: Plan,
    },
    /// What are the moments of each class?
    Moments {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
    },
    /// What are the rows among which the first centres of clusters are chosen?
    Sample {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
        /// Which rows are drawn.
        draw: Draw,
    },
    /// What are the sums of the rows nearest to each of these centres?
    Cluster {
        /// What is trained.
        spec: TrainingSpec,
        /// From features to design columns.
        preprocessor: Preprocessor,
        /// Rounds before this one, and how many are allowed.
        rounds: (u32, u32),
        /// One value per design column each.
        centres: Vec<Vec<f64>>,
    },
    /// What does the report of the model say of the rows that judge it?
    Report {
        /// What was trained.
        spec: TrainingSpec,
        /// The model.
        artifact: Artifact,
        /// Its profile, whose categories and bins the report uses.
        profile: ReferenceProfile,
    },
    /// Which labels do the rare categories of these columns have?
    Pool {
        /// What is trained.
        spec: TrainingSpec,
        /// The columns.
        crowded: Vec<Crowded>,
    },
}

/// The answer of one partition. Here, too, a new variant comes last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Partial {
    /// To `Task::Preprocess`.
    Preprocess {
        /// Sums of the features.
        sums: PreprocessSums,
        /// Rows whose label is above 0.
        positives: u64,
    },
    /// To `Task::Gram`.
    Gram(GramSums),
    /// To `Task::Gradient`.
    Gradient {
        /// The task's round, so that a late answer is not mistaken for one at a later point.
        round: u32,
        /// Loss, gradient and Hessian.
        sums: LogisticSums,
    },
    /// To `Task::Local`.
    Local(LocalFit),
    /// To `Task::Evaluate`.
    Evaluate {
        /// Sums of losses and errors.
        sums: EvaluationSums,
        /// Sums of the predictions.
        predictions: NumericSums,
    },
    /// To `Task::Profile`.
    Profile(ProfileCounts),
    /// To `Task::Bins`.
    Bins(Summary),
    /// To `Task::Preprocess`, if the labels are the names of classes and these are not known yet.
    Classes(ClassCounts),
    /// To `Task::Moments`.
    Moments(ClassMoments),
    /// To `Task::Sample`.
    Sample(Design),
    /// To `Task::Cluster`.
    Cluster(ClusterSums),
    /// To `Task::Report`.
    Report(Box<ReportSums>),
    /// To `Task::Preprocess`, if trees are to grow.
    Surveyed {
        /// Sums of the features, and what their bins are chosen from.
        survey: Survey,
        /// Rows whose label is above 0.
        positives: u64,
    },
    /// To `Task::Pool`.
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
            Task::Sample { .. } => "sample",
            Task::Cluster { .. } => "cluster",
            Task::Report { .. } => "report",
            Task::Pool { .. } => "pool",
        }
    }

    /// The bytes that a worker needs to keep what the next rounds can use again, for so many rows; 0 if there is nothing to keep.
    pub fn kept_bytes(&self, rows: u64) -> u64 {
        if let Task::Cluster { spec, .. } = self {
            Clustered::bytes(rows, spec.features.len())
        } else {
            0
        }
    }

    /// What a library has to fit for this task, if anything. That may take long: a caller that may have to cancel it runs the fit
    /// in a separate process and answers with [`Partial::Local`].
    pub fn fitting(&self, partition: &Frame) -> Result<Option<Fitting>> {
        if let Task::Local { spec, preprocessor } = self {
            return fitting(spec, preprocessor, partition).map(Some);
        }
        Ok(None)
    }

    /// Makes ready what is the same for all partitions.
    ///
    /// # Errors
    /// If the task's model cannot be used.
    pub fn ready(self) -> Result<Ready> {
        let model = if let Task::Evaluate { artifact, .. }
        | Task::Profile { artifact, .. }
        | Task::Report { artifact, .. } = &self
        {
            Some(Model::new(artifact.clone())?)
        } else {
            None
        };
        Ok(Ready { task: self, model })
    }

    /// Answers for one partition. For several, make it [`ready`](Task::ready) once.
    pub fn execute(&self, partition: &Frame) -> Result<Partial> {
        self.clone().ready()?.answer(partition)
    }
}

/// A task that can be answered for any partition.
#[derive(Debug)]
pub struct Ready {
    pub(super) task: Task,
    /// The model that the task is about.
    pub(super) model: Option<Model>,
}

impl Partial {
    /// The name of the task it answers.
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
    use crate::algorithm::Algorithm;
    use crate::feature::FeatureSpec;
    use crate::frame::Column;
    use crate::training::trainer::Trainer;

    #[test]
    fn what_nodes_of_release_0_1_say_to_each_other_keeps_its_place() {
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
        let mut places = BTreeMap::new();
        while let Some(task) = trainer.next_task() {
            let partial = task.execute(&rows).unwrap();
            let (asked, answered) = (
                postcard::to_allocvec(&task).unwrap(),
                postcard::to_allocvec(&partial).unwrap(),
            );
            places.insert(task.name(), (asked[0], answered[0]));
            trainer.advance(vec![partial]).unwrap();
        }
        let expected = [
            ("preprocess", (0, 0)),
            ("gram", (1, 1)),
            ("evaluate", (4, 4)),
            ("profile", (5, 5)),
        ];
        assert_eq!(places, expected.into());
    }
}
