//! Quality that is estimated without labels: values against scikit-learn, and the coverage of prediction intervals.

use covey_ml::quality::{Calibrator, LabeledScores, Metric, Sample};
use covey_ml::{Error, Output};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;

use super::assert_close;

/// Each score with its positives in 20,000 labeled rows, and its unlabeled rows.
const LEVELS: [(f64, usize, usize); 4] = [
    (0.1, 1_000, 4_000),
    (0.3, 8_000, 3_000),
    (0.6, 10_000, 2_000),
    (0.9, 16_000, 1_000),
];
/// scikit-learn's metrics of the unlabeled rows, each once per label with that label's rate as its `sample_weight`.
const EXPECTED: [(&str, f64); 8] = [
    ("auc", 0.80331),
    ("average_precision", 0.59500),
    ("log_loss", 0.49196),
    ("brier", 0.16400),
    ("accuracy", 0.74000),
    ("precision", 0.60000),
    ("recall", 0.56250),
    ("recall_at_10_percent", 0.25000),
];

/// The labeled rows of [`LEVELS`], with one of every `step` negatives.
fn labeled(step: usize) -> LabeledScores {
    let mut rows: Vec<(f64, f64)> = Vec::new();
    for (score, positives, _) in LEVELS {
        rows.extend(std::iter::repeat_n((1.0, score), positives));
        rows.extend(std::iter::repeat_n((0.0, score), (20_000 - positives) / step));
    }
    summarize(rows)
}

fn summarize(rows: impl IntoIterator<Item = (f64, f64)>) -> LabeledScores {
    let (labels, scores): (Vec<f64>, Vec<f64>) = rows.into_iter().unzip();
    LabeledScores::of(&Sample::new(Output::Probability, &labels, &scores)).unwrap()
}

/// A day of an overconfident model, whose signal is up to `shock` stronger or weaker than usual.
fn day(random: &mut Xoshiro256Plus, spread: f64, shock: f64) -> Vec<(f64, f64)> {
    let sigmoid = |margin: f64| 1.0 / (1.0 + libm::exp(-margin));
    let strength = 1.0 + shock * random.gen_range(-1.0_f64..1.0);
    let row = |_| {
        let margin = spread * random.gen_range(-1.0_f64..1.0);
        let label = random.gen_bool(sigmoid(strength * margin - 1.0));
        (f64::from(u8::from(label)), sigmoid(2.0 * margin))
    };
    (0..500).map(row).collect()
}

#[test]
fn estimates_match_scikit_learn_with_and_without_negative_sampling() {
    let scores: Vec<f64> = LEVELS
        .iter()
        .flat_map(|(score, _, rows)| vec![*score; *rows])
        .collect();
    for rows in [labeled(1), labeled(4).oversampled(4.0)] {
        let calibrator = Calibrator::fit(&rows).unwrap();
        for (name, expected) in EXPECTED {
            let estimate = calibrator
                .estimate(&name.parse::<Metric>().unwrap(), &scores)
                .unwrap();
            assert_close(estimate.value, expected, 0.01);
        }
    }
}

#[test]
fn intervals_cover_the_measured_value_also_if_days_differ() {
    let mut random = Xoshiro256Plus::seed_from_u64(4);
    for shock in [0.0, 0.6] {
        let mut totals = [(0.0_f64, 0.0_f64, 0.0_f64); EXPECTED.len()];
        for _ in 0..40 {
            let days: Vec<LabeledScores> = (0..14).map(|_| summarize(day(&mut random, 2.5, shock))).collect();
            let calibrator = Calibrator::fit(&LabeledScores::concat(&days)).unwrap();
            for spread in [1.0, 1.5, 2.0, 2.5, 2.5] {
                let (labels, scores): (Vec<f64>, Vec<f64>) =
                    day(&mut random, spread, shock).into_iter().unzip();
                for ((name, _), (covered, width, error)) in EXPECTED.iter().zip(&mut totals) {
                    let metric: Metric = name.parse().unwrap();
                    let measured = metric
                        .value(&Sample::new(Output::Probability, &labels, &scores))
                        .unwrap();
                    let estimate = calibrator.estimate(&metric, &scores).unwrap();
                    *covered += f64::from(u8::from((estimate.lower..=estimate.upper).contains(&measured)));
                    *width += estimate.upper - estimate.lower;
                    *error += (estimate.value - measured).abs();
                }
            }
        }
        for ((name, _), (covered, width, error)) in EXPECTED.iter().zip(totals) {
            assert!(covered >= 180.0, "{name}, {shock}: {covered} of 200");
            // An exact normal interval is 4.9 mean absolute errors wide.
            assert!(
                width < 9.0 * error,
                "{name}, {shock}: {} mean errors wide",
                width / error
            );
        }
    }
}

#[test]
fn constant_perfect_and_inverted_scores_have_their_auc() {
    for (negative, positive, auc) in [(0.3, 0.3, 0.5), (0.0, 1.0, 1.0), (0.2, 0.8, 1.0), (1.0, 0.0, 0.0)] {
        let calibrator = Calibrator::fit(&summarize([(0.0, negative), (1.0, positive)].repeat(200))).unwrap();
        let estimate = calibrator
            .estimate(&Metric::Auc, &[negative, positive].repeat(50))
            .unwrap();
        assert!((estimate.value - auc).abs() < 0.01, "{estimate:?}");
        assert!(estimate.upper - estimate.lower < 0.1, "{estimate:?}");
    }
}

#[test]
fn few_labels_unseen_scores_and_calibration_metrics_have_no_estimate() {
    let few = summarize([(0.0, 0.2), (0.0, 0.4), (1.0, 0.6)].repeat(29));
    assert!(matches!(
        Calibrator::fit(&few),
        Err(Error::TooFew { actual: 29, .. })
    ));
    let calibrator = Calibrator::fit(&labeled(1)).unwrap();
    let cases: [(Metric, &[f64], &str); 5] = [
        (Metric::Brier, &[0.5, 0.99], "calibrated range is 50%"),
        (Metric::Brier, &[0.5, f64::NAN], "needs probabilities"),
        (Metric::Brier, &[], "0 found"),
        (Metric::Auc, &[0.1, 0.1], "rarer class"),
        (Metric::CalibrationError, &[0.5], "needs labels"),
    ];
    for (metric, scores, expected) in cases {
        let error = calibrator.estimate(&metric, scores).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(Metric::Auc.check_estimable().is_ok() && Metric::Rmse.check_estimable().is_err());
}

#[test]
fn scoring_each_entity_ten_times_does_not_narrow_an_interval() {
    let calibrator = Calibrator::fit(&labeled(1)).unwrap();
    let error = |copies: usize| {
        let entities: Vec<u64> = (1..=400_u64)
            .flat_map(|entity| std::iter::repeat_n(entity, copies))
            .collect();
        let scores: Vec<f64> = entities
            .iter()
            .map(|entity| LEVELS[*entity as usize % 4].0)
            .collect();
        let calibrated = calibrator.calibrate_clustered(&scores, &entities, &[]).unwrap();
        calibrated.estimate(&Metric::Accuracy).unwrap().standard_error
    };
    // The four levels have a mean Bernoulli variance of 0.174.
    let expected = (0.174_f64 / 400.0).sqrt();
    for copies in [1, 10] {
        assert!((error(copies) / expected - 1.0).abs() < 0.05, "{copies}");
    }
}

#[test]
fn more_rows_do_not_average_out_the_differences_between_days() {
    let rows = |errors: usize| {
        let mut rows: Vec<(f64, f64)> = [(0.0, 0.2), (1.0, 0.8)].repeat(1_000 - errors);
        rows.extend([(1.0, 0.2), (0.0, 0.8)].repeat(errors));
        summarize(rows)
    };
    // Daily accuracies of 0.7 and 0.9 have a standard deviation of 0.1.
    for (errors, expected) in [([100, 300], 0.1..0.12), ([200, 200], 0.0..0.01)] {
        let days: Vec<LabeledScores> = errors.repeat(14).into_iter().map(rows).collect();
        let calibrator = Calibrator::fit(&LabeledScores::concat(&days)).unwrap();
        for pairs in [1_000, 50_000] {
            let estimate = calibrator
                .estimate(&Metric::Accuracy, &[0.2, 0.8].repeat(pairs))
                .unwrap();
            assert!(expected.contains(&estimate.standard_error), "{estimate:?}");
        }
    }
}
