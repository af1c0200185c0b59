//! Model bytes are stable across releases. A fix that changes them must be noted in the changelog.

use std::collections::BTreeMap;

use covey_ml::{Algorithm, FeatureSpec, Output, TrainingSpec, sha256_hex, train};

use super::{Golden, features, split};

/// The SHA-256 prefix of each algorithm's model with default settings. The bytes of `gaussian_mixture` depend on the platform.
const EXPECTED: [(&str, &str); 8] = [
    ("logistic_regression", "4718f24331142234"),
    ("linear_regression", "56e804d3e3bb179f"),
    ("gradient_boosting", "9dfcd7c86acd022a"),
    ("gradient_boosting_regression", "037e587e5a3b9395"),
    ("decision_tree", "e65f9c5aff88e10e"),
    ("random_forest", "18a27d6b74c39e01"),
    ("naive_bayes", "f605e779d97d69d5"),
    ("k_means", "919090b1b64a3e67"),
];

#[test]
fn model_bytes_are_stable() {
    let rows = split(&Golden::load().frame());
    let digest = |(name, _): (&'static str, &str)| {
        let algorithm = Algorithm::from_name(name, &BTreeMap::new(), 7).unwrap();
        let label = match algorithm.output() {
            Output::Cluster | Output::Anomaly => None,
            Output::Number => Some("target".to_owned()),
            Output::Probability | Output::Class => Some("label".to_owned()),
        };
        let features: Vec<FeatureSpec> = features();
        let spec = TrainingSpec {
            algorithm,
            features,
            label,
            weight: None,
        };
        let artifact = train(&spec, &rows).unwrap().artifact;
        (name, sha256_hex(&artifact.to_bytes().unwrap())[..16].to_owned())
    };
    let actual = EXPECTED.map(digest);
    let expected = EXPECTED.map(|(name, digits)| (name, digits.to_owned()));
    assert_eq!(actual, expected);
}
