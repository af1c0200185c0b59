//! The overhead of TLS, tokens and the audit log. The same requests alternate between a secured and an unsecured cluster.
//!
//! Median latency is measured with one client, throughput with many. Both clusters run throughout, so a slowdown of the machine
//! affects both.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_client::Client;
use covey_demo::{DemoCluster, Security};
use futures::future::try_join_all;

use super::{Measurements, percentile, print_partial};

/// Measurements of each cluster.
const ROUNDS: usize = 3;
/// Concurrent clients in the throughput measurement.
const CLIENTS: usize = 32;
/// The length of a measurement: the warm-up, then the measured part.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(3);

/// One of the two clusters: a client for each node.
pub(super) struct ClusterClients(Vec<Client>);

impl ClusterClients {
    /// Clients for an unsecured cluster.
    pub(super) fn open(cluster: &DemoCluster) -> Result<Self> {
        Self::build(cluster, |builder| builder)
    }

    /// Enables authentication on a TLS cluster and returns clients with a token.
    pub(super) async fn secured(cluster: &DemoCluster, security: &Security) -> Result<Self> {
        let token = security.enable_authentication(&cluster.fleet.connection()?).await;
        let token = token.context("enabling authentication")?;
        let identity = security.identity()?;
        Self::build(cluster, |builder| builder.tls(identity.clone()).token(&token))
    }

    fn build(
        cluster: &DemoCluster,
        prepare: impl Fn(covey_client::Builder) -> covey_client::Builder,
    ) -> Result<Self> {
        let endpoints = cluster.endpoints();
        let clients = endpoints.iter().map(|endpoint| {
            let client = prepare(Client::builder(endpoint).without_retries());
            client.connect_lazy().context("connecting")
        });
        clients.collect::<Result<_>>().map(Self)
    }
}

/// One cluster's median latency and throughput in each round.
#[derive(Default)]
struct RoundStats {
    p50_ms: Vec<f64>,
    per_second: Vec<f64>,
}

/// Sends numbered requests to both clusters. Returns the overhead in percent and the underlying measurements.
pub(super) async fn measure_overhead<F, A>(
    open: &ClusterClients,
    secured: &ClusterClients,
    request: F,
) -> Result<Measurements>
where
    F: Fn(Client, usize) -> A + Clone + Send + 'static,
    A: Future<Output = Result<()>> + Send + 'static,
{
    let mut stats = [RoundStats::default(), RoundStats::default()];
    let counter = Arc::new(AtomicUsize::new(0));
    for _ in 0..ROUNDS {
        for (cluster, stats) in [open, secured].into_iter().zip(&mut stats) {
            let one = run(cluster, 1, &counter, request.clone()).await?;
            stats.p50_ms.push(percentile(&one, 0.5));
            let many = run(cluster, CLIENTS, &counter, request.clone()).await?;
            #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
            stats.per_second.push(many.len() as f64 / MEASURED.as_secs_f64());
        }
    }
    let [open, secured] = stats.map(|stats| (median(stats.p50_ms), median(stats.per_second)));
    Ok(print_partial(vec![
        ("open_p50_ms", open.0),
        ("secured_p50_ms", secured.0),
        ("secured_p50_percent", 100.0 * (secured.0 / open.0 - 1.0)),
        ("open_per_second", open.1),
        ("secured_per_second", secured.1),
        ("secured_throughput_percent", 100.0 * (1.0 - secured.1 / open.1)),
    ]))
}

/// Runs `count` closed-loop clients spread over the nodes. Returns sorted latencies in milliseconds.
async fn run<F, A>(
    cluster: &ClusterClients,
    count: usize,
    counter: &Arc<AtomicUsize>,
    request: F,
) -> Result<Vec<f64>>
where
    F: Fn(Client, usize) -> A + Clone + Send + 'static,
    A: Future<Output = Result<()>> + Send + 'static,
{
    let from = Instant::now() + WARM_UP;
    let until = from + MEASURED;
    let clients = (0..count).map(|index| {
        let client = cluster.0[index % cluster.0.len()].clone();
        let request = request.clone();
        let counter = Arc::clone(counter);
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            loop {
                let sent_at = Instant::now();
                if sent_at >= until {
                    return Ok::<_, anyhow::Error>(latencies);
                }
                request(client.clone(), counter.fetch_add(1, Ordering::Relaxed)).await?;
                let completed_at = Instant::now();
                if sent_at >= from && completed_at < until {
                    latencies.push((completed_at - sent_at).as_secs_f64() * 1e3);
                }
            }
        })
    });
    let mut latencies = Vec::new();
    for finished in try_join_all(clients.collect::<Vec<_>>()).await? {
        latencies.extend(finished?);
    }
    ensure!(!latencies.is_empty(), "no responses in the measurement window");
    latencies.sort_by(f64::total_cmp);
    Ok(latencies)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    percentile(&values, 0.5)
}
