//! The metrics of the scheduler: how long requests wait for it, and how many it sheds.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use parking_lot::Mutex;
use prometheus::core::Collector as _;
use prometheus::proto::Metric;
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry, exponential_buckets};
use tokio::time::Instant;

use super::activity::{add_histogram, label, to_count};
use super::metrics_error;
use super::overloads::Overloads;
use crate::error::Failure;
use crate::scheduler::Class;

/// Queueing delay and shed load, by class and deployment. The deployment is empty for requests other than predictions.
#[derive(Debug)]
pub struct SchedulerMetrics {
    waits: HistogramVec,
    shed: IntCounterVec,
    overloads: Mutex<Overloads>,
}

impl SchedulerMetrics {
    pub(super) fn new() -> Result<Self, Failure> {
        let buckets = exponential_buckets(0.000_25, 2.0, 16).map_err(metrics_error)?;
        let waits = HistogramOpts::new(
            "covey_queue_delay_seconds",
            "Time in seconds that requests waited for the scheduler, if they had to.",
        );
        let waits = HistogramVec::new(waits.buckets(buckets), &["class", "deployment"]);
        let shed = Opts::new(
            "covey_shed_requests_total",
            "Requests that were rejected or given a fallback because the node was overloaded.",
        );
        let shed = IntCounterVec::new(shed, &["class", "deployment"]);
        let metrics = Self {
            waits: waits.map_err(metrics_error)?,
            shed: shed.map_err(metrics_error)?,
            overloads: Mutex::default(),
        };
        // A rate misses the first event of a series that starts at one.
        for class in [Class::Read, Class::Write, Class::Bulk] {
            metrics.waits.with_label_values(&[class.label(), ""]);
            metrics.shed.with_label_values(&[class.label(), ""]);
        }
        Ok(metrics)
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<(), Failure> {
        registry
            .register(Box::new(self.waits.clone()))
            .map_err(metrics_error)?;
        registry
            .register(Box::new(self.shed.clone()))
            .map_err(metrics_error)
    }

    /// Records the wait of a request that has started.
    pub fn record_wait(&self, class: Class, deployment: &str, wait: Duration) {
        let waits = self.waits.with_label_values(&[class.label(), deployment]);
        waits.observe(wait.as_secs_f64());
    }

    pub fn record_shed(&self, class: Class, deployment: &str) {
        self.shed.with_label_values(&[class.label(), deployment]).inc();
        let mut overloads = self.overloads.lock();
        overloads.record(class.label(), deployment, Instant::now());
    }

    /// The recent periods in which requests were shed.
    pub fn overloads(&self) -> Vec<node_v1::Overload> {
        self.overloads.lock().recent(Instant::now())
    }

    /// The totals since the node started, by class and deployment.
    pub fn activity(&self) -> Vec<v1::QueueActivity> {
        let mut queues = Queues::new();
        for family in self.waits.collect() {
            for metric in family.get_metric() {
                let waits = queue(&mut queues, metric).waits.get_or_insert_default();
                add_histogram(waits, metric.get_histogram());
            }
        }
        for family in self.shed.collect() {
            for metric in family.get_metric() {
                queue(&mut queues, metric).shed = to_count(metric.get_counter().get_value());
            }
        }
        queues.into_values().collect()
    }
}

type Queues = BTreeMap<[String; 2], v1::QueueActivity>;

fn queue<'a>(queues: &'a mut Queues, metric: &Metric) -> &'a mut v1::QueueActivity {
    let labels = ["class", "deployment"].map(|name| label(metric, name).to_owned());
    let [class, deployment] = labels.clone();
    queues.entry(labels).or_insert(v1::QueueActivity {
        class,
        deployment,
        ..v1::QueueActivity::default()
    })
}
