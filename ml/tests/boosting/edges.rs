//! Each objective's target statistic, and degenerate training data.

use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::grow;
use covey_ml::boosting::objective::Objective;
use covey_ml::boosting::partition::Partition;
use covey_ml::boosting::settings::Settings;
use covey_ml::{Column, FeatureSpec, Frame, Result};

use super::uniform;

/// Trains on one partition.
fn train(columns: Vec<Column>, labels: &[f64], settings: Settings) -> Result<Coordinator> {
    let feature = |column: &Column| match column.values.kind() {
        covey_ml::ValueKind::Float => FeatureSpec::numeric(&column.name),
        covey_ml::ValueKind::Text => FeatureSpec::categorical(&column.name),
    };
    let features: Vec<FeatureSpec> = columns.iter().map(feature).collect();
    let partition = Partition {
        queries: &[],
        number: 0,
        frame: &Frame::new(columns).unwrap(),
        labels,
        weights: &[],
        held_out: &[],
    };
    grow(&features, settings, &[partition])
}

/// `x` is 0 or 1, and the labels are evenly spaced quantiles of an exponential distribution with mean 2 or 4.
fn skewed() -> (Vec<f64>, Vec<f64>) {
    let x: Vec<f64> = (0..20_000).map(|row| f64::from(row % 2)).collect();
    let quantile = |row: usize| ((row / 2) as f64 + 0.5) / 10_000.0;
    let label = |(row, x): (usize, &f64)| -libm::log(1.0 - quantile(row)) * 2.0 * (x + 1.0);
    let labels = x.iter().enumerate().map(label).collect();
    (x, labels)
}

#[test]
fn each_objective_learns_its_target_statistic() {
    let (x, labels) = skewed();
    let predict = |objective, labels: &[f64]| {
        let settings = Settings {
            rounds: 200,
            ..Settings::new(objective)
        };
        let columns = vec![Column::float("x", x.clone())];
        let forest = train(columns, labels, settings).unwrap().forest();
        [forest.predict(&[0.0])[0], forest.predict(&[1.0])[0]]
    };
    let close = |actual: [f64; 2], expected: [f64; 2]| {
        for (actual, expected) in actual.into_iter().zip(expected) {
            assert!(
                (actual / expected - 1.0).abs() < 0.05,
                "{actual} is not {expected}"
            );
        }
    };
    // The mean of an exponential distribution is 1, its median ln 2, and its p90 is ln 10.
    close(predict(Objective::Squared, &labels), [2.0, 4.0]);
    close(predict(Objective::Poisson, &labels), [2.0, 4.0]);
    close(predict(Objective::Tweedie { power: 1.3 }, &labels), [2.0, 4.0]);
    close(predict(Objective::Absolute, &labels), [1.386, 2.773]);
    close(
        predict(Objective::Quantile { share: 0.9 }, &labels),
        [4.605, 9.21],
    );
    let above: Vec<f64> = labels
        .iter()
        .map(|label| f64::from(u8::from(*label > 4.0)))
        .collect();
    close(
        predict(Objective::Logistic, &above),
        [libm::exp(-2.0), libm::exp(-1.0)],
    );
    let classes: Vec<f64> = labels
        .iter()
        .map(|label| (label / 2.0).floor().min(2.0))
        .collect();
    close(
        predict(Objective::Softmax { classes: 3 }, &classes),
        [1.0 - libm::exp(-1.0), 1.0 - libm::exp(-0.5)],
    );
}

#[test]
fn constant_and_empty_columns_give_the_mean() {
    let labels: Vec<f64> = (0..100).map(|row| f64::from(u8::from(row % 4 == 0))).collect();
    let columns = vec![
        Column::float("constant", vec![7.0; 100]),
        Column::float("empty", vec![f64::NAN; 100]),
        Column::text("nothing", vec![None; 100]),
    ];
    for settings in [
        Settings::new(Objective::Logistic),
        Settings::random_forest(Objective::Logistic, 3),
        Settings::decision_tree(Objective::Squared),
    ] {
        let forest = train(columns.clone(), &labels, settings).unwrap().forest();
        let prediction = forest.predict(&[1.0, 2.0, 3.0])[0];
        // Each tree of a random forest has its own sample of the rows.
        assert!((prediction - 0.25).abs() < 0.02, "{prediction}");
    }
}

#[test]
fn one_row_trains_and_zero_rows_are_rejected() {
    let one = train(
        vec![Column::float("x", vec![3.0])],
        &[5.5],
        Settings::new(Objective::Squared),
    );
    assert_eq!(one.unwrap().forest().predict(&[1.0]), [5.5]);
    let none = train(
        vec![Column::float("x", vec![])],
        &[],
        Settings::new(Objective::Squared),
    );
    assert_eq!(
        none.unwrap_err().to_string(),
        "rows with a label and a weight: 0 found, at least 1 needed"
    );
}

#[test]
fn invalid_labels_are_rejected_with_their_row() {
    let error_for = |objective, label: f64| {
        let columns = vec![Column::float("x", vec![1.0, 2.0])];
        train(columns, &[1.0, label], Settings::new(objective))
            .unwrap_err()
            .to_string()
    };
    let row = "column \"label\" row 1 holds";
    assert_eq!(
        error_for(Objective::Logistic, 2.0),
        format!("{row} 2: a label must be 0 or 1")
    );
    assert_eq!(
        error_for(Objective::Poisson, -1.0),
        format!("{row} -1: a label must be a number from 0 to 1e30")
    );
    assert!(error_for(Objective::Softmax { classes: 3 }, 3.0).starts_with(row));
    assert!(error_for(Objective::Squared, f64::NAN).starts_with(row));
    assert!(error_for(Objective::Logistic, 1.0).contains("all 2 rows have the label 1"));
}

#[test]
fn a_million_rare_categories_do_not_displace_frequent_ones() {
    let rows = 1_500_000;
    let name = |row: usize| {
        if row.is_multiple_of(3) {
            format!("{}", row % 7)
        } else {
            format!("rare {row}")
        }
    };
    let names: Vec<Option<String>> = (0..rows).map(|row| Some(name(row))).collect();
    let label = |row: usize| {
        f64::from(u8::from(
            uniform(row as u64) < if row.is_multiple_of(3) && row % 7 < 3 { 0.8 } else { 0.2 },
        ))
    };
    let labels: Vec<f64> = (0..rows).map(label).collect();
    let coordinator = train(
        vec![Column::text("name", names)],
        &labels,
        Settings::new(Objective::Logistic),
    )
    .unwrap();
    let forest = coordinator.forest();
    let missing = forest.predict(&[f64::NAN])[0];
    assert!((missing - 0.2).abs() < 0.02, "{missing}");
    let best = (0..255)
        .map(|code| forest.predict(&[f64::from(code)])[0])
        .fold(0.0, f64::max);
    assert!((best - 0.8).abs() < 0.02, "{best}");
}
