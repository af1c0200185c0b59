//! Quality metrics and distributions against values from scikit-learn and SciPy (`golden/generate.py`).

mod clustered;
mod estimates;
mod unlabeled;

use covey_ml::Output;
use covey_ml::drift::{kolmogorov, proportion, sample};
use covey_ml::metrics::{self, calibration};
use covey_ml::quality::{Metric, Sample};
use serde_json::Value;

fn golden(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn vector(value: &Value) -> Vec<f64> {
    value
        .as_array()
        .unwrap()
        .iter()
        .map(|number| number.as_f64().unwrap())
        .collect()
}

#[track_caller]
fn assert_close(actual: f64, expected: f64, tolerance: f64) {
    let gap = (actual - expected).abs();
    assert!(
        gap <= tolerance * expected.abs().max(f64::MIN_POSITIVE),
        "{actual} is not {expected}"
    );
}

#[test]
fn metrics_match_scikit_learn() {
    let golden = golden(include_str!("golden/metrics.json"));
    let labels = vector(&golden["labels"]);
    let scores = vector(&golden["scores"]);
    let expected = |name: &str| golden[name].as_f64().unwrap();
    assert_close(metrics::auc(&labels, &scores).unwrap(), expected("auc"), 1e-12);
    assert_close(
        metrics::log_loss(&labels, &scores).unwrap(),
        expected("log_loss"),
        1e-12,
    );
    assert_close(
        metrics::brier(&labels, &scores).unwrap(),
        expected("brier"),
        1e-12,
    );
    assert_close(
        Metric::Accuracy
            .value(&Sample::new(Output::Probability, &labels, &scores))
            .unwrap(),
        expected("accuracy"),
        1e-12,
    );
    let numbers = vector(&golden["numbers"]);
    let predictions = vector(&golden["guesses"]);
    assert_close(
        Metric::Rmse
            .value(&Sample::new(Output::Number, &numbers, &predictions))
            .unwrap(),
        expected("rmse"),
        1e-12,
    );
    assert_close(
        Metric::Mae
            .value(&Sample::new(Output::Number, &numbers, &predictions))
            .unwrap(),
        expected("mae"),
        1e-12,
    );
}

#[test]
fn calibration_matches_scikit_learn() {
    let golden = golden(include_str!("golden/metrics.json"));
    let labels = vector(&golden["labels"]);
    let spread = vector(&golden["spread"]);
    assert_close(
        Metric::CalibrationError
            .value(&Sample::new(Output::Probability, &labels, &spread))
            .unwrap(),
        golden["calibration_error"].as_f64().unwrap(),
        1e-12,
    );
    let bins = calibration::table(&labels, &spread).unwrap();
    assert_eq!(bins.iter().map(|bin| bin.rows).sum::<u64>(), 300);
    let used: Vec<_> = bins.iter().filter(|bin| bin.rows > 0).collect();
    let observed = vector(&golden["observed"]);
    let predicted = vector(&golden["predicted"]);
    assert_eq!(used.len(), observed.len());
    for ((bin, observed), predicted) in used.iter().zip(observed).zip(predicted) {
        assert!((bin.observed - observed).abs() < 1e-12 && (bin.predicted - predicted).abs() < 1e-12);
    }
}

#[test]
fn metrics_reject_invalid_input() {
    assert!(metrics::auc(&[1.0, 1.0], &[0.1, 0.2]).is_err());
    assert!(metrics::log_loss(&[], &[]).is_err());
    let three = metrics::auc(&[0.0, 1.0, 2.0], &[0.1, 0.2, 0.3])
        .unwrap_err()
        .to_string();
    assert!(three.contains("row 2 holds 2: a label must be 0 or 1"), "{three}");
    assert!(
        Metric::Rmse
            .value(&Sample::new(Output::Number, &[1.0], &[]))
            .is_err()
    );
    assert!(
        Metric::Mae
            .value(&Sample::new(Output::Number, &[1.0], &[f64::NAN]))
            .is_err()
    );
}

#[test]
fn kolmogorov_distribution_matches_scipy() {
    let golden = golden(include_str!("golden/kolmogorov.json"));
    for case in golden["survival"].as_array().unwrap() {
        let case = vector(case);
        let actual = kolmogorov::survival(case[0] as u64, case[1]);
        let expected = case[2];
        assert!(
            (actual - expected).abs() <= 1e-8 * expected,
            "n={} d={}: {actual} is not {expected}",
            case[0],
            case[1]
        );
    }
}

#[test]
fn two_sample_tests_and_chi_squared_match_scipy() {
    let golden = golden(include_str!("golden/kolmogorov.json"));
    for pair in golden["pairs"].as_array().unwrap() {
        let test = sample::kolmogorov_smirnov(&vector(&pair["first"]), &vector(&pair["second"])).unwrap();
        assert_close(test.statistic, pair["statistic"].as_f64().unwrap(), 1e-12);
        assert_close(test.p_value, pair["p"].as_f64().unwrap(), 1e-10);
    }
    for case in golden["chi_squared"].as_array().unwrap() {
        let case = vector(case);
        assert_close(
            proportion::chi_squared_survival(case[0] as u32, case[1]),
            case[2],
            1e-10,
        );
    }
}
