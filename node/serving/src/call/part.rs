//! One request's rows in a call, split into cache hits and rows to compute.

use std::sync::Arc;
use std::time::Duration;

use covey_ml::Frame;
use covey_registry::scorer::Answers;
use covey_runtime::error::Failure;
use tokio::time::Instant;

use crate::cache::{self, Vector};
use crate::loaded::Loaded;
use crate::unanswered;

/// Requests with at most this many rows are looked up in the cache.
const ROWS_CACHED_MAX: usize = 16;

/// A request that is about to be scored.
pub(super) struct Part {
    /// The rows that the model must compute.
    open: Arc<Frame>,
    cached: Option<Cached>,
}

/// The result of a request's cache lookup.
struct Cached {
    /// For each row its vector and its prediction, if cached.
    rows: Vec<(Vector, Option<f64>)>,
    /// The duration of the lookup.
    looked: Duration,
}

/// The result of a request.
#[derive(Debug, Default)]
pub(crate) struct Scored {
    /// The scores for each row.
    pub answers: Answers,
    /// If any row failed, one reason per row, which is empty for successful rows.
    pub reasons: Vec<String>,
    /// The number of predictions from the cache.
    pub(crate) cached: u32,
    /// The time spent on the cache lookup; `None` if the model does not use it.
    pub(crate) looked: Option<Duration>,
    /// The time that the call took.
    pub(crate) computed: Duration,
    /// The executions attributed to this request: 0 if another request in the batch counts the call.
    pub(crate) executions: u64,
}

impl Scored {
    /// The result of an unbatched call.
    pub(super) fn of(loaded: &Loaded, inputs: &Frame, (mut answers, computed): (Answers, Duration)) -> Self {
        Self {
            reasons: unanswered::reasons(loaded, inputs, &mut answers),
            answers,
            computed,
            executions: 1,
            ..Self::default()
        }
    }

    /// A row that the model could not score.
    pub(super) fn nothing(loaded: &Loaded, reason: String) -> Self {
        Self {
            answers: Answers::nothing(1, loaded.model.outputs().len()),
            reasons: vec![reason],
            executions: 1,
            ..Self::default()
        }
    }

    /// Adds the results for more rows.
    pub(super) fn append(&mut self, more: Self) {
        let (known, added) = (self.answers.predictions.len(), more.answers.predictions.len());
        if !(self.reasons.is_empty() && more.reasons.is_empty()) {
            self.reasons.resize(known, String::new());
            self.reasons.extend(more.reasons);
            self.reasons.resize(known + added, String::new());
        }
        self.answers.append(more.answers);
        self.computed += more.computed;
        self.executions += more.executions;
    }
}

impl Part {
    /// Looks the rows up in the cache, if the request is small and the model has one output per row.
    pub(super) fn of(loaded: &Loaded, inputs: &Arc<Frame>) -> Result<Self, Failure> {
        let is_pure = loaded.is_row_by_row() && loaded.model.is_pure();
        let is_cacheable = is_pure && loaded.model.outputs().is_empty();
        if inputs.rows() > ROWS_CACHED_MAX || !is_cacheable {
            return Ok(Self {
                open: Arc::clone(inputs),
                cached: None,
            });
        }
        let begun = Instant::now();
        let vectors = (0..inputs.rows()).map(|row| (cache::vector(inputs, row), None));
        let mut rows: Vec<(Vector, Option<f64>)> = vectors.collect();
        let mut cache = loaded.cache();
        for (vector, known) in &mut rows {
            *known = cache.get(vector);
        }
        drop(cache);
        let open = match rows.iter().any(|(_, known)| known.is_some()) {
            false => Arc::clone(inputs),
            true => {
                let missing: Vec<bool> = rows.iter().map(|(_, known)| known.is_none()).collect();
                let open = inputs.keep(&missing);
                let open = open.map_err(|error| Failure::invalid("rows", error.to_string()))?;
                Arc::new(open.into_owned())
            }
        };
        let looked = begun.elapsed();
        let cached = Some(Cached { rows, looked });
        Ok(Self { open, cached })
    }

    /// The rows that the model must compute.
    pub(super) fn open(&self) -> &Arc<Frame> {
        &self.open
    }

    /// Caches the computed scores and merges them with the cache hits. `executions` and the duration belong to the call.
    pub(super) fn complete(
        self,
        loaded: &Loaded,
        computed: Answers,
        (executions, took): (u64, Duration),
    ) -> Scored {
        let took = if self.open.rows() == 0 {
            Duration::ZERO
        } else {
            took
        };
        let Some(Cached { rows, looked }) = self.cached else {
            return Scored {
                answers: computed,
                computed: took,
                executions,
                ..Scored::default()
            };
        };
        let cached = rows.len() - computed.predictions.len();
        let mut computed = computed.predictions.into_iter();
        let mut cache = loaded.cache();
        let prediction = |(vector, known): (Vector, Option<f64>)| {
            known.unwrap_or_else(|| {
                let prediction = computed.next();
                let prediction = prediction.expect("the model returns a prediction for every row");
                cache.put(vector, prediction);
                prediction
            })
        };
        let predictions = rows.into_iter().map(prediction).collect();
        let spent = cache.take_spent();
        drop(cache);
        if let Some(spent) = spent {
            // Freeing this many small allocations takes longer than any request.
            tokio::task::spawn_blocking(move || drop(spent));
        }
        Scored {
            answers: Answers {
                predictions,
                all: Vec::new(),
            },
            cached: u32::try_from(cached).unwrap_or(u32::MAX),
            looked: Some(looked),
            computed: took,
            executions,
            ..Scored::default()
        }
    }
}
