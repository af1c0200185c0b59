//! Clients that are active while nodes are replaced: some write numbered rows, others repeat the same prediction request.
//!
//! The clients follow the retry rule: **if a request to a node that is being replaced fails with UNAVAILABLE or with a broken
//! connection, the client sends it unchanged to the next node.** Such a node has closed its port or is about to, so another node
//! is needed in any case. A row's producer and sequence number make the retry idempotent. Every other failure fails the test: any
//! other error, any error from a node that is not being replaced, and a request that takes longer than [`REQUEST_TIMEOUT`]
//! including retries.

use std::error::Error as _;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::serving_client::ServingClient;
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Node, Nodes};
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::compat::fixture::{MACHINES, READINGS};

/// The number of clients that write, each for its own machine, and of clients that request predictions.
const WRITERS: u64 = 6;
const PREDICTORS: usize = 2;
/// The interval between a client's requests, provided that the previous one has completed.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout for a request, including retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The event time of the first row: 2026-02-10, after all other data of the machines. Each further row is a millisecond later.
const START: i64 = 1_770_681_600_000_000;
const HOUR: i64 = 3_600_000_000;

/// The clients' view of the nodes.
#[derive(Clone)]
pub(crate) struct Fleet {
    targets: Arc<Vec<Target>>,
    retries: Arc<AtomicU64>,
}

struct Target {
    channel: Channel,
    is_being_replaced: AtomicBool,
}

/// The running clients.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<u64>>,
    predictors: Vec<JoinHandle<u64>>,
}

/// Acknowledged work: the last row of each writer, and the number of predictions.
#[derive(Debug)]
pub(crate) struct LoadSummary {
    rows: Vec<u64>,
    pub(crate) predictions: u64,
}

impl Fleet {
    /// The first `count` nodes of a cluster.
    pub(crate) fn new(cluster: &Nodes, count: usize) -> Self {
        let target = |position| Target {
            channel: cluster.node(position).channel(),
            is_being_replaced: AtomicBool::new(false),
        };
        Self {
            targets: Arc::new((0..count).map(target).collect()),
            retries: Arc::default(),
        }
    }

    /// Marks a node as being replaced.
    pub(crate) fn begin_replacement(&self, position: usize) {
        let target = &self.targets[position];
        target.is_being_replaced.store(true, Ordering::SeqCst);
    }

    /// Marks a node as replaced, so that it must respond like any other.
    pub(crate) fn end_replacement(&self, position: usize) {
        let target = &self.targets[position];
        target.is_being_replaced.store(false, Ordering::SeqCst);
    }

    /// The number of requests that were sent to another node.
    pub(crate) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Sends a request to the nodes in turn, beginning with `first`, until one responds.
    async fn send<T, F>(&self, first: usize, mut call: impl FnMut(Channel) -> F) -> T
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        let mut rotation = self.targets.iter().cycle().skip(first % self.targets.len());
        loop {
            let target = rotation.next().expect("a cycle has no end");
            let replaced_before = target.is_being_replaced.load(Ordering::SeqCst);
            let status = match call(target.channel.clone()).await {
                Ok(reply) => return reply.into_inner(),
                Err(status) => status,
            };
            let replaced = replaced_before || target.is_being_replaced.load(Ordering::SeqCst);
            assert!(
                is_retryable(&status, replaced),
                "being replaced: {replaced}; {status:?}"
            );
            assert!(
                started.elapsed() < REQUEST_TIMEOUT,
                "request timed out: {status:?}"
            );
            self.retries.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Whether the client should send the request to another node.
fn is_retryable(status: &Status, is_being_replaced: bool) -> bool {
    // An error from a node has no source. A broken connection has one, with any of several status codes.
    let is_transport_error = status.source().is_some();
    is_being_replaced && (is_transport_error || status.code() == Code::Unavailable)
}

impl Load {
    /// Starts the clients.
    pub(crate) fn start(fleet: &Fleet) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let writers =
            (0..WRITERS).map(|number| tokio::spawn(write(fleet.clone(), number, Arc::clone(&stop))));
        let predictors = (0..PREDICTORS).map(|_| tokio::spawn(predict(fleet.clone(), Arc::clone(&stop))));
        Self {
            writers: writers.collect(),
            predictors: predictors.collect(),
            stop,
        }
    }

    /// Fails the test if a client has ended.
    pub(crate) fn assert_running(&self) {
        let ended = self
            .writers
            .iter()
            .chain(&self.predictors)
            .any(JoinHandle::is_finished);
        assert!(!ended, "a client failed; see its panic above");
    }

    /// Stops the clients after their current requests.
    pub(crate) async fn stop(self) -> LoadSummary {
        self.stop.store(true, Ordering::Relaxed);
        let mut summary = LoadSummary {
            rows: Vec::new(),
            predictions: 0,
        };
        for writer in self.writers {
            summary.rows.push(writer.await.unwrap());
        }
        for predictor in self.predictors {
            summary.predictions += predictor.await.unwrap();
        }
        summary
    }
}

/// Writes the rows 1, 2, 3 … of a machine, each after the one before was acknowledged. Returns the number of the last row.
async fn write(fleet: Fleet, machine: u64, stop: Arc<AtomicBool>) -> u64 {
    let mut ticks = interval(REQUEST_INTERVAL);
    for number in 1.. {
        ticks.tick().await;
        if stop.load(Ordering::Relaxed) {
            return number - 1;
        }
        let request = row(machine, number);
        let reply = fleet.send(usize::try_from(number).unwrap(), |channel| {
            let request = request.clone();
            async move { FeaturesClient::new(channel).push(request).await }
        });
        assert_eq!(reply.await.accepted, 1, "row {number} of {machine}");
    }
    unreachable!("the range is unbounded")
}

/// Repeats a prediction request, which must always get the same response. Returns the number of requests.
async fn predict(fleet: Fleet, stop: Arc<AtomicBool>) -> u64 {
    let request = v1::PredictRequest {
        deployment: MACHINES.to_owned(),
        rows: Some(table(vec![("machine", Kind::StringValue("m1".to_owned()))])),
        as_of_micros: vec![START],
        ..v1::PredictRequest::default()
    };
    let mut ticks = interval(REQUEST_INTERVAL);
    let mut first = None;
    for number in 0.. {
        ticks.tick().await;
        if stop.load(Ordering::Relaxed) {
            return number;
        }
        let reply = fleet.send(usize::try_from(number).unwrap(), |channel| {
            let request = request.clone();
            async move { ServingClient::new(channel).predict(request).await }
        });
        let predictions = reply.await.predictions;
        assert_eq!(predictions.len(), 1);
        assert_eq!(first.get_or_insert_with(|| predictions.clone()), &predictions);
    }
    unreachable!("the range is unbounded")
}

impl LoadSummary {
    /// The number of acknowledged rows.
    pub(crate) fn rows(&self) -> u64 {
        self.rows.iter().sum()
    }

    /// Asserts that a node's replicas hold exactly the acknowledged rows, by row count and sum of sequence numbers.
    pub(crate) async fn assert_stored_on(&self, node: &Node) {
        for (machine, last) in (0..).zip(&self.rows) {
            let expected = [
                Kind::Int64Value(last.cast_signed()),
                Kind::Float64Value((last * (last + 1) / 2) as f64),
            ];
            assert_eq!(stored_totals(node, machine).await, expected, "machine {machine}");
        }
    }
}

/// The count and sum of a machine's rows in this node's replicas, after all acknowledged writes.
async fn stored_totals(node: &Node, machine: u64) -> Vec<Kind> {
    let linearizable = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let request = v1::GetOnlineFeaturesRequest {
        service: MACHINES.to_owned(),
        entities: Some(table(vec![("machine", name(machine))])),
        as_of_micros: vec![START + HOUR],
        consistency: Some(v1::Consistency {
            kind: Some(linearizable),
        }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let mut features = FeaturesClient::new(node.channel());
    let reply = features.get_online_features(request).await.unwrap();
    let columns = reply.into_inner().features.unwrap().columns;
    let value = |wanted: &str| {
        let column = columns.iter().find(|column| column.name == wanted).unwrap();
        column.values[0].kind.clone().unwrap()
    };
    vec![value("readings__heat_count_1d"), value("readings__heat_sum_1d")]
}

fn row(machine: u64, number: u64) -> v1::PushRequest {
    let heat = Kind::Float64Value(number as f64);
    let at = Kind::TimestampMicros(START + number.cast_signed() * 1_000);
    v1::PushRequest {
        view: READINGS.to_owned(),
        rows: Some(table(vec![
            ("machine", name(machine)),
            ("event_time", at),
            ("heat", heat),
            ("failed", Kind::BoolValue(false)),
        ])),
        producer: format!("machine-{machine}"),
        sequence: number,
        ..v1::PushRequest::default()
    }
}

fn name(machine: u64) -> Kind {
    Kind::StringValue(format!("under-load-{machine}"))
}

/// A table with one row.
fn table(values: Vec<(&str, Kind)>) -> v1::Table {
    let column = |(name, kind): (&str, Kind)| v1::TableColumn {
        name: name.to_owned(),
        values: vec![v1::Value { kind: Some(kind) }],
    };
    v1::Table {
        columns: values.into_iter().map(column).collect(),
        ..v1::Table::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_is_being_replaced_may_be_unavailable() {
        assert!(is_retryable(&Status::unavailable("it stops"), true));
        assert!(!is_retryable(&Status::unavailable("it stops"), false));
        let broken = Status::from_error("connection closed".into());
        assert!(is_retryable(&broken, true) && !is_retryable(&broken, false));
        for code in [
            Code::NotFound,
            Code::Internal,
            Code::DataLoss,
            Code::DeadlineExceeded,
        ] {
            assert!(!is_retryable(&Status::new(code, "no"), true));
        }
    }
}
