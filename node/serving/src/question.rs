//! A scoring request for one model version, and the recording of its result, whether it runs on a replica or inline.
//!
//! Invariant: rows are counted if and only if they are returned to a caller that is still waiting.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use covey_drift::{Ingredients, Served};
use covey_ml::Frame;
use covey_registry::scorer::Answers;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::{Account, Effort, Meter, ServingMetrics};
use covey_state::Timestamp;
use prometheus::IntCounter;
use tokio::time::Instant;

use super::call::{self, Scored};
use super::loaded::Loaded;
use super::patience::Patience;
use super::replica_slot::ReplicaSlot;
use super::replica_table::ServedDeployment;
use super::unanswered;

/// Rows for a model.
pub(super) struct Question {
    /// The model's inputs.
    pub(super) inputs: Arc<Frame>,
    /// Whether a row without a prediction fails alone, instead of failing the whole request.
    pub(super) row_by_row: bool,
    /// The time spent preparing the inputs.
    pub(super) prepared: Duration,
    /// Metadata for counting the rows; `None` if they are part of a larger result that the sender counts.
    pub(super) counted: Option<Counted>,
}

/// Row metadata for drift monitoring and the prediction log.
pub(super) struct Counted {
    /// The event time of each row, or a single one for all rows.
    pub(super) at: Vec<Timestamp>,
    /// The ids under which the predictions are logged; empty if they are not logged.
    pub(super) ids: Vec<String>,
    /// The inputs of these predictions, for the log.
    pub(super) ingredients: Ingredients,
}

/// An input with the version that should score it.
pub(super) struct Asked {
    /// The rows to score.
    pub(super) question: Question,
    /// The version to use.
    pub(super) loaded: Arc<Loaded>,
    /// The metrics of the version.
    pub(super) meter: Arc<Meter>,
    /// The time after which the result is useless.
    pub(super) deadline: Instant,
    /// When the request was sent.
    pub(super) sent: Instant,
    /// Whether a fallback has to respond at the deadline, even if the model blocks.
    pub(super) has_fallback: bool,
}

/// The result of a scoring request.
#[derive(Debug)]
pub(super) struct Answered {
    /// The scores for each row.
    pub(super) answers: Answers,
    /// The number of predictions from the cache.
    pub(super) cached: u32,
    /// If any row failed, one reason per row, which is empty for successful rows.
    pub(super) reasons: Vec<String>,
}

/// The replica on which a request is scored.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) context: &'a Context,
    /// The deployment's name, even when an additional model does the scoring.
    pub(super) name: &'a str,
    pub(super) local: &'a ServedDeployment,
    pub(super) replica_slot: &'a ReplicaSlot,
}

/// The counters of a deployment, so that they are looked up once.
#[derive(Debug, Default)]
pub(super) struct Counters {
    cache_hits: OnceLock<IntCounter>,
    /// The predicted rows, and the version to which they belong.
    predictions: Mutex<Option<(u64, IntCounter)>>,
}

impl Asked {
    /// Scores the request without batching.
    pub(super) async fn score(&self, patience: Patience<'_>) -> Result<Scored, Failure> {
        let (loaded, inputs) = (&self.loaded, &self.question.inputs);
        match call::score_one(loaded, inputs, patience).await {
            Err(failure) if self.question.row_by_row => call::after(failure, loaded, inputs, patience).await,
            scored => scored,
        }
    }
}

impl Place<'_> {
    /// Builds the response for a call that started at `begun`. Rows are counted only if the caller is still waiting; otherwise it
    /// has retried on another replica, which counts them.
    pub(super) fn answer(
        self,
        asked: &Asked,
        scored: Scored,
        (begun, is_wanted): (Instant, bool),
    ) -> Result<Answered, Failure> {
        if let Some(refusal) = unanswered::refusal(&scored.reasons).filter(|_| !asked.question.row_by_row) {
            return Err(refusal);
        }
        if is_wanted {
            self.count(asked, &scored, begun.duration_since(asked.sent));
        }
        Ok(Answered {
            answers: scored.answers,
            cached: scored.cached,
            reasons: scored.reasons,
        })
    }

    /// Records a completed request that spent `queued` in the queue.
    fn count(self, asked: &Asked, scored: &Scored, queued: Duration) {
        let Self { context, name, .. } = self;
        let predictions = &scored.answers.predictions;
        let inputs = predictions.len() * asked.loaded.version.spec.signature.len();
        let values = inputs + predictions.len().max(scored.answers.all.len());
        asked.loaded.account.asked();
        asked.loaded.account.moved(values as u64 * Account::NUMBER_BYTES);
        asked.meter.worked(&Effort {
            rows: predictions.len() as u64,
            cached: scored.cached.into(),
            executions: scored.executions,
            queued,
            prepared: asked.question.prepared,
            looked: scored.looked,
            computed: scored.computed,
        });
        let Some(Counted { at, ids, ingredients }) = &asked.question.counted else {
            return;
        };
        let rows = unanswered::answered(predictions.len(), &scored.reasons);
        self.replica_slot.predictions.fetch_add(rows, Ordering::Relaxed);
        let (measured, counters) = (&context.metrics.serving, &self.local.counters);
        counters.predicted(measured, (name, asked.loaded.version.number), rows);
        counters.cache_hits(measured, name).inc_by(scored.cached.into());
        let served = Served {
            version: &asked.loaded.id,
            profile: asked.loaded.profile.as_ref(),
            inputs: &asked.question.inputs,
            predictions,
            at,
            ids,
            ingredients,
            window_micros: covey_drift::window_micros_of(&context.control.current(), name),
        };
        if self.local.tally.count(&served) {
            covey_drift::flush_soon(context, name);
        }
    }
}

impl Counters {
    /// Rows served from the cache.
    pub(super) fn cache_hits(&self, measured: &ServingMetrics, deployment: &str) -> &IntCounter {
        self.cache_hits
            .get_or_init(|| measured.cache_hits.with_label_values(&[deployment]))
    }

    fn predicted(&self, measured: &ServingMetrics, (deployment, version): (&str, u64), rows: u64) {
        let mut predictions = self.predictions.lock().unwrap_or_else(PoisonError::into_inner);
        let counter = match predictions.take() {
            Some((known, counter)) if known == version => counter,
            _ => measured
                .predictions
                .with_label_values(&[deployment, &version.to_string()]),
        };
        counter.inc_by(rows);
        *predictions = Some((version, counter));
    }
}
