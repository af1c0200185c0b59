//! A scoring request for one model version, and the recording of its result, whether it runs on a replica or inline.
//!
//! Invariant: rows are counted if and only if they are returned to a caller that is still waiting.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use covey_drift::{LoggedColumns, ScoredBatch};
use covey_ml::Frame;
use covey_ml::drift::entities::RowKeys;
use covey_registry::scorer::ModelScores;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::{Account, InferenceStats, Meter, ServingMetrics};
use covey_state::Timestamp;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::time::Instant;

use crate::replicas::call::{self, ScoredRows};
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica_slot::ReplicaSlot;
use crate::replicas::replica_table::ServedDeployment;
use crate::replicas::timeout::CallTimeout;
use crate::request::failed_rows;

/// Rows for a model.
pub(crate) struct ScoreInput {
    /// The model's inputs.
    pub(crate) inputs: Arc<Frame>,
    /// Whether a row without a prediction fails alone, instead of failing the whole request.
    pub(crate) row_by_row: bool,
    /// The time spent preparing the inputs.
    pub(crate) input_time: Duration,
    /// Metadata for counting the rows; `None` if they are part of a larger result that the sender counts, or of a retry.
    pub(crate) metadata: Option<ServingMetadata>,
}

/// Row metadata for drift monitoring.
pub(crate) struct ServingMetadata {
    /// The event time of each row, or a single one for all rows.
    pub(crate) at: Vec<Timestamp>,
    /// The join keys of each row, if the request has any.
    pub(crate) keys: Vec<RowKeys>,
}

/// An input with the version that should score it.
pub(crate) struct ScoreRequest {
    /// The rows to score.
    pub(crate) input: ScoreInput,
    /// The version to use.
    pub(crate) loaded: Arc<LoadedVersion>,
    /// The metrics of the version.
    pub(crate) meter: Arc<Meter>,
    /// The time after which the result is useless.
    pub(crate) deadline: Instant,
    pub(crate) sent_at: Instant,
    /// Whether a fallback has to respond at the deadline, even if the model blocks.
    pub(crate) has_fallback: bool,
}

/// The result of a scoring request.
#[derive(Debug)]
pub(crate) struct ScoreResponse {
    /// The scores for each row.
    pub(crate) scores: ModelScores,
    /// The number of predictions from the cache.
    pub(crate) cached: u32,
    /// If any row failed, one reason per row, which is empty for successful rows.
    pub(crate) reasons: Vec<String>,
}

/// The replica on which a request is scored.
#[derive(Clone, Copy)]
pub(crate) struct ReplicaContext<'a> {
    pub(crate) context: &'a Context,
    /// The deployment's name, even when an additional model does the scoring.
    pub(crate) name: &'a str,
    pub(crate) local: &'a ServedDeployment,
    pub(crate) replica_slot: &'a ReplicaSlot,
}

/// The counters of a deployment, so that they are looked up once.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    cache_hits: OnceLock<IntCounter>,
    /// The predicted rows, and the version to which they belong.
    predictions: Mutex<Option<(u64, IntCounter)>>,
}

impl ScoreRequest {
    /// Scores the request without batching.
    pub(crate) async fn score(&self, call_timeout: CallTimeout<'_>) -> Result<ScoredRows, Failure> {
        let loaded = &self.loaded;
        let inputs = &self.input.inputs;
        match call::score_one(loaded, inputs, call_timeout).await {
            Err(failure) if self.input.row_by_row => {
                call::retry_separately(failure, loaded, inputs, call_timeout).await
            }
            scored => scored,
        }
    }
}

impl ReplicaContext<'_> {
    /// Builds the response for a call that started at `started`. Rows are counted only if the caller is still waiting; otherwise it
    /// has retried on another replica, which counts them.
    pub(crate) fn respond(
        self,
        request: &ScoreRequest,
        scored: ScoredRows,
        started: Instant,
        is_awaited: bool,
    ) -> Result<ScoreResponse, Failure> {
        if !request.input.row_by_row
            && let Some(error) = failed_rows::first_error(&scored.reasons)
        {
            return Err(error);
        }
        if is_awaited {
            self.record(request, &scored, started.duration_since(request.sent_at));
        }
        Ok(ScoreResponse {
            scores: scored.scores,
            cached: scored.cached,
            reasons: scored.reasons,
        })
    }

    /// Records a completed request that spent `queue_time` in the queue.
    fn record(self, request: &ScoreRequest, scored: &ScoredRows, queue_time: Duration) {
        let Self { context, name, .. } = self;
        let predictions = &scored.scores.predictions;
        let inputs = predictions.len() * request.loaded.version.spec.signature.len();
        let values = inputs + predictions.len().max(scored.scores.outputs.len());
        request.loaded.account.record_request();
        request
            .loaded
            .account
            .record_bytes(values as u64 * Account::NUMBER_BYTES);
        request.meter.record_inference(&InferenceStats {
            rows: predictions.len() as u64,
            cached: scored.cached.into(),
            executions: scored.executions,
            queue_time,
            input_time: request.input.input_time,
            lookup_time: scored.lookup_time,
            compute_time: scored.compute_time,
        });
        let Some(ServingMetadata { at, keys }) = &request.input.metadata else {
            return;
        };
        let rows = failed_rows::count_succeeded(predictions.len(), &scored.reasons);
        self.replica_slot.predictions.fetch_add(rows, Ordering::Relaxed);
        let metrics = &context.metrics.serving;
        let counters = &self.local.counters;
        counters.record_predictions(metrics, name, request.loaded.version.number, rows);
        counters.cache_hits(metrics, name).inc_by(scored.cached.into());
        let catalog = context.control.current();
        let components = request.loaded.monitored_outputs(&scored.scores.outputs);
        let served = ScoredBatch {
            version: &request.loaded.id,
            profile: request.loaded.profile.as_ref(),
            inputs: components.as_ref().unwrap_or(&*request.input.inputs),
            predictions,
            has_result: &failed_rows::has_result(&scored.scores, |row| {
                scored.reasons.get(row).is_none_or(String::is_empty)
            }),
            at,
            keys,
            ids: &[],
            columns: &LoggedColumns::default(),
            window_micros: covey_drift::window_micros_of(&catalog, name),
        };
        if self
            .local
            .tally
            .count(&served, &covey_drift::segments_of(&catalog, name))
        {
            covey_drift::flush_soon(context, name);
        }
    }
}

impl Counters {
    /// Rows served from the cache.
    pub(crate) fn cache_hits(&self, metrics: &ServingMetrics, deployment: &str) -> &IntCounter {
        self.cache_hits
            .get_or_init(|| metrics.cache_hits.with_label_values(&[deployment]))
    }

    fn record_predictions(&self, metrics: &ServingMetrics, deployment: &str, version: u64, rows: u64) {
        let mut predictions = self.predictions.lock();
        let counter = match predictions.take() {
            Some((cached, counter)) if cached == version => counter,
            _ => metrics
                .predictions
                .with_label_values(&[deployment, &version.to_string()]),
        };
        counter.inc_by(rows);
        *predictions = Some((version, counter));
    }
}
