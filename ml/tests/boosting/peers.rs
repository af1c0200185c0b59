//! Multiclass and ranking quality compared with LightGBM (`golden/peers.py`).

use std::collections::BTreeMap;

use covey_ml::{Algorithm, Column, FeatureSpec, Frame, Model, TrainingSpec, metrics, train};

use super::chance;

const ROWS: usize = 8_000;
const LEARNT: usize = 6_000;
const QUERY: usize = 20;

/// Four features with labels and queries. Returns the training partitions and the test set.
pub(super) fn rows(label: impl Fn([f64; 5]) -> f64) -> (Vec<Frame>, Frame) {
    let draw = |row: usize| std::array::from_fn(|column| chance((row as u64) << 4 | column as u64));
    let drawn: Vec<[f64; 5]> = (0..ROWS).map(draw).collect();
    let column = |name, value: &dyn Fn(usize) -> f64| Column::float(name, (0..ROWS).map(value).collect());
    let frame = Frame::new(vec![
        column("a", &|row| drawn[row][0]),
        column("b", &|row| drawn[row][1]),
        column("c", &|row| drawn[row][2]),
        column("d", &|row| drawn[row][3]),
        column("label", &|row| label(drawn[row])),
        column("query", &|row| (row / QUERY) as f64),
    ]);
    let frame = frame.unwrap();
    let parts = [0..2_000, 2_000..LEARNT].map(|part| frame.slice(part).unwrap());
    (parts.to_vec(), frame.slice(LEARNT..ROWS).unwrap())
}

/// A model with the settings of `peers.py`, plus overrides.
pub(super) fn model(parts: &[Frame], words: &[(&str, &str)], settings: &[(&str, f64)]) -> Model {
    let ours = [("num_leaves", 15.0), ("n_estimators", 60.0)];
    let numbers = ours.iter().chain(settings);
    let numbers: BTreeMap<String, f64> = numbers
        .map(|(name, value)| ((*name).to_owned(), *value))
        .collect();
    let words = words
        .iter()
        .map(|(name, word)| ((*name).to_owned(), (*word).to_owned()));
    let spec = TrainingSpec {
        algorithm: Algorithm::worded("gradient_boosting", &numbers, &words.collect(), 0).unwrap(),
        features: ["a", "b", "c", "d"].map(FeatureSpec::numeric).to_vec(),
        label: Some("label".to_owned()),
        weight: None,
    };
    Model::new(train(&spec, parts).unwrap().artifact).unwrap()
}

/// A reference library's score, by JSON pointer into the golden file.
fn peers(path: &str) -> f64 {
    let golden: serde_json::Value = serde_json::from_str(include_str!("../golden/peers.json")).unwrap();
    golden.pointer(path).unwrap().as_f64().unwrap()
}

/// Mean NDCG@10 over all queries.
fn ndcg(labels: &[f64], scores: &[f64]) -> f64 {
    let worth = |labels: &[f64], order: &[usize]| -> f64 {
        let gains = order.iter().take(10).enumerate();
        gains
            .map(|(place, row)| (libm::exp2(labels[*row]) - 1.0) / libm::log2(place as f64 + 2.0))
            .sum()
    };
    let of_query = |(labels, scores): (&[f64], &[f64])| {
        let mut order: Vec<usize> = (0..labels.len()).collect();
        order.sort_by(|one, other| scores[*other].total_cmp(&scores[*one]));
        let found = worth(labels, &order);
        order.sort_by(|one, other| labels[*other].total_cmp(&labels[*one]));
        found / worth(labels, &order)
    };
    let queries = labels.chunks(QUERY).zip(scores.chunks(QUERY)).map(of_query);
    queries.sum::<f64>() / (labels.len() / QUERY) as f64
}

#[test]
fn an_order_is_learnt_as_well_as_by_lightgbm() {
    let (parts, others) = rows(|[a, b, c, _, luck]| {
        (4.0 * a * b + f64::from(u8::from(c > 0.6)) + 0.7 * luck)
            .floor()
            .min(4.0)
    });
    let model = model(&parts, &[("objective", "lambdarank"), ("group", "query")], &[]);
    assert!(
        model.artifact().metrics["ndcg"] > 0.9,
        "{:?}",
        model.artifact().metrics
    );
    let found = ndcg(others.floats("label").unwrap(), &model.predict(&others).unwrap());
    let theirs = peers("/ndcg");
    assert!(
        found > theirs - 0.005,
        "an NDCG of {found}, LightGBM's is {theirs}"
    );
}

#[test]
fn classes_are_told_apart_as_well_as_by_lightgbm() {
    let (parts, others) =
        rows(|[a, b, c, _, luck]| (3.0 * a * b + f64::from(u8::from(c > 0.6)) + 0.7 * luck).floor());
    let model = model(&parts, &[("objective", "multiclass")], &[("num_class", 5.0)]);
    let answers = model.answer(&others).unwrap();
    let labels = others.floats("label").unwrap();
    let rows = labels.iter().zip(answers.shares.chunks(5));
    let loss: f64 = rows
        .map(|(label, shares)| -libm::log(shares[*label as usize]))
        .sum();
    let (found, theirs) = (loss / labels.len() as f64, peers("/log_loss"));
    assert!(
        found < theirs + 0.01,
        "a log loss of {found}, LightGBM's is {theirs}"
    );
    let hits = labels
        .iter()
        .zip(&answers.predictions)
        .filter(|(label, class)| label == class);
    assert!(
        hits.count() > labels.len() / 2,
        "the most probable class is the prediction"
    );
}

#[test]
fn calibrated_probabilities_come_true_as_with_scikit_learn() {
    let (parts, others) = rows(|[a, b, c, _, luck]| {
        f64::from(u8::from(
            2.0 * a * b + 0.4 * f64::from(u8::from(c > 0.6)) + 1.2 * luck > 1.2,
        ))
    });
    let labels = others.floats("label").unwrap();
    let brier = |method: &str| {
        let settings = [("num_leaves", 63.0), ("n_estimators", 200.0)];
        let model = model(&parts, &[("calibration", method)], &settings);
        metrics::brier(labels, &model.predict(&others).unwrap()).unwrap()
    };
    let confident = brier("none");
    for method in ["sigmoid", "isotonic"] {
        let (found, theirs) = (brier(method), peers(&format!("/brier/{method}")));
        assert!(
            found < theirs + 0.005,
            "{method}: {found}, scikit-learn's is {theirs}"
        );
        assert!(
            found < confident - 0.003,
            "{method}: {found} is no better than {confident}"
        );
    }
}
