//! SHAP values of linear models against their definition: how the margin changes, on average, when a feature's value is replaced by
//! those of the training rows.

use covey_ml::{
    Algorithm, Column, ColumnValues, Error, FeatureSpec, Frame, Model, TrainedModel, TrainingSpec, train,
};

const FEATURES: [&str; 3] = ["wind", "hour", "origin"];

/// Rows with missing values of each kind.
fn rows() -> Frame {
    let rows = 0..200_u32;
    let wind = rows.clone().map(|row| match row % 7 {
        0 => f64::NAN,
        _ => f64::from(row * 37 % 101),
    });
    let hour = rows.clone().map(|row| f64::from(row % 24));
    let origin = rows.clone().map(|row| {
        ["JFK", "EWR", "LGA"]
            .get(row as usize % 4)
            .map(|name| (*name).to_owned())
    });
    let late = rows.map(|row| f64::from(u32::from(row * 37 % 101 + row % 24 + row % 4 * 9 > 70)));
    Frame::new(vec![
        Column::float("wind", wind.collect()),
        Column::float("hour", hour.collect()),
        Column::text("origin", origin.collect()),
        Column::float("late", late.collect()),
    ])
    .unwrap()
}

fn trained(algorithm: Algorithm) -> TrainedModel {
    let spec = TrainingSpec {
        algorithm,
        features: vec![
            FeatureSpec::numeric("wind"),
            FeatureSpec::numeric("hour"),
            FeatureSpec::categorical("origin"),
        ],
        label: Some("late".to_owned()),
        weight: None,
    };
    let rows = rows();
    train(&spec, &[rows.slice(0..60).unwrap(), rows.slice(60..200).unwrap()]).unwrap()
}

/// The training rows with one row's value in each column but that of `unchanged`.
fn with_row(all: &Frame, row: usize, unchanged: Option<&str>) -> Frame {
    let columns = all.columns().iter().map(|column| match &column.values {
        _ if Some(column.name.as_str()) == unchanged => column.clone(),
        ColumnValues::Float(values) => Column::float(&column.name, vec![values[row]; all.rows()]),
        ColumnValues::Text(values) => {
            Column::text(&column.name, vec![values.at(row).map(str::to_owned); all.rows()])
        }
    });
    Frame::new(columns.collect()).unwrap()
}

/// Compares the values of some rows with their definition. `margin` converts a prediction to its margin.
fn compare(trained: &TrainedModel, margin: fn(f64) -> f64) {
    let model = Model::new(trained.artifact.clone()).unwrap();
    let all = rows();
    let mean = |rows: &Frame| {
        let predictions = model.predict(rows).unwrap();
        predictions
            .iter()
            .map(|prediction| margin(*prediction))
            .sum::<f64>()
            / all.rows() as f64
    };
    let values = model.explain(&all, &trained.profile).unwrap();
    assert_eq!(values.len(), all.rows() * 4);
    for row in [0, 1, 3, 5, 100] {
        let values = &values[row * 4..][..4];
        let row_margin = mean(&with_row(&all, row, None));
        for (value, feature) in values.iter().zip(FEATURES) {
            let expected = row_margin - mean(&with_row(&all, row, Some(feature)));
            assert!(
                (value - expected).abs() < 1e-9,
                "{feature} of row {row}: {value}, not {expected}"
            );
        }
        assert!(
            (values[3] - mean(&all)).abs() < 1e-9,
            "the expected margin is the mean"
        );
        assert!(
            (values.iter().sum::<f64>() - row_margin).abs() < 1e-9,
            "the values sum to the margin"
        );
    }
}

#[test]
fn contribution_is_the_term_minus_its_training_mean() {
    compare(&trained(Algorithm::LinearRegression { l2: 0.5 }), |prediction| {
        prediction
    });
    let c = 1.0;
    let iterations_max = 100;
    let log_odds = |prediction: f64| libm::log(prediction / (1.0 - prediction));
    compare(
        &trained(Algorithm::LogisticRegression { c, iterations_max }),
        log_odds,
    );
}

#[test]
fn unsupported_model_error_names_the_algorithm() {
    let trained = trained(Algorithm::NaiveBayes {
        variance_smoothing: 1e-9,
    });
    let model = Model::new(trained.artifact).unwrap();
    let error = model.explain(&rows(), &trained.profile).unwrap_err();
    assert!(matches!(error, Error::Unexplained { .. }), "{error}");
    assert!(error.to_string().contains("naive_bayes"), "{error}");
}
