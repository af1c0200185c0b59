//! Replica autoscaling on three nodes: a tenfold load spike, scale to zero, and cold starts.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_demo::{FlightsFixture, Vectors};
use covey_proto::v1;
use covey_proto::v1::scaling::Target;
use futures::future::try_join_all;

use super::percentile;
use super::predict::request;

/// The name, client count and duration in seconds of each phase.
const PHASES: [(&str, usize, u64); 3] = [("before", 3, 20), ("tenfold", 30, 30), ("after", 3, 50)];
/// Rows per request, enough for scoring time to dominate transport time.
const ROWS: usize = 20;
/// The number of requests sent to a deployment with no replicas.
const COLD_STARTS: usize = 3;
const SCALING: v1::Scaling = v1::Scaling {
    min: 0,
    max: 12,
    target: Some(Target::InFlight(2.0)),
    calm_micros: Some(5_000_000),
};
/// Timeout for scaling to zero.
const SCALE_DOWN_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let fixture = FlightsFixture::three_nodes(directory.path()).await?;
    let measured = measure_phases(&fixture).await;
    fixture.stop().await?;
    measured
}

async fn measure_phases(fixture: &FlightsFixture) -> Result<Vec<(String, f64)>> {
    let spec = deployment(fixture).await?.spec.map(|spec| v1::DeploymentSpec {
        scaling: Some(SCALING),
        ..spec
    });
    fixture
        .connection()?
        .serving()
        .apply_deployment(v1::ApplyDeploymentRequest { spec })
        .await?;
    let mut results = Vec::new();
    for (phase, clients, seconds) in PHASES {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        let outcomes =
            try_join_all((0..clients).map(|client| run_client(fixture, client, clients, deadline)))
                .await?
                .concat();
        let mut latencies: Vec<f64> = outcomes.iter().flatten().copied().collect();
        latencies.sort_by(f64::total_cmp);
        let replicas = deployment(fixture).await?.replicas.len();
        let phase_results = [
            ("replicas", replicas as f64),
            ("requests", outcomes.len() as f64),
            ("failed", (outcomes.len() - latencies.len()) as f64),
            ("p99_ms", percentile(&latencies, 0.99)),
        ];
        results.extend(phase_results.map(|(name, value)| (format!("{phase}_{name}"), value)));
    }
    let mut slowest = 0.0_f64;
    for number in 0..COLD_STARTS {
        let scaled_down = async || {
            let is_empty = deployment(fixture)
                .await
                .is_ok_and(|found| found.replicas.is_empty());
            Ok(if is_empty {
                PollOutcome::Reached(())
            } else {
                PollOutcome::Pending("replicas remain".to_owned())
            })
        };
        let waited = wait_for(
            "waiting for the deployment to scale to zero",
            SCALE_DOWN_TIMEOUT,
            scaled_down,
        )
        .await;
        waited.map_err(|error| anyhow::anyhow!("{}", error.message()))?;
        slowest = slowest.max(
            time_request(fixture, number)
                .await?
                .context("a cold start failed")?,
        );
    }
    results.push(("cold_start_max_ms".to_owned(), slowest));
    Ok(results)
}

async fn deployment(fixture: &FlightsFixture) -> Result<v1::Deployment> {
    let name = fixture.deployment().to_owned();
    let response = fixture
        .connection()?
        .serving()
        .list_deployments(v1::ListDeploymentsRequest { name })
        .await?;
    response
        .into_inner()
        .deployments
        .pop()
        .context("deployment not found")
}

/// Runs one of `clients` clients round-robin against the nodes. Returns each request's outcome.
async fn run_client(
    fixture: &FlightsFixture,
    client: usize,
    clients: usize,
    deadline: Instant,
) -> Result<Vec<Option<f64>>> {
    let mut outcomes = Vec::new();
    while Instant::now() < deadline {
        outcomes.push(time_request(fixture, outcomes.len() * clients + client).await?);
    }
    Ok(outcomes)
}

/// Returns the latency of request `number` in milliseconds, or `None` if it fails.
async fn time_request(fixture: &FlightsFixture, number: usize) -> Result<Option<f64>> {
    let message = request(fixture, number * ROWS, ROWS, Vectors::Repeating);
    let started = Instant::now();
    let result = fixture.connection()?.serving().predict(message).await;
    Ok(result.ok().map(|_| started.elapsed().as_secs_f64() * 1e3))
}
