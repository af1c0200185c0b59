//! Formats model metrics, labelled with the rows that they were computed on.
//!
//! Invariant: in JSON, `metrics` holds every metric under its API name.

use std::collections::BTreeMap;

use covey_cli_core::output::{Card, Output, metric_json};
use covey_proto::metadata::HOLDOUT;
use serde_json::{Map, Value as Json};

/// Formats each value.
pub(crate) fn format(metrics: &BTreeMap<String, f64>, output: Output) -> Map<String, Json> {
    let entries = metrics.iter();
    entries
        .map(|(name, value)| (name.clone(), metric_json(*value, output)))
        .collect()
}

/// Splits training metrics into the held-out ones, without their prefix, and the in-sample ones.
pub(crate) fn split(
    metrics: &BTreeMap<String, f64>,
    output: Output,
) -> (Map<String, Json>, Map<String, Json>) {
    let mut holdout = Map::new();
    let mut in_sample = Map::new();
    for (name, value) in format(metrics, output) {
        match name.strip_prefix(HOLDOUT) {
            Some(name) => holdout.insert(name.to_owned(), value),
            None if name == "validation_loss" => holdout.insert(name, value),
            None => in_sample.insert(name, value),
        };
    }
    (holdout, in_sample)
}

/// Adds the metrics of a model that Covey trained to a card.
pub(crate) fn with_training_metrics(card: Card, metrics: &BTreeMap<String, f64>, output: Output) -> Card {
    let (holdout, in_sample) = split(metrics, output);
    let card = card.with("holdout metrics", holdout);
    match output {
        Output::Table => card.with("in-sample metrics", in_sample),
        Output::Json => card
            .with("in sample metrics", in_sample)
            .with("metrics", format(metrics, output)),
    }
}
