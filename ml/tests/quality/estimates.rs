//! Metric names, estimates against scikit-learn (`golden/quality.py`), and the coverage of confidence intervals.

use std::collections::BTreeMap;

use covey_ml::quality::{Metric, Sample};
use covey_ml::{Error, Output};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256Plus;
use serde::Deserialize;

use super::assert_close;

#[derive(Deserialize)]
struct Case {
    output: Output,
    labels: Vec<f64>,
    predictions: Vec<f64>,
    #[serde(default)]
    probabilities: Vec<f64>,
    #[serde(default)]
    queries: Vec<u64>,
    #[serde(default)]
    classes: Vec<String>,
    /// The value and standard error of each metric.
    expected: BTreeMap<String, (f64, f64)>,
}

/// Draws a label and its prediction.
type Population = fn(&mut Xoshiro256Plus) -> (f64, f64);

fn metric(name: &str) -> Metric {
    name.parse().unwrap()
}

#[test]
fn values_and_standard_errors_match_scikit_learn() {
    let cases: Vec<Case> = serde_json::from_str(include_str!("../golden/quality.json")).unwrap();
    assert_eq!(cases.len(), 5);
    for case in cases {
        let sample = Sample {
            probabilities: &case.probabilities,
            queries: &case.queries,
            classes: &case.classes,
            ..Sample::new(case.output, &case.labels, &case.predictions)
        };
        for (name, (value, standard_error)) in &case.expected {
            let estimate = metric(name).estimate(&sample).unwrap();
            assert_close(estimate.value, *value, 1e-12);
            assert_close(estimate.standard_error, *standard_error, 1e-6);
        }
    }
}

#[test]
fn names_round_trip_and_invalid_ones_are_rejected() {
    let names = "auc calibration_error precision recall_at_0.8 recall_at_0.1_percent precision:a_at_b pinball_at_0.9 ndcg ndcg_at_10";
    for name in names.split(' ') {
        assert_eq!(metric(name).to_string(), name);
    }
    assert_eq!(metric("recall_at_0.5"), metric("recall"));
    let invalid = "AUC f1 recall: recall_at_2 recall_at_nan recall_at_0_percent precision_at_1_percent pinball_at_1 ndcg_at_0";
    for name in invalid.split(' ') {
        let error = name.parse::<Metric>().unwrap_err().to_string();
        assert!(error.contains(&format!("`{name}`")), "{error}");
    }
}

#[test]
fn an_undefined_metric_is_distinguished_from_one_that_does_not_fit() {
    let negatives = Sample::new(Output::Probability, &[0.0, 0.0], &[0.1, 0.2]);
    for name in ["auc", "average_precision", "precision", "recall"] {
        assert!(
            matches!(metric(name).value(&negatives), Err(Error::TooFew { .. })),
            "{name}"
        );
    }
    for name in ["mae", "ndcg", "recall:2", "recall:fraud"] {
        assert!(
            matches!(metric(name).value(&negatives), Err(Error::Setting { .. })),
            "{name}"
        );
    }
    let amounts = Sample::new(Output::Number, &[0.0, 731.0], &[0.1, 0.2]);
    let error = metric("auc").value(&amounts).unwrap_err().to_string();
    assert!(
        error.contains("binary labels") && !error.contains("731"),
        "{error}"
    );
}

#[test]
fn proportions_have_the_wilson_interval_of_scipy() {
    for (hits, lower, upper) in [
        (0, 0.0, 0.277_532_799_862_889),
        (3, 0.107_791_267_406_301, 0.603_221_852_538_855),
    ] {
        let predictions: Vec<f64> = (0..10).map(|row| f64::from(u8::from(row < hits))).collect();
        let sample = Sample::new(Output::Probability, &[1.0; 10], &predictions);
        let estimate = metric("recall").estimate(&sample).unwrap();
        assert!((estimate.lower - lower).abs() < 1e-12 && (estimate.upper - upper).abs() < 1e-12);
    }
}

#[test]
fn a_perfect_ranking_of_few_positives_has_a_wide_interval() {
    let labels: Vec<f64> = (0..1_000).map(|row| f64::from(u8::from(row < 5))).collect();
    let estimate = metric("auc")
        .estimate(&Sample::new(Output::Probability, &labels, &labels))
        .unwrap();
    assert_eq!((estimate.value, estimate.upper, estimate.events), (1.0, 1.0, 5));
    assert!(estimate.lower < 0.7, "{estimate:?}");
}

/// Asserts that the intervals of samples with `rows` rows cover the true value, and are not needlessly wide.
fn assert_coverage(names: &str, output: Output, population: Population, rows: usize) {
    let mut random = Xoshiro256Plus::seed_from_u64(48);
    let mut draw =
        |rows: usize| -> (Vec<f64>, Vec<f64>) { (0..rows).map(|_| population(&mut random)).unzip() };
    let all = draw(400_000);
    let samples: Vec<_> = (0..400).map(|_| draw(rows)).collect();
    for name in names.split(' ') {
        let truth = metric(name).value(&Sample::new(output, &all.0, &all.1)).unwrap();
        let mut defined = 0.0;
        let mut covered = 0.0;
        let mut width = 0.0;
        let mut error = 0.0;
        for (labels, predictions) in &samples {
            if let Ok(estimate) = metric(name).estimate(&Sample::new(output, labels, predictions)) {
                defined += 1.0;
                covered += f64::from(u8::from((estimate.lower..=estimate.upper).contains(&truth)));
                width += estimate.upper - estimate.lower;
                error += (estimate.value - truth).abs();
            }
        }
        assert!(covered > 0.9 * defined, "{name}: {covered} of {defined}");
        // An exact normal interval is 4.9 mean absolute errors wide.
        assert!(width < 15.0 * error, "{name}: {} mean errors wide", width / error);
    }
}

#[test]
fn intervals_cover_the_true_value_with_two_percent_positives() {
    let population: Population = |random| {
        let probability = 0.12 * libm::pow(random.gen_range(0.0..1.0), 5.0) + 0.000_1;
        (f64::from(u8::from(random.gen_bool(probability))), probability)
    };
    let names = "auc average_precision recall_at_5_percent log_loss brier calibration_error recall_at_0.05";
    for rows in [500, 3_000] {
        assert_coverage(names, Output::Probability, population, rows);
    }
}

#[test]
fn intervals_cover_the_true_value_with_skewed_errors() {
    let population: Population = |random| {
        let mean: f64 = random.gen_range(0.0..10.0);
        let noise = -libm::log(random.gen_range(f64::EPSILON..1.0));
        (mean + noise * (1.0 + mean / 5.0), mean + 1.0)
    };
    assert_coverage("mae rmse r2 bias pinball_at_0.9", Output::Number, population, 500);
}
