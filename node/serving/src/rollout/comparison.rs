//! Compares both versions on one request: one serves it, and the other then scores the same rows.
//!
//! Invariant: only requests that succeed on the stable version count, so an invalid request or a store failure never counts
//! against the candidate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_features::consistency::Freshness;
use covey_ml::Output;
use covey_proto::node::v1::deployment_replicas::Tried;
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::ClusterFeature;
use covey_state::serving::comparison::ScorePair;
use covey_state::serving::rollout::PPM_SCALE;
use tokio::time::Instant;

use super::pairs::Pairs;
use super::split::TrafficSplit;
use super::{RolloutRequest, Side};
use crate::replicas::queue_slot::QueueSlot;
use crate::replicas::replica_table::ServedDeployment;
use crate::request::adapt::adapt_query;
use crate::request::preparation::prepare;
use crate::request::query::{PredictQuery, Prediction};
use crate::request::scoring::{ScoreInput, ScoreResponse};

/// The upper bound on the second version's timeout.
const SHADOW_TIMEOUT: Duration = Duration::from_secs(5);

/// A pending comparison of both versions on one request. Dropping it releases its slot.
pub(super) struct ShadowComparison {
    split: Arc<TrafficSplit>,
    /// Whether the scores are stored, to be joined with labels.
    stores_pairs: bool,
}

/// The rows of a request that one version has served, for the other version to score.
pub(super) struct ServedPart {
    side: Side,
    query: PredictQuery,
    features: Option<TableRows>,
    outcome: Outcome,
    /// The time that the other version gets.
    timeout: Duration,
}

/// One version's result for a request.
struct Outcome {
    /// The prediction for each row; `None` if the request failed.
    predictions: Option<Vec<f64>>,
    elapsed: Duration,
}

/// The candidate's comparison statistics.
#[derive(Debug, Default)]
pub(super) struct ComparisonCounts {
    requests: AtomicU64,
    failed: AtomicU64,
    rows: AtomicU64,
    difference: AtomicU64,
    micros: AtomicU64,
}

impl ServedPart {
    /// Serves rows with one version, and keeps their features.
    pub(super) async fn predict(
        request: RolloutRequest<'_>,
        side: Side,
        query: &PredictQuery,
    ) -> (Result<Prediction, Failure>, Self) {
        let started = Instant::now();
        let timeout = request.caller.remaining().min(SHADOW_TIMEOUT);
        let result = request.predict_with(side, &query.with_features()).await;
        let outcome = Outcome {
            predictions: result
                .as_ref()
                .ok()
                .map(|result| result.scores.predictions.clone()),
            elapsed: started.elapsed(),
        };
        let part = Self {
            side,
            query: crate::request::recommend::as_served(query, result.as_ref().ok()),
            features: result.as_ref().ok().and_then(|result| result.features.clone()),
            outcome,
            timeout,
        };
        let result = result.map(|result| Prediction {
            features: if query.return_features { result.features } else { None },
            ..result
        });
        (result, part)
    }
}

impl ShadowComparison {
    pub(super) const fn new(split: Arc<TrafficSplit>, stores_pairs: bool) -> Self {
        Self { split, stores_pairs }
    }

    /// Whether the rows that this version serves are also scored by the other.
    pub(super) fn covers(&self, side: Side) -> bool {
        self.stores_pairs || self.split.is_counted(side)
    }

    /// Runs the other version on each part in the background, so that the caller does not wait for it.
    pub(super) fn finish(self, request: RolloutRequest<'_>, parts: Vec<ServedPart>) {
        let context = request.context.clone();
        let local = Arc::clone(request.local);
        tokio::spawn(async move {
            let now = context.clock.now();
            let request = rand::random::<u64>();
            let mut pairs = Pairs::new();
            let version = context.control.current().version();
            let stores_entities = self.stores_pairs && version.supports(ClusterFeature::ClusteredComparisons);
            for part in parts {
                let times = part.query.event_times(now);
                let ids = part.query.ids.clone();
                let entities = if stores_entities { self.split.entities(&part.query) } else { Vec::new() };
                let scores = self.compare(&context, &local, part).await.unwrap_or_default();
                for (row, (id, (stable, candidate))) in ids.into_iter().zip(scores).enumerate() {
                    let pair = ScorePair {
                        at: times[row.min(times.len() - 1)],
                        stable,
                        candidate,
                        request,
                        entities: entities.get(row).copied(),
                    };
                    pairs.push((id, pair));
                }
            }
            if self.stores_pairs
                && version.supports(ClusterFeature::Comparisons)
                && local.logs_predictions(&context)
            {
                // Only logged predictions get a label.
                if let Some(sample) = covey_state::monitoring::prediction_log::LogSample::of(&local.spec()) {
                    pairs.retain(|(id, _)| sample.may_contain(id));
                }
                self.split.store(pairs);
            }
        });
    }

    /// Runs the other version and counts the outcome. Returns each row's stable and candidate predictions if both succeeded.
    async fn compare(
        &self,
        context: &Context,
        local: &ServedDeployment,
        part: ServedPart,
    ) -> Option<Vec<(f64, f64)>> {
        let ServedPart {
            side,
            query,
            features,
            outcome: first,
            timeout,
        } = part;
        let entry = self.split.entry_for(side.other(), local);
        // Skip the comparison if the queue is full.
        let slot = QueueSlot::acquire_shadow(context, entry)?;
        let caller = Caller::internal("rollout").with_deadline(Instant::now() + timeout);
        let started = Instant::now();
        let loaded = Arc::clone(&slot.loaded);
        // Equal names mean equal values only within one service revision.
        let own = loaded.version.spec.pinned_service();
        let served = self.split.entry_for(side, local).1.loaded();
        let is_same_service = served.is_some_and(|it| it.version.spec.pinned_service() == own);
        let features = if is_same_service { features } else { None };
        let second = score_shadow(context, &caller, &query, features, slot).await;
        let second = Outcome {
            predictions: second.ok().map(|response| response.scores.predictions),
            elapsed: started.elapsed(),
        };
        let (candidate, stable) = match side {
            Side::Candidate => (first, second),
            Side::Stable => (second, first),
        };
        let baseline = stable.predictions?;
        if self.split.is_counted(side) {
            let is_continuous = has_continuous_output(&loaded.model);
            self.split.counts.record(&candidate, &baseline, is_continuous);
        }
        Some(baseline.into_iter().zip(candidate.predictions?).collect())
    }
}

impl Drop for ShadowComparison {
    fn drop(&mut self) {
        self.split.comparisons.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Replays a request on the other version, reusing the features if possible.
async fn score_shadow(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    features: Option<TableRows>,
    slot: QueueSlot<'_>,
) -> Result<ScoreResponse, Failure> {
    if query.ranking().is_some() {
        // The first version has failed or returned no items.
        return crate::request::recommend::shadow(context, caller, query, slot).await;
    }
    let loaded = Arc::clone(&slot.loaded);
    let signature = &loaded.version.spec.signature;
    let has_all = |features: &TableRows| {
        signature.iter().all(|field| {
            features
                .column(&field.name)
                .or_else(|| features.column(field.feature()))
                .is_some()
        })
    };
    let raw_query = features.filter(has_all).map(|features| {
        let times = query.as_of.clone();
        PredictQuery::from_rows(&query.deployment, (features, true), times, Freshness::Local)
    });
    if raw_query.is_some() && !query.has_inputs(&loaded.version) {
        // The features were read for the other version.
        loaded.authorize(context, caller, &query.deployment)?;
    }
    let parameters = query.parameters();
    let query = adapt_query(
        context,
        caller,
        raw_query.as_ref().unwrap_or(query),
        &loaded.version,
    )
    .await?;
    let (inputs, _) = prepare(context, caller, &query, &loaded, &loaded.version).await?;
    let input = ScoreInput {
        inputs: Arc::new(inputs),
        row_by_row: true,
        input_time: Duration::ZERO,
        metadata: None,
    };
    slot.score(caller, input, parameters).await
}

/// Whether a model's predictions are continuous.
fn has_continuous_output(model: &Scorer) -> bool {
    let is_multiclass = model.has_class_outputs() && model.outputs().len() > 2;
    match model.output() {
        Output::Probability | Output::Number | Output::Anomaly => !is_multiclass,
        Output::Cluster | Output::Class => false,
    }
}

impl ComparisonCounts {
    /// Records a request for which the stable version predicted `baseline`.
    fn record(&self, candidate: &Outcome, baseline: &[f64], is_continuous: bool) {
        let predictions = candidate.predictions.as_deref().unwrap_or_default();
        let pairs = predictions
            .iter()
            .zip(baseline)
            .filter(|(_, baseline)| !baseline.is_nan());
        let mut rows = 0;
        let mut sum = 0;
        let mut has_failed = candidate.predictions.is_none();
        for (candidate, baseline) in pairs {
            if candidate.is_nan() {
                has_failed = true;
                continue;
            }
            rows += 1;
            sum += difference(*candidate, *baseline, is_continuous);
        }
        let micros = u64::try_from(candidate.elapsed.as_micros()).unwrap_or(u64::MAX);
        for (count, amount) in [
            (&self.requests, 1),
            (&self.failed, u64::from(has_failed)),
            (&self.rows, rows),
            (&self.difference, sum),
            (&self.micros, micros),
        ] {
            count.fetch_add(amount, Ordering::Relaxed);
        }
    }

    /// The counts for the leader of the control group.
    pub(super) fn report(&self) -> Tried {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Tried {
            asked: load(&self.requests),
            failed: load(&self.failed),
            rows: load(&self.rows),
            difference: load(&self.difference),
            micros: load(&self.micros),
            ..Tried::default()
        }
    }
}

/// The distance between two predictions, in millionths. Sums stay far below the counter's range.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is non-negative and capped"
)]
fn difference(candidate: f64, stable: f64, is_continuous: bool) -> u64 {
    match is_continuous {
        true => ((candidate - stable).abs() * f64::from(PPM_SCALE))
            .min(1e12)
            .round() as u64,
        false if candidate.to_bits() == stable.to_bits() => 0,
        false => u64::from(PPM_SCALE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_one(candidate: Option<&[f64]>, baseline: &[f64], is_continuous: bool) -> Tried {
        let counts = ComparisonCounts::default();
        let candidate = Outcome {
            predictions: candidate.map(<[f64]>::to_vec),
            elapsed: Duration::from_micros(7),
        };
        counts.record(&candidate, baseline, is_continuous);
        counts.report()
    }

    #[test]
    fn differences_are_summed_over_rows_that_both_versions_scored() {
        let counted = record_one(Some(&[0.5, 0.3, 0.9]), &[0.4, f64::NAN, 0.9], true);
        assert_eq!((counted.asked, counted.failed, counted.micros), (1, 0, 7));
        assert_eq!((counted.rows, counted.difference), (2, 100_000));
    }

    #[test]
    fn class_difference_is_all_or_nothing() {
        assert_eq!(
            record_one(Some(&[1.0, 3.0]), &[1.0, 1.0], false).difference,
            1_000_000
        );
    }

    #[test]
    fn row_that_only_the_stable_version_scores_is_a_candidate_failure() {
        assert_eq!(record_one(Some(&[f64::NAN]), &[0.4], true).failed, 1);
        assert_eq!(record_one(None, &[0.4], true).failed, 1);
        assert_eq!(record_one(Some(&[f64::NAN]), &[f64::NAN], true).failed, 0);
    }
}
