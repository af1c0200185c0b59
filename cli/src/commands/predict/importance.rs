//! Feature importance over a set of rows: each input's mean absolute contribution to the margin.

use covey_cli_core::output::{Listing, Output, metric_json};
use covey_proto::v1::Explanations;

/// Accumulated contributions.
#[derive(Debug, Default)]
pub(super) struct Importance {
    inputs: Vec<String>,
    margins: Vec<String>,
    /// The sum of absolute contributions, by margin and then by input.
    sums: Vec<f64>,
    rows: usize,
}

impl Importance {
    /// Adds the rows that were explained.
    pub(super) fn add(&mut self, explanations: &Explanations) {
        let inputs = explanations.inputs.len();
        self.inputs.clone_from(&explanations.inputs);
        self.margins.clone_from(&explanations.margins);
        self.sums.resize(inputs * self.margins.len(), 0.0);
        let width = (inputs + 1) * self.margins.len();
        let is_explained = |row: &&[f64]| !row[inputs].is_nan();
        for row in explanations
            .values
            .chunks_exact(width.max(1))
            .filter(is_explained)
        {
            let values = row.chunks_exact(inputs + 1).flat_map(|margin| &margin[..inputs]);
            for (sum, value) in self.sums.iter_mut().zip(values) {
                *sum += value.abs();
            }
            self.rows += 1;
        }
    }

    /// The mean absolute contributions, largest first.
    pub(super) fn listing(&self, output: Output) -> Listing {
        let mut listing = Listing::new(&["input", "margin", "mean amount"]);
        let width = self.inputs.len().max(1);
        let rows = self.rows.max(1) as f64;
        let margins = self.margins.iter().zip(self.sums.chunks(width));
        let lines = margins.flat_map(|(margin, sums)| {
            let inputs = self.inputs.iter().zip(sums);
            inputs.map(move |(input, sum)| (input, margin, sum / rows))
        });
        let mut lines: Vec<(&String, &String, f64)> = lines.collect();
        lines.sort_by(|(.., one), (.., other)| other.total_cmp(one));
        for (input, margin, mean) in lines {
            listing.row([
                input.as_str().into(),
                margin.as_str().into(),
                metric_json(mean, output),
            ]);
        }
        listing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn importance_uses_absolute_values_and_skips_rejected_rows() {
        let explanations = |values: &[f64]| Explanations {
            inputs: ["wind", "origin"].map(str::to_owned).to_vec(),
            margins: vec!["prediction".to_owned()],
            values: values.to_vec(),
        };
        let mut importance = Importance::default();
        importance.add(&explanations(&[0.5, -2.0, 1.0, f64::NAN, f64::NAN, f64::NAN]));
        importance.add(&explanations(&[-1.5, 1.0, 1.0]));
        let expected = serde_json::json!([
            {"input": "origin", "margin": "prediction", "mean_amount": 1.5},
            {"input": "wind", "margin": "prediction", "mean_amount": 1.0}
        ]);
        assert_eq!(importance.listing(Output::Json).json(), expected);
    }
}
