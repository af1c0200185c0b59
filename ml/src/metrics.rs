//! Exact metrics over gathered rows, without their uncertainty. [`crate::quality`] has the full vocabulary.
//!
//! Invariant: every function of labels rejects empty input and vectors of different lengths.

pub mod calibration;

use crate::algorithm::Output;
use crate::boosting::ranking::mean_ndcg;
use crate::clusters::members::squared_distance;
use crate::error::{Error, Result};
use crate::frame::Frame;
use crate::model::Artifact;
use crate::model::parameters::Parameters;
use crate::preprocess::encode::Encoder;
use crate::quality::{Metric, Sample};
use crate::training::growing::query_ids;

/// −ln of the probability given to the label, the probability clipped to [ε, 1 − ε] as scikit-learn does for
/// f64.
pub(crate) fn row_log_loss(label: f64, prediction: f64) -> f64 {
    let clipped = prediction.clamp(f64::EPSILON, 1.0 - f64::EPSILON);
    -libm::log(if label > 0.5 { clipped } else { 1.0 - clipped })
}

/// Area under the ROC curve: the fraction of correctly ranked (positive, negative) pairs, counting ties as half.
pub fn auc(labels: &[f64], scores: &[f64]) -> Result<f64> {
    binary(&Metric::Auc, Output::Number, labels, scores)
}

/// Average precision: the precision at each threshold, weighted by the increase in recall. Tied scores form one threshold.
pub fn average_precision(labels: &[f64], scores: &[f64]) -> Result<f64> {
    binary(&Metric::AveragePrecision, Output::Number, labels, scores)
}

/// Recall within the top `rate` fraction of rows by score. Rows tied at the cutoff count proportionally.
pub fn recall_at(labels: &[f64], scores: &[f64], rate: f64) -> Result<f64> {
    binary(&Metric::RecallAtTop(100.0 * rate), Output::Number, labels, scores)
}

/// Mean NDCG at 30 with exponential gains, as in LightGBM. Rows with the same value in `column` form a query.
pub fn ndcg(labels: &[f64], scores: &[f64], queries: &Frame, column: &str) -> Result<f64> {
    check(labels, scores)?;
    if queries.rows() != labels.len() {
        return Err(Error::Shape {
            what: "query column",
            expected: labels.len(),
            actual: queries.rows(),
        });
    }
    mean_ndcg(&query_ids(queries, column)?, labels, scores)
}

/// The sum of the squared distances of the encoded rows from their nearest centres. `None` unless the model is a clustering.
pub fn inertia(model: &Artifact, rows: &Frame) -> Result<Option<f64>> {
    let Parameters::KMeans { centres } = &model.parameters else {
        return Ok(None);
    };
    let design = Encoder::new(&model.preprocessor).encode(rows)?;
    let mut sum = 0.0;
    let mut dense = vec![0.0; design.columns()];
    for row in 0..design.rows() {
        design.row(row).write_dense(&mut dense);
        let distances = centres.iter().map(|centre| squared_distance(centre, &dense));
        sum += distances.fold(f64::INFINITY, f64::min);
    }
    Ok(Some(sum))
}

/// Mean −ln probability of the label, in nats.
pub fn log_loss(labels: &[f64], probabilities: &[f64]) -> Result<f64> {
    binary(&Metric::LogLoss, Output::Probability, labels, probabilities)
}

/// Mean squared difference between probability and label.
pub fn brier(labels: &[f64], probabilities: &[f64]) -> Result<f64> {
    Metric::Brier.value(&Sample::new(Output::Probability, labels, probabilities))
}

fn binary(metric: &Metric, output: Output, labels: &[f64], predictions: &[f64]) -> Result<f64> {
    check_binary(labels)?;
    metric.value(&Sample::new(output, labels, predictions))
}

/// Rejects labels other than 0 and 1, for which these metrics are meaningless.
fn check_binary(labels: &[f64]) -> Result<()> {
    let other = labels.iter().position(|label| *label != 0.0 && *label != 1.0);
    other.map_or(Ok(()), |row| {
        Err(Error::Value {
            name: "label".to_owned(),
            row,
            value: labels[row],
            expected: "a label must be 0 or 1",
        })
    })
}

/// Rejects empty input, vectors of different lengths and values that are not finite.
pub(crate) fn check(labels: &[f64], predictions: &[f64]) -> Result<()> {
    if labels.len() != predictions.len() {
        let expected = labels.len();
        let actual = predictions.len();
        return Err(Error::Shape {
            what: "prediction vector",
            expected,
            actual,
        });
    }
    if labels.is_empty() {
        return Err(Error::TooFew {
            what: "rows",
            actual: 0,
            needed: 1,
        });
    }
    if labels.iter().chain(predictions).all(|value| value.is_finite()) {
        return Ok(());
    }
    Err(Error::NotFinite {
        what: "a label or prediction",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn average_precision_and_recall_match_known_values() {
        let labels = [0.0, 0.0, 1.0, 1.0];
        // The example in the documentation of scikit-learn's `average_precision_score`.
        let found = average_precision(&labels, &[0.1, 0.4, 0.35, 0.8]).unwrap();
        assert!((found - 0.833_333_333_333).abs() < 1e-9, "{found}");
        assert_eq!(average_precision(&labels, &[0.5; 4]), Ok(0.5));
        let recall = |rate| recall_at(&labels, &[0.1, 0.4, 0.35, 0.8], rate).unwrap();
        assert_eq!(
            [0.0, 0.125, 0.25, 0.5, 0.75, 1.0].map(recall),
            [0.0, 0.25, 0.5, 0.5, 1.0, 1.0]
        );
        assert_eq!(
            recall_at(&labels, &[0.5; 4], 0.5),
            Ok(0.5),
            "tied rows count proportionally"
        );
        assert!(average_precision(&[0.0, 0.0], &[0.1, 0.2]).is_err());
        assert!(recall_at(&[2.0, 0.0], &[0.1, 0.2], 0.5).is_err());
    }
}
