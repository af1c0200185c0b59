//! All metrics of this crate with their names, units and help texts. The metrics of other crates are registered in the same
//! registry.

mod activity;
mod artifacts;
mod inference;
mod maintenance;
mod models;
mod objects;
mod overloads;
mod scheduler;
mod signals;
mod usage;

use std::collections::BTreeMap;

use covey_state::NodeId;
use covey_state::access::ObjectKind;
use parking_lot::Mutex;
use prometheus::{
    Counter, Encoder, GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry, TextEncoder, exponential_buckets,
};

use crate::clock::Offset;
use crate::disk::Volume;
use crate::error::Failure;
use crate::memory::PoolUsage;
pub use activity::PROBES;
pub use artifacts::ArtifactMetrics;
pub use inference::{InferenceGuard, InferenceMetrics, InferenceStats, Meter};
pub use maintenance::{Maintenance, MaintenanceMetrics, PendingCommit, WorkCounters};
pub use models::{LoadedModelGuard, ModelFault, ModelMetrics};
pub use scheduler::SchedulerMetrics;
pub use signals::{Sample, SignalGauge, SignalMetrics};
pub use usage::{Account, UsageAccounts};

/// The metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Requests by method and gRPC code.
    pub requests: IntCounterVec,
    /// Seconds from a request's first byte to its response's first byte, by method and gRPC code.
    pub request_seconds: HistogramVec,
    /// Queueing delay and shed load.
    pub scheduler: SchedulerMetrics,
    /// The metrics of serving and drift monitoring.
    pub serving: ServingMetrics,
    /// The metrics of predictions under Triton's names.
    pub inference: InferenceMetrics,
    /// The metrics of the models in memory.
    pub models: ModelMetrics,
    /// The metrics of replica comparisons.
    pub verify: VerifyMetrics,
    /// The work of maintenance operations.
    pub maintenance: MaintenanceMetrics,
    /// The metrics of clock comparisons.
    pub clocks: ClockMetrics,
    /// The replication state of artifacts.
    pub artifacts: ArtifactMetrics,
    /// The metrics of the node's disk.
    pub disk: DiskMetrics,
    /// The metrics of the node's memory.
    pub memory: MemoryMetrics,
    /// When the node's certificate expires, in Unix seconds; 0 if it has none.
    pub certificate_expires_at: IntGauge,
    /// Stored bytes that are still encrypted with a previous data key.
    pub older_key_bytes: IntGauge,
    /// The number of shard splits in progress in the cluster.
    pub splits_pending: IntGauge,
    /// Resource usage by model and view.
    pub usage: UsageAccounts,
    /// The cluster-wide gauges, on the leader of the control group.
    pub signals: SignalMetrics,
    /// The lock keeps concurrent scrapes from adding the same time twice.
    cpu_seconds: Mutex<Counter>,
}

/// The metrics of the node's memory, by pool.
#[derive(Debug)]
pub struct MemoryMetrics {
    used: IntGaugeVec,
    limit: IntGaugeVec,
}

/// The metrics of clock comparisons.
#[derive(Debug)]
pub struct ClockMetrics {
    /// How far this node's clock is ahead of each other node's clock, in seconds, by node.
    ahead: GaugeVec,
    /// 1 while this node's clock is untrusted, else 0.
    skewed: IntGauge,
}

/// The metrics of replica comparisons, on the node that runs them.
#[derive(Debug)]
pub struct VerifyMetrics {
    /// The time at which all replicas were last found equal, in Unix seconds, by group.
    pub last_equal: IntGaugeVec,
    /// Replicas that were found divergent, disputed or corrupt, by group.
    pub differences: IntCounterVec,
    /// Compared replicas, by result.
    pub replicas: IntCounterVec,
    /// Bytes of compared keys and values, counted once for all replicas.
    pub bytes: IntCounter,
}

/// The metrics of serving and drift monitoring.
#[derive(Debug)]
pub struct ServingMetrics {
    /// Rows predicted on this node, by deployment and version.
    pub predictions: IntCounterVec,
    /// Predicted rows that were served from the cache, by deployment.
    pub cache_hits: IntCounterVec,
    /// Duration of prediction requests that arrived at this node, in seconds, by deployment.
    pub seconds: HistogramVec,
    /// Requests that were shed, or rejected because the queues of all local replicas were full, by deployment.
    pub rejected: IntCounterVec,
    /// Valid requests to this node that failed or timed out, by deployment.
    pub failed: IntCounterVec,
    /// Requests served by the fallback, by deployment.
    pub fallbacks: IntCounterVec,
    /// Requests that wait for replicas on this node, by deployment.
    pub queue_depth: IntGaugeVec,
    /// The Python workers on this node that are ready, by deployment.
    workers_ready: IntGaugeVec,
    /// The Python workers on this node that are being replaced, by deployment.
    workers_restarting: IntGaugeVec,
    /// The desired replica count per deployment; only on the leader of the control group.
    pub desired_replicas: IntGaugeVec,
    /// Restarts of replicas after a failure, by deployment.
    pub restarts: IntCounterVec,
    /// Served rows that drift monitoring had to drop, by deployment.
    pub drift_dropped: IntCounterVec,
}

/// Gauges for the data volume.
#[derive(Debug)]
pub struct DiskMetrics {
    bytes: IntGauge,
    free: IntGauge,
    full: IntGauge,
}

impl Metrics {
    /// Creates all metrics in a new registry.
    pub fn new() -> Result<Self, Failure> {
        let cpu_seconds = Counter::new(
            "process_cpu_seconds_total",
            "User and system CPU time in seconds.",
        )
        .map_err(metrics_error)?;
        let metrics = Self {
            signals: SignalMetrics::default(),
            cpu_seconds: Mutex::new(cpu_seconds.clone()),
            registry: Registry::new(),
            requests: request_counter("covey_requests_total", "Requests by method and gRPC code.")?,
            request_seconds: request_histogram(
                "covey_request_duration_seconds",
                "Request latency in seconds, by method and gRPC code.",
            )?,
            scheduler: SchedulerMetrics::new()?,
            serving: ServingMetrics::new()?,
            inference: InferenceMetrics::new()?,
            models: ModelMetrics::new()?,
            verify: VerifyMetrics::new()?,
            maintenance: MaintenanceMetrics::new()?,
            clocks: ClockMetrics::new()?,
            artifacts: ArtifactMetrics::new()?,
            disk: DiskMetrics::new()?,
            memory: MemoryMetrics::new()?,
            usage: UsageAccounts::new(),
            certificate_expires_at: IntGauge::new(
                "covey_certificate_end_timestamp_seconds",
                "Unix time when this node's certificate expires, or 0 if it has none.",
            )
            .map_err(metrics_error)?,
            splits_pending: IntGauge::new("covey_splits_pending", "Shard splits in progress in the cluster.")
                .map_err(metrics_error)?,
            older_key_bytes: IntGauge::new(
                "covey_older_key_bytes",
                "Stored bytes still encrypted with a previous data key.",
            )
            .map_err(metrics_error)?,
        };
        metrics.scheduler.register(&metrics.registry)?;
        metrics.serving.register(&metrics.registry)?;
        metrics.inference.register(&metrics.registry)?;
        metrics.models.register(&metrics.registry)?;
        metrics.verify.register(&metrics.registry)?;
        metrics.maintenance.register(&metrics.registry)?;
        metrics.artifacts.register(&metrics.registry)?;
        metrics.disk.register(&metrics.registry)?;
        metrics.register(Box::new(metrics.clocks.ahead.clone()))?;
        metrics.register(Box::new(metrics.clocks.skewed.clone()))?;
        metrics.register(Box::new(metrics.memory.used.clone()))?;
        metrics.register(Box::new(metrics.memory.limit.clone()))?;
        metrics.register(Box::new(metrics.certificate_expires_at.clone()))?;
        metrics.register(Box::new(metrics.older_key_bytes.clone()))?;
        metrics.register(Box::new(metrics.splits_pending.clone()))?;
        metrics.register(Box::new(metrics.requests.clone()))?;
        metrics.register(Box::new(metrics.request_seconds.clone()))?;
        metrics.register(Box::new(cpu_seconds))?;
        Ok(metrics)
    }

    /// Sets the CPU time that the process has used, in seconds.
    pub fn set_cpu_seconds(&self, seconds: f64) {
        let counter = self.cpu_seconds.lock();
        counter.inc_by((seconds - counter.get()).max(0.0));
    }

    /// The registry, for the collectors of other crates and of services.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Registers another collector.
    pub fn register(&self, collector: Box<dyn prometheus::core::Collector>) -> Result<(), Failure> {
        self.registry.register(collector).map_err(metrics_error)
    }

    /// All metrics in Prometheus' text format.
    pub fn text(&self) -> Result<String, Failure> {
        self.listed_text(|_, _| true)
    }

    /// Like [`Self::text`], without the series of objects that are not listed.
    pub fn listed_text(&self, is_listed: impl Fn(ObjectKind, &str) -> bool) -> Result<String, Failure> {
        let mut families = self.registry.gather();
        let mut bytes = Vec::new();
        families.extend(self.signals.families().map_err(metrics_error)?);
        objects::retain_listed(&mut families, is_listed);
        families.sort_by(|one, other| one.name().cmp(other.name()));
        TextEncoder::new()
            .encode(&families, &mut bytes)
            .map_err(metrics_error)?;
        String::from_utf8(bytes).map_err(|error| Failure::internal("encoding the metrics", error))
    }
}

impl MemoryMetrics {
    fn new() -> Result<Self, Failure> {
        let gauge = |name: &str, help: &str| {
            IntGaugeVec::new(Opts::new(name, help), &["part"]).map_err(metrics_error)
        };
        Ok(Self {
            used: gauge("covey_memory_used_bytes", "Memory used by each pool, in bytes.")?,
            limit: gauge("covey_memory_limit_bytes", "Memory limit of each pool, in bytes.")?,
        })
    }

    /// Sets the gauges. Pools whose usage is not tracked have no gauge.
    pub fn update(&self, parts: &[PoolUsage]) {
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        for PoolUsage { name, used, limit } in parts {
            self.limit.with_label_values(&[name]).set(bytes(*limit));
            if let Some(used) = used {
                self.used.with_label_values(&[name]).set(bytes(*used));
            }
        }
    }
}

impl DiskMetrics {
    fn new() -> Result<Self, Failure> {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help).map_err(metrics_error);
        Ok(Self {
            bytes: gauge("covey_disk_bytes", "Size of the data volume in bytes.")?,
            free: gauge("covey_disk_free_bytes", "Free space on the data volume in bytes.")?,
            full: gauge(
                "covey_disk_full",
                "1 if this node is rejecting new data because its disk is full.",
            )?,
        })
    }

    fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let mut gauges = [&self.bytes, &self.free, &self.full].into_iter();
        gauges.try_for_each(|gauge| registry.register(Box::new(gauge.clone())).map_err(metrics_error))
    }

    /// Sets the gauges.
    pub fn update(&self, volume: Volume, is_full: bool) {
        let number = |bytes| i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes.set(number(volume.bytes));
        self.free.set(number(volume.free));
        self.full.set(i64::from(is_full));
    }
}

impl ClockMetrics {
    fn new() -> Result<Self, Failure> {
        let ahead = Opts::new(
            "covey_clock_ahead_seconds",
            "Clock offset from a peer in seconds, positive if this node is ahead.",
        );
        Ok(Self {
            ahead: GaugeVec::new(ahead, &["peer"]).map_err(metrics_error)?,
            skewed: IntGauge::new(
                "covey_clock_doubted",
                "1 if this node is rejecting writes because of clock skew.",
            )
            .map_err(metrics_error)?,
        })
    }

    /// Sets the gauges. Nodes without a recent response have no gauge.
    pub fn update(&self, offsets: &BTreeMap<NodeId, Offset>, skewed: bool) {
        self.ahead.reset();
        for (node, offset) in offsets {
            let seconds = offset.ahead_micros as f64 / 1e6;
            self.ahead.with_label_values(&[&node.to_string()]).set(seconds);
        }
        self.skewed.set(i64::from(skewed));
    }
}

impl VerifyMetrics {
    fn new() -> Result<Self, Failure> {
        let counter = |name: &str, help: &str, label: &str| {
            IntCounterVec::new(Opts::new(name, help), &[label]).map_err(metrics_error)
        };
        let last_equal = Opts::new(
            "covey_verify_last_equal_timestamp_seconds",
            "Unix time of the last check in which all of a group's replicas matched.",
        );
        Ok(Self {
            last_equal: IntGaugeVec::new(last_equal, &["group"]).map_err(metrics_error)?,
            differences: counter(
                "covey_verify_differences_total",
                "Replicas found to be divergent, disputed or corrupt.",
                "group",
            )?,
            replicas: counter(
                "covey_verify_replicas_total",
                "Replica consistency checks by result.",
                "verdict",
            )?,
            bytes: IntCounter::new(
                "covey_verify_bytes_total",
                "Bytes verified, counted once across replicas.",
            )
            .map_err(metrics_error)?,
        })
    }

    fn register(&self, registry: &Registry) -> Result<(), Failure> {
        for collector in [&self.differences, &self.replicas] {
            registry
                .register(Box::new(collector.clone()))
                .map_err(metrics_error)?;
        }
        registry
            .register(Box::new(self.last_equal.clone()))
            .map_err(metrics_error)?;
        registry
            .register(Box::new(self.bytes.clone()))
            .map_err(metrics_error)
    }
}

impl ServingMetrics {
    fn new() -> Result<Self, Failure> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            IntCounterVec::new(Opts::new(name, help), labels).map_err(metrics_error)
        };
        let gauge = |name: &str, help: &str| {
            IntGaugeVec::new(Opts::new(name, help), &["deployment"]).map_err(metrics_error)
        };
        let buckets = exponential_buckets(0.000_05, 2.0, 18).map_err(metrics_error)?;
        let seconds = HistogramOpts::new(
            "covey_prediction_duration_seconds",
            "Prediction request latency in seconds.",
        );
        let seconds = HistogramVec::new(seconds.buckets(buckets), &["deployment"]).map_err(metrics_error)?;
        Ok(Self {
            predictions: counter(
                "covey_predictions_total",
                "Rows scored.",
                &["deployment", "version"],
            )?,
            cache_hits: counter(
                "covey_prediction_cache_hits_total",
                "Rows served from the prediction cache.",
                &["deployment"],
            )?,
            seconds,
            rejected: counter(
                "covey_predictions_refused_total",
                "Prediction requests rejected because queues were full.",
                &["deployment"],
            )?,
            failed: counter(
                "covey_predictions_failed_total",
                "Prediction requests that failed in the model or timed out.",
                &["deployment"],
            )?,
            fallbacks: counter(
                "covey_prediction_fallbacks_total",
                "Prediction requests served by the fallback.",
                &["deployment"],
            )?,
            queue_depth: gauge("covey_replica_queue_depth", "Requests queued at local replicas.")?,
            workers_ready: gauge(
                "covey_python_workers_ready",
                "Local Python workers that are ready.",
            )?,
            workers_restarting: gauge(
                "covey_python_workers_restarting",
                "Local Python workers that are being replaced.",
            )?,
            desired_replicas: gauge("covey_replicas_wanted", "Desired number of model replicas.")?,
            restarts: counter(
                "covey_replica_restarts_total",
                "Model replica restarts.",
                &["deployment"],
            )?,
            drift_dropped: counter(
                "covey_drift_uncounted_total",
                "Served rows dropped by drift monitoring.",
                &["deployment"],
            )?,
        })
    }

    /// Sets the numbers of a deployment's ready and restarting Python workers, or removes them.
    pub fn set_workers(&self, deployment: &str, workers: Option<(usize, usize)>) {
        let (ready, restarting) = workers.unzip();
        for (gauge, count) in [
            (&self.workers_ready, ready),
            (&self.workers_restarting, restarting),
        ] {
            match count {
                Some(count) => gauge
                    .with_label_values(&[deployment])
                    .set(count.cast_signed() as i64),
                None => drop(gauge.remove_label_values(&[deployment])),
            }
        }
    }

    /// Initializes a deployment's counters to 0, because a rate misses the first event of a counter that first appears as 1.
    pub fn init_deployment(&self, deployment: &str) {
        for counter in [
            &self.cache_hits,
            &self.rejected,
            &self.failed,
            &self.fallbacks,
            &self.restarts,
            &self.drift_dropped,
        ] {
            counter.with_label_values(&[deployment]);
        }
    }

    fn register(&self, registry: &Registry) -> Result<(), Failure> {
        let counters = [
            &self.predictions,
            &self.cache_hits,
            &self.rejected,
            &self.failed,
            &self.fallbacks,
            &self.restarts,
            &self.drift_dropped,
        ];
        for counter in counters {
            registry
                .register(Box::new(counter.clone()))
                .map_err(metrics_error)?;
        }
        registry
            .register(Box::new(self.seconds.clone()))
            .map_err(metrics_error)?;
        for gauge in [
            &self.queue_depth,
            &self.workers_ready,
            &self.workers_restarting,
            &self.desired_replicas,
        ] {
            registry
                .register(Box::new(gauge.clone()))
                .map_err(metrics_error)?;
        }
        Ok(())
    }
}

fn request_counter(name: &str, help: &str) -> Result<IntCounterVec, Failure> {
    IntCounterVec::new(Opts::new(name, help), &["method", "code"]).map_err(metrics_error)
}

fn request_histogram(name: &str, help: &str) -> Result<HistogramVec, Failure> {
    let buckets = exponential_buckets(0.0005, 2.0, 17).map_err(metrics_error)?;
    HistogramVec::new(
        HistogramOpts::new(name, help).buckets(buckets),
        &["method", "code"],
    )
    .map_err(metrics_error)
}

fn metrics_error(error: prometheus::Error) -> Failure {
    Failure::internal("registering or encoding a metric", error)
}
