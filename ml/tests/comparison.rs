//! The error rates of the comparison procedure under repeated looks and under one, and its behavior with few events.

use covey_ml::Output;
use covey_ml::comparison::{Comparison, Criterion, Looks, Outcome};
use covey_ml::quality::Sample;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

/// The distances between the classes' mean scores for AUCs of 0.9 and 0.8.
const GOOD: f64 = 1.812_388;
const WORSE: f64 = 1.190_232;
/// Twice the rows that a fixed-sample test needs for independent models with 20% positives and a tolerance of 0.05.
const ROWS_MAX: usize = 1_920;
const TRIALS: u32 = 1_000;

/// Draws the candidate's score, given the label and the baseline's score.
type Candidate = fn(f64, f64, &mut Xoshiro256Plus) -> f64;

fn criterion(metric: &str, tolerance: f64) -> Criterion {
    Criterion {
        metric: metric.parse().unwrap(),
        tolerance,
        looks: Looks::Repeated,
        days_min: 0,
    }
}

fn one_look(metric: &str) -> Criterion {
    Criterion {
        looks: Looks::Once,
        ..criterion(metric, 0.0)
    }
}

fn compare(criterion: &Criterion, labels: &[f64], candidate: &[f64], baseline: &[f64]) -> Comparison {
    let candidate = Sample::new(Output::Number, labels, candidate);
    let baseline = Sample::new(Output::Number, labels, baseline);
    criterion.paired(&candidate, &baseline).unwrap()
}

fn normal(random: &mut Xoshiro256Plus) -> f64 {
    let radius = (-2.0 * libm::log(random.gen_range(f64::EPSILON..1.0))).sqrt();
    radius * libm::cos(random.gen_range(0.0..std::f64::consts::TAU))
}

/// The fractions of trials whose first decision is a pass and a fail, with a look after every 40 rows.
fn rates(candidate: Candidate) -> (f64, f64) {
    let criterion = criterion("auc", 0.05);
    let mut random = Xoshiro256Plus::seed_from_u64(48);
    let mut passed = 0;
    let mut failed = 0;
    for _ in 0..TRIALS {
        let labels: Vec<f64> = (0..ROWS_MAX)
            .map(|_| f64::from(u8::from(random.gen_bool(0.2))))
            .collect();
        let old: Vec<f64> = labels
            .iter()
            .map(|label| label * GOOD + normal(&mut random))
            .collect();
        let new: Vec<f64> = labels
            .iter()
            .zip(&old)
            .map(|(label, old)| candidate(*label, *old, &mut random))
            .collect();
        let look = |rows: usize| compare(&criterion, &labels[..rows], &new[..rows], &old[..rows]).outcome;
        let first = (80..=ROWS_MAX)
            .step_by(40)
            .map(look)
            .find(|outcome| *outcome != Outcome::Insufficient);
        passed += u32::from(first == Some(Outcome::Pass));
        failed += u32::from(first == Some(Outcome::Fail));
    }
    (
        f64::from(passed) / f64::from(TRIALS),
        f64::from(failed) / f64::from(TRIALS),
    )
}

/// `positives` rows with the label 1, followed by 1,000 with the label 0.
fn labels(positives: usize) -> Vec<f64> {
    [vec![1.0; positives], vec![0.0; 1_000]].concat()
}

#[test]
fn an_equally_good_model_passes_and_hardly_ever_fails() {
    let (passed, failed) = rates(|label, _, random| label * GOOD + normal(random));
    assert!(
        passed >= 0.9 && failed <= 0.02,
        "{passed} passed, {failed} failed"
    );
    assert_eq!(rates(|_, baseline, _| baseline), (1.0, 0.0));
}

#[test]
fn a_model_that_loses_twice_the_tolerance_hardly_ever_passes() {
    let uniform: Candidate = |label, _, random| label * WORSE + normal(random);
    let rare: Candidate = |label, baseline, random| {
        if label == 1.0 && random.gen_bool(0.1 / 0.9) { f64::MIN } else { baseline }
    };
    for candidate in [uniform, rare] {
        let (passed, failed) = rates(candidate);
        assert!(passed <= 0.01 && failed > 0.5, "{passed} passed, {failed} failed");
    }
}

#[test]
fn a_copy_passes_after_about_the_estimated_number_of_labels() {
    let auc = criterion("auc", 0.02);
    let few = labels(50);
    let early = compare(&auc, &few, &few, &few);
    assert_eq!((early.outcome, early.improvement), (Outcome::Insufficient, 0.0));
    // 141 positives are enough, which is 2.8 times as many rows.
    assert!((1_850..2_100).contains(&early.rows_needed.unwrap()), "{early:?}");
    assert!(auc.describe(&early).contains("more labels"));
    let enough = labels(145);
    assert_eq!(compare(&auc, &enough, &enough, &enough).outcome, Outcome::Pass);
}

#[test]
fn an_inverted_model_fails_early_at_any_tolerance_but_not_on_a_handful_of_positives() {
    for tolerance in [0.0, 0.000_5, 0.02] {
        for (positives, expected) in [(5, Outcome::Insufficient), (30, Outcome::Fail)] {
            let labels = labels(positives);
            let inverted: Vec<f64> = labels.iter().map(|label| -label).collect();
            let comparison = compare(&criterion("auc", tolerance), &labels, &inverted, &labels);
            assert_eq!(comparison.outcome, expected, "{comparison:?}");
        }
    }
}

#[test]
fn one_look_passes_an_equally_good_model_in_at_most_about_one_trial_of_twenty() {
    let binary = "auc average_precision recall_at_20_percent precision recall brier log_loss accuracy macro_f1 ndcg_at_3";
    let cases = [
        (Output::Probability, binary, 25..=75),
        (Output::Number, "mae rmse r2 pinball_at_0.9", 25..=75),
        (Output::Probability, "bias calibration_error", 0..=75),
    ];
    let queries: Vec<u64> = (0..300).map(|row| row / 5).collect();
    for (output, metrics, expected) in cases {
        for metric in metrics.split(' ') {
            let criterion = one_look(metric);
            let mut random = Xoshiro256Plus::seed_from_u64(1);
            let mut passed = 0;
            for _ in 0..TRIALS {
                let labels: Vec<f64> = queries
                    .iter()
                    .map(|_| f64::from(u8::from(random.gen_bool(0.3))))
                    .collect();
                let mut score =
                    |label: &f64| 1.0 / (1.0 + libm::exp(1.0 - label * WORSE - normal(&mut random)));
                let new: Vec<f64> = labels.iter().map(&mut score).collect();
                let old: Vec<f64> = labels.iter().map(&mut score).collect();
                let candidate = Sample {
                    queries: &queries,
                    ..Sample::new(output, &labels, &new)
                };
                let baseline = Sample {
                    predictions: &old,
                    ..candidate
                };
                passed +=
                    u32::from(criterion.paired(&candidate, &baseline).unwrap().outcome == Outcome::Pass);
            }
            assert!(expected.contains(&passed), "{metric}: {passed} of {TRIALS}");
        }
    }
}

#[test]
fn one_look_cancels_the_shared_noise_of_two_biases_with_the_same_sign() {
    // Each bias has a standard error of 0.05.
    let labels = [-1.0, 1.0].repeat(200);
    let bias = one_look("bias");
    let outcome = |candidate: f64| compare(&bias, &labels, &[candidate; 400], &[1.0; 400]).outcome;
    assert_eq!(
        (outcome(0.9), outcome(-0.9)),
        (Outcome::Pass, Outcome::Insufficient)
    );
}

#[test]
fn bias_is_better_closer_to_zero() {
    let labels: Vec<f64> = (0..400).map(f64::from).collect();
    let shifted = |shift: f64| -> Vec<f64> { labels.iter().map(|label| label + shift).collect() };
    let comparison = compare(&criterion("bias", 0.5), &labels, &shifted(-3.0), &shifted(1.0));
    assert_eq!(
        (comparison.outcome, comparison.improvement),
        (Outcome::Fail, -2.0)
    );
}

#[test]
fn separate_rows_prove_less_than_paired_ones() {
    let mut random = Xoshiro256Plus::seed_from_u64(1);
    let labels: Vec<f64> = (0..400).map(|_| normal(&mut random)).collect();
    let mae = criterion("mae", 0.05);
    let sample = Sample::new(Output::Number, &labels, &[0.0; 400]);
    assert_eq!(mae.paired(&sample, &sample).unwrap().outcome, Outcome::Pass);
    assert_eq!(
        mae.separate(&sample, &sample).unwrap().outcome,
        Outcome::Insufficient
    );
    assert!(
        mae.paired(&sample, &Sample::new(Output::Number, &[1.0], &[1.0]))
            .is_err()
    );
}
