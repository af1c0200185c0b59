//! Named classes and clustering, compared with scikit-learn (`golden/classes.py`) and across worker counts.

use std::collections::BTreeMap;

use covey_ml::model::ModelOutputs;
use covey_ml::model::parameters::Parameters;
use covey_ml::training::run_trial;
use covey_ml::{
    Algorithm, Artifact, Column, FeatureSpec, Frame, Model, Output, Partial, Trainer, TrainingSpec, train,
};
use serde_json::Value;

fn golden(file: &str) -> Value {
    serde_json::from_str(file).unwrap()
}

fn expected() -> Value {
    golden(include_str!("golden/classes.json"))
}

/// The rows of `models.json` with the names of their classes.
fn rows() -> Frame {
    let rows = golden(include_str!("golden/models.json"));
    let expected = expected();
    let numbers = |name: &str| {
        let values = rows[name].as_array().unwrap().iter();
        values.map(|value| value.as_f64().unwrap_or(f64::NAN)).collect()
    };
    let texts = |values: &Value| {
        let values = values.as_array().unwrap().iter();
        values.map(|value| value.as_str().map(str::to_owned)).collect()
    };
    Frame::new(vec![
        Column::float("x", numbers("x")),
        Column::float("y", numbers("y")),
        Column::text("colour", texts(&rows["colour"])),
        Column::text("outcome", texts(&expected["labels"])),
    ])
    .unwrap()
}

fn partitions(frame: &Frame) -> Vec<Frame> {
    // One partition lacks a class, and one has a single row.
    let ranges = [0..2, 2..120, 120..121, 121..400];
    ranges.map(|range| frame.slice(range).unwrap()).into()
}

fn spec(algorithm: &str, parameters: &[(&str, f64)]) -> TrainingSpec {
    let parameters = parameters
        .iter()
        .map(|(name, value)| ((*name).to_owned(), *value));
    let algorithm = Algorithm::from_name(algorithm, &parameters.collect::<BTreeMap<_, _>>(), 5).unwrap();
    TrainingSpec {
        label: (algorithm.output() != Output::Cluster).then(|| "outcome".to_owned()),
        algorithm,
        features: vec![
            FeatureSpec::numeric("x"),
            FeatureSpec::numeric("y"),
            FeatureSpec::categorical("colour"),
        ],
        weight: None,
    }
}

fn predict_outputs(artifact: &Artifact, frame: &Frame) -> ModelOutputs {
    let loaded = Model::from_bytes(&artifact.to_bytes().unwrap()).unwrap();
    loaded.predict_with_probabilities(frame).unwrap()
}

#[track_caller]
fn all_close(actual: &[f64], reference: &Value, tolerance: f64) {
    let reference = reference.as_array().unwrap().iter();
    let reference: Vec<f64> = reference
        .flat_map(|row| row.as_array().unwrap())
        .map(|value| value.as_f64().unwrap())
        .collect();
    assert_eq!(actual.len(), reference.len());
    for (actual, reference) in actual.iter().zip(reference) {
        assert!(
            (actual - reference).abs() <= tolerance,
            "{actual} is not {reference}"
        );
    }
}

#[test]
fn multiclass_probabilities_match_scikit_learn() {
    let frame = rows();
    let expected = expected();
    let logistic = train(&spec("logistic_regression", &[("c", 0.7)]), &partitions(&frame))
        .unwrap()
        .artifact;
    assert_eq!(logistic.algorithm.classes(), ["chargeback", "fraud", "none"]);
    let Parameters::Softmax(actual) = &logistic.parameters else {
        panic!("{:?}", logistic.parameters)
    };
    let weights: Vec<f64> = actual.iter().flat_map(|class| class.weights.clone()).collect();
    all_close(&weights, &expected["coefficients"], 1e-8);
    all_close(
        &predict_outputs(&logistic, &frame).probabilities,
        &expected["logistic"],
        1e-9,
    );
    let bayes = train(
        &spec("naive_bayes", &[("variance_smoothing", 1e-3)]),
        &partitions(&frame),
    )
    .unwrap()
    .artifact;
    all_close(
        &predict_outputs(&bayes, &frame).probabilities,
        &expected["bayes"],
        1e-9,
    );
}

#[test]
fn every_classifier_supports_string_labels() {
    let frame = rows();
    let labels = frame.texts("outcome").unwrap();
    for algorithm in [
        "gradient_boosting",
        "random_forest",
        "decision_tree",
        "logistic_regression",
        "naive_bayes",
    ] {
        let artifact = train(&spec(algorithm, &[]), &partitions(&frame))
            .unwrap()
            .artifact;
        let model = Model::new(artifact.clone()).unwrap();
        assert_eq!(model.classes(), ["chargeback", "fraud", "none"], "{algorithm}");
        let actual = predict_outputs(&artifact, &frame);
        let correct = actual.predictions.iter().zip(labels.iter());
        let correct = correct.filter(|(class, label)| Some(&*model.classes()[**class as usize]) == *label);
        let correct = correct.count() as f64 / 400.0;
        assert!(
            correct > 0.6 && (artifact.metrics["accuracy"] - correct).abs() < 1e-12,
            "{algorithm}: {correct}"
        );
        assert!(
            artifact.metrics.contains_key("recall:fraud"),
            "{:?}",
            artifact.metrics
        );
        let sums = actual
            .probabilities
            .chunks(3)
            .map(|shares| shares.iter().sum::<f64>());
        assert!(
            sums.map(|sum| (sum - 1.0).abs()).fold(0.0, f64::max) < 1e-9,
            "{algorithm}"
        );
    }
}

#[test]
fn positive_class_is_the_second_by_name() {
    let frame = rows();
    let labels = frame.texts("outcome").unwrap().iter();
    let two = labels.map(|label| label.map(|name| if name == "none" { "ok" } else { "bad" }.to_owned()));
    let numbers = two
        .clone()
        .map(|label| f64::from(u8::from(label.as_deref() == Some("ok"))));
    let with = |column: Column| {
        let mut columns = frame.columns()[..3].to_vec();
        columns.push(column);
        Frame::new(columns).unwrap()
    };
    let texts = with(Column::text("outcome", two.collect()));
    let numbers = with(Column::float("outcome", numbers.collect()));
    for algorithm in ["gradient_boosting", "logistic_regression", "naive_bayes"] {
        let spec = spec(algorithm, &[]);
        let named = train(&spec, &partitions(&texts)).unwrap().artifact;
        let plain = train(&spec, &partitions(&numbers)).unwrap().artifact;
        assert_eq!(
            (named.output, named.algorithm.classes().len()),
            (Output::Probability, 2)
        );
        let named_outputs = predict_outputs(&named, &frame);
        let plain_outputs = predict_outputs(&plain, &frame);
        assert_eq!(
            named_outputs.predictions, plain_outputs.predictions,
            "{algorithm}"
        );
        assert_eq!(
            (
                named_outputs.probabilities.len(),
                plain_outputs.probabilities.len()
            ),
            (800, 0)
        );
        assert_eq!(named.metrics["auc_binned"], plain.metrics["auc_binned"]);
    }
}

#[test]
fn string_labels_for_regression_and_single_class_labels_are_rejected() {
    let frame = rows();
    let error_for = |algorithm: &str, parameters: &[(&str, f64)], frame: &Frame| {
        let spec = spec(algorithm, parameters);
        train(&spec, std::slice::from_ref(frame)).unwrap_err().to_string()
    };
    let number = error_for("linear_regression", &[], &frame);
    assert!(
        number.contains("label is a string column, but the algorithm is linear_regression"),
        "{number}"
    );
    let number = error_for("gradient_boosting_regression", &[], &frame);
    assert!(number.contains("objective is numeric"), "{number}");
    let labels = frame.texts("outcome").unwrap().iter();
    let is_fraud: Vec<bool> = labels.map(|label| label == Some("fraud")).collect();
    let one = error_for("naive_bayes", &[], &frame.filter(&is_fraud).unwrap());
    assert!(
        one.contains("have the label fraud, and naive_bayes needs both"),
        "{one}"
    );
}

#[test]
fn search_trials_support_named_classes() {
    use covey_ml::training::fold::{Fold, Split};
    let frame = rows();
    let spec = spec("gradient_boosting", &[("n_estimators", 10.0)]);
    let split = Split::by_group("colour", 2).unwrap().remove(0);
    let trial = TrainingSpec {
        algorithm: spec.algorithm.clone().for_fold(Fold {
            split,
            share: 1.0,
            seed: 1,
        }),
        ..spec
    };
    let outcome = run_trial(&trial, &partitions(&frame)).unwrap();
    assert!(
        outcome.metrics["log_loss"] > 0.0 && outcome.curve.len() == 10,
        "{outcome:?}"
    );
}

#[test]
fn k_means_inertia_is_close_to_scikit_learn() {
    let frame = rows();
    let expected = expected();
    for clusters in [2, 4, 8] {
        let reference = expected["inertia"][clusters.to_string()].as_f64().unwrap();
        // Compares one initialization with scikit-learn's best of fifty.
        let trained = train(
            &spec("k_means", &[("clusters", f64::from(clusters))]),
            &partitions(&frame),
        )
        .unwrap();
        let actual = trained.artifact.metrics["inertia"];
        assert!(
            actual < reference * 1.1 && actual > reference * (1.0 - 1e-6),
            "{clusters}: {actual} for {reference}"
        );
    }
}

/// Trains on `workers` workers that process their partitions in reverse, resuming from a serialized trainer after every step.
fn train_with(spec: &TrainingSpec, partitions: &[Frame], workers: usize) -> Vec<u8> {
    let mut trainer = Trainer::new(spec.clone(), partitions.len()).unwrap();
    while let Some(task) = trainer.next_task() {
        let mut partials: Vec<(usize, Partial)> = Vec::new();
        for worker in 0..workers {
            let assigned = (0..partitions.len())
                .rev()
                .filter(|index| index % workers == worker);
            partials.extend(assigned.map(|index| (index, task.execute(&partitions[index]).unwrap())));
        }
        partials.sort_by_key(|(index, _)| *index);
        let wire = partials
            .into_iter()
            .map(|(_, partial)| postcard::to_allocvec(&partial).unwrap());
        let partials = wire.map(|wire| postcard::from_bytes(&wire).unwrap()).collect();
        trainer.advance(partials).unwrap();
        let state = postcard::to_allocvec(&trainer).unwrap();
        trainer = postcard::from_bytes(&state).unwrap();
    }
    trainer.trained().unwrap().artifact.to_bytes().unwrap()
}

#[test]
fn worker_count_does_not_change_the_model_bytes() {
    let partitions = partitions(&rows());
    for algorithm in ["logistic_regression", "naive_bayes", "k_means"] {
        let spec = spec(algorithm, &[]);
        let baseline = train(&spec, &partitions).unwrap().artifact.to_bytes().unwrap();
        for workers in [1, 2, 3] {
            assert!(
                train_with(&spec, &partitions, workers) == baseline,
                "{algorithm} with {workers} workers"
            );
        }
    }
}
