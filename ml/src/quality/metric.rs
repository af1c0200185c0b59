//! The metric vocabulary: names, directions, and the models that each metric fits.

use std::fmt;
use std::str::FromStr;

use super::classes::{self, THRESHOLD};
use crate::algorithm::Output;
use crate::error::{Error, Result};

/// The error text for an unknown name.
const NAMES: &str = "use auc, average_precision, log_loss, brier, calibration_error, precision, recall, \
    precision_at_THRESHOLD, recall_at_THRESHOLD, recall_at_K_percent, accuracy, macro_f1, precision:CLASS, recall:CLASS, mae, \
    rmse, r2, bias, pinball_at_QUANTILE, ndcg or ndcg_at_K";

/// The metrics without a parameter in their name.
const PLAIN: [Metric; 14] = [
    Metric::Auc,
    Metric::AveragePrecision,
    Metric::LogLoss,
    Metric::Brier,
    Metric::CalibrationError,
    Metric::Precision(THRESHOLD),
    Metric::Recall(THRESHOLD),
    Metric::Accuracy,
    Metric::MacroF1,
    Metric::Mae,
    Metric::Rmse,
    Metric::R2,
    Metric::Bias,
    Metric::Ndcg(None),
];

/// A quality metric. It is parsed from its name, and displayed as its canonical name.
#[derive(Debug, Clone, PartialEq)]
pub enum Metric {
    /// `auc`: the area under the ROC curve.
    Auc,
    /// `average_precision`: the area under the precision-recall curve.
    AveragePrecision,
    /// `log_loss`: the mean negative log probability of the label, in nats.
    LogLoss,
    /// `brier`: the mean squared difference between probability and label.
    Brier,
    /// `calibration_error`: the expected calibration error (ECE) over ten equal bins.
    CalibrationError,
    /// `precision_at_0.8`: the precision of probabilities at or above a threshold. `precision` uses 0.5.
    Precision(f64),
    /// `recall_at_0.8`: the recall of probabilities at or above a threshold. `recall` uses 0.5.
    Recall(f64),
    /// `recall_at_1_percent`: the recall within this percentage of rows, by descending score.
    RecallAtTop(f64),
    /// `accuracy`: the fraction of rows whose class is predicted correctly.
    Accuracy,
    /// `macro_f1`: the mean F1 score of the classes that occur as a label or prediction.
    MacroF1,
    /// `precision:CLASS`: the precision of one class.
    ClassPrecision(String),
    /// `recall:CLASS`: the recall of one class.
    ClassRecall(String),
    /// `mae`: the mean absolute error.
    Mae,
    /// `rmse`: the root mean squared error.
    Rmse,
    /// `r2`: the coefficient of determination.
    R2,
    /// `bias`: the mean of prediction minus label.
    Bias,
    /// `pinball_at_0.9`: the pinball loss at a quantile.
    Pinball(f64),
    /// `ndcg_at_10`: the mean NDCG of the queries, as in scikit-learn. `ndcg` is the variant that training reports: a cutoff
    /// of 30, gains of 2^label - 1, and 1 for a query without a relevant row.
    Ndcg(Option<u32>),
}

/// Which values of a metric are better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Higher values.
    Higher,
    /// Lower values.
    Lower,
    /// Values closer to zero.
    Zero,
}

impl Metric {
    /// The metrics to report for a model when the user names none. They need no class probabilities or queries.
    pub fn defaults(output: Output) -> Vec<Self> {
        match output {
            Output::Probability => vec![
                Self::Auc,
                Self::AveragePrecision,
                Self::LogLoss,
                Self::Brier,
                Self::CalibrationError,
                Self::Precision(THRESHOLD),
                Self::Recall(THRESHOLD),
                Self::Accuracy,
            ],
            Output::Class => vec![Self::Accuracy, Self::MacroF1],
            Output::Number => vec![Self::Mae, Self::Rmse, Self::R2, Self::Bias],
            Output::Cluster => Vec::new(),
            Output::Anomaly => vec![Self::Auc, Self::AveragePrecision],
        }
    }

    /// Which values are better.
    pub const fn direction(&self) -> Direction {
        match self {
            Self::Auc
            | Self::AveragePrecision
            | Self::Precision(_)
            | Self::Recall(_)
            | Self::RecallAtTop(_)
            | Self::Accuracy
            | Self::MacroF1
            | Self::ClassPrecision(_)
            | Self::ClassRecall(_)
            | Self::R2
            | Self::Ndcg(_) => Direction::Higher,
            Self::LogLoss
            | Self::Brier
            | Self::CalibrationError
            | Self::Mae
            | Self::Rmse
            | Self::Pinball(_) => Direction::Lower,
            Self::Bias => Direction::Zero,
        }
    }

    /// The lowest and highest possible values, which may be infinite.
    pub const fn range(&self) -> (f64, f64) {
        match self {
            Self::Auc
            | Self::AveragePrecision
            | Self::Brier
            | Self::CalibrationError
            | Self::Precision(_)
            | Self::Recall(_)
            | Self::RecallAtTop(_)
            | Self::Accuracy
            | Self::MacroF1
            | Self::ClassPrecision(_)
            | Self::ClassRecall(_)
            | Self::Ndcg(_) => (0.0, 1.0),
            Self::LogLoss | Self::Mae | Self::Rmse | Self::Pinball(_) => (0.0, f64::INFINITY),
            Self::R2 => (f64::NEG_INFINITY, 1.0),
            Self::Bias => (f64::NEG_INFINITY, f64::INFINITY),
        }
    }

    /// Whether the metric applies to this kind of prediction. Metrics that only use the order of scores also apply to numbers.
    pub const fn fits(&self, output: Output) -> bool {
        match self {
            Self::Auc | Self::AveragePrecision | Self::RecallAtTop(_) => {
                matches!(output, Output::Probability | Output::Number | Output::Anomaly)
            }
            Self::Bias | Self::Ndcg(_) => {
                matches!(output, Output::Probability | Output::Number)
            }
            Self::Brier | Self::CalibrationError | Self::Precision(_) | Self::Recall(_) => {
                matches!(output, Output::Probability)
            }
            Self::LogLoss
            | Self::Accuracy
            | Self::MacroF1
            | Self::ClassPrecision(_)
            | Self::ClassRecall(_) => matches!(output, Output::Probability | Output::Class),
            Self::Mae | Self::Rmse | Self::R2 | Self::Pinball(_) => matches!(output, Output::Number),
        }
    }

    /// Whether the metric needs [`super::Sample::probabilities`] for this kind of prediction.
    pub const fn needs_probabilities(&self, output: Output) -> bool {
        matches!((self, output), (Self::LogLoss, Output::Class))
    }

    /// Whether the metric needs [`super::Sample::queries`].
    pub const fn needs_queries(&self) -> bool {
        matches!(self, Self::Ndcg(_))
    }

    /// Checks that the metric applies to a model with this output and these class names.
    ///
    /// # Errors
    /// [`Error::Setting`] if it does not fit the output, or names a class that the model lacks.
    pub fn check_model(&self, output: Output, classes: &[String]) -> Result<()> {
        let invalid = |expected| Error::Setting {
            name: "metric",
            value: format!("`{self}`"),
            expected,
        };
        if !self.fits(output) {
            return Err(invalid(match output {
                Output::Probability => "it does not apply to a binary classifier",
                Output::Class => "it does not apply to a multiclass classifier",
                Output::Number => "it does not apply to a regression or ranking model",
                Output::Cluster => "it does not apply to a clustering model",
                Output::Anomaly => "it does not apply to an anomaly score; use auc or average_precision",
            }));
        }
        if let Self::ClassPrecision(name) | Self::ClassRecall(name) = self {
            let index = classes::index(name, classes).ok();
            if index.is_none_or(|index| output == Output::Probability && index > 1) {
                return Err(invalid("the model has no such class"));
            }
        }
        Ok(())
    }
}

impl FromStr for Metric {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let invalid = |expected| Error::Setting {
            name: "metric",
            value: format!("`{name}`"),
            expected,
        };
        match name.split_once(':') {
            Some(("precision", class)) if !class.is_empty() => {
                return Ok(Self::ClassPrecision(class.to_owned()));
            }
            Some(("recall", class)) if !class.is_empty() => return Ok(Self::ClassRecall(class.to_owned())),
            _ => {}
        }
        let Some((family, parameter)) = name.split_once("_at_") else {
            let plain = PLAIN.into_iter().find(|metric| metric.to_string() == name);
            return plain.ok_or_else(|| invalid(NAMES));
        };
        let number = |text: &str, is_valid: fn(f64) -> bool, expected| {
            let number = text.parse::<f64>().ok().filter(|number| is_valid(*number));
            number.ok_or_else(|| invalid(expected))
        };
        let threshold = || {
            let is_valid = |threshold: f64| (0.0..=1.0).contains(&threshold);
            number(parameter, is_valid, "the threshold must be between 0 and 1")
        };
        match (family, parameter.strip_suffix("_percent")) {
            ("recall", Some(percent)) => {
                let is_valid = |percent: f64| percent > 0.0 && percent <= 100.0;
                let expected = "the percentage must be above 0 and at most 100";
                number(percent, is_valid, expected).map(Self::RecallAtTop)
            }
            ("recall", None) => threshold().map(Self::Recall),
            ("precision", None) => threshold().map(Self::Precision),
            ("pinball", None) => {
                let is_valid = |quantile: f64| quantile > 0.0 && quantile < 1.0;
                number(parameter, is_valid, "the quantile must be above 0 and below 1").map(Self::Pinball)
            }
            ("ndcg", None) => match parameter.parse::<u32>() {
                Ok(cutoff) if cutoff > 0 => Ok(Self::Ndcg(Some(cutoff))),
                _ => Err(invalid("the cutoff must be a positive integer")),
            },
            _ => Err(invalid(NAMES)),
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auc => f.write_str("auc"),
            Self::AveragePrecision => f.write_str("average_precision"),
            Self::LogLoss => f.write_str("log_loss"),
            Self::Brier => f.write_str("brier"),
            Self::CalibrationError => f.write_str("calibration_error"),
            Self::Precision(threshold) if *threshold == THRESHOLD => f.write_str("precision"),
            Self::Precision(threshold) => write!(f, "precision_at_{threshold}"),
            Self::Recall(threshold) if *threshold == THRESHOLD => f.write_str("recall"),
            Self::Recall(threshold) => write!(f, "recall_at_{threshold}"),
            Self::RecallAtTop(percent) => write!(f, "recall_at_{percent}_percent"),
            Self::Accuracy => f.write_str("accuracy"),
            Self::MacroF1 => f.write_str("macro_f1"),
            Self::ClassPrecision(class) => write!(f, "precision:{class}"),
            Self::ClassRecall(class) => write!(f, "recall:{class}"),
            Self::Mae => f.write_str("mae"),
            Self::Rmse => f.write_str("rmse"),
            Self::R2 => f.write_str("r2"),
            Self::Bias => f.write_str("bias"),
            Self::Pinball(quantile) => write!(f, "pinball_at_{quantile}"),
            Self::Ndcg(None) => f.write_str("ndcg"),
            Self::Ndcg(Some(cutoff)) => write!(f, "ndcg_at_{cutoff}"),
        }
    }
}
