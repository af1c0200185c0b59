//! The demo's own counts: rows, predictions, latencies, and samples of served feature vectors that are later compared with a
//! training set.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use covey_ml::metrics;
use covey_proto::v1;

use super::flights::Flight;
use super::replay::PushAck;
use super::timeline::month_name;

/// The first month in which flights are predicted.
pub(super) const FIRST_MONTH: u32 = 4;

/// The deployments that predict every flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Model {
    /// Retrained when its inputs drift.
    Retrained,
    /// Never retrained; always serves the first version.
    Frozen,
    /// Trained without window features, and never retrained.
    Plain,
    /// Boosted trees in place of a logistic regression, and never retrained.
    Boosted,
    /// Trained by XGBoost.
    Xgboost,
    /// Trained by LightGBM.
    Lightgbm,
}

impl Model {
    pub(super) const ALL: [Self; 6] = [
        Self::Retrained,
        Self::Frozen,
        Self::Plain,
        Self::Boosted,
        Self::Xgboost,
        Self::Lightgbm,
    ];
    /// The models that Covey has trained, which `serving.yaml` deploys.
    pub(super) const NATIVE: [Self; 4] = [Self::Retrained, Self::Frozen, Self::Plain, Self::Boosted];

    /// The deployment's name.
    pub(super) const fn deployment(self) -> &'static str {
        match self {
            Self::Retrained => "flight-delay",
            Self::Frozen => "flight-delay-frozen",
            Self::Plain => "flight-delay-plain",
            Self::Boosted => "flight-delay-boosted",
            Self::Xgboost => "flight-delay-xgboost",
            Self::Lightgbm => "flight-delay-lightgbm",
        }
    }
}

/// Whether this request also asks for the features that the model saw, to compare them with a training set later.
pub(super) fn is_sampled(flights: &[&Flight], one_in: u32) -> bool {
    flights
        .first()
        .is_some_and(|flight| crc32c::crc32c(flight.id.as_bytes()).is_multiple_of(one_in))
}

/// The outcome of a prediction request.
pub(super) struct PredictOutcome {
    pub(super) model: Model,
    pub(super) latency: Duration,
    pub(super) reply: v1::PredictReply,
    /// Errors of earlier attempts on nodes that were up.
    pub(super) errors: Vec<String>,
}

/// A feature vector as the model saw it.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) flight: Flight,
    pub(super) features: Vec<(String, v1::Value)>,
}

/// Scores and outcomes of one model in one month.
#[derive(Debug, Default)]
struct MonthScores {
    late: Vec<f64>,
    score: Vec<f64>,
}

/// All counts.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) offered: u64,
    pub(super) accepted: u64,
    pub(super) rejected: u64,
    pub(super) reasons: BTreeMap<String, u64>,
    pub(super) predictions: u64,
    /// Flights without a prediction or with a score that is not a number, and flights of requests that failed on a node that was up,
    /// even if a retry succeeded.
    pub(super) errors: u64,
    pub(super) error_reasons: BTreeMap<String, u64>,
    /// Labels that matched a prediction, and those that did not.
    pub(super) labels_joined: u64,
    pub(super) labels_unmatched: u64,
    pub(super) versions: BTreeMap<u64, u64>,
    pub(super) samples: Vec<Sample>,
    /// The month and the latency in milliseconds of every request.
    pub(super) latencies: Vec<(u32, f64)>,
    scored: BTreeMap<(Model, u32), MonthScores>,
}

impl Tally {
    /// Counts acknowledged pushes.
    pub(super) fn record_pushes(&mut self, pushed: Vec<PushAck>) {
        for PushAck { offered, reply, .. } in pushed {
            self.offered += offered as u64;
            self.accepted += reply.accepted;
            self.rejected += reply.refused.len() as u64;
            for row in reply.refused {
                *self.reasons.entry(row.reason).or_default() += 1;
            }
        }
    }

    /// Records the predictions of one request.
    pub(super) fn record_predictions(&mut self, flights: &[&Flight], outcome: PredictOutcome) {
        let PredictOutcome {
            model,
            latency,
            reply,
            errors,
        } = outcome;
        let Some(month) = flights.first().map(|flight| flight.month) else {
            return;
        };
        for error in errors {
            self.record_errors(error, flights.len());
        }
        self.latencies.push((month, latency.as_secs_f64() * 1e3));
        self.predictions += reply.predictions.len() as u64;
        let missing = flights.len().saturating_sub(reply.predictions.len());
        if missing > 0 {
            self.record_errors("rows without an answer".to_owned(), missing);
        }
        if model == Model::Retrained {
            *self.versions.entry(reply.version).or_default() += flights.len() as u64;
            self.sample(flights, reply.features.as_ref());
        }
        for (flight, score) in flights.iter().zip(&reply.predictions) {
            if !score.is_finite() {
                self.record_errors("no number".to_owned(), 1);
            } else if let Some(late) = flight.late() {
                let scored = self.scored.entry((model, flight.month)).or_default();
                scored.late.push(f64::from(u8::from(late)));
                scored.score.push(*score);
            }
        }
    }

    fn record_errors(&mut self, reason: String, rows: usize) {
        self.errors += rows as u64;
        *self.error_reasons.entry(reason).or_default() += rows as u64;
    }

    fn sample(&mut self, flights: &[&Flight], features: Option<&v1::Table>) {
        let Some(table) = features else { return };
        for (row, flight) in flights.iter().enumerate() {
            let value = |column: &v1::TableColumn| {
                (
                    column.name.clone(),
                    column.values.get(row).cloned().unwrap_or_default(),
                )
            };
            let features = table.columns.iter().map(value).collect();
            self.samples.push(Sample {
                flight: (*flight).clone(),
                features,
            });
        }
    }

    /// Area under the ROC curve by month.
    pub(super) fn auc(&self, model: Model) -> Result<BTreeMap<u32, f64>> {
        self.by_month(model, |scored| Ok(metrics::auc(&scored.late, &scored.score)?))
    }

    /// Log loss by month.
    pub(super) fn log_loss(&self, model: Model) -> Result<BTreeMap<u32, f64>> {
        self.by_month(model, |scored| {
            Ok(metrics::log_loss(&scored.late, &scored.score)?)
        })
    }

    /// The result of a month, as one line.
    pub(super) fn month_line(&self, month: u32) -> Result<String> {
        // Computes this month only, because the next one may have begun and have too few flights for a metric.
        let model_auc = |model| match self.scored.get(&(model, month)) {
            Some(scored) => metrics::auc(&scored.late, &scored.score),
            None => Ok(f64::NAN),
        };
        let [retrained, frozen, plain, boosted, xgboost, lightgbm] = Model::ALL.map(model_auc);
        Ok(format!(
            "{:3}  AUC {:.3}  never retrained {:.3}  without windows {:.3}  boosted {:.3}  XGBoost {:.3}  LightGBM {:.3}  p99 {:.1} ms",
            month_name(month),
            retrained?,
            frozen?,
            plain?,
            boosted?,
            xgboost?,
            lightgbm?,
            self.latency_ms(Some(month), 0.99)
        ))
    }

    fn by_month(
        &self,
        model: Model,
        measure: impl Fn(&MonthScores) -> Result<f64>,
    ) -> Result<BTreeMap<u32, f64>> {
        let months = self
            .scored
            .iter()
            .filter(|((key, _), scored)| *key == model && !scored.late.is_empty());
        months
            .map(|((_, month), scored)| Ok((*month, measure(scored)?)))
            .collect()
    }

    /// A percentile of the request latencies in milliseconds, for one month or for all.
    pub(super) fn latency_ms(&self, month: Option<u32>, percentile: f64) -> f64 {
        let chosen = self
            .latencies
            .iter()
            .filter(|(key, _)| month.is_none_or(|wanted| wanted == *key));
        let mut sorted: Vec<f64> = chosen.map(|(_, ms)| *ms).collect();
        sorted.sort_by(f64::total_cmp);
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss
        )]
        let rank = (percentile * (sorted.len().saturating_sub(1)) as f64).round() as usize;
        sorted.get(rank).copied().unwrap_or(f64::NAN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_month_does_not_break_the_previous_summary() {
        let mut tally = Tally::default();
        for model in Model::ALL {
            let august = MonthScores {
                late: vec![0.0, 1.0],
                score: vec![0.2, 0.8],
            };
            let september = MonthScores {
                late: vec![0.0],
                score: vec![0.3],
            };
            tally.scored.insert((model, 8), august);
            tally.scored.insert((model, 9), september);
        }
        assert!(tally.month_line(8).unwrap().contains("AUC 1.000"));
        assert!(
            tally.month_line(9).is_err(),
            "AUC is undefined for a single class"
        );
    }
}
