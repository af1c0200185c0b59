//! Checks that the Prometheus rules and the Grafana dashboard are well formed and query only metrics that nodes export.

use std::collections::BTreeSet;

use serde_json::Value;

use super::violation;
use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

/// Suffixes that Prometheus appends to histogram names.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];

/// All violations in the file, which is YAML or JSON.
pub(super) fn check(file: &SourceFile, tree: &Tree) -> Vec<Violation> {
    let document: Value = match serde_saphyr::from_str(&file.text) {
        Ok(document) => document,
        Err(error) => return vec![violation(&file.path, 1, format!("not YAML or JSON: {error}"))],
    };
    let incomplete = rules(&document).filter_map(|rule| {
        let name = rule["alert"].as_str().unwrap_or_default();
        let has_all =
            !name.is_empty() && rule["expr"].is_string() && rule["annotations"]["summary"].is_string();
        let advice = "an alert needs a name, an expression and a summary";
        (!has_all).then(|| violation(&file.path, file.line_of(name), advice))
    });
    let sources: Vec<&str> = tree
        .files()
        .iter()
        .filter(|file| file.is_rust())
        .map(|file| file.text.as_str())
        .collect();
    let unknown = metrics(&file.text)
        .into_iter()
        .filter(|name| !sources.iter().any(|text| text.contains(&format!("\"{name}\""))))
        .map(|name| {
            violation(
                &file.path,
                file.line_of(name),
                format!("no node exports the metric {name}"),
            )
        });
    incomplete.chain(unknown).collect()
}

fn rules(document: &Value) -> impl Iterator<Item = &Value> {
    let groups = document["groups"].as_array().into_iter().flatten();
    groups.flat_map(|group| group["rules"].as_array().into_iter().flatten())
}

/// Returns the Covey metric names in `text`, without histogram suffixes.
fn metrics(text: &str) -> BTreeSet<&str> {
    let is_name_character = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let words = text.split(|character| !is_name_character(character));
    words
        .filter(|word| word.starts_with("covey_"))
        .map(|name| {
            HISTOGRAM_SUFFIXES
                .iter()
                .find_map(|suffix| name.strip_suffix(suffix))
                .unwrap_or(name)
        })
        .collect()
}

#[test]
fn metric_names_are_extracted_without_histogram_suffixes() {
    let expression = "sum(rate(covey_a_seconds_bucket[5m])) / covey_b_total{job=\"covey\"}";
    assert_eq!(
        metrics(expression),
        BTreeSet::from(["covey_a_seconds", "covey_b_total"])
    );
}
