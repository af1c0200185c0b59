//! Replica autoscaling on three nodes: a tenfold load spike, scale to zero, and cold starts.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use covey_cli_core::waiting::{Look, wait_for};
use covey_demo::{Prepared, Vectors};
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
const GONE_WITHIN: Duration = Duration::from_secs(120);

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let folder = tempfile::tempdir()?;
    let prepared = Prepared::three_nodes(folder.path()).await?;
    let measured = all(&prepared).await;
    prepared.stop().await?;
    measured
}

async fn all(prepared: &Prepared) -> Result<Vec<(String, f64)>> {
    let spec = deployment(prepared).await?.spec.map(|spec| v1::DeploymentSpec {
        scaling: Some(SCALING),
        ..spec
    });
    prepared
        .connection()?
        .serving()
        .apply_deployment(v1::ApplyDeploymentRequest { spec })
        .await?;
    let mut figures = Vec::new();
    for (phase, clients, seconds) in PHASES {
        let until = Instant::now() + Duration::from_secs(seconds);
        let asked = try_join_all((0..clients).map(|client| ask(prepared, (client, clients), until)))
            .await?
            .concat();
        let mut answered: Vec<f64> = asked.iter().flatten().copied().collect();
        answered.sort_by(f64::total_cmp);
        let replicas = deployment(prepared).await?.replicas.len();
        let of_phase = [
            ("replicas", replicas as f64),
            ("requests", asked.len() as f64),
            ("failed", (asked.len() - answered.len()) as f64),
            ("p99_ms", percentile(&answered, 0.99)),
        ];
        figures.extend(of_phase.map(|(name, value)| (format!("{phase}_{name}"), value)));
    }
    let mut slowest = 0.0_f64;
    for number in 0..COLD_STARTS {
        let gone = async || {
            let are_gone = deployment(prepared)
                .await
                .is_ok_and(|found| found.replicas.is_empty());
            Ok(if are_gone {
                Look::Reached(())
            } else {
                Look::NotYet("replicas remain".to_owned())
            })
        };
        let waited = wait_for("waiting for the deployment to scale to zero", GONE_WITHIN, gone).await;
        waited.map_err(|error| anyhow::anyhow!("{}", error.what()))?;
        slowest = slowest.max(once(prepared, number).await?.context("a cold start failed")?);
    }
    figures.push(("cold_start_max_ms".to_owned(), slowest));
    Ok(figures)
}

async fn deployment(prepared: &Prepared) -> Result<v1::Deployment> {
    let name = prepared.deployment().to_owned();
    let listed = prepared
        .connection()?
        .serving()
        .list_deployments(v1::ListDeploymentsRequest { name })
        .await?;
    listed
        .into_inner()
        .deployments
        .pop()
        .context("deployment not found")
}

/// Runs one of `clients` clients round-robin against the nodes. Returns each request's outcome.
async fn ask(
    prepared: &Prepared,
    (client, clients): (usize, usize),
    until: Instant,
) -> Result<Vec<Option<f64>>> {
    let mut asked = Vec::new();
    while Instant::now() < until {
        asked.push(once(prepared, asked.len() * clients + client).await?);
    }
    Ok(asked)
}

/// Returns the latency of request `number` in milliseconds, or `None` if it fails.
async fn once(prepared: &Prepared, number: usize) -> Result<Option<f64>> {
    let (asked, begun) = (
        request(prepared, (number * ROWS, ROWS), Vectors::AsTheyCome),
        Instant::now(),
    );
    let answer = prepared.connection()?.serving().predict(asked).await;
    Ok(answer.ok().map(|_| begun.elapsed().as_secs_f64() * 1e3))
}
