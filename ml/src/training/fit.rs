//! The parameter-fitting stage of training, which takes one or more rounds of partial results.
//!
//! Invariant: a failed step leaves no half-finished state, because the caller advances a copy and drops it on an error.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::algorithm::Algorithm;
use crate::bayes::ClassMoments;
use crate::boosting::bins::ColumnBins;
use crate::boosting::coordinator::Coordinator;
use crate::boosting::objective::Objective;
use crate::boosting::plan::Plan;
use crate::boosting::pools::{PooledColumn, pool};
use crate::boosting::summary::Summary;
use crate::clusters::Clustering;
use crate::clusters::sums::ClusterSums;
use crate::error::{Error, Result};
use crate::feature::FeatureSpec;
use crate::linear::GramSums;
use crate::logistic::{LogisticSums, NewtonSolver, StopReason, classes};
use crate::model::parameters::Parameters;
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::Encoder;
use crate::preprocess::sums::PreprocessSums;

use super::TrainingSpec;
use super::growing::TreeTraining;
use super::reduce::{merge_in_order, unexpected};
use super::sampled_fit::SampledFit;
use super::task::{Partial, Task};

/// The state of the fit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Fit {
    /// One round of Gram matrices.
    Gram {
        l2: f64,
    },
    /// One round per trial point.
    Descent(NewtonSolver),
    /// One round on one node.
    Local,
    /// One round to compute the plan's bins. Only reached by jobs that an earlier build started.
    Bins(Plan),
    Trees(TreeTraining),
    /// One round of per-class moments.
    Moments {
        variance_smoothing: f64,
    },
    /// One round per trial point, for more than two classes.
    Classes {
        descent: NewtonSolver,
        classes: usize,
    },
    /// One round for the initial centres, then one per iteration.
    Clusters(Clustering),
    /// One round to pool the categories of high-cardinality columns.
    Pools(Plan, Vec<PooledColumn>),
    /// One round to draw a sample, which one node then fits.
    Mixture(SampledFit),
}

/// The progress of an iterative fit.
#[derive(Debug, Default)]
pub(super) struct IterationStats {
    pub(super) iterations: u32,
    pub(super) objective: Option<f64>,
    pub(super) gradient_max: Option<f64>,
}

pub(super) struct FitResult {
    pub(super) parameters: Parameters,
    pub(super) metrics: BTreeMap<String, f64>,
}

impl FitResult {
    /// The trees of the best rounds.
    pub(super) fn from_trees(coordinator: &Coordinator) -> FitResult {
        let forest = coordinator.grown();
        let mut metrics = BTreeMap::from([("trees".to_owned(), forest.trees.len() as f64)]);
        let losses = coordinator.rounds().iter().filter_map(|round| round.loss);
        if let Some(best_loss) = losses.min_by(f64::total_cmp) {
            metrics.insert("validation_loss".to_owned(), best_loss);
        }
        if forest.objective == Objective::Ranked
            && let Some(last) = coordinator.rounds().get(forest.trees.len().saturating_sub(1))
        {
            metrics.insert("ndcg".to_owned(), 1.0 - last.learnt_loss);
        }
        FitResult {
            parameters: Parameters::Grown(forest),
            metrics,
        }
    }
}

impl Fit {
    /// Starts a fit for the given numbers of rows and design columns.
    pub(super) fn new(
        algorithm: &Algorithm,
        features: &[FeatureSpec],
        (rows, columns): (u64, usize),
    ) -> Result<Fit> {
        Ok(match algorithm {
            Algorithm::LinearRegression { l2 } => Fit::Gram { l2: *l2 },
            Algorithm::LogisticRegression { c, iterations_max } => {
                Fit::Descent(NewtonSolver::new(*c, *iterations_max, columns))
            }
            Algorithm::DecisionTree { .. }
            | Algorithm::RandomForest { .. }
            | Algorithm::NaiveBayes { .. }
            | Algorithm::KMeans { .. } => Fit::Local,
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Sampled { algorithm, .. }
            | Algorithm::Tested { algorithm, .. }
            | Algorithm::Wishing { algorithm, .. } => {
                return Fit::new(algorithm, features, (rows, columns));
            }
            Algorithm::Named { algorithm, classes } => match &**algorithm {
                Algorithm::LogisticRegression { c, iterations_max } if classes.len() > 2 => {
                    let classes = classes.len();
                    let parameter_count = classes * (columns + 1);
                    let descent = NewtonSolver::new(*c, *iterations_max, parameter_count - 1);
                    Fit::Classes { descent, classes }
                }
                algorithm => return Fit::new(algorithm, features, (rows, columns)),
            },
            Algorithm::Bayes { variance_smoothing } => Fit::Moments {
                variance_smoothing: *variance_smoothing,
            },
            Algorithm::Clusters {
                clusters,
                iterations_max,
                seed,
            } => Fit::Clusters(Clustering::new(*clusters, *iterations_max, *seed, rows)?),
            Algorithm::Mixture(settings) => Fit::Mixture(SampledFit::new(*settings, rows)?),
            Algorithm::GrownTrees { settings, .. } => Fit::Bins(Plan {
                features: features.to_vec(),
                columns: Vec::new(),
                settings: (**settings).clone(),
            }),
        })
    }

    /// Supplies the bins for tree training, if they are available and needed.
    pub(super) fn with_bins(self, bins: Option<(Vec<ColumnBins>, Summary)>) -> Fit {
        match (self, bins) {
            (Fit::Bins(plan), Some((columns, summary))) => after_binning(Plan { columns, ..plan }, &summary),
            (fit, _) => fit,
        }
    }

    /// Supplies the frequencies of strings and nulls, if they are needed.
    pub(super) fn with_counts(mut self, preprocessor: &Preprocessor, sums: &PreprocessSums) -> Fit {
        if let Fit::Mixture(mixture) = &mut self {
            mixture.count_values(preprocessor, sums);
        }
        self
    }

    pub(super) fn task(&self, spec: TrainingSpec, preprocessor: Preprocessor) -> Task {
        match self {
            Fit::Gram { .. } => Task::Gram { spec, preprocessor },
            Fit::Descent(descent) | Fit::Classes { descent, .. } => Task::Gradient {
                spec,
                preprocessor,
                round: descent.iterations(),
                point: descent.trial(),
            },
            Fit::Local => Task::Local { spec, preprocessor },
            Fit::Bins(_) => Task::Bins { spec },
            Fit::Pools(_, pooled) => Task::Pool {
                spec,
                crowded: pooled.clone(),
            },
            Fit::Trees(growing) => Task::Grow {
                spec,
                plan: growing.plan.clone(),
            },
            Fit::Moments { .. } => Task::Moments { spec, preprocessor },
            Fit::Mixture(mixture) => mixture.task(spec, preprocessor),
            Fit::Clusters(clustering) => match clustering.initial_sample() {
                Some(draw) => Task::Sample {
                    spec,
                    preprocessor,
                    draw,
                },
                None => Task::Cluster {
                    spec,
                    preprocessor,
                    rounds: (clustering.rounds(), clustering.rounds_max()),
                    centres: clustering.centres().to_vec(),
                },
            },
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Fit::Gram { .. } => "gram",
            Fit::Descent(_) | Fit::Classes { .. } => "gradient",
            Fit::Local => "local",
            Fit::Bins(_) => "bins",
            Fit::Pools(..) => "pool",
            Fit::Trees(_) => "grow",
            Fit::Moments { .. } => "moments",
            Fit::Mixture(_) => "sample",
            Fit::Clusters(clustering) if clustering.centres().is_empty() => "sample",
            Fit::Clusters(_) => "cluster",
        }
    }

    /// The progress of an iterative fit.
    pub(super) fn iteration_stats(&self) -> IterationStats {
        match self {
            Fit::Descent(descent) | Fit::Classes { descent, .. } => IterationStats {
                iterations: descent.iterations(),
                objective: descent.objective(),
                gradient_max: Some(descent.gradient_max()),
            },
            Fit::Clusters(clustering) => IterationStats {
                iterations: clustering.rounds(),
                objective: clustering.inertia(),
                gradient_max: None,
            },
            Fit::Gram { .. }
            | Fit::Local
            | Fit::Bins(_)
            | Fit::Pools(..)
            | Fit::Trees(_)
            | Fit::Mixture(_)
            | Fit::Moments { .. } => IterationStats::default(),
        }
    }

    /// Advances by one round of partials, and returns the outcome once there is one.
    pub(super) fn step(
        &mut self,
        preprocessor: &Preprocessor,
        partials: Vec<Partial>,
    ) -> Result<Option<FitResult>> {
        match self {
            Fit::Gram { l2 } => step_gram(*l2, partials).map(Some),
            Fit::Descent(descent) => step_descent(descent, 1, partials),
            Fit::Classes { descent, classes } => step_descent(descent, *classes, partials),
            Fit::Moments { variance_smoothing } => {
                step_moments(*variance_smoothing, preprocessor, partials).map(Some)
            }
            Fit::Clusters(clustering) => step_clusters(clustering, partials),
            Fit::Local => step_local(partials).map(Some),
            Fit::Mixture(mixture) => mixture.finish(partials).map(Some),
            Fit::Bins(plan) => {
                *self = step_bins(plan, partials)?;
                Ok(None)
            }
            Fit::Pools(plan, pooled) => {
                *self = step_pools(plan.clone(), pooled, partials)?;
                Ok(None)
            }
            // Shard responses go to the tree coordinator instead.
            Fit::Trees(_) => match partials.first() {
                Some(partial) => Err(unexpected("grow", partial)),
                None => Ok(None),
            },
        }
    }
}

fn step_gram(l2: f64, partials: Vec<Partial>) -> Result<FitResult> {
    let extract = |partial| match partial {
        Partial::Gram(sums) => Ok(sums),
        other => Err(unexpected("gram", &other)),
    };
    let sums = merge_in_order(partials, extract, |sums: &mut GramSums, next| sums.merge(&next))?;
    Ok(FitResult {
        parameters: Parameters::Linear(sums.solve(l2)?),
        metrics: BTreeMap::new(),
    })
}

/// `intercepts` is the number of classes if there are more than two, otherwise 1.
fn step_descent(
    descent: &mut NewtonSolver,
    intercepts: usize,
    partials: Vec<Partial>,
) -> Result<Option<FitResult>> {
    let current_round = descent.iterations();
    let extract = |partial| match partial {
        Partial::Gradient { round, sums } if round == current_round => Ok(sums),
        Partial::Gradient { round, .. } => Err(Error::StalePartial {
            expected: current_round,
            actual: round,
        }),
        other => Err(unexpected("gradient", &other)),
    };
    let sums = merge_in_order(partials, extract, |sums: &mut LogisticSums, next| {
        sums.merge(&next)
    })?;
    descent.step(sums, intercepts)?;
    let Some(reason) = descent.stop_reason() else {
        return Ok(None);
    };
    let converged = match reason {
        StopReason::Converged | StopReason::Stalled => 1.0,
        StopReason::OutOfIterations => 0.0,
    };
    let metrics = BTreeMap::from([
        ("converged".to_owned(), converged),
        ("iterations".to_owned(), f64::from(descent.iterations())),
        ("objective".to_owned(), descent.objective().unwrap_or(0.0)),
    ]);
    Ok(Some(FitResult {
        parameters: match intercepts {
            1 => Parameters::Logistic(descent.coefficients()),
            classes => Parameters::Softmax(classes::coefficients(&descent.trial(), classes)),
        },
        metrics,
    }))
}

fn step_moments(
    variance_smoothing: f64,
    preprocessor: &Preprocessor,
    partials: Vec<Partial>,
) -> Result<FitResult> {
    let extract = |partial| match partial {
        Partial::Moments(moments) => Ok(moments),
        other => Err(unexpected("moments", &other)),
    };
    let moments = merge_in_order(partials, extract, |moments: &mut ClassMoments, next| {
        moments.merge(&next)
    })?;
    let indicators = Encoder::new(preprocessor).indicators();
    let classes = moments.fit(variance_smoothing, preprocessor.numeric_columns(), &indicators);
    let parameters = match <[_; 2]>::try_from(classes) {
        Ok([negative, positive]) => Parameters::NaiveBayes { negative, positive },
        Err(several) => Parameters::Bayes(several),
    };
    Ok(FitResult {
        parameters,
        metrics: BTreeMap::new(),
    })
}

fn step_clusters(clustering: &mut Clustering, partials: Vec<Partial>) -> Result<Option<FitResult>> {
    if clustering.centres().is_empty() {
        let samples = partials.into_iter().map(|partial| match partial {
            Partial::Sample(rows) => Ok(rows),
            other => Err(unexpected("sample", &other)),
        });
        clustering.begin(&samples.collect::<Result<Vec<_>>>()?)?;
        return Ok(None);
    }
    let extract = |partial| match partial {
        Partial::Cluster(sums) => Ok(sums),
        other => Err(unexpected("cluster", &other)),
    };
    let sums = merge_in_order(partials, extract, |sums: &mut ClusterSums, next| {
        sums.merge(&next)
    })?;
    if !clustering.step(&sums)? {
        return Ok(None);
    }
    let metrics = [
        ("inertia", clustering.inertia().unwrap_or_default()),
        ("iterations", f64::from(clustering.rounds())),
    ];
    Ok(Some(FitResult {
        parameters: Parameters::KMeans {
            centres: clustering.centres().to_vec(),
        },
        metrics: metrics.map(|(name, value)| (name.to_owned(), value)).into(),
    }))
}

fn step_bins(plan: &Plan, partials: Vec<Partial>) -> Result<Fit> {
    let extract = |partial| match partial {
        Partial::Bins(summary) => Ok(summary),
        other => Err(unexpected("bins", &other)),
    };
    let summary = merge_in_order(partials, extract, |summary: &mut Summary, next| {
        summary.add(&next)
    })?;
    let columns = summary.bins();
    Ok(after_binning(
        Plan {
            columns,
            ..plan.clone()
        },
        &summary,
    ))
}

fn step_pools(mut plan: Plan, pooled: &[PooledColumn], partials: Vec<Partial>) -> Result<Fit> {
    let tallies = partials.into_iter().map(|partial| match partial {
        Partial::Pool(tallies) => Ok(tallies),
        other => Err(unexpected("pool", &other)),
    });
    pool(&mut plan.columns, pooled, &tallies.collect::<Result<Vec<_>>>()?)?;
    Ok(start_trees(plan))
}

/// The next state once the plan has its bins.
fn after_binning(plan: Plan, summary: &Summary) -> Fit {
    match PooledColumn::all(summary, plan.settings.objective) {
        pooled if pooled.is_empty() => start_trees(plan),
        pooled => Fit::Pools(plan, pooled),
    }
}

fn start_trees(plan: Plan) -> Fit {
    let rounds = Vec::new();
    Fit::Trees(TreeTraining { plan, rounds })
}

fn step_local(partials: Vec<Partial>) -> Result<FitResult> {
    match partials.into_iter().next() {
        Some(Partial::Local(fit)) => Ok(FitResult {
            parameters: fit.parameters,
            metrics: fit.metrics,
        }),
        Some(other) => Err(unexpected("local", &other)),
        None => Err(Error::TooFew {
            what: "partials",
            actual: 0,
            needed: 1,
        }),
    }
}
