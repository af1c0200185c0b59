//! High entity counts: writes one row per entity to a node with little memory, then reads random entities. Few are cached, so the
//! latencies reflect a data set far larger than memory.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_client::{TableBuilder, Transport};
use covey_demo::NodeProcess;
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::process::{connect, read_usage};
use super::{Measurements, percentile};

/// The node's memory limit.
const MEMORY: &str = "1GiB";
/// Data groups.
const GROUPS: u64 = 8;
/// Numeric columns per row.
const COLUMNS: usize = 10;
/// The name of the view and of the service.
const NAME: &str = "entities";
/// Rows per push, and concurrent pushes.
const ROWS: usize = 5_000;
const PUSHES: usize = 8;
/// Measured requests, both for one entity and for a hundred.
const READS: usize = 3_000;
/// Time limit for the node's first response.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// 2013-06-01T12:00:00Z, the event time of every row.
const NOON: i64 = 1_370_088_000_000_000;

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure(entities: usize) -> Result<Measurements> {
    let directory = tempfile::tempdir()?;
    let mut node = NodeProcess::new(directory.path(), 1)?;
    node.add_args(&["--memory", MEMORY]);
    node.init("bench", GROUPS).await?;
    node.start(None)?;
    let measured = measure_node(&mut node, entities).await;
    node.stop().await?;
    measured
}

#[allow(clippy::cast_precision_loss)]
async fn measure_node(node: &mut NodeProcess, entities: usize) -> Result<Measurements> {
    ensure!(entities >= ROWS, "at least {ROWS} entities are needed");
    let mut features = wait_until_ready(node).await?;
    let started = Instant::now();
    stream::iter((0..entities).step_by(ROWS))
        .map(|start| write(features.clone(), start..(start + ROWS).min(entities)))
        .buffer_unordered(PUSHES)
        .try_collect::<()>()
        .await?;
    let write_s = started.elapsed().as_secs_f64();
    let process = node.process_id().context("the node has exited")?;
    let written = read_usage(process)?;
    node.stop().await?;
    let bytes = directory_size(&node.dir().join("state"))? as f64;
    let started = Instant::now();
    node.start(None)?;
    features = wait_until_ready(node).await?;
    let start_s = started.elapsed().as_secs_f64();
    let one = read(&mut features, entities, 1).await?;
    let hundred = read(&mut features, entities, 100).await?;
    let process = node.process_id().context("the node has exited")?;
    Ok(vec![
        ("entities", entities as f64),
        ("write_rows_per_second", entities as f64 / write_s),
        ("write_peak_mib", written.peak_mib),
        ("state_bytes_per_entity", bytes / entities as f64),
        ("start_s", start_s),
        ("read_1_p50_ms", percentile(&one, 0.5)),
        ("read_1_p99_ms", percentile(&one, 0.99)),
        ("read_100_p50_ms", percentile(&hundred, 0.5)),
        ("read_100_p99_ms", percentile(&hundred, 0.99)),
        ("read_peak_mib", read_usage(process)?.peak_mib),
    ])
}

/// Waits until the view exists, and declares it if it does not.
async fn wait_until_ready(node: &NodeProcess) -> Result<FeaturesClient<Transport>> {
    let started = Instant::now();
    loop {
        let attempt = async {
            let mut features = connect(&node.endpoint()).await?.features();
            features.apply_catalog(catalog()).await?;
            Ok::<_, anyhow::Error>(features)
        };
        match attempt.await {
            Ok(features) => return Ok(features),
            Err(error) if started.elapsed() > STARTUP_TIMEOUT => {
                return Err(error.context("the node did not come up"));
            }
            // sleep: the node is starting; polling more often would slow it down.
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn catalog() -> v1::ApplyCatalogRequest {
    let join_key = v1::JoinKey {
        name: "id".to_owned(),
        data_type: v1::DataType::Int64.into(),
    };
    let column = |number| v1::Column {
        name: format!("f{number}"),
        data_type: v1::DataType::Float64.into(),
        ..v1::Column::default()
    };
    let selection = v1::ViewSelection {
        view: NAME.to_owned(),
        ..v1::ViewSelection::default()
    };
    v1::ApplyCatalogRequest {
        entities: vec![v1::Entity {
            name: NAME.to_owned(),
            join_keys: vec![join_key],
            ..v1::Entity::default()
        }],
        views: vec![v1::FeatureView {
            name: NAME.to_owned(),
            entity: NAME.to_owned(),
            columns: (0..COLUMNS).map(column).collect(),
            ..v1::FeatureView::default()
        }],
        services: vec![v1::FeatureService {
            name: NAME.to_owned(),
            views: vec![selection],
            ..v1::FeatureService::default()
        }],
        atomic: false,
        expected_version: None,
    }
}

/// A pseudo-random value that depends only on the entity and the column.
#[allow(clippy::cast_precision_loss)]
fn feature_value(entity: usize, column: usize) -> f64 {
    (entity.wrapping_mul(0x9e37_79b9).wrapping_add(column * 7_919) % 1_000_003) as f64 / 7.0
}

fn ids(entities: impl Iterator<Item = usize>) -> v1::TableColumn {
    let id = |entity| v1::value::Kind::Int64Value(i64::try_from(entity).unwrap_or(i64::MAX));
    v1::TableColumn {
        name: "id".to_owned(),
        values: entities
            .map(|entity| v1::Value {
                kind: Some(id(entity)),
            })
            .collect(),
    }
}

async fn write(mut features: FeaturesClient<Transport>, entities: std::ops::Range<usize>) -> Result<()> {
    let mut table = TableBuilder::default().times("event_time", entities.clone().map(|_| NOON));
    for column in 0..COLUMNS {
        table = table.numbers(
            &format!("f{column}"),
            entities.clone().map(|entity| Some(feature_value(entity, column))),
        );
    }
    let mut rows = table.build();
    rows.columns.push(ids(entities.clone()));
    let request = v1::PushRequest {
        view: NAME.to_owned(),
        rows: Some(rows),
        producer: "bench".to_owned(),
        sequence: entities.start as u64,
        ..v1::PushRequest::default()
    };
    loop {
        match features.push(request.clone()).await {
            Ok(reply) => {
                let accepted = reply.into_inner().accepted;
                ensure!(accepted == entities.len() as u64, "{accepted} rows were accepted");
                return Ok(());
            }
            Err(status) if status.code() == tonic::Code::ResourceExhausted => {
                // sleep: the node rejected the push as busy.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(status) => return Err(status).context("writing"),
        }
    }
}

/// Reads `rows` random entities in each request and returns the latencies in milliseconds, sorted.
async fn read(features: &mut FeaturesClient<Transport>, entities: usize, rows: usize) -> Result<Vec<f64>> {
    let mut rng = StdRng::seed_from_u64(rows as u64);
    let mut times = Vec::with_capacity(READS);
    for _ in 0..READS {
        let chosen: Vec<usize> = (0..rows).map(|_| rng.gen_range(0..entities)).collect();
        let request = v1::GetOnlineFeaturesRequest {
            service: NAME.to_owned(),
            entities: Some(v1::Table {
                columns: vec![ids(chosen.iter().copied())],
                ..v1::Table::default()
            }),
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let started = Instant::now();
        let reply = features.get_online_features(request).await.context("reading")?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
        let found = reply
            .into_inner()
            .features
            .context("the response has no features")?;
        let expected = v1::value::Kind::Float64Value(feature_value(chosen[0], 0));
        let first = found.columns.first().and_then(|column| column.values.first());
        ensure!(
            first.and_then(|value| value.kind.clone()) == Some(expected),
            "a wrong value was read"
        );
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// The total size of all files under a directory, in bytes.
fn directory_size(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() { directory_size(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}
