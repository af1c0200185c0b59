//! On degenerate data, every algorithm returns either a clear error or a sensible model.

use std::collections::BTreeMap;

use covey_ml::algorithm::{ALGORITHMS, AlgorithmInfo};
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, Output, TrainingSpec, train};

/// Trains a model and returns its predictions on the training rows, or the error message.
fn fit_predict(info: &AlgorithmInfo, x: Column, labels: &[f64]) -> Result<Vec<f64>, String> {
    let feature = match x.values.kind() {
        covey_ml::ValueKind::Float => FeatureSpec::numeric("x"),
        covey_ml::ValueKind::Text => FeatureSpec::categorical("x"),
    };
    let spec = TrainingSpec {
        algorithm: Algorithm::from_name(info.name, &BTreeMap::new(), 1).unwrap(),
        features: vec![feature],
        label: info.output.is_supervised().then(|| "label".to_owned()),
        weight: None,
    };
    let rows = Frame::new(vec![x, Column::float("label", labels.to_vec())]).unwrap();
    let trained = train(&spec, std::slice::from_ref(&rows)).map_err(|error| error.to_string())?;
    let predictions = Model::new(trained.artifact).unwrap().predict(&rows).unwrap();
    assert!(
        predictions.iter().all(|prediction| prediction.is_finite()),
        "{}",
        info.name
    );
    Ok(predictions)
}

fn float(values: Vec<f64>) -> Column {
    Column::float("x", values)
}

/// Labels in which every fourth row is 1.
fn quarters(rows: usize) -> Vec<f64> {
    (0..rows).map(|row| f64::from(u8::from(row % 4 == 0))).collect()
}

/// Each algorithm, with whether it is supervised and whether it is a classifier.
fn kinds() -> impl Iterator<Item = (&'static AlgorithmInfo, bool, bool)> {
    ALGORITHMS.into_iter().map(|info| {
        let has_labels = info.output.is_supervised();
        (info, has_labels, info.output == Output::Probability)
    })
}

#[test]
fn a_constant_column_gives_the_mean_of_the_labels() {
    for (info, has_labels, _) in kinds() {
        let result = fit_predict(info, float(vec![7.0; 400]), &quarters(400)).unwrap();
        let expected = match info.output {
            // The negative log density at the mean, with the default `reg_covar` as the variance.
            Output::Anomaly => -5.99,
            _ if has_labels => 0.25,
            _ => 0.0,
        };
        let is_mean = |prediction: &f64| (prediction - expected).abs() < 0.03;
        assert!(result.iter().all(is_mean), "{}: {}", info.name, result[0]);
    }
}

#[test]
fn columns_without_values_are_rejected() {
    for (info, ..) in kinds() {
        for column in [float(vec![f64::NAN; 40]), Column::text("x", vec![None; 40])] {
            let error = fit_predict(info, column, &quarters(40)).unwrap_err();
            assert!(
                error.contains("has a value for any feature"),
                "{}: {error}",
                info.name
            );
        }
    }
}

#[test]
fn constant_label_is_rejected_only_by_classifiers() {
    let x = || float((0..40).map(f64::from).collect());
    for (info, has_labels, is_classifier) in kinds() {
        let result = fit_predict(info, x(), &[1.0; 40]);
        if is_classifier {
            let error = result.unwrap_err();
            assert!(
                error.contains("all 40 rows have the label 1"),
                "{}: {error}",
                info.name
            );
        } else if has_labels {
            let is_one = |prediction: &f64| (prediction - 1.0).abs() < 1e-6;
            assert!(result.unwrap().iter().all(is_one), "{}", info.name);
        }
    }
}

#[test]
fn one_row_is_enough_only_for_regression() {
    for (info, has_labels, is_classifier) in kinds() {
        let result = fit_predict(info, float(vec![3.0]), &[1.0]);
        match (has_labels, is_classifier) {
            (true, false) => assert_eq!(result, Ok(vec![1.0]), "{}", info.name),
            (true, true) => assert!(result.unwrap_err().contains("one class only"), "{}", info.name),
            (false, _) if info.output == Output::Anomaly => {
                assert_eq!(
                    result.unwrap_err(),
                    "training rows for gaussian_mixture: 1 found, at least 2 needed"
                );
            }
            (false, _) => assert_eq!(result.unwrap_err(), "rows to cluster: 1 found, at least 8 needed"),
        }
    }
}

#[test]
fn invalid_labels_are_rejected_with_their_row_and_missing_ones_are_skipped() {
    let x = || float((0..40).map(f64::from).collect());
    for (info, has_labels, is_classifier) in kinds().filter(|(_, has_labels, _)| *has_labels) {
        let with = |label: f64| {
            let mut labels = quarters(40);
            labels[5] = label;
            fit_predict(info, x(), &labels)
        };
        assert!(has_labels && with(f64::NAN).is_ok(), "{}", info.name);
        let error = with(if is_classifier { 2.0 } else { f64::INFINITY }).unwrap_err();
        assert!(error.contains("\"label\" row 5 holds"), "{}: {error}", info.name);
    }
}

#[test]
fn unique_id_column_predicts_the_label_mean() {
    let names = (0..30_000).map(|row| Some(format!("customer {row}")));
    let names: Vec<Option<String>> = names.collect();
    for (info, has_labels, _) in kinds() {
        let result = fit_predict(info, Column::text("x", names.clone()), &quarters(30_000)).unwrap();
        let mean = result.iter().sum::<f64>() / result.len() as f64;
        assert!(!has_labels || (mean - 0.25).abs() < 0.02, "{}: {mean}", info.name);
    }
}
