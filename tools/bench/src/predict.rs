//! Latency of a prediction that reads and scores features in one call, with a loopback client and three otherwise idle nodes.
//!
//! Each flight is predicted as of its scheduled departure, so that window features and rows with a time to live are present.
//! Small requests use the prediction cache, so they are measured twice: with repeated flights, and with feature vectors that are
//! all different. The cache hit rate is reported.
//!
//! Runs then alternate between this cluster and a second one with TLS, tokens and the audit log.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use covey_client::Client;
use covey_demo::{Prepared, Security, Vectors};
use covey_proto::v1;

use super::percentile;
use super::security::{Side, cost};

/// Requests before the measurement.
const WARM_UP: usize = 300;
/// Measured requests of one row.
const REQUESTS_1: usize = 4_000;
/// Measured requests of a hundred rows.
const REQUESTS_100: usize = 1_000;
/// The minimum fraction of feature values that must be present. With a wrong event time, windows and old rows would be missing.
const PRESENT_MIN: f64 = 0.8;

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(&'static str, f64)>> {
    let folder = tempfile::tempdir()?;
    let prepared = Prepared::three_nodes(folder.path()).await?;
    let measured = async {
        let mut figures = all(&prepared).await?;
        figures.extend(secured(&prepared).await.context("with TLS and tokens")?);
        Ok(figures)
    };
    let measured = measured.await;
    prepared.stop().await?;
    measured
}

/// Measures the overhead of TLS, tokens and the audit log on single-row predictions.
async fn secured(open: &Prepared) -> Result<Vec<(&'static str, f64)>> {
    let folder = tempfile::tempdir()?;
    let security = Security::make(folder.path())?;
    let guarded = Prepared::three_nodes_with(folder.path(), Some(&security)).await?;
    // Build the requests up front, because clients and nodes share the same CPUs.
    let requests = (0..REQUESTS_1).map(|number| request(open, (number, 1), Vectors::AsTheyCome));
    let requests: Arc<Vec<v1::PredictRequest>> = Arc::new(requests.collect());
    let ask = move |client: Client, number: usize| {
        let request = requests[number % requests.len()].clone();
        async move {
            let reply = client.serving().predict(request).await.context("predicting")?;
            ensure!(reply.get_ref().predictions.len() == 1, "no prediction returned");
            Ok(())
        }
    };
    let sides = (
        Side::open(open.cluster())?,
        Side::secured(guarded.cluster(), &security).await?,
    );
    let measured = cost(&sides.0, &sides.1, ask).await;
    guarded.stop().await?;
    measured
}

async fn all(prepared: &Prepared) -> Result<Vec<(&'static str, f64)>> {
    let present = present(prepared).await?;
    ensure!(
        present >= PRESENT_MIN,
        "only {present:.2} of the feature values are present; the results would be too optimistic"
    );
    let one = run(prepared, (1, REQUESTS_1), Vectors::AsTheyCome).await?;
    let distinct = run(prepared, (1, REQUESTS_1), Vectors::Distinct).await?;
    let hundred = run(prepared, (100, REQUESTS_100), Vectors::AsTheyCome).await?;
    Ok(vec![
        ("predict_1_p50_ms", one.percentile(0.50)),
        ("predict_1_p99_ms", one.percentile(0.99)),
        ("predict_1_cached_share", one.cached_share),
        ("predict_1_distinct_p50_ms", distinct.percentile(0.50)),
        ("predict_1_distinct_p99_ms", distinct.percentile(0.99)),
        ("predict_1_distinct_cached_share", distinct.cached_share),
        ("predict_100_p50_ms", hundred.percentile(0.50)),
        ("predict_100_p99_ms", hundred.percentile(0.99)),
        ("predict_100_cached_share", hundred.cached_share),
        ("features_present_share", present),
    ])
}

/// The results of one run.
struct Measured {
    /// Sorted latencies in milliseconds.
    latencies: Vec<f64>,
    /// The fraction of rows served from the prediction cache.
    cached_share: f64,
}

/// Sends the requests sequentially.
async fn run(prepared: &Prepared, (rows, requests): (usize, usize), vectors: Vectors) -> Result<Measured> {
    let mut serving = prepared.connection()?.serving();
    let mut latencies = Vec::with_capacity(requests);
    let mut cached = 0;
    for number in 0..WARM_UP + requests {
        let request = request(prepared, (number * rows, rows), vectors);
        let started = Instant::now();
        let reply = serving.predict(request).await.context("predicting")?.into_inner();
        let took = started.elapsed();
        ensure!(
            reply.predictions.len() == rows,
            "got {} predictions for {rows} rows",
            reply.predictions.len()
        );
        if number >= WARM_UP {
            latencies.push(took.as_secs_f64() * 1e3);
            cached += reply.cached as usize;
        }
    }
    latencies.sort_by(f64::total_cmp);
    Ok(Measured {
        latencies,
        cached_share: share(cached, rows * requests),
    })
}

/// The fraction of feature values that are present for a hundred flights.
async fn present(prepared: &Prepared) -> Result<f64> {
    let request = v1::PredictRequest {
        return_features: true,
        ..request(prepared, (0, 100), Vectors::AsTheyCome)
    };
    let reply = prepared
        .connection()?
        .serving()
        .predict(request)
        .await?
        .into_inner();
    let features = reply.features.context("the reply has no features")?;
    let values = features.columns.iter().flat_map(|column| &column.values);
    let there = values.clone().filter(|value| value.kind.is_some()).count();
    Ok(share(there, values.count()))
}

pub(super) fn request(
    prepared: &Prepared,
    (from, rows): (usize, usize),
    vectors: Vectors,
) -> v1::PredictRequest {
    let (table, as_of_micros) = prepared.questions(from, rows, vectors);
    v1::PredictRequest {
        deployment: prepared.deployment().to_owned(),
        rows: Some(table),
        as_of_micros,
        ..v1::PredictRequest::default()
    }
}

#[allow(clippy::cast_precision_loss)]
fn share(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

impl Measured {
    fn percentile(&self, share: f64) -> f64 {
        percentile(&self.latencies, share)
    }
}
