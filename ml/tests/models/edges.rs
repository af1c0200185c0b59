//! On degenerate data, every algorithm returns either a clear error or a sensible model.

use std::collections::BTreeMap;

use covey_ml::algorithm::{ALGORITHMS, Known};
use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, Output, TrainingSpec, train};

/// Trains a model and returns its predictions on the training rows, or the error message.
fn answers(known: &Known, x: Column, labels: &[f64]) -> Result<Vec<f64>, String> {
    let feature = match x.values.kind() {
        covey_ml::ValueKind::Float => FeatureSpec::numeric("x"),
        covey_ml::ValueKind::Text => FeatureSpec::categorical("x"),
    };
    let is_clustering = known.output == Output::Cluster;
    let spec = TrainingSpec {
        algorithm: Algorithm::named(known.name, &BTreeMap::new(), 1).unwrap(),
        features: vec![feature],
        label: (!is_clustering).then(|| "label".to_owned()),
        weight: None,
    };
    let rows = Frame::new(vec![x, Column::float("label", labels.to_vec())]).unwrap();
    let trained = train(&spec, std::slice::from_ref(&rows)).map_err(|error| error.to_string())?;
    let answers = Model::new(trained.artifact).unwrap().predict(&rows).unwrap();
    assert!(answers.iter().all(|answer| answer.is_finite()), "{}", known.name);
    Ok(answers)
}

fn float(values: Vec<f64>) -> Column {
    Column::float("x", values)
}

/// Labels in which every fourth row is 1.
fn quarters(rows: usize) -> Vec<f64> {
    (0..rows).map(|row| f64::from(u8::from(row % 4 == 0))).collect()
}

/// Each algorithm, with whether it is supervised and whether it is a classifier.
fn kinds() -> impl Iterator<Item = (&'static Known, bool, bool)> {
    ALGORITHMS.into_iter().map(|known| {
        let has_labels = known.output != Output::Cluster;
        (known, has_labels, known.output == Output::Probability)
    })
}

#[test]
fn a_constant_column_gives_the_mean_of_the_labels() {
    for (known, has_labels, _) in kinds() {
        let found = answers(known, float(vec![7.0; 400]), &quarters(400)).unwrap();
        let expected = if has_labels { 0.25 } else { 0.0 };
        let is_mean = |answer: &f64| (answer - expected).abs() < 0.03;
        assert!(found.iter().all(is_mean), "{}: {}", known.name, found[0]);
    }
}

#[test]
fn columns_without_values_are_refused() {
    for (known, ..) in kinds() {
        for column in [float(vec![f64::NAN; 40]), Column::text("x", vec![None; 40])] {
            let refused = answers(known, column, &quarters(40)).unwrap_err();
            assert!(
                refused.contains("has a value for any feature"),
                "{}: {refused}",
                known.name
            );
        }
    }
}

#[test]
fn one_class_is_refused_where_two_are_told_apart_and_is_a_number_elsewhere() {
    let x = || float((0..40).map(f64::from).collect());
    for (known, has_labels, is_class) in kinds() {
        let found = answers(known, x(), &[1.0; 40]);
        if is_class {
            let refused = found.unwrap_err();
            assert!(
                refused.contains("all 40 rows have the label 1"),
                "{}: {refused}",
                known.name
            );
        } else if has_labels {
            let is_one = |answer: &f64| (answer - 1.0).abs() < 1e-6;
            assert!(found.unwrap().iter().all(is_one), "{}", known.name);
        }
    }
}

#[test]
fn one_row_is_a_number_and_else_too_few() {
    for (known, has_labels, is_class) in kinds() {
        let found = answers(known, float(vec![3.0]), &[1.0]);
        match (has_labels, is_class) {
            (true, false) => assert_eq!(found, Ok(vec![1.0]), "{}", known.name),
            (true, true) => assert!(found.unwrap_err().contains("one class only"), "{}", known.name),
            (false, _) => assert_eq!(found.unwrap_err(), "rows to cluster: 1 found, at least 8 needed"),
        }
    }
}

#[test]
fn labels_out_of_range_are_refused_with_their_row_and_missing_ones_are_left_out() {
    let x = || float((0..40).map(f64::from).collect());
    for (known, has_labels, is_class) in kinds().filter(|(_, has_labels, _)| *has_labels) {
        let with = |label: f64| {
            let mut labels = quarters(40);
            labels[5] = label;
            answers(known, x(), &labels)
        };
        assert!(has_labels && with(f64::NAN).is_ok(), "{}", known.name);
        let refused = with(if is_class { 2.0 } else { f64::INFINITY }).unwrap_err();
        assert!(
            refused.contains("\"label\" row 5 holds"),
            "{}: {refused}",
            known.name
        );
    }
}

#[test]
fn a_name_of_its_own_for_each_row_leaves_a_model_that_knows_none() {
    let names = (0..30_000).map(|row| Some(format!("customer {row}")));
    let names: Vec<Option<String>> = names.collect();
    for (known, has_labels, _) in kinds() {
        let found = answers(known, Column::text("x", names.clone()), &quarters(30_000)).unwrap();
        let mean = found.iter().sum::<f64>() / found.len() as f64;
        assert!(
            !has_labels || (mean - 0.25).abs() < 0.02,
            "{}: {mean}",
            known.name
        );
    }
}
