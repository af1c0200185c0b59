//! Multiclass and ranking quality compared with LightGBM (`golden/peers.py`).

use std::collections::BTreeMap;

use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, TrainingSpec, metrics, train};

use super::uniform;

const ROWS: usize = 8_000;
const TRAIN_ROWS: usize = 6_000;
const QUERY_ROWS: usize = 20;

/// Four features with labels and queries. Returns the training partitions and the test set.
pub(super) fn rows(label: impl Fn([f64; 5]) -> f64) -> (Vec<Frame>, Frame) {
    let draw = |row: usize| std::array::from_fn(|column| uniform((row as u64) << 4 | column as u64));
    let samples: Vec<[f64; 5]> = (0..ROWS).map(draw).collect();
    let column = |name, value: &dyn Fn(usize) -> f64| Column::float(name, (0..ROWS).map(value).collect());
    let frame = Frame::new(vec![
        column("a", &|row| samples[row][0]),
        column("b", &|row| samples[row][1]),
        column("c", &|row| samples[row][2]),
        column("d", &|row| samples[row][3]),
        column("label", &|row| label(samples[row])),
        column("query", &|row| (row / QUERY_ROWS) as f64),
    ]);
    let frame = frame.unwrap();
    let parts = [0..2_000, 2_000..TRAIN_ROWS].map(|part| frame.slice(part).unwrap());
    (parts.to_vec(), frame.slice(TRAIN_ROWS..ROWS).unwrap())
}

/// A model with the settings of `peers.py`, plus overrides.
pub(super) fn model(parts: &[Frame], options: &[(&str, &str)], settings: &[(&str, f64)]) -> Model {
    let defaults = [("num_leaves", 15.0), ("n_estimators", 60.0)];
    let numbers = defaults.iter().chain(settings);
    let numbers: BTreeMap<String, f64> = numbers
        .map(|(name, value)| ((*name).to_owned(), *value))
        .collect();
    let options = options
        .iter()
        .map(|(name, word)| ((*name).to_owned(), (*word).to_owned()));
    let spec = TrainingSpec {
        algorithm: Algorithm::from_parameters("gradient_boosting", &numbers, &options.collect(), 0).unwrap(),
        features: ["a", "b", "c", "d"].map(FeatureSpec::numeric).to_vec(),
        label: Some("label".to_owned()),
        weight: None,
    };
    Model::new(train(&spec, parts).unwrap().artifact).unwrap()
}

/// A reference library's score, by JSON pointer into the golden file.
fn reference_score(path: &str) -> f64 {
    let golden: serde_json::Value = serde_json::from_str(include_str!("../golden/peers.json")).unwrap();
    golden.pointer(path).unwrap().as_f64().unwrap()
}

/// Mean NDCG@10 over all queries.
fn ndcg(labels: &[f64], scores: &[f64]) -> f64 {
    let dcg = |labels: &[f64], order: &[usize]| -> f64 {
        let gains = order.iter().take(10).enumerate();
        gains
            .map(|(rank, row)| (libm::exp2(labels[*row]) - 1.0) / libm::log2(rank as f64 + 2.0))
            .sum()
    };
    let query_ndcg = |(labels, scores): (&[f64], &[f64])| {
        let mut order: Vec<usize> = (0..labels.len()).collect();
        order.sort_by(|one, other| scores[*other].total_cmp(&scores[*one]));
        let actual = dcg(labels, &order);
        order.sort_by(|one, other| labels[*other].total_cmp(&labels[*one]));
        actual / dcg(labels, &order)
    };
    let queries = labels
        .chunks(QUERY_ROWS)
        .zip(scores.chunks(QUERY_ROWS))
        .map(query_ndcg);
    queries.sum::<f64>() / (labels.len() / QUERY_ROWS) as f64
}

#[test]
fn ranking_quality_matches_lightgbm() {
    let (parts, test_set) = rows(|[a, b, c, _, noise]| {
        (4.0 * a * b + f64::from(u8::from(c > 0.6)) + 0.7 * noise)
            .floor()
            .min(4.0)
    });
    let model = model(&parts, &[("objective", "lambdarank"), ("group", "query")], &[]);
    assert!(
        model.artifact().metrics["ndcg"] > 0.9,
        "{:?}",
        model.artifact().metrics
    );
    let actual = ndcg(
        test_set.floats("label").unwrap(),
        &model.predict(&test_set).unwrap(),
    );
    let reference = reference_score("/ndcg");
    assert!(
        actual > reference - 0.005,
        "an NDCG of {actual}, LightGBM's is {reference}"
    );
}

#[test]
fn multiclass_quality_matches_lightgbm() {
    let (parts, test_set) =
        rows(|[a, b, c, _, noise]| (3.0 * a * b + f64::from(u8::from(c > 0.6)) + 0.7 * noise).floor());
    let model = model(&parts, &[("objective", "multiclass")], &[("num_class", 5.0)]);
    let outputs = model.predict_with_probabilities(&test_set).unwrap();
    let labels = test_set.floats("label").unwrap();
    let rows = labels.iter().zip(outputs.probabilities.chunks(5));
    let loss: f64 = rows
        .map(|(label, probabilities)| -libm::log(probabilities[*label as usize]))
        .sum();
    let actual = loss / labels.len() as f64;
    let reference = reference_score("/log_loss");
    assert!(
        actual < reference + 0.01,
        "a log loss of {actual}, LightGBM's is {reference}"
    );
    let hits = labels
        .iter()
        .zip(&outputs.predictions)
        .filter(|(label, class)| label == class);
    assert!(
        hits.count() > labels.len() / 2,
        "the most probable class is the prediction"
    );
}

#[test]
fn calibration_quality_matches_scikit_learn() {
    let (parts, test_set) = rows(|[a, b, c, _, noise]| {
        f64::from(u8::from(
            2.0 * a * b + 0.4 * f64::from(u8::from(c > 0.6)) + 1.2 * noise > 1.2,
        ))
    });
    let labels = test_set.floats("label").unwrap();
    let brier = |method: &str| {
        let settings = [("num_leaves", 63.0), ("n_estimators", 200.0)];
        let model = model(&parts, &[("calibration", method)], &settings);
        metrics::brier(labels, &model.predict(&test_set).unwrap()).unwrap()
    };
    let uncalibrated = brier("none");
    for method in ["sigmoid", "isotonic"] {
        let actual = brier(method);
        let reference = reference_score(&format!("/brier/{method}"));
        assert!(
            actual < reference + 0.005,
            "{method}: {actual}, scikit-learn's is {reference}"
        );
        assert!(
            actual < uncalibrated - 0.003,
            "{method}: {actual} is no better than {uncalibrated}"
        );
    }
}
