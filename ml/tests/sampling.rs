//! Training on a set with negative sampling estimates the rows before sampling.

use std::collections::BTreeMap;

use covey_ml::evaluation::EvaluationSums;
use covey_ml::model::ModelOutputs;
use covey_ml::report::Report;
use covey_ml::sampling::{Sampling, WeightedRanking};
use covey_ml::training::curve::Curve;
use covey_ml::{
    Algorithm, Column, FeatureSpec, Frame, Model, Output, Partial, Task, TrainingSpec, metrics, train,
};

const SAMPLING: Sampling = Sampling { fraction: 0.25 };

/// Labels and probabilities with ties, and the same rows with each negative one four times.
fn sample_and_original() -> [(Vec<f64>, Vec<f64>); 2] {
    let row = |row: u32| {
        (
            f64::from(row % 7 + row % 3 > 5),
            f64::from(row % 7 + row % 5 + 1) / 12.0,
        )
    };
    let sample: Vec<(f64, f64)> = (0..210).map(row).collect();
    let repeated = |row: &(f64, f64)| std::iter::repeat_n(*row, SAMPLING.weight(row.0) as usize);
    let original = sample.iter().flat_map(repeated).unzip();
    [sample.into_iter().unzip(), original]
}

#[test]
fn metrics_equal_those_of_repeated_negative_rows() {
    let [sample, original] = sample_and_original();
    for output in [Output::Probability, Output::Number, Output::Class] {
        let outputs = |predictions: &[f64]| ModelOutputs {
            predictions: predictions.to_vec(),
            probabilities: match output {
                Output::Class => predictions
                    .iter()
                    .flat_map(|second| [1.0 - second, *second])
                    .collect(),
                _ => Vec::new(),
            },
        };
        let sums = |rows: std::ops::Range<usize>| {
            let labels = &sample.0[rows.clone()];
            let outputs = outputs(&sample.1[rows]);
            EvaluationSums::of_sample(output, (labels, labels), &outputs, Some(SAMPLING)).unwrap()
        };
        // The first partitions have no rows and no positive rows.
        let mut actual = sums(0..0);
        for rows in [0..3, 3..210] {
            actual.merge(&sums(rows)).unwrap();
        }
        let expected = EvaluationSums::of(output, &original.0, &outputs(&original.1)).unwrap();
        assert_eq!(actual.classes(), expected.classes());
        let actual = actual.metrics();
        let mut expected = expected.metrics();
        expected.insert("rows".to_owned(), 210.0);
        assert!(actual.keys().eq(expected.keys()));
        for (name, value) in expected {
            assert!((actual[&name] - value).abs() < 1e-12, "{output:?} {name}");
        }
    }
}

#[test]
fn ranking_metrics_equal_those_of_repeated_negative_rows() {
    let [(labels, scores), original] = sample_and_original();
    let weights: Vec<f64> = labels.iter().map(|label| SAMPLING.weight(*label)).collect();
    let ranking = WeightedRanking::new(&labels, &scores, &weights);
    let expected = metrics::average_precision(&original.0, &original.1).unwrap();
    assert!((ranking.average_precision() - expected).abs() < 1e-12);
    for rate in [0.01, 0.05, 0.5] {
        let expected = metrics::recall_at(&original.0, &original.1, rate).unwrap();
        assert!((ranking.recall_at(rate) - expected).abs() < 1e-12, "{rate}");
    }
}

#[test]
fn predictions_report_and_reference_describe_the_original_rows() {
    // Of the rows in `a`, 1,000 are positive and 4,000 negative. In `b`, 4,000 of 8,000 are positive.
    let groups = [
        ("a", 1.0, 1_000),
        ("a", 0.0, 1_000),
        ("b", 1.0, 4_000),
        ("b", 0.0, 1_000),
    ];
    let rows = groups.map(|(place, label, rows)| std::iter::repeat_n((Some(place.to_owned()), label), rows));
    let (places, labels) = rows.into_iter().flatten().unzip();
    let frame = Frame::new(vec![
        Column::text("place", places),
        Column::float("label", labels),
    ])
    .unwrap();
    for name in ["gradient_boosting", "logistic_regression"] {
        let algorithm = Algorithm::from_name(name, &BTreeMap::new(), 0).unwrap();
        let spec = TrainingSpec {
            algorithm: algorithm.with_sampling(Some(SAMPLING)),
            features: vec![FeatureSpec::categorical("place")],
            label: Some("label".to_owned()),
            weight: None,
        };
        let trained = train(&spec, std::slice::from_ref(&frame)).unwrap();
        let artifact = trained.artifact.clone();
        let profile = trained.profile.clone();
        let predictions = Model::new(artifact.clone()).unwrap().predict(&frame).unwrap();
        assert!((predictions[0] - 0.2).abs() < 0.002, "{name}: {}", predictions[0]);
        assert!((predictions[6_999] - 0.5).abs() < 0.002, "{name}");
        assert!((artifact.metrics["positive_share"] - 5.0 / 13.0).abs() < 1e-12);
        // A quarter of the original rows.
        assert!(
            profile.reference.rows.abs_diff(3_250) < 100,
            "{}",
            profile.reference.rows
        );
        let predicted: u64 = profile.reference.prediction.present().iter().sum();
        assert_eq!(predicted, profile.reference.rows);
        let task = Task::Report {
            spec,
            artifact,
            profile,
        };
        let Partial::Report(sums) = task.execute(&frame).unwrap() else {
            panic!("not a report");
        };
        let report = Report::new(
            (&trained.artifact, &trained.profile),
            &sums,
            &[],
            &Curve::default(),
        );
        let slices = report
            .slices
            .iter()
            .map(|slice| (slice.rows, slice.metrics["observed"]));
        assert_eq!(slices.collect::<Vec<_>>(), [(8_000, 0.5), (5_000, 0.2)]);
        let bins = report.calibration[0]
            .bins
            .iter()
            .map(|bin| (bin.rows, bin.observed));
        assert_eq!(bins.collect::<Vec<_>>(), [(5_000, 0.2), (8_000, 0.5)]);
        assert_eq!(report.rows, 7_000);
    }
}
