//! Hyperparameter search.
//!
//! Each trial runs on every fold and is scored by the mean. Successive halving (Jamieson and Talwalkar, 2016) starts many trials
//! on few rows, then continues the best ones on more rows, until the last use all rows.
//!
//! Invariant: the next attempt depends only on the plan and the results so far, so a search can resume on any node.

pub mod plan;
pub mod space;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::training::fold::Fold;
use plan::Plan;

/// One training run of a search.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Attempt {
    /// The zero-based trial index.
    pub trial: u32,
    /// The rung of successive halving; 0 for random search.
    pub rung: u32,
    /// The zero-based fold index.
    pub fold: u32,
    /// The fraction of rows to train on.
    pub share: f64,
}

/// The result of an attempt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// Metrics on the validation rows.
    pub metrics: BTreeMap<String, f64>,
    /// The validation loss after each round of trees.
    pub curve: Vec<f64>,
}

/// Maximum number of points in a curve.
const CURVE_MAX: usize = 50;

impl Outcome {
    /// Downsamples a long curve, always retaining its last point.
    pub fn new(metrics: BTreeMap<String, f64>, curve: &[f64]) -> Outcome {
        let step = curve.len().div_ceil(CURVE_MAX).max(1);
        let curve = curve.iter().rev().step_by(step).rev();
        Outcome {
            metrics,
            curve: curve.copied().collect(),
        }
    }
}

/// A hyperparameter configuration and its results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// The values of the searched hyperparameters.
    pub parameters: BTreeMap<String, f64>,
    /// The outcomes of each rung that it has reached, fold by fold.
    pub rungs: Vec<Vec<Outcome>>,
}

/// A search in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Search {
    pub plan: Plan,
    /// All trials, in order.
    pub trials: Vec<Trial>,
}

impl Search {
    /// Samples the hyperparameters of every trial.
    pub fn new(plan: Plan) -> Search {
        let trial = |trial| Trial {
            parameters: plan.sample(trial),
            rungs: Vec::new(),
        };
        Search {
            trials: (0..plan.trials).map(trial).collect(),
            plan,
        }
    }

    /// The next attempt, or `None` if the search is finished.
    pub fn next(&self) -> Option<Attempt> {
        for rung in 0..self.plan.rungs() {
            for trial in self.trials_at_rung(rung) {
                let done = self.trials[trial].rungs.get(rung as usize).map_or(0, Vec::len) as u32;
                if (done as usize) < self.plan.folds.len() {
                    return Some(Attempt {
                        trial: trial as u32,
                        rung,
                        fold: done,
                        share: self.plan.row_fraction(rung),
                    });
                }
            }
        }
        None
    }

    /// The train/validation split of an attempt.
    pub fn fold(&self, attempt: &Attempt) -> Fold {
        Fold {
            split: self.plan.folds[attempt.fold as usize].clone(),
            share: attempt.share,
            seed: self.plan.seed,
        }
    }

    /// Records the outcome of the next attempt.
    pub fn record(&mut self, outcome: Outcome) {
        if let Some(attempt) = self.next() {
            let rungs = &mut self.trials[attempt.trial as usize].rungs;
            rungs.resize_with(attempt.rung as usize + 1, Vec::new);
            rungs[attempt.rung as usize].push(outcome);
        }
    }

    /// The trials that reach a rung, in order.
    fn trials_at_rung(&self, rung: u32) -> Vec<usize> {
        let mut reached: Vec<usize> = (0..self.trials.len()).collect();
        for rung in 0..rung as usize {
            // On a tie, the earlier trial advances.
            reached.sort_by(|one, other| {
                let scores = [*one, *other].map(|trial| self.score(trial, rung));
                scores[0].total_cmp(&scores[1]).then(one.cmp(other))
            });
            reached.truncate(self.plan.survivors(rung as u32 + 1));
            reached.sort_unstable();
        }
        reached
    }

    /// The mean score over the folds. Lower is better, and a trial without a score ranks last.
    fn score(&self, trial: usize, rung: usize) -> f64 {
        let Some(outcomes) = self.trials[trial].rungs.get(rung) else {
            return f64::INFINITY;
        };
        let scores = outcomes.iter().map(|outcome| self.plan.score(&outcome.metrics));
        let mean = scores.sum::<f64>() / outcomes.len() as f64;
        if mean.is_nan() { f64::INFINITY } else { mean }
    }

    /// The best trial, once the search is finished.
    pub fn best(&self) -> Option<&Trial> {
        if self.next().is_some() {
            return None;
        }
        let last = self.plan.rungs() - 1;
        let best = self.trials_at_rung(last).into_iter().min_by(|one, other| {
            let scores = [*one, *other].map(|trial| self.score(trial, last as usize));
            scores[0].total_cmp(&scores[1])
        })?;
        Some(&self.trials[best])
    }

    /// The completed and total numbers of attempts.
    pub fn progress(&self) -> (u32, u32) {
        let done: usize = self
            .trials
            .iter()
            .flat_map(|trial| &trial.rungs)
            .map(Vec::len)
            .sum();
        let total: usize = (0..self.plan.rungs()).map(|rung| self.plan.survivors(rung)).sum();
        (done as u32, (total * self.plan.folds.len()) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::plan::Method;
    use super::space::Range;
    use super::*;
    use crate::training::fold::Split;

    fn plan(method: Method) -> Plan {
        Plan {
            method,
            trials: 27,
            folds: Split::by_group("user", 2).unwrap(),
            seed: 4,
            metric: None,
            ranges: BTreeMap::from([("learning_rate".to_owned(), Range::between(0.01, 1.0, false))]),
        }
    }

    /// Runs a search whose optimal learning rate is 0.1. Scores are noisier on early rungs.
    fn run(mut search: Search) -> (Search, Vec<Attempt>) {
        let mut attempts = Vec::new();
        while let Some(attempt) = search.next() {
            attempts.push(attempt);
            let rate = search.trials[attempt.trial as usize].parameters["learning_rate"];
            let noise = f64::from(attempt.trial % 3) * 0.05 * (1.0 - attempt.share);
            let metrics = BTreeMap::from([(
                "log_loss".to_owned(),
                (libm::log(rate) - libm::log(0.1)).abs() + noise,
            )]);
            let curve = Vec::new();
            search.record(Outcome { metrics, curve });
        }
        (search, attempts)
    }

    #[test]
    fn random_search_runs_every_trial_on_every_fold_and_finds_a_good_one() {
        let (search, attempts) = run(Search::new(plan(Method::Random)));
        assert_eq!(attempts.len(), 54);
        assert_eq!(search.progress(), (54, 54));
        assert!(attempts.iter().all(|attempt| attempt.share == 1.0));
        let rate = search.best().unwrap().parameters["learning_rate"];
        assert!((0.05..0.2).contains(&rate), "{rate}");
    }

    #[test]
    fn halving_gives_more_rows_to_fewer_trials() {
        let (search, attempts) = run(Search::new(plan(Method::Halving)));
        let at_rung = |rung| attempts.iter().filter(move |attempt| attempt.rung == rung);
        let counts: Vec<usize> = (0..5).map(|rung| at_rung(rung).count()).collect();
        assert_eq!(counts, [54, 18, 6, 2, 0]);
        let shares: Vec<f64> = (0..4).map(|rung| at_rung(rung).next().unwrap().share).collect();
        assert_eq!(shares, [1.0 / 27.0, 1.0 / 9.0, 1.0 / 3.0, 1.0]);
        assert_eq!(search.progress(), (80, 80));
        let rate = search.best().unwrap().parameters["learning_rate"];
        assert!((0.05..0.2).contains(&rate), "{rate}");
    }

    #[test]
    fn resumed_search_matches_an_uninterrupted_one() {
        let (uninterrupted, _) = run(Search::new(plan(Method::Halving)));
        let mut interrupted = Search::new(plan(Method::Halving));
        assert!(interrupted.best().is_none());
        for outcome in uninterrupted.trials[0].rungs[0].clone() {
            interrupted.record(outcome);
        }
        let checkpoint = serde_json::to_vec(&interrupted).unwrap();
        let (resumed, _) = run(serde_json::from_slice(&checkpoint).unwrap());
        assert_eq!(resumed, uninterrupted);
    }
}
