//! A question to one version of a model, and what is noted of its answer, wherever it is scored: by a replica, or where the
//! request is.
//!
//! Invariant: rows are counted if and only if they are answered to a caller that still waits.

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
    /// Whether a row without an answer fails alone, instead of failing the whole request.
    pub(super) row_by_row: bool,
    /// The time in which the inputs were prepared.
    pub(super) prepared: Duration,
    /// How the rows are counted; `None` if the answer is only a part of one, which the sender counts as a whole.
    pub(super) counted: Option<Counted>,
}

/// What is known of rows besides their inputs.
pub(super) struct Counted {
    /// The event time of each row, or a single one for all rows.
    pub(super) at: Vec<Timestamp>,
    /// The ids under which the predictions are logged; empty if they are not logged.
    pub(super) ids: Vec<String>,
    /// The inputs of these predictions, for the log.
    pub(super) ingredients: Ingredients,
}

/// A question with the version that should answer it.
pub(super) struct Asked {
    /// What is asked.
    pub(super) question: Question,
    /// The version that should answer.
    pub(super) loaded: Arc<Loaded>,
    /// The metrics of the version.
    pub(super) meter: Arc<Meter>,
    /// The time after which the answer is useless.
    pub(super) deadline: Instant,
    /// When it was asked.
    pub(super) sent: Instant,
    /// Whether a fallback has to respond at the deadline, even if the model blocks.
    pub(super) has_fallback: bool,
}

/// The answer to a question.
#[derive(Debug)]
pub(super) struct Answered {
    /// The answers for each row.
    pub(super) answers: Answers,
    /// The number of predictions from the cache.
    pub(super) cached: u32,
    /// If the model has no answer for a row, the reason for each row, which is empty for the others.
    pub(super) reasons: Vec<String>,
}

/// Where a question is answered.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) context: &'a Context,
    /// The name of the deployment, also if another model of it answers.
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
    /// Scores it in a call of its own.
    pub(super) async fn score(&self, patience: Patience<'_>) -> Result<Scored, Failure> {
        let (loaded, inputs) = (&self.loaded, &self.question.inputs);
        match call::score_one(loaded, inputs, patience).await {
            Err(failure) if self.question.row_by_row => call::after(failure, loaded, inputs, patience).await,
            scored => scored,
        }
    }
}

impl Place<'_> {
    /// The answer for the caller, from what was scored since `begun`. It is counted if the caller still waits: if it has given up, it has
    /// sent the request to another replica, which counts the rows.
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

    /// Counts an answered question, which was so long in the queue.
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
    /// Rows that were answered from the cache.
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
