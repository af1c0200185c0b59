//! The coordinator's state machine. Each `advance` is one log entry. The resulting state is small (no rows, sums or sketches),
//! and resuming from it on any node produces the same bytes.
//!
//! Stages: preprocess → (gram | gradient … gradient | local | pool → grow | moments | sample | sample → cluster … cluster) → evaluate
//! → profile → trained. An extra preprocess round comes first if the label column holds class names.
//!
//! Invariant: partials are merged in the order given, which must be partition order. Partials with the wrong task or count are
//! rejected and leave the state unchanged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::algorithm::{Algorithm, Output};
use crate::boosting::coordinator::{Coordinator, Round};
use crate::classes::ClassCounts;
use crate::error::{Error, Result};
use crate::local::LocalFitInput;
use crate::logistic::classes::columns_max;
use crate::model::{Artifact, FORMAT_VERSION};
use crate::preprocess::Preprocessor;
use crate::profile::{FeatureProfile, ReferenceProfile};

use super::curve::Curve;
use super::finalize::{after_evaluate, after_profile};
use super::first_pass::DatasetStats;
use super::fit::{Fit, FitResult, IterationStats};
use super::growing::TreeTraining;
use super::reduce::{merge_in_order, unexpected};
use super::sampled_fit::SampledFit;
use super::task::{Partial, Task};
use super::{TrainedModel, TrainingSpec};

/// A training job between two rounds of partials.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Trainer {
    spec: TrainingSpec,
    partitions: usize,
    stage: Stage,
    /// Not serialized, because checkpointing appends it separately.
    #[serde(skip)]
    curve: Curve,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    Preprocess,
    Fit {
        preprocessor: Preprocessor,
        shapes: Vec<FeatureProfile>,
        fit: Fit,
    },
    Evaluate {
        artifact: Artifact,
        shapes: Vec<FeatureProfile>,
    },
    Profile {
        artifact: Artifact,
        profile: ReferenceProfile,
    },
    Trained(TrainedModel),
}

/// The outcome of one `advance`, for logs and learning curves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// The completed task.
    pub task: String,
    /// Evaluations of an iterative objective so far; 0 for the others.
    pub iterations: u32,
    /// The objective at the best point so far, if there is one.
    pub objective: Option<f64>,
    /// The largest gradient component at that point.
    pub gradient_max: Option<f64>,
    /// Whether the model is trained.
    pub finished: bool,
}

impl Trainer {
    /// Creates a trainer for `partitions` partitions. A single-node algorithm requires exactly one.
    pub fn new(spec: TrainingSpec, partitions: usize) -> Result<Trainer> {
        spec.check()?;
        if partitions == 0 {
            return Err(Error::TooFew {
                what: "partitions",
                actual: 0,
                needed: 1,
            });
        }
        if partitions > 1 && !spec.algorithm.is_distributed() {
            let what = format!("number of partitions for {}", spec.algorithm.info().name);
            return Err(Error::Limit {
                what,
                actual: partitions as u64,
                limit: 1,
            });
        }
        Ok(Trainer {
            spec,
            partitions,
            stage: Stage::Preprocess,
            curve: Curve::default(),
        })
    }

    pub fn spec(&self) -> &TrainingSpec {
        &self.spec
    }

    /// Number of partitions that must execute every task.
    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// The task that every partition must execute next; `None` once trained.
    pub fn next_task(&self) -> Option<Task> {
        let spec = self.spec.clone();
        match &self.stage {
            Stage::Preprocess => Some(Task::Preprocess { spec }),
            Stage::Fit {
                preprocessor, fit, ..
            } => Some(fit.task(spec, preprocessor.clone())),
            Stage::Evaluate { artifact, .. } => Some(Task::Evaluate {
                spec,
                artifact: artifact.clone(),
            }),
            Stage::Profile { artifact, profile } => Some(Task::Profile {
                spec,
                artifact: artifact.clone(),
                profile: profile.clone(),
            }),
            Stage::Trained(_) => None,
        }
    }

    /// The outcome, once there is no next task.
    pub fn trained(&self) -> Option<&TrainedModel> {
        match &self.stage {
            Stage::Trained(trained) => Some(trained),
            Stage::Preprocess | Stage::Fit { .. } | Stage::Evaluate { .. } | Stage::Profile { .. } => None,
        }
    }

    /// The validation metrics of a search trial, once it has been evaluated. The trial is then complete.
    pub fn trial_metrics(&self) -> Option<&BTreeMap<String, f64>> {
        match (&self.stage, &self.spec.algorithm) {
            (Stage::Profile { artifact, .. }, Algorithm::Tried { .. }) => Some(&artifact.metrics),
            _ => None,
        }
    }

    /// Consumes the trainer and returns the outcome, if there is no next task.
    pub fn into_trained(self) -> Option<TrainedModel> {
        match self.stage {
            Stage::Trained(trained) => Some(trained),
            Stage::Preprocess | Stage::Fit { .. } | Stage::Evaluate { .. } | Stage::Profile { .. } => None,
        }
    }

    /// The library fit that [`Trainer::advance`] would run for these partials, if any. It may be slow, so a caller that needs
    /// cancellation runs it in a separate process, and advances with one [`Partial::Local`] instead.
    pub fn sample_fit_input(&self, partials: &[Partial]) -> Result<Option<LocalFitInput>> {
        self.sampled_fit()
            .map(|fit| fit.input(partials.to_vec()))
            .transpose()
    }

    fn sampled_fit(&self) -> Option<&SampledFit> {
        match &self.stage {
            Stage::Fit {
                fit: Fit::Mixture(fit),
                ..
            } => Some(fit),
            Stage::Preprocess
            | Stage::Fit { .. }
            | Stage::Evaluate { .. }
            | Stage::Profile { .. }
            | Stage::Trained(_) => None,
        }
    }

    /// Takes one partial per partition, in partition order, and advances by one step.
    pub fn advance(&mut self, partials: Vec<Partial>) -> Result<Progress> {
        let is_fitted = self.sampled_fit().is_some() && matches!(partials.as_slice(), [Partial::Local(_)]);
        if partials.len() != self.partitions && !is_fitted {
            let expected = self.partitions;
            let actual = partials.len();
            return Err(Error::Shape {
                what: "list of partials",
                expected,
                actual,
            });
        }
        if matches!(
            (&self.stage, &partials[0]),
            (Stage::Preprocess, Partial::Classes(_))
        ) {
            return self.name_classes(partials);
        }
        let task = self.task_name();
        let (stage, stats) = match &self.stage {
            Stage::Preprocess => {
                let (stage, algorithm) = self.after_preprocess(partials)?;
                self.spec.algorithm = algorithm;
                (stage, IterationStats::default())
            }
            Stage::Fit {
                preprocessor,
                shapes,
                fit,
            } => {
                let preprocessor = preprocessor.clone();
                let shapes = shapes.clone();
                let mut fit = fit.clone();
                let fitted = fit.step(&preprocessor, partials)?;
                let stats = fit.iteration_stats();
                let stage = match fitted {
                    None => Stage::Fit {
                        preprocessor,
                        shapes,
                        fit,
                    },
                    Some(fitted) => Stage::Evaluate {
                        artifact: self.artifact(preprocessor, fitted),
                        shapes,
                    },
                };
                (stage, stats)
            }
            Stage::Evaluate { artifact, shapes } => {
                let state = (artifact.clone(), shapes.clone());
                (
                    after_evaluate(&self.spec, state, partials)?,
                    IterationStats::default(),
                )
            }
            Stage::Profile { artifact, profile } => {
                let stage = after_profile(artifact.clone(), profile.clone(), partials)?;
                (stage, IterationStats::default())
            }
            Stage::Trained(_) => return Err(unexpected(task, &partials[0])),
        };
        self.stage = stage;
        self.curve.learnt.extend(stats.objective);
        Ok(Progress {
            task: task.to_owned(),
            iterations: stats.iterations,
            objective: stats.objective,
            gradient_max: stats.gradient_max,
            finished: self.trained().is_some(),
        })
    }

    /// Learns the names of the classes from the label column.
    fn name_classes(&mut self, partials: Vec<Partial>) -> Result<Progress> {
        let extract = |partial| match partial {
            Partial::Classes(counts) => Ok(counts),
            other => Err(unexpected("classes", &other)),
        };
        let counts = merge_in_order(partials, extract, |counts: &mut ClassCounts, next| {
            counts.add(&next)
        })?;
        let classes = counts.classes();
        let names = counts.names(self.spec.algorithm.info().name)?;
        let algorithm = self.spec.algorithm.clone();
        self.spec.algorithm = algorithm
            .resolve_constraints(&self.spec.features, &classes)?
            .with_class_names(names)?;
        Ok(Progress {
            task: "classes".to_owned(),
            iterations: 0,
            objective: None,
            gradient_max: None,
            finished: false,
        })
    }

    /// The losses so far.
    pub fn curve(&self) -> &Curve {
        &self.curve
    }

    /// Restores the separately stored learning curve.
    pub fn set_curve(&mut self, curve: Curve) {
        self.curve = curve;
    }

    /// The tree training state, if in that stage. There is then no partial to wait for: see [`training`](super::growing).
    pub fn tree_training(&self) -> Option<&TreeTraining> {
        match &self.stage {
            Stage::Fit {
                fit: Fit::Trees(training),
                ..
            } => Some(training),
            Stage::Preprocess
            | Stage::Fit { .. }
            | Stage::Evaluate { .. }
            | Stage::Profile { .. }
            | Stage::Trained(_) => None,
        }
    }

    /// Appends finished rounds when loading or resuming a trainer. Does nothing outside tree training.
    pub fn add_rounds(&mut self, rounds: impl IntoIterator<Item = Round>) {
        if let Stage::Fit {
            fit: Fit::Trees(training),
            ..
        } = &mut self.stage
        {
            training.rounds.extend(rounds);
        }
    }

    /// Takes the trees from a finished coordinator and advances to the next stage.
    ///
    /// # Errors
    /// [`Error::UnexpectedPartial`] if not in the tree training stage.
    pub fn finish_trees(&mut self, coordinator: &Coordinator) -> Result<()> {
        let Stage::Fit {
            preprocessor,
            shapes,
            fit: Fit::Trees(_),
        } = &self.stage
        else {
            return Err(Error::UnexpectedPartial {
                expected: self.task_name(),
                actual: "grow",
            });
        };
        let fitted = FitResult::from_trees(coordinator);
        self.curve = Curve::from_rounds(coordinator.rounds());
        self.stage = Stage::Evaluate {
            artifact: self.artifact(preprocessor.clone(), fitted),
            shapes: shapes.clone(),
        };
        Ok(())
    }

    fn task_name(&self) -> &'static str {
        match &self.stage {
            Stage::Preprocess => "preprocess",
            Stage::Fit { fit, .. } => fit.name(),
            Stage::Evaluate { .. } => "evaluate",
            Stage::Profile { .. } => "profile",
            Stage::Trained(_) => "none",
        }
    }

    /// The next stage, and the algorithm resolved against the data.
    fn after_preprocess(&self, partials: Vec<Partial>) -> Result<(Stage, Algorithm)> {
        let DatasetStats {
            sums,
            positives,
            shapes,
            bins,
        } = DatasetStats::merge(&self.spec.features, partials)?;
        if sums.rows == 0 {
            return Err(Error::TooFew {
                what: "rows with a label",
                actual: 0,
                needed: 1,
            });
        }
        let one_class = positives == 0 || positives == sums.rows;
        if one_class && self.spec.algorithm.output() == Output::Probability {
            return Err(Error::OneClass {
                rows: sums.rows,
                label: match self.spec.algorithm.classes().get(usize::from(positives > 0)) {
                    Some(name) => name.clone(),
                    None => u32::from(positives > 0).to_string(),
                },
                algorithm: self.spec.algorithm.info().name,
            });
        }
        let has_design = !matches!(self.spec.algorithm.base(), Algorithm::GrownTrees { .. });
        let preprocessor = if has_design {
            let columns_max = columns_max(self.spec.algorithm.classes().len());
            Preprocessor::fit_within(&self.spec.features, &sums, columns_max)?
        } else {
            Preprocessor::without_design(&self.spec.features, &sums)?
        };
        let sampling = self.spec.algorithm.sampling();
        let negatives = (sums.rows - positives) as f64 * sampling.map_or(1.0, |it| it.weight(0.0));
        let class_counts = [negatives.round() as u64, positives];
        let classes = self.spec.algorithm.numbered_classes(class_counts);
        let algorithm = self.spec.algorithm.clone();
        let algorithm = algorithm.resolve_constraints(&self.spec.features, &classes)?;
        let size = (sums.rows, preprocessor.columns());
        let fit = Fit::new(&algorithm, &self.spec.features, size)?
            .with_bins(bins)
            .with_counts(&preprocessor, &sums);
        let stage = Stage::Fit {
            preprocessor,
            shapes,
            fit,
        };
        Ok((stage, algorithm))
    }

    fn artifact(&self, preprocessor: Preprocessor, fitted: FitResult) -> Artifact {
        Artifact {
            format_version: FORMAT_VERSION,
            algorithm: self.spec.algorithm.without_holdout().clone(),
            features: self.spec.features.clone(),
            label: self.spec.label.clone(),
            output: self.spec.algorithm.output(),
            preprocessor,
            parameters: fitted.parameters,
            metrics: fitted.metrics,
        }
    }
}
