//! Drives tree growth: issues the next command to the workers and advances on their responses.
//!
//! Nothing here depends on the identity or number of workers. Another coordinator needs only the plan and the finished rounds; a
//! new or restarted worker catches up through [`Coordinator::replay_commands`].
//!
//! Invariant: the same responses, summed in any order, lead to the same state.

use serde::{Deserialize, Serialize};

use super::bins::ColumnBins;
use super::calibration::Method;
use super::forest::GrownForest;
use super::grown::GrownTree;
use super::growth::TreeGrower;
use super::histogram::Scale;
use super::message::{Extent, NodeSplit, Survey, WorkerCommand, WorkerResponse, ratio};
use super::plan::Plan;
use super::quantile::Quantiles;
use crate::error::{Error, Result};
use crate::forest::Forest;
use crate::forest::calibration::Calibration;

/// A finished round, as stored in the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// One tree per output.
    pub trees: Vec<GrownTree>,
    /// The mean validation loss, if any rows are held out.
    pub loss: Option<f64>,
    /// The mean loss on a sample of the training rows; 0 for averaged trees.
    pub learnt_loss: f64,
}

/// Grows the trees of one training run.
#[derive(Debug, Clone)]
pub struct Coordinator {
    plan: Plan,
    survey: Survey,
    /// The base scores.
    scores: Vec<f64>,
    rounds: Vec<Round>,
    /// The finished trees of the current round, and their scales.
    trees: Vec<GrownTree>,
    scales: Vec<Scale>,
    calibration: Option<Calibration>,
    /// Number of leaves that workers split at a time.
    lookahead: usize,
    phase: Phase,
}

#[derive(Debug, Clone)]
enum Phase {
    Survey,
    /// Finding the label quantile used as the base score.
    BaseScore(Quantiles),
    Start,
    Begin,
    Split(TreeGrower, Vec<NodeSplit>),
    /// Finding the leaf quantiles.
    Leaves(TreeGrower, Quantiles),
    /// The finished tree, with the workers' node IDs.
    Finish(GrownTree, Vec<u32>),
    /// Calibrating probabilities.
    Calibrate(Method),
    Done,
}

impl Coordinator {
    /// Starts training, or resumes after `rounds` finished by another coordinator.
    ///
    /// # Errors
    /// If the plan is invalid.
    pub fn new(plan: Plan, rounds: Vec<Round>) -> Result<Coordinator> {
        plan.check()?;
        Ok(Coordinator {
            plan,
            survey: Survey::default(),
            scores: Vec::new(),
            rounds,
            trees: Vec::new(),
            scales: Vec::new(),
            calibration: None,
            lookahead: 1,
            phase: Phase::Survey,
        })
    }

    /// Lets workers speculatively split up to `leaves` leaves at a time. This trades extra work for fewer messages and does not
    /// change the trees.
    pub fn set_lookahead(&mut self, leaves: usize) {
        self.lookahead = leaves.max(1);
    }

    /// The finished rounds.
    pub fn rounds(&self) -> &[Round] {
        &self.rounds
    }

    /// The next command for all workers; `None` when training is finished.
    pub fn next_command(&self) -> Option<WorkerCommand> {
        match &self.phase {
            Phase::Survey => Some(WorkerCommand::Survey),
            Phase::BaseScore(quantiles) | Phase::Leaves(_, quantiles) => {
                Some(WorkerCommand::Rank(quantiles.ranks()))
            }
            Phase::Start => Some(self.start()),
            Phase::Begin => Some(self.begin(self.trees.len())),
            Phase::Split(_, splits) => Some(WorkerCommand::Divide(splits.clone())),
            Phase::Finish(tree, grew_as) => Some(WorkerCommand::Finish {
                tree: tree.clone(),
                grew_as: grew_as.clone(),
            }),
            Phase::Calibrate(_) => Some(self.calibration_command()),
            Phase::Done => None,
        }
    }

    /// The commands that bring a fresh worker up to date before the next command. Their responses are not needed.
    pub fn replay_commands(&self) -> Vec<WorkerCommand> {
        let mut commands = Vec::new();
        if matches!(
            self.phase,
            Phase::Survey | Phase::BaseScore(_) | Phase::Start | Phase::Calibrate(_) | Phase::Done
        ) {
            return commands;
        }
        commands.push(self.start());
        for (output, tree) in self.trees.iter().enumerate() {
            commands.push(self.begin(output));
            commands.push(WorkerCommand::Finish {
                tree: tree.clone(),
                grew_as: Vec::new(),
            });
        }
        if !matches!(self.phase, Phase::Begin) {
            commands.push(self.begin(self.trees.len()));
        }
        if let Phase::Split(builder, _) | Phase::Leaves(builder, _) = &self.phase {
            commands.push(WorkerCommand::Divide(builder.issued_splits()));
        }
        commands
    }

    /// Requests the held-out margins of the retained trees.
    fn calibration_command(&self) -> WorkerCommand {
        let GrownForest {
            averaged,
            trees,
            scores,
            ..
        } = self.grown();
        let score = scores[0];
        WorkerCommand::Judge {
            score,
            averaged,
            trees,
        }
    }

    fn start(&self) -> WorkerCommand {
        let trees = self.rounds.iter().flat_map(|round| &round.trees);
        WorkerCommand::Start {
            scores: self.scores.clone(),
            trees: trees.cloned().collect(),
        }
    }

    /// The command that begins an output's tree in the current round.
    fn begin(&self, output: usize) -> WorkerCommand {
        let outputs = self.plan.settings.objective.outputs();
        WorkerCommand::Begin {
            tree: (self.rounds.len() * outputs + output) as u32,
            output: output as u32,
            scales: self.scales.clone(),
        }
    }

    /// Advances with the sum of all workers' responses to the current command.
    ///
    /// # Errors
    /// If the response does not match the command, or nothing can be learned from the rows. This ends the run; another
    /// coordinator can resume after the finished rounds.
    pub fn advance(&mut self, response: WorkerResponse) -> Result<()> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Survey => self.on_survey(response)?,
            Phase::BaseScore(mut quantiles) => {
                quantiles.advance(response)?;
                match quantiles.values() {
                    None => Phase::BaseScore(quantiles),
                    Some(values) => {
                        self.scores = values;
                        Phase::Start
                    }
                }
            }
            Phase::Start => {
                let extent = response.extent()?;
                self.scales = self.scales(&extent);
                self.next_round()
            }
            Phase::Begin => {
                let tree = self.tree();
                let output = self.trees.len();
                let mut histograms = response.histograms()?;
                let root = histograms.pop().ok_or(Error::Shape {
                    what: "histograms",
                    expected: 1,
                    actual: 0,
                })?;
                self.grow(TreeGrower::new(
                    &self.plan,
                    tree,
                    output as u32,
                    self.scales[output],
                    root,
                )?)
            }
            Phase::Split(mut builder, splits) => {
                builder.apply_splits(&self.plan, splits, response.histograms()?)?;
                self.grow(builder)
            }
            Phase::Leaves(builder, mut quantiles) => {
                quantiles.advance(response)?;
                match quantiles.values() {
                    None => Phase::Leaves(builder, quantiles),
                    Some(values) => {
                        let (tree, grew_as) = builder.finish(&self.plan, Some(&values));
                        Phase::Finish(tree, grew_as)
                    }
                }
            }
            Phase::Finish(tree, _) => self.on_tree_finished(tree, &response.extent()?),
            Phase::Calibrate(method) => {
                self.calibration = Some(response.margins()?.fit(method)?);
                Phase::Done
            }
            Phase::Done => return Err(response.unexpected("none")),
        };
        Ok(())
    }

    /// The index of the current tree.
    fn tree(&self) -> u32 {
        (self.rounds.len() * self.plan.settings.objective.outputs() + self.trees.len()) as u32
    }

    fn on_survey(&mut self, response: WorkerResponse) -> Result<Phase> {
        let WorkerResponse::Survey(survey) = response else {
            return Err(response.unexpected("survey"));
        };
        let objective = self.plan.settings.objective;
        if survey.rows == 0 || survey.weight <= 0 {
            return Err(Error::TooFew {
                what: "rows with a label and a weight",
                actual: 0,
                needed: 1,
            });
        }
        if let Some(label) = survey.only_class(objective) {
            return Err(Error::OneClass {
                rows: survey.rows,
                label: label.to_string(),
                algorithm: "a forest of trees",
            });
        }
        let means = survey.labels.iter().map(|sum| ratio(*sum, survey.weight));
        self.scores = match (self.plan.is_averaged(), objective.classes()) {
            (true, 0) => means.collect(),
            (true, _) => vec![0.0; objective.outputs()],
            (false, _) => means.map(|mean| objective.base_score(mean)).collect(),
        };
        self.survey = survey;
        Ok(match objective.quantile() {
            Some(share) => Phase::BaseScore(Quantiles::new(share, vec![0])),
            None => Phase::Start,
        })
    }

    /// The scales of the next round.
    fn scales(&self, extent: &Extent) -> Vec<Scale> {
        let objective = self.plan.settings.objective;
        let weight = self.survey.weight_max;
        let is_flat = objective.has_unit_hessian() || self.plan.is_averaged();
        let (gradient, hessian) = match objective.bounds() {
            Some((gradient, _)) if is_flat => (gradient * weight, weight),
            Some((gradient, hessian)) => (gradient * weight, hessian * weight),
            None => (extent.gradient_max, extent.curvature_max),
        };
        let times = self.plan.row_sampler(0).times_max() as f64;
        let scale = Scale::new(
            gradient * times,
            hessian * times,
            is_flat && !self.survey.has_fractions,
        );
        vec![scale; objective.outputs()]
    }

    /// Continues splitting, or finishes the tree.
    fn grow(&self, mut builder: TreeGrower) -> Phase {
        let splits = builder.next_splits(&self.plan, self.lookahead);
        if !splits.is_empty() {
            return Phase::Split(builder, splits);
        }
        match self.plan.settings.objective.quantile() {
            Some(share) => {
                let leaves = builder.leaves();
                Phase::Leaves(builder, Quantiles::new(share, leaves))
            }
            None => {
                let (tree, grew_as) = builder.finish(&self.plan, None);
                Phase::Finish(tree, grew_as)
            }
        }
    }

    fn on_tree_finished(&mut self, tree: GrownTree, extent: &Extent) -> Phase {
        self.trees.push(tree);
        if self.trees.len() < self.plan.settings.objective.outputs() {
            return Phase::Begin;
        }
        let trees = std::mem::take(&mut self.trees);
        self.scales = self.scales(extent);
        let mean = |loss, weight| (weight > 0).then(|| ratio(loss, weight));
        self.rounds.push(Round {
            trees,
            loss: mean(extent.loss, extent.weight),
            learnt_loss: mean(extent.learnt_loss, extent.learnt_weight).unwrap_or(0.0),
        });
        self.next_round()
    }

    /// Begins another round, unless the round limit or early stopping ends training.
    fn next_round(&self) -> Phase {
        let settings = &self.plan.settings;
        let since_best = self.rounds.len() - self.best();
        let within_patience = settings.patience == 0 || since_best < settings.patience as usize;
        // Without sampling, a tree with no split would only be followed by more of the same.
        let is_sampled = !self.plan.row_sampler(0).takes_all()
            || settings.column_share < 1.0
            || settings.node_column_share < 1.0;
        let last = self.rounds.last();
        let is_stuck = last.is_some_and(|round| round.trees.iter().all(|tree| tree.nodes.len() == 1));
        let can_improve = is_sampled || self.plan.is_averaged() || !is_stuck;
        if self.rounds.len() < settings.rounds as usize && within_patience && can_improve {
            return Phase::Begin;
        }
        settings.calibration.map_or(Phase::Done, Phase::Calibrate)
    }

    /// The round count with the lowest validation loss; all rounds if there is no such loss or no early stopping.
    fn best(&self) -> usize {
        if self.plan.settings.patience == 0 {
            return self.rounds.len();
        }
        let mut best = (f64::INFINITY, self.rounds.len());
        for (index, round) in self.rounds.iter().enumerate() {
            if let Some(loss) = round.loss
                && loss < best.0
            {
                best = (loss, index + 1);
            }
        }
        best.1
    }

    /// The ensemble of the best rounds.
    pub fn grown(&self) -> GrownForest {
        let rounds = &self.rounds[..self.best()];
        let averaged = if self.plan.is_averaged() { rounds.len().max(1) } else { 0 };
        GrownForest {
            columns: self.plan.columns.iter().map(ColumnBins::finished).collect(),
            objective: self.plan.settings.objective,
            averaged: averaged as u32,
            scores: self.scores.clone(),
            calibration: self.calibration.clone(),
            trees: rounds.iter().flat_map(|round| round.trees.clone()).collect(),
        }
    }

    /// The same ensemble over raw values instead of bins.
    pub fn forest(&self) -> Forest {
        self.grown().forest()
    }
}
