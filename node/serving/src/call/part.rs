//! The rows of one request in a call: those that the cache knows, and those that are computed.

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

/// What the cache said about a request.
struct Cached {
    /// For each row its vector and its prediction, if that is known.
    rows: Vec<(Vector, Option<f64>)>,
    /// The time that this took.
    looked: Duration,
}

/// The answer to a request.
#[derive(Debug, Default)]
pub(crate) struct Scored {
    /// The answers for each row.
    pub answers: Answers,
    /// If any row has no answer, the reason for each row, which is empty for the others.
    pub reasons: Vec<String>,
    /// The number of predictions from the cache.
    pub(crate) cached: u32,
    /// The time in which the cache was asked; `None` if the model does not use it.
    pub(crate) looked: Option<Duration>,
    /// The time that the call took.
    pub(crate) computed: Duration,
    /// The calls that are counted with this request: none if another request of the same call has it.
    pub(crate) executions: u64,
}

impl Scored {
    /// The answers of a call of their own.
    pub(super) fn of(loaded: &Loaded, inputs: &Frame, (mut answers, computed): (Answers, Duration)) -> Self {
        Self {
            reasons: unanswered::reasons(loaded, inputs, &mut answers),
            answers,
            computed,
            executions: 1,
            ..Self::default()
        }
    }

    /// A row for which the model has no answer.
    pub(super) fn nothing(loaded: &Loaded, reason: String) -> Self {
        Self {
            answers: Answers::nothing(1, loaded.model.outputs().len()),
            reasons: vec![reason],
            executions: 1,
            ..Self::default()
        }
    }

    /// Adds the answers for more rows.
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
    /// Asks the cache, if the model answers small requests with one number for each row.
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

    /// The answers for all rows from those that were computed, which the cache keeps. `executions` and the time are those of the call.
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
                let prediction = prediction.expect("the model answers every row that it is asked for");
                cache.put(vector, prediction);
                prediction
            })
        };
        let predictions = rows.into_iter().map(prediction).collect();
        let spent = cache.take_spent();
        drop(cache);
        if let Some(spent) = spent {
            // Giving back so many small pieces of memory takes longer than any request.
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
