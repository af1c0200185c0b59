//! Grows the trees: says what the workers have to do next, and makes the next step of their answers.
//!
//! Nothing here depends on who the workers are or how many. What has to be kept for another coordinator is the plan and the finished
//! rounds; a worker that is lost or new is brought up to date by [`Coordinator::past`].
//!
//! Invariant: after the same answers, added up in any order, it is in the same state.

use serde::{Deserialize, Serialize};

use super::bins::ColumnBins;
use super::calibration::Method;
use super::forest::GrownForest;
use super::grown::GrownTree;
use super::growth::Growing;
use super::histogram::Scale;
use super::message::{Answer, Division, Extent, Order, Survey, ratio};
use super::plan::Plan;
use super::quantile::Quantiles;
use crate::error::{Error, Result};
use crate::forest::Forest;
use crate::forest::calibration::Calibration;

/// A finished round: what the log keeps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// One tree per output.
    pub trees: Vec<GrownTree>,
    /// The mean loss of the rows held out, if there are any.
    pub loss: Option<f64>,
    /// The mean loss of some of the rows that the trees learn from; 0 for trees that are averaged.
    pub learnt_loss: f64,
}

/// Grows the trees of one training.
#[derive(Debug, Clone)]
pub struct Coordinator {
    plan: Plan,
    survey: Survey,
    /// The first scores.
    scores: Vec<f64>,
    rounds: Vec<Round>,
    /// The finished trees of the round that is under way, and their scales.
    trees: Vec<GrownTree>,
    scales: Vec<Scale>,
    calibration: Option<Calibration>,
    /// Leaves that workers divide at a time.
    ahead: usize,
    phase: Phase,
}

#[derive(Debug, Clone)]
enum Phase {
    Survey,
    /// Looks for the quantile that all labels start from.
    FirstScore(Quantiles),
    Start,
    Begin,
    Divide(Growing, Vec<Division>),
    /// Looks for the quantiles of the leaves.
    Leaves(Growing, Quantiles),
    /// With what workers call the nodes.
    Finish(GrownTree, Vec<u32>),
    /// Looks for the probabilities that come true.
    Calibrate(Method),
    Done,
}

impl Coordinator {
    /// Begins a training, or goes on after these rounds, which another coordinator has finished.
    ///
    /// # Errors
    /// If the plan cannot be carried out.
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
            ahead: 1,
            phase: Phase::Survey,
        })
    }

    /// Lets workers divide so many leaves at a time, of which the tree may not take all. That is more work and fewer messages, and the
    /// trees are the same.
    pub fn divide_ahead(&mut self, leaves: usize) {
        self.ahead = leaves.max(1);
    }

    /// The finished rounds.
    pub fn rounds(&self) -> &[Round] {
        &self.rounds
    }

    /// What every worker has to do next; nothing if training is over.
    pub fn order(&self) -> Option<Order> {
        match &self.phase {
            Phase::Survey => Some(Order::Survey),
            Phase::FirstScore(quantiles) | Phase::Leaves(_, quantiles) => {
                Some(Order::Rank(quantiles.ranks()))
            }
            Phase::Start => Some(self.start()),
            Phase::Begin => Some(self.begin(self.trees.len())),
            Phase::Divide(_, divisions) => Some(Order::Divide(divisions.clone())),
            Phase::Finish(tree, grew_as) => Some(Order::Finish {
                tree: tree.clone(),
                grew_as: grew_as.clone(),
            }),
            Phase::Calibrate(_) => Some(self.judge()),
            Phase::Done => None,
        }
    }

    /// The orders that bring a worker without scores to where the others are before the next one. Their answers are not needed.
    pub fn past(&self) -> Vec<Order> {
        let mut orders = Vec::new();
        if matches!(
            self.phase,
            Phase::Survey | Phase::FirstScore(_) | Phase::Start | Phase::Calibrate(_) | Phase::Done
        ) {
            return orders;
        }
        orders.push(self.start());
        for (output, tree) in self.trees.iter().enumerate() {
            orders.push(self.begin(output));
            orders.push(Order::Finish {
                tree: tree.clone(),
                grew_as: Vec::new(),
            });
        }
        if !matches!(self.phase, Phase::Begin) {
            orders.push(self.begin(self.trees.len()));
        }
        if let Phase::Divide(growing, _) | Phase::Leaves(growing, _) = &self.phase {
            orders.push(Order::Divide(growing.past()));
        }
        orders
    }

    /// Asks for the margins of the trees that are kept.
    fn judge(&self) -> Order {
        let GrownForest {
            averaged,
            trees,
            scores,
            ..
        } = self.grown();
        let score = scores[0];
        Order::Judge {
            score,
            averaged,
            trees,
        }
    }

    fn start(&self) -> Order {
        let trees = self.rounds.iter().flat_map(|round| &round.trees);
        Order::Start {
            scores: self.scores.clone(),
            trees: trees.cloned().collect(),
        }
    }

    /// The beginning of the tree for an output of the current round.
    fn begin(&self, output: usize) -> Order {
        let outputs = self.plan.settings.objective.outputs();
        Order::Begin {
            tree: (self.rounds.len() * outputs + output) as u32,
            output: output as u32,
            scales: self.scales.clone(),
        }
    }

    /// Takes the answers of all workers to the order, added up.
    ///
    /// # Errors
    /// If it answers another order, or nothing can be learnt from the rows. The training is then over; another coordinator can go on
    /// after the finished rounds.
    pub fn advance(&mut self, answer: Answer) -> Result<()> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Survey => self.surveyed(answer)?,
            Phase::FirstScore(mut quantiles) => {
                quantiles.advance(answer)?;
                match quantiles.values() {
                    None => Phase::FirstScore(quantiles),
                    Some(values) => {
                        self.scores = values;
                        Phase::Start
                    }
                }
            }
            Phase::Start => {
                let extent = answer.extent()?;
                self.scales = self.scales(&extent);
                self.next_round()
            }
            Phase::Begin => {
                let (tree, output) = (self.tree(), self.trees.len());
                let mut histograms = answer.histograms()?;
                let root = histograms.pop().ok_or(Error::Shape {
                    what: "histograms",
                    expected: 1,
                    actual: 0,
                })?;
                self.grow(Growing::new(
                    &self.plan,
                    (tree, output as u32),
                    self.scales[output],
                    root,
                )?)
            }
            Phase::Divide(mut growing, divisions) => {
                growing.divide(&self.plan, divisions, answer.histograms()?)?;
                self.grow(growing)
            }
            Phase::Leaves(growing, mut quantiles) => {
                quantiles.advance(answer)?;
                match quantiles.values() {
                    None => Phase::Leaves(growing, quantiles),
                    Some(values) => {
                        let (tree, grew_as) = growing.finish(&self.plan, Some(&values));
                        Phase::Finish(tree, grew_as)
                    }
                }
            }
            Phase::Finish(tree, _) => self.finished(tree, &answer.extent()?),
            Phase::Calibrate(method) => {
                self.calibration = Some(answer.margins()?.fit(method)?);
                Phase::Done
            }
            Phase::Done => return Err(answer.unexpected("none")),
        };
        Ok(())
    }

    /// The number of the tree that grows.
    fn tree(&self) -> u32 {
        (self.rounds.len() * self.plan.settings.objective.outputs() + self.trees.len()) as u32
    }

    fn surveyed(&mut self, answer: Answer) -> Result<Phase> {
        let Answer::Survey(survey) = answer else {
            return Err(answer.unexpected("survey"));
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
            (false, _) => means.map(|mean| objective.start(mean)).collect(),
        };
        self.survey = survey;
        Ok(match objective.quantile() {
            Some(share) => Phase::FirstScore(Quantiles::new(share, vec![0])),
            None => Phase::Start,
        })
    }

    /// The scales of the next round.
    fn scales(&self, extent: &Extent) -> Vec<Scale> {
        let objective = self.plan.settings.objective;
        let weight = self.survey.weight_max;
        let is_flat = objective.is_flat() || self.plan.is_averaged();
        let (gradient, curvature) = match objective.bounds() {
            Some((gradient, _)) if is_flat => (gradient * weight, weight),
            Some((gradient, curvature)) => (gradient * weight, curvature * weight),
            None => (extent.gradient_max, extent.curvature_max),
        };
        let times = self.plan.drawing(0).times_max() as f64;
        let scale = Scale::of(
            gradient * times,
            curvature * times,
            is_flat && !self.survey.has_fractions,
        );
        vec![scale; objective.outputs()]
    }

    /// Divides on, or ends the tree.
    fn grow(&self, mut growing: Growing) -> Phase {
        let divisions = growing.next(&self.plan, self.ahead);
        if !divisions.is_empty() {
            return Phase::Divide(growing, divisions);
        }
        match self.plan.settings.objective.quantile() {
            Some(share) => {
                let leaves = growing.leaves();
                Phase::Leaves(growing, Quantiles::new(share, leaves))
            }
            None => {
                let (tree, grew_as) = growing.finish(&self.plan, None);
                Phase::Finish(tree, grew_as)
            }
        }
    }

    fn finished(&mut self, tree: GrownTree, extent: &Extent) -> Phase {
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

    /// Begins another round, unless there are enough or the loss has not fallen for long.
    fn next_round(&self) -> Phase {
        let settings = &self.plan.settings;
        let since_best = self.rounds.len() - self.best();
        let is_patient = settings.patience == 0 || since_best < settings.patience as usize;
        // Where all rows and columns are seen each time, a tree without a split is followed by its like.
        let draws = !self.plan.drawing(0).takes_all()
            || settings.column_share < 1.0
            || settings.node_column_share < 1.0;
        let last = self.rounds.last();
        let is_stuck = last.is_some_and(|round| round.trees.iter().all(|tree| tree.nodes.len() == 1));
        let learns = draws || self.plan.is_averaged() || !is_stuck;
        if self.rounds.len() < settings.rounds as usize && is_patient && learns {
            return Phase::Begin;
        }
        settings.calibration.map_or(Phase::Done, Phase::Calibrate)
    }

    /// The number of rounds with the least loss; all if no loss is known or nobody asked for it.
    fn best(&self) -> usize {
        if self.plan.settings.patience == 0 {
            return self.rounds.len();
        }
        let mut best = (f64::INFINITY, self.rounds.len());
        for (place, round) in self.rounds.iter().enumerate() {
            if let Some(loss) = round.loss
                && loss < best.0
            {
                best = (loss, place + 1);
            }
        }
        best.1
    }

    /// The ensemble of the best rounds.
    pub fn grown(&self) -> GrownForest {
        let rounds = &self.rounds[..self.best()];
        let averaged = if self.plan.is_averaged() {
            rounds.len().max(1)
        } else {
            0
        };
        GrownForest {
            columns: self.plan.columns.iter().map(ColumnBins::finished).collect(),
            objective: self.plan.settings.objective,
            averaged: averaged as u32,
            scores: self.scores.clone(),
            calibration: self.calibration.clone(),
            trees: rounds.iter().flat_map(|round| round.trees.clone()).collect(),
        }
    }

    /// The same as trees over values.
    pub fn forest(&self) -> Forest {
        self.grown().forest()
    }
}
