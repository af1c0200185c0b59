//! Each objective's target statistic, and degenerate training data.

use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::grow;
use covey_ml::boosting::objective::Objective;
use covey_ml::boosting::partition::Partition;
use covey_ml::boosting::settings::Settings;
use covey_ml::{Column, FeatureSpec, Frame, Result};

use super::chance;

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
    let share = |row: usize| ((row / 2) as f64 + 0.5) / 10_000.0;
    let label = |(row, x): (usize, &f64)| -libm::log(1.0 - share(row)) * 2.0 * (x + 1.0);
    let labels = x.iter().enumerate().map(label).collect();
    (x, labels)
}

#[test]
fn every_loss_learns_what_it_is_for() {
    let (x, labels) = skewed();
    let answers = |objective, labels: &[f64]| {
        let settings = Settings {
            rounds: 200,
            ..Settings::new(objective)
        };
        let columns = vec![Column::float("x", x.clone())];
        let forest = train(columns, labels, settings).unwrap().forest();
        [forest.predict(&[0.0])[0], forest.predict(&[1.0])[0]]
    };
    let close = |found: [f64; 2], wanted: [f64; 2]| {
        for (found, wanted) in found.into_iter().zip(wanted) {
            assert!((found / wanted - 1.0).abs() < 0.05, "{found} is not {wanted}");
        }
    };
    // The mean of an exponential distribution is 1, its median ln 2, and its p90 is ln 10.
    close(answers(Objective::Squared, &labels), [2.0, 4.0]);
    close(answers(Objective::Poisson, &labels), [2.0, 4.0]);
    close(answers(Objective::Tweedie { power: 1.3 }, &labels), [2.0, 4.0]);
    close(answers(Objective::Absolute, &labels), [1.386, 2.773]);
    close(
        answers(Objective::Quantile { share: 0.9 }, &labels),
        [4.605, 9.21],
    );
    let above: Vec<f64> = labels
        .iter()
        .map(|label| f64::from(u8::from(*label > 4.0)))
        .collect();
    close(
        answers(Objective::Logistic, &above),
        [libm::exp(-2.0), libm::exp(-1.0)],
    );
    let classes: Vec<f64> = labels
        .iter()
        .map(|label| (label / 2.0).floor().min(2.0))
        .collect();
    close(
        answers(Objective::Softmax { classes: 3 }, &classes),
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
        let answer = forest.predict(&[1.0, 2.0, 3.0])[0];
        // Each tree of a random forest has its own sample of the rows.
        assert!((answer - 0.25).abs() < 0.02, "{answer}");
    }
}

#[test]
fn one_row_is_a_model_and_no_row_is_refused() {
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
fn labels_that_cannot_be_learnt_are_refused_with_their_row() {
    let refused = |objective, label: f64| {
        let columns = vec![Column::float("x", vec![1.0, 2.0])];
        train(columns, &[1.0, label], Settings::new(objective))
            .unwrap_err()
            .to_string()
    };
    let row = "column \"label\" row 1 holds";
    assert_eq!(
        refused(Objective::Logistic, 2.0),
        format!("{row} 2: a label must be 0 or 1")
    );
    assert_eq!(
        refused(Objective::Poisson, -1.0),
        format!("{row} -1: a label must be a number from 0 to 1e30")
    );
    assert!(refused(Objective::Softmax { classes: 3 }, 3.0).starts_with(row));
    assert!(refused(Objective::Squared, f64::NAN).starts_with(row));
    assert!(refused(Objective::Logistic, 1.0).contains("all 2 rows have the label 1"));
}

#[test]
fn a_million_categories_leave_room_for_those_that_matter() {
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
            chance(row as u64)
                < if row.is_multiple_of(3) && row % 7 < 3 {
                    0.8
                } else {
                    0.2
                },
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
