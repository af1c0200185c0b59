//! The outputs of a model for a batch of rows.

use std::ops::Range;

use covey_formats::OutputSemantics;
use covey_state::Value;

/// The outputs of a model for a batch of rows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ModelScores {
    /// One prediction per row: a probability, a value, or the index of the cluster or most probable class.
    pub predictions: Vec<f64>,
    /// All outputs in row-major order, if the model has several per row.
    pub outputs: Vec<f64>,
    /// The values of each typed column; no columns if the model has none, or if it scored none of the rows.
    pub columns: Vec<Vec<Value>>,
}

impl ModelScores {
    /// Wraps a model's raw outputs and derives each row's prediction.
    pub(crate) fn new(meaning: OutputSemantics, scores: covey_formats::PredictionMatrix) -> Self {
        let rows = scores.values.chunks_exact(scores.width.max(1));
        let predictions = rows.map(|row| match (meaning, row) {
            (OutputSemantics::Classes, [_, positive]) => *positive,
            (OutputSemantics::Classes, classes) => argmax(classes),
            (OutputSemantics::Probability | OutputSemantics::Numbers, values) => values[0],
        });
        Self {
            predictions: predictions.collect(),
            outputs: if scores.width > 1 { scores.values } else { Vec::new() },
            columns: Vec::new(),
        }
    }

    /// The scores of a model with one output.
    pub fn single(predictions: Vec<f64>) -> Self {
        Self {
            predictions,
            ..Self::default()
        }
    }

    /// NaN for `rows` rows, with `width` outputs each for a multi-output model.
    pub fn nan(rows: usize, width: usize) -> Self {
        Self {
            predictions: vec![f64::NAN; rows],
            outputs: vec![f64::NAN; rows * width],
            columns: Vec::new(),
        }
    }

    /// Copies the scores of some rows to the indexes in `indexes`. A multi-output model has `width` outputs per row.
    pub fn put(&mut self, indexes: &[usize], scores: &Self, width: usize) {
        for (from, to) in indexes.iter().enumerate().take(scores.predictions.len()) {
            self.predictions[*to] = scores.predictions[from];
            let scores = &scores.outputs[from * width..(from + 1) * width];
            self.outputs[to * width..(to + 1) * width].copy_from_slice(scores);
        }
        self.pad_columns(scores.columns.len());
        for (column, values) in self.columns.iter_mut().zip(&scores.columns) {
            indexes
                .iter()
                .zip(values)
                .for_each(|(to, value)| column[*to].clone_from(value));
        }
    }

    /// Makes sure that there are `count` typed columns with a value for every row, by adding nulls.
    pub fn pad_columns(&mut self, count: usize) {
        self.columns.resize_with(count.max(self.columns.len()), Vec::new);
        for column in &mut self.columns {
            column.resize(self.predictions.len(), Value::Null);
        }
    }

    /// The scores for some of the rows.
    pub fn slice(&self, rows: Range<usize>) -> Self {
        let width = self
            .outputs
            .len()
            .checked_div(self.predictions.len())
            .unwrap_or(0);
        Self {
            outputs: self.outputs[rows.start * width..rows.end * width].to_vec(),
            columns: self.columns.iter().map(|it| it[rows.clone()].to_vec()).collect(),
            predictions: self.predictions[rows].to_vec(),
        }
    }

    /// Adds the scores for more rows.
    pub fn append(&mut self, more: Self) {
        self.pad_columns(more.columns.len());
        self.predictions.extend(more.predictions);
        self.outputs.extend(more.outputs);
        self.columns
            .iter_mut()
            .zip(more.columns)
            .for_each(|(column, values)| column.extend(values));
        self.pad_columns(0);
    }

    /// Whether the scores are bitwise equal.
    pub fn bitwise_eq(&self, others: &Self) -> bool {
        let equal = |these: &[f64], others: &[f64]| {
            let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
            bits(these) == bits(others)
        };
        equal(&self.predictions, &others.predictions)
            && equal(&self.outputs, &others.outputs)
            && self.columns == others.columns
    }

    /// Expands the scores, `width` for each row if there are several, to `rows` rows of which only those at `indexes` were scored.
    /// The others are NaN.
    pub fn scatter(&self, indexes: &[usize], rows: usize, width: usize) -> Self {
        let mut scattered = Self::nan(rows, width);
        scattered.put(indexes, self, width);
        scattered
    }
}

/// The index of the first maximum; NaN if any value is missing.
pub fn argmax(classes: &[f64]) -> f64 {
    let mut best = 0;
    for (index, value) in classes.iter().enumerate() {
        if value.is_nan() {
            return f64::NAN;
        }
        if *value > classes[best] {
            best = index;
        }
    }
    best as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_columns_are_null_in_the_rows_that_were_not_scored() {
        let scored = |id| ModelScores {
            columns: vec![vec![Value::Int64(id)]],
            ..ModelScores::single(vec![0.5])
        };
        let mut all = ModelScores::nan(1, 0);
        [scored(7), ModelScores::nan(1, 0), scored(8)]
            .into_iter()
            .for_each(|part| all.append(part));
        assert_eq!(
            all.columns,
            [[Value::Null, Value::Int64(7), Value::Null, Value::Int64(8)]]
        );
        let scattered = all.slice(3..4).scatter(&[1], 2, 0);
        assert_eq!(scattered.columns, [[Value::Null, Value::Int64(8)]]);
    }
}
