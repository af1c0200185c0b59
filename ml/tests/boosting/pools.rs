//! Columns with more categories than bins.

use std::collections::BTreeMap;

use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, TrainingSpec, metrics, train};

use crate::boosting::uniform;

const MERCHANTS: u64 = 2_000;
const ROWS: u64 = 20_000;

/// Payments at equally frequent merchants. `risk` gives each merchant's probability of label 1.
fn payments(part: u64, risk: impl Fn(u64) -> f64) -> Frame {
    let rows = || part * ROWS..(part + 1) * ROWS;
    let merchant = |row: u64| (uniform(row << 2) * MERCHANTS as f64) as u64;
    let label = |row: u64| f64::from(u8::from(uniform(row << 2 | 1) < risk(merchant(row))));
    let names = rows().map(|row| Some(format!("m{}", merchant(row))));
    let columns = vec![
        Column::text("merchant", names.collect()),
        Column::float("label", rows().map(label).collect()),
    ];
    Frame::new(columns).unwrap()
}

/// Trains on earlier payments and returns the labels and predictions of later ones.
fn predicted(parameters: &[(&str, f64)], risk: impl Fn(u64) -> f64) -> (Vec<f64>, Vec<f64>) {
    let parameters: BTreeMap<String, f64> = parameters
        .iter()
        .map(|(name, value)| ((*name).to_owned(), *value))
        .collect();
    let spec = TrainingSpec {
        algorithm: Algorithm::from_name("gradient_boosting", &parameters, 1).unwrap(),
        features: vec![FeatureSpec::categorical("merchant")],
        label: Some("label".to_owned()),
        weight: None,
    };
    let trained = train(&spec, &[payments(0, &risk), payments(1, &risk)]).unwrap();
    let later = payments(2, &risk);
    let predictions = Model::new(trained.artifact).unwrap().predict(&later).unwrap();
    (later.floats("label").unwrap().to_vec(), predictions)
}

#[test]
fn categories_beyond_the_top_255_are_not_treated_as_missing() {
    let risk = |merchant: u64| if merchant.is_multiple_of(3) { 0.7 } else { 0.1 };
    for parameters in [&[][..], &[("early_stopping_rounds", 10.0)]] {
        let (labels, predictions) = predicted(parameters, risk);
        // The true risks give an AUC of 0.821. Those of only 255 merchants give 0.57.
        let auc = metrics::auc(&labels, &predictions).unwrap();
        assert!(auc > 0.805, "{auc} with {parameters:?}");
    }
}

#[test]
fn pooling_does_not_leak_labels() {
    let (labels, predictions) = predicted(&[], |_| 0.5);
    // With no signal, the best loss is 0.693. Overfitting to means of twenty rows gives 0.72.
    let loss = metrics::log_loss(&labels, &predictions).unwrap();
    assert!(loss < 0.699, "{loss}");
}
