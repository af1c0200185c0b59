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
use covey_demo::{FlightsFixture, Security, Vectors};
use covey_proto::v1;

use super::percentile;
use super::security::{ClusterClients, measure_overhead};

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
    let directory = tempfile::tempdir()?;
    let fixture = FlightsFixture::three_nodes(directory.path()).await?;
    let measured = async {
        let mut results = measure_latency(&fixture).await?;
        results.extend(
            measure_security_overhead(&fixture)
                .await
                .context("with TLS and tokens")?,
        );
        Ok(results)
    };
    let measured = measured.await;
    fixture.stop().await?;
    measured
}

/// Measures the overhead of TLS, tokens and the audit log on single-row predictions.
async fn measure_security_overhead(open: &FlightsFixture) -> Result<Vec<(&'static str, f64)>> {
    let directory = tempfile::tempdir()?;
    let security = Security::create(directory.path())?;
    let secure = FlightsFixture::three_nodes_with(directory.path(), Some(&security)).await?;
    // Build the requests up front, because clients and nodes share the same CPUs.
    let requests = (0..REQUESTS_1).map(|number| request(open, number, 1, Vectors::Repeating));
    let requests: Arc<Vec<v1::PredictRequest>> = Arc::new(requests.collect());
    let send = move |client: Client, number: usize| {
        let request = requests[number % requests.len()].clone();
        async move {
            let reply = client.serving().predict(request).await.context("predicting")?;
            ensure!(reply.get_ref().predictions.len() == 1, "no prediction returned");
            Ok(())
        }
    };
    let sides = (
        ClusterClients::open(open.cluster())?,
        ClusterClients::secured(secure.cluster(), &security).await?,
    );
    let measured = measure_overhead(&sides.0, &sides.1, send).await;
    secure.stop().await?;
    measured
}

async fn measure_latency(fixture: &FlightsFixture) -> Result<Vec<(&'static str, f64)>> {
    let present = present_fraction(fixture).await?;
    ensure!(
        present >= PRESENT_MIN,
        "only {present:.2} of the feature values are present; the results would be too optimistic"
    );
    let one = run(fixture, 1, REQUESTS_1, Vectors::Repeating).await?;
    let distinct = run(fixture, 1, REQUESTS_1, Vectors::Distinct).await?;
    let hundred = run(fixture, 100, REQUESTS_100, Vectors::Repeating).await?;
    Ok(vec![
        ("predict_1_p50_ms", one.percentile(0.50)),
        ("predict_1_p99_ms", one.percentile(0.99)),
        ("predict_1_cached_share", one.cache_hit_rate),
        ("predict_1_distinct_p50_ms", distinct.percentile(0.50)),
        ("predict_1_distinct_p99_ms", distinct.percentile(0.99)),
        ("predict_1_distinct_cached_share", distinct.cache_hit_rate),
        ("predict_100_p50_ms", hundred.percentile(0.50)),
        ("predict_100_p99_ms", hundred.percentile(0.99)),
        ("predict_100_cached_share", hundred.cache_hit_rate),
        ("features_present_share", present),
    ])
}

/// The results of one run.
struct PredictStats {
    /// Sorted latencies in milliseconds.
    latencies: Vec<f64>,
    /// The fraction of rows served from the prediction cache.
    cache_hit_rate: f64,
}

/// Sends the requests sequentially.
async fn run(
    fixture: &FlightsFixture,
    rows: usize,
    requests: usize,
    vectors: Vectors,
) -> Result<PredictStats> {
    let mut serving = fixture.connection()?.serving();
    let mut latencies = Vec::with_capacity(requests);
    let mut cached = 0;
    for number in 0..WARM_UP + requests {
        // The fixture has too many flights for single rows to wrap around, so they repeat those of the warm-up.
        let repeats = rows == 1 && vectors == Vectors::Repeating;
        let from = if repeats { number % WARM_UP } else { number * rows };
        let request = request(fixture, from, rows, vectors);
        let started = Instant::now();
        let reply = serving.predict(request).await.context("predicting")?.into_inner();
        let elapsed = started.elapsed();
        ensure!(
            reply.predictions.len() == rows,
            "got {} predictions for {rows} rows",
            reply.predictions.len()
        );
        if number >= WARM_UP {
            latencies.push(elapsed.as_secs_f64() * 1e3);
            cached += reply.cached as usize;
        }
    }
    latencies.sort_by(f64::total_cmp);
    Ok(PredictStats {
        latencies,
        cache_hit_rate: fraction(cached, rows * requests),
    })
}

/// The fraction of feature values that are present for a hundred flights.
async fn present_fraction(fixture: &FlightsFixture) -> Result<f64> {
    let request = v1::PredictRequest {
        return_features: true,
        ..request(fixture, 0, 100, Vectors::Repeating)
    };
    let reply = fixture
        .connection()?
        .serving()
        .predict(request)
        .await?
        .into_inner();
    let features = reply.features.context("the reply has no features")?;
    let values = features.columns.iter().flat_map(|column| &column.values);
    let non_null = values.clone().filter(|value| value.kind.is_some()).count();
    Ok(fraction(non_null, values.count()))
}

pub(super) fn request(
    fixture: &FlightsFixture,
    from: usize,
    rows: usize,
    vectors: Vectors,
) -> v1::PredictRequest {
    let (table, as_of_micros) = fixture.request_rows(from, rows, vectors);
    v1::PredictRequest {
        deployment: fixture.deployment().to_owned(),
        rows: Some(table),
        as_of_micros,
        ..v1::PredictRequest::default()
    }
}

#[allow(clippy::cast_precision_loss)]
fn fraction(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

impl PredictStats {
    fn percentile(&self, quantile: f64) -> f64 {
        percentile(&self.latencies, quantile)
    }
}
