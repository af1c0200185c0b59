//! Evaluation sums of a training set with negative sampling.
//!
//! Invariant: the metrics are those of the same rows with each negative one repeated by its weight. Only `rows` counts the sample.

use serde::{Deserialize, Serialize};

use super::EvaluationSums;
use crate::algorithm::Output;
use crate::boosting::message::check_size;
use crate::error::Result;
use crate::model::ModelOutputs;
use crate::sampling::{Sampling, UNIT};

/// Sums whose counts are weighted, in multiples of [`UNIT`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SampledSums {
    /// The unweighted number of rows.
    pub(super) rows: u64,
    /// The weight of a negative row.
    pub(crate) negative_units: u64,
    pub(super) weighted: Box<EvaluationSums>,
}

impl EvaluationSums {
    /// Like [`EvaluationSums::of`], but estimates the sums before sampling. `stored_labels` are the labels as the training set
    /// has them, which differ from `labels` if the model numbers its classes differently.
    pub fn of_sample(
        output: Output,
        (labels, stored_labels): (&[f64], &[f64]),
        outputs: &ModelOutputs,
        sampling: Option<Sampling>,
    ) -> Result<EvaluationSums> {
        let sampling = match sampling {
            Some(sampling) if output.is_supervised() => sampling,
            _ => return EvaluationSums::of(output, labels, outputs),
        };
        check_size("label vector", outputs.predictions.len(), labels.len())?;
        check_size("label vector", labels.len(), stored_labels.len())?;
        let stratum = |is_negative: bool, units: u64| {
            let select = |values: &[f64]| -> Vec<f64> {
                let rows = values.chunks((values.len() / labels.len().max(1)).max(1));
                let rows = rows
                    .zip(stored_labels)
                    .filter(|(_, label)| (**label == 0.0) == is_negative);
                rows.flat_map(|(values, _)| values).copied().collect()
            };
            let outputs = ModelOutputs {
                predictions: select(&outputs.predictions),
                probabilities: select(&outputs.probabilities),
            };
            EvaluationSums::of(output, &select(labels), &outputs).map(|sums| sums.repeated(units))
        };
        let mut weighted = stratum(true, sampling.units(0.0))?;
        weighted.merge(&stratum(false, UNIT)?)?;
        Ok(EvaluationSums::Sampled(SampledSums {
            rows: labels.len() as u64,
            negative_units: sampling.units(0.0),
            weighted: Box::new(weighted),
        }))
    }

    /// The sums if every row occurred this many times.
    fn repeated(mut self, times: u64) -> EvaluationSums {
        match &mut self {
            EvaluationSums::Probability(sums) => sums.repeat(times),
            EvaluationSums::Class(sums) => sums.repeat(times),
            EvaluationSums::Two(sums, classes) => {
                sums.repeat(times);
                classes.repeat(times);
            }
            EvaluationSums::Number(sums) => {
                sums.squared_error *= times as f64;
                sums.absolute_error *= times as f64;
                sums.labels.squared_deviations *= times as f64;
                sums.labels.count *= times;
            }
            EvaluationSums::Cluster(_) | EvaluationSums::Anomaly(_) | EvaluationSums::Sampled(_) => {}
        }
        self
    }
}

impl super::ProbabilitySums {
    fn repeat(&mut self, times: u64) {
        let totals = [&mut self.rows, &mut self.positives, &mut self.correct].into_iter();
        let counts = totals
            .chain(&mut self.negatives_by_score)
            .chain(&mut self.positives_by_score);
        counts.for_each(|count| *count *= times);
        self.loss *= times as f64;
        self.squared_error *= times as f64;
    }
}
