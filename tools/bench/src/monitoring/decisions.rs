//! The error rates of rollout decisions, on simulated scores that are checked repeatedly as labels arrive.
//!
//! Scores are binormal. The baseline's AUC is 0.9, and each trial stops at the first pass or fail, as a rollout does.

use anyhow::Result;
use covey_ml::comparison::{Criterion, Looks, Outcome};
use covey_ml::quality::{Metric, Sample};
use covey_ml::{Error, Output};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The number of trials per scenario in the published results.
pub(super) const TRIALS: u64 = 200;

const BASELINE_AUC: f64 = 0.9;
/// The distance between the classes' mean scores that gives the baseline's AUC, which is √2 times its normal quantile.
const BASELINE_SEPARATION: f64 = 1.812_387_604_873_647;
/// The fraction of positives, the tolerated AUC loss, and the separation of a model that loses twice as much.
const POPULATIONS: [(f64, f64, f64); 3] = [
    (0.002, 0.05, 1.190_232_162_899_99),
    (0.02, 0.02, 1.527_802_263_474_473),
    (0.2, 0.02, 1.527_802_263_474_473),
];
const CANDIDATES: [Candidate; 5] = [
    Candidate::Independent,
    Candidate::Correlated,
    Candidate::Copy,
    Candidate::Worse,
    Candidate::RareFailure,
];
/// The correlation between the score noise of a retrained model and that of its predecessor.
const CORRELATION: f64 = 0.9;
/// The squared sum of the normal quantiles of 0.95 and 0.9, for a one-sided level of 0.05 and a power of 0.9.
const FIXED_SAMPLE_FACTOR: f64 = 8.563_847;
/// The first check comes at a rollout's default `labels_min`, and each later one after 10% more labels.
const FIRST_LOOK: usize = 200;
const LOOK_GROWTH: usize = 10;
/// The positives on which a scenario's variance is measured.
const PILOT_POSITIVES: f64 = 2_000.0;

/// The results of all scenarios, and the worst rate among them.
#[derive(Debug)]
pub(super) struct Decisions {
    pub(super) equal_model_rollback_rate: f64,
    pub(super) equal_model_promotion_rate: f64,
    pub(super) worse_model_promotion_rate: f64,
    pub(super) scenarios: Vec<ScenarioResult>,
}

/// The results of one scenario, within twice the labels that a fixed-sample test needs.
#[derive(Debug)]
pub(super) struct ScenarioResult {
    pub(super) candidate: Candidate,
    pub(super) positive_share: f64,
    pub(super) fixed_sample_labels: usize,
    pub(super) promotion_rate: f64,
    pub(super) rollback_rate: f64,
    /// The labels by which half of the trials were decided; `None` if fewer ever were.
    pub(super) labels_p50: Option<usize>,
    /// The labels by which 90% of the trials were decided.
    pub(super) labels_p90: Option<usize>,
}

/// How the candidate relates to the baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidate {
    /// Equally good, with independent errors.
    Independent,
    /// Equally good, with similar errors.
    Correlated,
    /// The same scores.
    Copy,
    /// Worse by twice the limit on all rows, with independent errors.
    Worse,
    /// The same scores, except that it gives the lowest score to enough positives to lose twice the limit.
    RareFailure,
}

impl Candidate {
    /// The name in result keys.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Candidate::Independent => "independent",
            Candidate::Correlated => "correlated",
            Candidate::Copy => "copied",
            Candidate::Worse => "worse",
            Candidate::RareFailure => "rarely_failing",
        }
    }
}

#[derive(Clone, Copy)]
struct Scenario {
    candidate: Candidate,
    positive_share: f64,
    limit: f64,
    worse_separation: f64,
}

/// The rows of one trial so far.
#[derive(Default)]
struct Rows {
    labels: Vec<f64>,
    candidate: Vec<f64>,
    baseline: Vec<f64>,
}

/// Runs every scenario with the seeds from `first_seed` to `first_seed + trials`.
pub(super) fn measure(first_seed: u64, trials: u64) -> Result<Decisions> {
    anyhow::ensure!(trials > 0, "the number of trials must be at least 1");
    let mut scenarios = Vec::new();
    for (positive_share, limit, worse_separation) in POPULATIONS {
        for candidate in CANDIDATES {
            let scenario = Scenario {
                candidate,
                positive_share,
                limit,
                worse_separation,
            };
            scenarios.push(scenario.run(first_seed, trials)?);
        }
    }
    let is_worse =
        |result: &&ScenarioResult| matches!(result.candidate, Candidate::Worse | Candidate::RareFailure);
    let (worse, equal): (Vec<&ScenarioResult>, Vec<&ScenarioResult>) = scenarios.iter().partition(is_worse);
    Ok(Decisions {
        equal_model_rollback_rate: equal.iter().map(|it| it.rollback_rate).fold(0.0, f64::max),
        equal_model_promotion_rate: equal.iter().map(|it| it.promotion_rate).fold(1.0, f64::min),
        worse_model_promotion_rate: worse.iter().map(|it| it.promotion_rate).fold(0.0, f64::max),
        scenarios,
    })
}

impl Scenario {
    fn run(self, first_seed: u64, trials: u64) -> Result<ScenarioResult> {
        let fixed_sample_labels = self.fixed_sample_labels()?;
        let mut decisions = Vec::new();
        for trial in 0..trials {
            decisions.extend(self.trial(first_seed.wrapping_add(trial), 2 * fixed_sample_labels)?);
        }
        decisions.sort_by_key(|(_, labels)| *labels);
        let rate =
            |outcome| decisions.iter().filter(|(found, _)| *found == outcome).count() as f64 / trials as f64;
        let labels = |percent: u64| {
            let rank = (trials * percent).div_ceil(100) as usize;
            decisions.get(rank - 1).map(|(_, labels)| *labels)
        };
        Ok(ScenarioResult {
            candidate: self.candidate,
            positive_share: self.positive_share,
            fixed_sample_labels,
            promotion_rate: rate(Outcome::Pass),
            rollback_rate: rate(Outcome::Fail),
            labels_p50: labels(50),
            labels_p90: labels(90),
        })
    }

    /// The first decision and the labels that it took; `None` if there is none within `labels_max`.
    fn trial(self, seed: u64, labels_max: usize) -> Result<Option<(Outcome, usize)>> {
        let mut random = StdRng::seed_from_u64(seed);
        let mut rows = Rows::default();
        let mut labels = FIRST_LOOK;
        let criterion = self.criterion(Looks::Repeated);
        loop {
            self.draw(&mut rows, labels, &mut random);
            let (candidate, baseline) = rows.samples();
            match criterion
                .paired(&candidate, &baseline)
                .map(|comparison| comparison.outcome)
            {
                Ok(Outcome::Insufficient) | Err(Error::TooFew { .. }) => {}
                outcome => return Ok(Some((outcome?, labels))),
            }
            if labels >= labels_max {
                return Ok(None);
            }
            labels = (labels + labels / LOOK_GROWTH).min(labels_max);
        }
    }

    /// The labels that a single paired test needs. No valid test needs fewer positives than it takes to see, with probability
    /// 0.95, a failure on a fraction `limit` of them; this determines the size for models that are nearly the same.
    fn fixed_sample_labels(self) -> Result<usize> {
        let mut rows = Rows::default();
        let labels = PILOT_POSITIVES / self.positive_share;
        self.draw(&mut rows, labels as usize, &mut StdRng::seed_from_u64(u64::MAX));
        let (candidate, baseline) = rows.samples();
        let error = self
            .criterion(Looks::Once)
            .paired(&candidate, &baseline)?
            .standard_error;
        let normal = FIXED_SAMPLE_FACTOR * labels * (error / self.limit).powi(2);
        Ok(normal.max(20.0_f64.ln() / self.limit / self.positive_share) as usize)
    }

    fn criterion(self, looks: Looks) -> Criterion {
        Criterion {
            metric: Metric::Auc,
            tolerance: self.limit,
            looks,
            days_min: 0,
        }
    }

    /// Adds rows until there are `count`.
    fn draw(self, rows: &mut Rows, count: usize, random: &mut StdRng) {
        while rows.labels.len() < count {
            let is_positive = random.gen_bool(self.positive_share);
            let label = f64::from(u8::from(is_positive));
            let (noise, other_noise) = normal_pair(random);
            let mean = label * BASELINE_SEPARATION;
            rows.labels.push(label);
            rows.baseline.push(mean + noise);
            rows.candidate.push(match self.candidate {
                Candidate::Independent => mean + other_noise,
                Candidate::Correlated => {
                    mean + CORRELATION * noise + (1.0 - CORRELATION * CORRELATION).sqrt() * other_noise
                }
                Candidate::Worse => label * self.worse_separation + other_noise,
                Candidate::RareFailure if is_positive && random.gen_bool(2.0 * self.limit / BASELINE_AUC) => {
                    f64::MIN
                }
                Candidate::Copy | Candidate::RareFailure => mean + noise,
            });
        }
    }
}

impl Rows {
    fn samples(&self) -> (Sample<'_>, Sample<'_>) {
        (
            Sample::new(Output::Number, &self.labels, &self.candidate),
            Sample::new(Output::Number, &self.labels, &self.baseline),
        )
    }
}

/// Two independent standard normal values, by the Box-Muller transform.
fn normal_pair(random: &mut StdRng) -> (f64, f64) {
    let radius = (-2.0 * random.gen_range(f64::EPSILON..1.0).ln()).sqrt();
    let (sine, cosine) = random.gen_range(0.0..std::f64::consts::TAU).sin_cos();
    (radius * sine, radius * cosine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(candidate: Candidate) -> Scenario {
        let (positive_share, limit, worse_separation) = POPULATIONS[2];
        Scenario {
            candidate,
            positive_share,
            limit,
            worse_separation,
        }
    }

    #[test]
    fn simulated_models_have_the_stated_auc() {
        for (candidate, expected) in CANDIDATES.into_iter().zip([0.9, 0.9, 0.9, 0.86, 0.86]) {
            let mut rows = Rows::default();
            scenario(candidate).draw(&mut rows, 100_000, &mut StdRng::seed_from_u64(1));
            let auc = Metric::Auc.value(&rows.samples().0).unwrap();
            assert!((auc - expected).abs() < 0.008, "{candidate:?}: {auc}");
        }
    }

    #[test]
    fn a_copy_is_promoted_and_a_worse_model_is_not() {
        let copy = scenario(Candidate::Copy).run(1, 10).unwrap();
        assert_eq!((copy.promotion_rate, copy.fixed_sample_labels), (1.0, 748));
        assert_eq!(scenario(Candidate::Worse).run(1, 10).unwrap().promotion_rate, 0.0);
    }
}
