//! Ten deployments on three nodes log every prediction while clients saturate them. The logs must hold each acknowledged one.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use covey_demo::{FlightsFixture, Vectors};
use covey_proto::v1;
use futures::future::try_join_all;
use tonic::Code;

use crate::Measurements;
use crate::predict::request;

const DEPLOYMENTS: usize = 10;
/// Concurrent clients per deployment. Each sends its next request as soon as it has a response.
const CLIENTS: usize = 6;
/// Rows per request.
const ROWS: usize = 200;
const DURATION: Duration = Duration::from_secs(20);
/// How long a request is retried, and the timeout for reading one log.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The pause before a rejected request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// What the clients of one deployment have sent.
#[derive(Default)]
struct Load {
    acknowledged: u64,
    rejected_busy: u64,
}

/// Runs the phase and returns the results by name.
pub(super) async fn measure() -> Result<Measurements> {
    let directory = tempfile::tempdir()?;
    let fixture = FlightsFixture::three_nodes(directory.path()).await?;
    let measured = measure_logs(&fixture).await;
    fixture.stop().await?;
    measured
}

async fn measure_logs(fixture: &FlightsFixture) -> Result<Measurements> {
    let names = deploy(fixture).await?;
    let started = Instant::now();
    let loads = try_join_all(
        names
            .iter()
            .map(|name| saturate(fixture, name, started + DURATION)),
    )
    .await?;
    let flush = v1::FlushDriftRequest::default();
    fixture.connection()?.monitoring().flush_drift(flush).await?;
    let seconds = started.elapsed().as_secs_f64();
    let mut lost = 0;
    for (name, load) in names.iter().zip(&loads) {
        let logged = count_logged(fixture, name).await?;
        ensure!(
            logged <= load.acknowledged,
            "`{name}` has logged a prediction twice"
        );
        lost += load.acknowledged - logged;
    }
    let counts = || loads.iter().map(|load| load.acknowledged as f64);
    let total: f64 = counts().sum();
    let rejected: u64 = loads.iter().map(|load| load.rejected_busy).sum();
    Ok(vec![
        ("logged_predictions_lost", lost as f64),
        ("logged_predictions_per_second", (total - lost as f64) / seconds),
        ("logged_requests_rejected_busy", rejected as f64),
        (
            "logged_slowest_deployment_ratio",
            counts().fold(f64::INFINITY, f64::min) / (total / DEPLOYMENTS as f64),
        ),
    ])
}

/// Declares copies of the fixture's deployment that log all predictions, and returns their names.
async fn deploy(fixture: &FlightsFixture) -> Result<Vec<String>> {
    let client = fixture.connection()?;
    let name = fixture.deployment().to_owned();
    let listed = client
        .serving()
        .list_deployments(v1::ListDeploymentsRequest { name })
        .await?;
    let original = listed.into_inner().deployments.pop().and_then(|it| it.spec);
    let original = original.context("deployment not found")?;
    let names: Vec<String> = (0..DEPLOYMENTS)
        .map(|number| format!("logged-{number}"))
        .collect();
    for name in &names {
        let spec = Some(v1::DeploymentSpec {
            name: name.clone(),
            log_predictions: true,
            log_sample: None,
            ..original.clone()
        });
        client
            .serving()
            .apply_deployment(v1::ApplyDeploymentRequest { spec })
            .await?;
    }
    Ok(names)
}

async fn saturate(fixture: &FlightsFixture, name: &str, until: Instant) -> Result<Load> {
    let loads = try_join_all((0..CLIENTS).map(|client| run_client(fixture, name, client, until))).await?;
    Ok(Load {
        acknowledged: loads.iter().map(|load| load.acknowledged).sum(),
        rejected_busy: loads.iter().map(|load| load.rejected_busy).sum(),
    })
}

/// Repeats each request until it succeeds, so that no logged prediction of a failed request can hide a lost one.
async fn run_client(fixture: &FlightsFixture, name: &str, client: usize, until: Instant) -> Result<Load> {
    let mut load = Load::default();
    let mut first = client * ROWS;
    while Instant::now() < until {
        let request = v1::PredictRequest {
            deployment: name.to_owned(),
            ids: (first..first + ROWS).map(|number| format!("p{number}")).collect(),
            ..request(fixture, first, ROWS, Vectors::Distinct)
        };
        while let Err(status) = fixture.connection()?.serving().predict(request.clone()).await {
            let is_busy = status.code() == Code::ResourceExhausted;
            let is_transient = is_busy || status.code() == Code::Unavailable;
            if !is_transient || Instant::now() > until + TIMEOUT {
                bail!("predicting with `{name}`: {status}");
            }
            load.rejected_busy += u64::from(is_busy);
            // sleep: the node has asked its clients to back off.
            tokio::time::sleep(RETRY_DELAY).await;
        }
        load.acknowledged += ROWS as u64;
        first += CLIENTS * ROWS;
    }
    Ok(load)
}

/// The number of rows in an export of the log.
async fn count_logged(fixture: &FlightsFixture, name: &str) -> Result<u64> {
    let mut request = tonic::Request::new(v1::ExportPredictionsRequest {
        deployment: name.to_owned(),
        ..v1::ExportPredictionsRequest::default()
    });
    request.set_timeout(TIMEOUT);
    let response = fixture
        .connection()?
        .monitoring()
        .export_predictions(request)
        .await?;
    let mut chunks = response.into_inner();
    let mut rows = 0;
    while let Some(chunk) = chunks.message().await? {
        rows = chunk.rows;
    }
    Ok(rows)
}
