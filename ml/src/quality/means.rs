//! Metrics that are means over rows, or functions of such means.

use super::{Influence, Sample};
use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::metrics::calibration::{self, CALIBRATION_BINS};
use crate::metrics::row_log_loss;

/// The mean absolute value of a standard normal variable.
const MEAN_ABSOLUTE_NORMAL: f64 = 0.797_884_560_802_865_4;

pub(super) fn log_loss(sample: &Sample<'_>) -> Result<Influence> {
    let rows = sample.labels.len();
    if sample.output == Output::Probability {
        let positives = sample.labels.iter().filter(|label| **label > 0.5).count();
        let rare = positives.min(rows - positives).max(1);
        let losses = sample
            .rows()
            .map(|(label, prediction)| row_log_loss(label, prediction));
        return Ok(Influence {
            // The loss of a row of the rarer class for which the model only predicts the base rate.
            resolution: libm::log(rows as f64 / rare as f64) / rows as f64,
            ..Influence::of_mean(losses)
        });
    }
    let classes = sample.probabilities.len() / rows;
    if classes == 0 || classes * rows != sample.probabilities.len() {
        return Err(Error::Setting {
            name: "metric",
            value: "`log_loss`".to_owned(),
            expected: "a multiclass model needs all class probabilities for it; use accuracy or macro_f1",
        });
    }
    // An unseen class has probability 0.
    let loss = |(label, probabilities): (&f64, &[f64])| {
        row_log_loss(1.0, probabilities.get(*label as usize).copied().unwrap_or(0.0))
    };
    let labeled = sample
        .labels
        .iter()
        .zip(sample.probabilities.chunks_exact(classes));
    Ok(Influence {
        resolution: libm::log(classes as f64) / rows as f64,
        ..Influence::of_mean(labeled.map(loss))
    })
}

pub(super) fn brier(sample: &Sample<'_>) -> Influence {
    mean_error(sample, |error| error * error)
}

pub(super) fn bias(sample: &Sample<'_>) -> Influence {
    mean_error(sample, |error| error)
}

pub(super) fn mae(sample: &Sample<'_>) -> Influence {
    mean_error(sample, f64::abs)
}

pub(super) fn pinball(sample: &Sample<'_>, quantile: f64) -> Influence {
    mean_error(sample, |error| (-quantile * error).max((1.0 - quantile) * error))
}

pub(super) fn rmse(sample: &Sample<'_>) -> Influence {
    let mut influence = mean_error(sample, |error| error * error);
    influence.value = influence.value.sqrt();
    if influence.value > 0.0 {
        for term in &mut influence.terms {
            *term /= 2.0 * influence.value;
        }
    }
    influence
}

pub(super) fn r2(sample: &Sample<'_>) -> Result<Influence> {
    if sample.labels.iter().all(|label| *label == sample.labels[0]) {
        return Err(Error::TooFew {
            what: "distinct labels",
            actual: 1,
            needed: 2,
        });
    }
    let mean = sample.labels.iter().sum::<f64>() / sample.labels.len() as f64;
    let total = Influence::of_mean(sample.labels.iter().map(|label| (label - mean) * (label - mean)));
    let mut influence = mean_error(sample, |error| error * error);
    let unexplained = influence.value / total.value;
    for (term, total_term) in influence.terms.iter_mut().zip(&total.terms) {
        *term = (unexplained * total_term - *term) / total.value;
    }
    influence.value = 1.0 - unexplained;
    Ok(influence)
}

/// The mean error of the rows, each with the sign of its bin's mean error.
pub(super) fn calibration_error(sample: &Sample<'_>) -> Result<Influence> {
    let bins = calibration::table(sample.labels, sample.predictions)?;
    let mut variances = [0.0; CALIBRATION_BINS];
    let signed_error = |(label, prediction): (f64, f64)| {
        let index = calibration::bin_of(prediction);
        let error = prediction - label;
        variances[index] += error * error;
        error * (bins[index].predicted - bins[index].observed).signum()
    };
    let mut influence = Influence::of_mean(sample.rows().map(signed_error));
    let rows = sample.labels.len() as f64;
    influence.value = influence.value.max(0.0);
    influence.resolution = 1.0 / rows;
    // Even a calibrated model has gaps in a sample, and their absolute values do not cancel.
    let deviations: f64 = variances.iter().map(|variance: &f64| variance.sqrt()).sum();
    influence.inflation = MEAN_ABSOLUTE_NORMAL * deviations / rows;
    Ok(influence)
}

/// The mean of a function of prediction minus label.
fn mean_error(sample: &Sample<'_>, loss: impl Fn(f64) -> f64) -> Influence {
    let mut influence = Influence::of_mean(sample.rows().map(|(label, prediction)| loss(prediction - label)));
    if sample.output == Output::Probability {
        influence.resolution = 1.0 / sample.labels.len() as f64;
    }
    influence
}
