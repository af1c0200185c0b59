//! Prediction metrics under Triton Inference Server names, so that its dashboards and tools work with Covey. The `model` label is
//! the deployment.
//!
//! Invariants: a cache hit counts as a request, with its duration and queue time, but not as an inference or execution, and has
//! no compute time. Batched requests count as one execution, and each is charged its full duration.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use covey_proto::inference::{InferStatistics, ModelStatistics, StatisticDuration};
use covey_state::Timestamp;
use prometheus::core::Collector;
use prometheus::{Counter, CounterVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

use super::metrics_error;
use crate::error::Failure;

const LABELS: [&str; 2] = ["model", "version"];

/// Why a request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The queues were full.
    Rejected,
    /// The request timed out.
    Canceled,
    /// The replica or the store has failed.
    Backend,
    /// Everything else, mainly invalid requests.
    Other,
}

impl Reason {
    const ALL: [Self; 4] = [Self::Rejected, Self::Canceled, Self::Backend, Self::Other];

    fn label(self) -> &'static str {
        match self {
            Self::Rejected => "REJECTED",
            Self::Canceled => "CANCELED",
            Self::Backend => "BACKEND",
            Self::Other => "OTHER",
        }
    }
}

impl From<&Failure> for Reason {
    fn from(failure: &Failure) -> Self {
        match failure {
            Failure::Busy { .. } => Self::Rejected,
            Failure::DeadlineExceeded { .. } => Self::Canceled,
            Failure::Unavailable { .. }
            | Failure::Clock(_)
            | Failure::DiskFull(_)
            | Failure::Storage(_)
            | Failure::Cluster(_)
            | Failure::Peer { .. }
            | Failure::Internal { .. } => Self::Backend,
            Failure::Rejected(_)
            | Failure::Invalid { .. }
            | Failure::NotFound { .. }
            | Failure::Partial { .. }
            | Failure::Unauthenticated { .. }
            | Failure::Job(_)
            | Failure::Denied { .. }
            | Failure::TooLarge { .. } => Self::Other,
        }
    }
}

/// The metrics of all models.
#[derive(Debug)]
pub struct InferenceMetrics {
    success: IntCounterVec,
    failure: IntCounterVec,
    inferences: IntCounterVec,
    executions: IntCounterVec,
    /// Requests with at least one computed row; used only for the protocol's statistics.
    computed: IntCounterVec,
    pending: IntGaugeVec,
    cache_hits: IntCounterVec,
    cache_misses: IntCounterVec,
    durations: [CounterVec; RequestPhase::ALL.len()],
}

/// A timed phase of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestPhase {
    Request,
    Queue,
    Input,
    Infer,
    Output,
    CacheHit,
    CacheMiss,
}

impl RequestPhase {
    const ALL: [Self; 7] = [
        Self::Request,
        Self::Queue,
        Self::Input,
        Self::Infer,
        Self::Output,
        Self::CacheHit,
        Self::CacheMiss,
    ];

    fn name_and_help(self) -> (&'static str, &'static str) {
        match self {
            Self::Request => (
                "nv_inference_request_duration_us",
                "Cumulative duration of successful requests in microseconds.",
            ),
            Self::Queue => (
                "nv_inference_queue_duration_us",
                "Microseconds that requests spent queued for a replica.",
            ),
            Self::Input => (
                "nv_inference_compute_input_duration_us",
                "Microseconds spent reading features and preparing inputs.",
            ),
            Self::Infer => (
                "nv_inference_compute_infer_duration_us",
                "Microseconds spent executing the model.",
            ),
            Self::Output => (
                "nv_inference_compute_output_duration_us",
                "Microseconds spent building responses.",
            ),
            Self::CacheHit => (
                "nv_cache_hit_duration_per_model",
                "Microseconds spent on requests served from the cache.",
            ),
            Self::CacheMiss => (
                "nv_cache_miss_duration_per_model",
                "Microseconds spent on cache lookups that missed.",
            ),
        }
    }
}

/// The metrics of one version of a deployment.
#[derive(Debug)]
pub struct Meter {
    success: IntCounter,
    failures: [IntCounter; Reason::ALL.len()],
    inferences: IntCounter,
    executions: IntCounter,
    pending: IntGauge,
    cache_hits: IntCounter,
    cache_misses: IntCounter,
    durations: [Counter; RequestPhase::ALL.len()],
    computed: IntCounter,
    /// The time that failed requests took, in nanoseconds.
    failed_nanos: AtomicU64,
    /// The time of the last prediction, in Unix milliseconds.
    last_inference_millis: AtomicU64,
}

/// An in-flight request. It counts as cancelled if dropped before it finishes.
#[derive(Debug)]
pub struct InferenceGuard {
    meter: Option<Arc<Meter>>,
    started_at: Instant,
}

/// A replica's work for one request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InferenceStats {
    pub rows: u64,
    /// The rows served from the cache.
    pub cached: u64,
    /// The model executions attributed to this request: 0 if another request in the batch counts the execution.
    pub executions: u64,
    pub queue_time: Duration,
    /// The time spent preparing inputs.
    pub input_time: Duration,
    /// The time spent on the cache lookup; `None` without one.
    pub lookup_time: Option<Duration>,
    /// The time spent executing the model.
    pub compute_time: Duration,
}

impl InferenceMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let counter = |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &LABELS);
        let duration = |phase: RequestPhase| {
            let (name, help) = phase.name_and_help();
            CounterVec::new(Opts::new(name, help), &LABELS).map_err(metrics_error)
        };
        let failure = Opts::new("nv_inference_request_failure", "Failed requests by reason.");
        let pending = Opts::new(
            "nv_inference_pending_request_count",
            "Requests waiting for a replica.",
        );
        let [request, queue, input, infer, output, hit, miss] = RequestPhase::ALL.map(duration);
        Ok(Self {
            success: counter("nv_inference_request_success", "Successful requests.")
                .map_err(metrics_error)?,
            failure: IntCounterVec::new(failure, &[LABELS[0], LABELS[1], "reason"]).map_err(metrics_error)?,
            inferences: counter("nv_inference_count", "Rows scored by the model.").map_err(metrics_error)?,
            executions: counter("nv_inference_exec_count", "Model executions.").map_err(metrics_error)?,
            computed: counter("nv_computed_requests", "Requests scored by the model.")
                .map_err(metrics_error)?,
            pending: IntGaugeVec::new(pending, &LABELS).map_err(metrics_error)?,
            cache_hits: counter("nv_cache_num_hits_per_model", "Cache hits, in rows.")
                .map_err(metrics_error)?,
            cache_misses: counter("nv_cache_num_misses_per_model", "Cache misses, in rows.")
                .map_err(metrics_error)?,
            durations: [request?, queue?, input?, infer?, output?, hit?, miss?],
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let counters = [
            &self.success,
            &self.failure,
            &self.inferences,
            &self.executions,
            &self.cache_hits,
            &self.cache_misses,
        ];
        let counters = counters.map(|counter| Box::new(counter.clone()) as Box<dyn Collector>);
        let durations = self.durations.iter().cloned();
        let durations = durations.map(|duration| Box::new(duration) as Box<dyn Collector>);
        let pending = Box::new(self.pending.clone()) as Box<dyn Collector>;
        for collector in counters.into_iter().chain(durations).chain([pending]) {
            registry.register(collector).map_err(metrics_error)?;
        }
        Ok(())
    }

    /// The metrics of a version, initialized to zero.
    pub fn meter(&self, model: &str, version: u64) -> Meter {
        let version = version.to_string();
        let labels = [model, version.as_str()];
        let failure = |reason: Reason| {
            self.failure
                .with_label_values(&[labels[0], labels[1], reason.label()])
        };
        let [request, queue, input, infer, output, hit, miss] = &self.durations;
        let durations = [request, queue, input, infer, output, hit, miss];
        Meter {
            success: self.success.with_label_values(&labels),
            failures: Reason::ALL.map(failure),
            inferences: self.inferences.with_label_values(&labels),
            executions: self.executions.with_label_values(&labels),
            pending: self.pending.with_label_values(&labels),
            cache_hits: self.cache_hits.with_label_values(&labels),
            cache_misses: self.cache_misses.with_label_values(&labels),
            durations: durations.map(|duration| duration.with_label_values(&labels)),
            computed: self.computed.with_label_values(&labels),
            failed_nanos: AtomicU64::new(0),
            last_inference_millis: AtomicU64::new(0),
        }
    }
}

impl Meter {
    /// Counts the work of a replica for a completed request.
    pub fn record_inference(&self, stats: &InferenceStats) {
        self.add(RequestPhase::Queue, stats.queue_time);
        if let Some(lookup) = stats.lookup_time {
            self.cache_hits.inc_by(stats.cached);
            self.cache_misses.inc_by(stats.rows - stats.cached);
            let all_cached = stats.cached == stats.rows;
            self.add(
                if all_cached { RequestPhase::CacheHit } else { RequestPhase::CacheMiss },
                lookup,
            );
        }
        if stats.cached < stats.rows {
            self.inferences.inc_by(stats.rows - stats.cached);
            self.executions.inc_by(stats.executions);
            self.computed.inc();
            self.add(RequestPhase::Input, stats.input_time);
            self.add(RequestPhase::Infer, stats.compute_time);
        }
    }

    /// Counts a request by its outcome.
    pub fn record_outcome<T>(&self, outcome: &Result<T, Failure>, elapsed: Duration, now: Timestamp) {
        match outcome {
            Ok(_) => {
                self.success.inc();
                self.add(RequestPhase::Request, elapsed);
                let millis = u64::try_from(now.micros() / 1_000).unwrap_or(0);
                self.last_inference_millis.store(millis, Ordering::Relaxed);
            }
            Err(failure) => self.record_failure(failure.into(), elapsed),
        }
    }

    fn record_failure(&self, reason: Reason, elapsed: Duration) {
        self.failures[reason as usize].inc();
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        self.failed_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Sets the number of pending requests.
    pub fn set_pending(&self, requests: u32) {
        self.pending.set(i64::from(requests));
    }

    /// The counts and durations as a protocol message.
    pub fn statistics(&self, model: &str, version: u64) -> ModelStatistics {
        let duration = |count: u64, phase: RequestPhase| {
            let ns = (self.durations[phase as usize].get() * 1e3).round();
            #[allow(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "a sum of durations is not negative"
            )]
            let ns = ns as u64;
            Some(StatisticDuration { count, ns })
        };
        let failures = self.failures.iter().map(IntCounter::get).sum();
        let requests = self.success.get();
        let computed = self.computed.get();
        let inference_stats = InferStatistics {
            success: duration(requests, RequestPhase::Request),
            fail: Some(StatisticDuration {
                count: failures,
                ns: self.failed_nanos.load(Ordering::Relaxed),
            }),
            queue: duration(requests, RequestPhase::Queue),
            compute_input: duration(computed, RequestPhase::Input),
            compute_infer: duration(computed, RequestPhase::Infer),
            compute_output: duration(computed, RequestPhase::Output),
            cache_hit: duration(self.cache_hits.get(), RequestPhase::CacheHit),
            cache_miss: duration(self.cache_misses.get(), RequestPhase::CacheMiss),
        };
        ModelStatistics {
            name: model.to_owned(),
            version: version.to_string(),
            last_inference: self.last_inference_millis.load(Ordering::Relaxed),
            inference_count: self.inferences.get(),
            execution_count: self.executions.get(),
            inference_stats: Some(inference_stats),
            ..ModelStatistics::default()
        }
    }

    fn add(&self, phase: RequestPhase, elapsed: Duration) {
        self.durations[phase as usize].inc_by(elapsed.as_nanos() as f64 / 1e3);
    }
}

impl InferenceGuard {
    /// A request that begins now.
    pub fn begin(meter: &Arc<Meter>) -> Self {
        Self {
            meter: Some(Arc::clone(meter)),
            started_at: Instant::now(),
        }
    }

    /// Records the request's outcome.
    pub fn finish<T>(mut self, outcome: &Result<T, Failure>, now: Timestamp) {
        if let Some(meter) = self.meter.take() {
            meter.record_outcome(outcome, self.started_at.elapsed(), now);
        }
    }
}

impl Drop for InferenceGuard {
    fn drop(&mut self) {
        if let Some(meter) = &self.meter {
            meter.record_failure(Reason::Canceled, self.started_at.elapsed());
        }
    }
}

#[cfg(test)]
mod tests;
