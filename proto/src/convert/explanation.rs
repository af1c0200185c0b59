//! Per-row feature contributions to model margins, for display and JSON output.

use serde_json::{Map, Value as Json, json};

use crate::v1::Explanations;

/// One margin of a row.
#[derive(Debug, Clone, PartialEq)]
pub struct Margin<'a> {
    pub name: &'a str,
    /// The base value: the expected margin when no input is known.
    pub expected: f64,
    /// Each input's contribution, by descending magnitude.
    pub contributions: Vec<(&'a str, f64)>,
}

impl Explanations {
    /// The margins of each row; empty for a rejected row.
    pub fn rows(&self) -> impl Iterator<Item = Vec<Margin<'_>>> {
        let width = (self.inputs.len() + 1) * self.margins.len();
        let rows = self.values.chunks_exact(width.max(1));
        rows.map(move |row| {
            let margins = row.chunks_exact(self.inputs.len() + 1).zip(&self.margins);
            let margins = margins.filter_map(|(values, name)| self.margin(values, name));
            margins.collect()
        })
    }

    fn margin<'a>(&'a self, values: &[f64], name: &'a str) -> Option<Margin<'a>> {
        let (expected, values) = values.split_last()?;
        if expected.is_nan() {
            return None;
        }
        let inputs = self.inputs.iter().map(String::as_str);
        let mut contributions: Vec<(&str, f64)> = inputs.zip(values.iter().copied()).collect();
        contributions.sort_by(|(_, left), (_, right)| right.abs().total_cmp(&left.abs()));
        Some(Margin {
            name,
            expected: *expected,
            contributions,
        })
    }
}

impl Margin<'_> {
    /// The base value plus all contributions.
    pub fn sum(&self) -> f64 {
        self.expected + self.contributions.iter().map(|(_, value)| value).sum::<f64>()
    }

    /// Converts to a JSON object, preserving the order of contributions.
    pub fn to_json(&self) -> Json {
        let contributions = self.contributions.iter();
        let contributions: Map<String, Json> = contributions
            .map(|(name, value)| ((*name).to_owned(), json!(value)))
            .collect();
        json!({ "name": self.name, "margin": self.sum(), "expected": self.expected, "added": contributions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contributions_are_sorted_by_magnitude_and_rejected_rows_have_no_margins() {
        let explanations = Explanations {
            inputs: ["wind", "origin"].map(str::to_owned).to_vec(),
            margins: ["early", "late"].map(str::to_owned).to_vec(),
            values: [[0.25, -0.5, 1.0, 0.0, 2.0, 0.0], [f64::NAN; 6]].concat(),
        };
        let rows: Vec<Vec<Margin<'_>>> = explanations.rows().collect();
        assert_eq!(rows[0][0].contributions, [("origin", -0.5), ("wind", 0.25)]);
        assert_eq!(
            rows[0][1].to_json().to_string(),
            r#"{"name":"late","margin":2.0,"expected":0.0,"added":{"origin":2.0,"wind":0.0}}"#
        );
        assert_eq!((rows.len(), rows[1].len()), (2, 0));
    }
}
