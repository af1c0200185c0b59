//! Per-row feature contributions to model margins, for display and JSON output.

use serde_json::{Map, Value as Json, json};

use crate::v1::Explanations;

/// One margin of a row.
#[derive(Debug, Clone, PartialEq)]
pub struct Margin<'a> {
    /// The margin's name.
    pub name: &'a str,
    /// The base value: the expected margin when no input is known.
    pub expected: f64,
    /// Each input's contribution, by descending magnitude.
    pub added: Vec<(&'a str, f64)>,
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
        let mut added: Vec<(&str, f64)> = inputs.zip(values.iter().copied()).collect();
        added.sort_by(|(_, one), (_, other)| other.abs().total_cmp(&one.abs()));
        Some(Margin {
            name,
            expected: *expected,
            added,
        })
    }
}

impl Margin<'_> {
    /// The base value plus all contributions.
    pub fn sum(&self) -> f64 {
        self.expected + self.added.iter().map(|(_, value)| value).sum::<f64>()
    }

    /// Converts to a JSON object, preserving the order of contributions.
    pub fn to_json(&self) -> Json {
        let added = self.added.iter();
        let added: Map<String, Json> = added
            .map(|(name, value)| ((*name).to_owned(), json!(value)))
            .collect();
        json!({ "name": self.name, "margin": self.sum(), "expected": self.expected, "added": added })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greatest_amounts_come_first_and_a_refused_row_has_no_margins() {
        let explanations = Explanations {
            inputs: ["wind", "origin"].map(str::to_owned).to_vec(),
            margins: ["early", "late"].map(str::to_owned).to_vec(),
            values: [[0.25, -0.5, 1.0, 0.0, 2.0, 0.0], [f64::NAN; 6]].concat(),
        };
        let rows: Vec<Vec<Margin<'_>>> = explanations.rows().collect();
        assert_eq!(rows[0][0].added, [("origin", -0.5), ("wind", 0.25)]);
        assert_eq!(
            rows[0][1].to_json().to_string(),
            r#"{"name":"late","margin":2.0,"expected":0.0,"added":{"origin":2.0,"wind":0.0}}"#
        );
        assert_eq!((rows.len(), rows[1].len()), (2, 0));
    }
}
