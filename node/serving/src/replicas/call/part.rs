//! One request's rows in a call, split into cache hits and rows to compute.

use std::sync::Arc;
use std::time::Duration;

use covey_ml::Frame;
use covey_registry::scorer::ModelScores;
use covey_runtime::error::Failure;
use tokio::time::Instant;

use crate::replicas::cache::{self, Vector};
use crate::replicas::loaded::LoadedVersion;
use crate::request::failed_rows;

/// Requests with at most this many rows are looked up in the cache.
const ROWS_CACHED_MAX: usize = 16;

/// A request that is about to be scored.
pub(super) struct PendingRows {
    /// The rows that the model must compute.
    uncached: Arc<Frame>,
    cached: Option<CacheLookup>,
}

/// The result of a request's cache lookup.
struct CacheLookup {
    /// For each row its vector and its prediction, if cached.
    rows: Vec<(Vector, Option<f64>)>,
    lookup_time: Duration,
}

/// The result of a request.
#[derive(Debug, Default)]
pub(crate) struct ScoredRows {
    pub scores: ModelScores,
    /// If any row failed, one reason per row, which is empty for successful rows.
    pub reasons: Vec<String>,
    /// The number of predictions from the cache.
    pub(crate) cached: u32,
    /// The time spent on the cache lookup; `None` if the model does not use it.
    pub(crate) lookup_time: Option<Duration>,
    /// The time that the call took.
    pub(crate) compute_time: Duration,
    /// The executions attributed to this request: 0 if another request in the batch counts the call.
    pub(crate) executions: u64,
}

impl ScoredRows {
    /// The result of an unbatched call.
    pub(super) fn new(
        loaded: &LoadedVersion,
        inputs: &Frame,
        (mut scores, compute_time): (ModelScores, Duration),
    ) -> Self {
        Self {
            reasons: failed_rows::reasons(loaded, inputs, &mut scores),
            scores,
            compute_time,
            executions: 1,
            ..Self::default()
        }
    }

    /// A row that the model could not score.
    pub(super) fn failed_row(loaded: &LoadedVersion, reason: String) -> Self {
        Self {
            scores: ModelScores::nan(1, loaded.model.outputs().len()),
            reasons: vec![reason],
            executions: 1,
            ..Self::default()
        }
    }

    /// Adds the results for more rows.
    pub(super) fn append(&mut self, more: Self) {
        let existing = self.scores.predictions.len();
        let added = more.scores.predictions.len();
        if !(self.reasons.is_empty() && more.reasons.is_empty()) {
            self.reasons.resize(existing, String::new());
            self.reasons.extend(more.reasons);
            self.reasons.resize(existing + added, String::new());
        }
        self.scores.append(more.scores);
        self.compute_time += more.compute_time;
        self.executions += more.executions;
    }
}

impl PendingRows {
    /// Looks the rows up in the cache, if the request is small and the model has one output per row.
    pub(super) fn new(loaded: &LoadedVersion, inputs: &Arc<Frame>) -> Result<Self, Failure> {
        let is_pure = loaded.is_batchable() && loaded.model.is_deterministic();
        let is_cacheable = is_pure && loaded.model.outputs().is_empty();
        if inputs.rows() > ROWS_CACHED_MAX || !is_cacheable {
            return Ok(Self {
                uncached: Arc::clone(inputs),
                cached: None,
            });
        }
        let started = Instant::now();
        let vectors = (0..inputs.rows()).map(|row| (cache::row_key(inputs, row), None));
        let mut rows: Vec<(Vector, Option<f64>)> = vectors.collect();
        let mut cache = loaded.cache();
        for (vector, hit) in &mut rows {
            *hit = cache.get(vector);
        }
        drop(cache);
        let uncached = if rows.iter().any(|(_, hit)| hit.is_some()) {
            let missing: Vec<bool> = rows.iter().map(|(_, hit)| hit.is_none()).collect();
            let uncached = inputs.filter(&missing);
            let uncached = uncached.map_err(|error| Failure::invalid("rows", error.to_string()))?;
            Arc::new(uncached.into_owned())
        } else {
            Arc::clone(inputs)
        };
        let lookup_time = started.elapsed();
        let cached = Some(CacheLookup { rows, lookup_time });
        Ok(Self { uncached, cached })
    }

    /// The rows that the model must compute.
    pub(super) fn uncached(&self) -> &Arc<Frame> {
        &self.uncached
    }

    /// Caches the computed scores and merges them with the cache hits. `executions` and the duration belong to the call.
    pub(super) fn complete(
        self,
        loaded: &LoadedVersion,
        computed: ModelScores,
        (executions, elapsed): (u64, Duration),
    ) -> ScoredRows {
        let elapsed = if self.uncached.rows() == 0 { Duration::ZERO } else { elapsed };
        let Some(CacheLookup { rows, lookup_time }) = self.cached else {
            return ScoredRows {
                scores: computed,
                compute_time: elapsed,
                executions,
                ..ScoredRows::default()
            };
        };
        let cached = rows.len() - computed.predictions.len();
        let mut computed = computed.predictions.into_iter();
        let mut cache = loaded.cache();
        let prediction = |(vector, hit): (Vector, Option<f64>)| {
            hit.unwrap_or_else(|| {
                let prediction = computed.next();
                let prediction = prediction.expect("the model returns a prediction for every row");
                cache.put(vector, prediction);
                prediction
            })
        };
        let predictions = rows.into_iter().map(prediction).collect();
        let evicted = cache.take_evicted();
        drop(cache);
        if let Some(evicted) = evicted {
            // Freeing this many small allocations takes longer than any request.
            tokio::task::spawn_blocking(move || drop(evicted));
        }
        ScoredRows {
            scores: ModelScores::single(predictions),
            cached: u32::try_from(cached).unwrap_or(u32::MAX),
            lookup_time: Some(lookup_time),
            compute_time: elapsed,
            executions,
            ..ScoredRows::default()
        }
    }
}
