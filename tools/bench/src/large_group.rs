//! The effect of a large group on others: peak read and write latency in another group while a large replica moves (building,
//! sending, installing and deleting a snapshot). Also measures write amplification.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use covey_client::TableBuilder;
use covey_demo::{DemoCluster, Fleet, wait_until_settled};
use covey_proto::v1;
use tokio::task::JoinHandle;

use super::failover::load::{VIEW, belongs_to_group, declare, entity_of_group, item, rows};
use super::populate::FillSpec;
use super::process::bytes_to_disk;
use super::{Measurements, percentile};

/// Two data groups: the large one is filled, and the latency of the other is measured.
const GROUPS: u64 = 2;
const LARGE_GROUP: u64 = 1;
const PROBED_GROUP: u64 = 2;
/// The number of voters of a group.
const VOTERS: usize = 3;
/// The smallest useful size, in MiB. In a smaller group the log still has every entry, and a new member needs no snapshot.
pub(crate) const GROUP_MIB_MIN: usize = 1_000;
/// Rows per request and bytes per value, which make a log entry of nearly 1 MiB. A node stores each row twice: as the
/// latest row and in the history.
const ROWS: usize = 15;
const VALUE_BYTES: usize = 64 << 10;
/// How long the latency is measured before anything moves.
const BASELINE_DURATION: Duration = Duration::from_secs(20);
/// The pause between two measured requests, so that these do not take CPU time from the nodes.
const PAUSE: Duration = Duration::from_millis(2);
/// Time limit for moving a replica.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How often the progress of the move is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Measures with a large group of about this size in MiB, and returns the results by name.
pub(super) async fn measure(mebibytes: usize) -> Result<Measurements> {
    ensure!(
        mebibytes >= GROUP_MIB_MIN,
        "the group needs at least {GROUP_MIB_MIN} MiB to be sent as a snapshot"
    );
    let directory = tempfile::tempdir()?;
    let mut cluster = DemoCluster::form_with(directory.path(), GROUPS, MOVE_TIMEOUT).await?;
    cluster.join(directory.path()).await?;
    wait_until_settled(&cluster.fleet, VOTERS + 1).await?;
    let measured = measure_cluster(&cluster, mebibytes).await;
    cluster.stop().await?;
    measured
}

async fn measure_cluster(cluster: &DemoCluster, mebibytes: usize) -> Result<Measurements> {
    declare(&cluster.fleet).await?;
    let per_byte = fill(cluster, mebibytes).await.context("filling the group")?;
    let baseline = LatencyProbe::start(&cluster.fleet)?;
    // sleep: this is the measured interval.
    tokio::time::sleep(BASELINE_DURATION).await;
    let baseline = baseline.stop().await?;
    let moving = LatencyProbe::start(&cluster.fleet)?;
    let started = Instant::now();
    move_replica(cluster).await.context("moving a replica")?;
    let elapsed = started.elapsed();
    let moving = moving.stop().await?;
    #[allow(clippy::cast_precision_loss)] // Far below 2^52.
    Ok(vec![
        ("group_mib", mebibytes as f64),
        ("disk_bytes_per_byte_pushed", per_byte),
        ("move_s", elapsed.as_secs_f64()),
        ("calm_read_ms_p99", percentile(&baseline.reads_ms, 0.99)),
        ("calm_read_ms_max", percentile(&baseline.reads_ms, 1.0)),
        ("calm_write_ms_p99", percentile(&baseline.writes_ms, 0.99)),
        ("calm_write_ms_max", percentile(&baseline.writes_ms, 1.0)),
        ("moving_read_ms_p99", percentile(&moving.reads_ms, 0.99)),
        ("moving_read_ms_max", percentile(&moving.reads_ms, 1.0)),
        ("moving_write_ms_p99", percentile(&moving.writes_ms, 0.99)),
        ("moving_write_ms_max", percentile(&moving.writes_ms, 1.0)),
    ])
}

/// Fills the group. Returns each replica's disk bytes written per byte of row data.
async fn fill(cluster: &DemoCluster, mebibytes: usize) -> Result<f64> {
    let spec = FillSpec {
        pushes: (mebibytes << 20) / (2 * ROWS * VALUE_BYTES),
        rows: ROWS,
        value_bytes: VALUE_BYTES,
        writers: 8,
    };
    let group_keys = (0..)
        .map(item)
        .filter(|key| belongs_to_group(key, LARGE_GROUP, GROUPS));
    let keys: Arc<[String]> = group_keys.take(spec.pushes * ROWS).collect();
    let written = || {
        let written = cluster.process_ids().into_iter().map(bytes_to_disk);
        written.sum::<Result<u64>>()
    };
    let before = written()?;
    spec.run(&cluster.fleet, keys).await?;
    #[allow(clippy::cast_precision_loss)] // Far below 2^52.
    Ok((written()? - before) as f64 / (VOTERS * spec.bytes()) as f64)
}

/// Moves a replica of the large group to the node that has none, and waits until the source has deleted its copy.
async fn move_replica(cluster: &DemoCluster) -> Result<()> {
    let nodes = DemoCluster::status(&cluster.fleet).await?.nodes;
    let holders = holders(&cluster.fleet).await?;
    let to = nodes.iter().find(|node| !holders.contains(&node.id));
    let to = to.ok_or_else(|| anyhow!("every node has a replica"))?.id.clone();
    let from = holders
        .first()
        .ok_or_else(|| anyhow!("no node has a replica"))?
        .clone();
    let request = v1::MoveReplicaRequest {
        group: LARGE_GROUP,
        from: from.clone(),
        to: to.clone(),
    };
    let response = cluster.fleet.call(|connection| {
        let request = request.clone();
        async move { connection.cluster().move_replica(request).await }
    });
    response.await?;
    let started = Instant::now();
    loop {
        let holders = self::holders(&cluster.fleet).await?;
        let moving = DemoCluster::status(&cluster.fleet).await?.groups_moving;
        if moving == 0 && holders.contains(&to) && !holders.contains(&from) {
            return Ok(());
        }
        ensure!(
            started.elapsed() < MOVE_TIMEOUT,
            "the replica did not move within {MOVE_TIMEOUT:?}"
        );
        // sleep: the replica is moving; polling more often would not speed it up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The nodes that have a replica of the large group.
async fn holders(fleet: &Fleet) -> Result<BTreeSet<String>> {
    let response = fleet.call(|connection| async move {
        let request = v1::ListGroupsRequest { all_nodes: true };
        connection.cluster().list_groups(request).await
    });
    let replicas = response.await?.into_inner().replicas.into_iter();
    let large = replicas.filter(|replica| replica.group == LARGE_GROUP);
    Ok(large.map(|replica| replica.node).collect())
}

/// The latencies of reads and writes in milliseconds, in ascending order.
struct ProbeLatencies {
    reads_ms: Vec<f64>,
    writes_ms: Vec<f64>,
}

/// A closed-loop reader and writer for the other group.
struct LatencyProbe {
    stop: Arc<AtomicBool>,
    reader: JoinHandle<Result<Vec<f64>>>,
    writer: JoinHandle<Result<Vec<f64>>>,
}

impl LatencyProbe {
    fn start(fleet: &Fleet) -> Result<Self> {
        let key = entity_of_group(PROBED_GROUP, GROUPS).ok_or_else(|| anyhow!("no key maps to the group"))?;
        let stop = Arc::new(AtomicBool::new(false));
        let reader = {
            let fleet = fleet.clone();
            let key = key.clone();
            spawn_timed(Arc::clone(&stop), move || read(fleet.clone(), key.clone()))
        };
        let writer = {
            let fleet = fleet.clone();
            spawn_timed(Arc::clone(&stop), move || write(fleet.clone(), key.clone()))
        };
        Ok(Self { stop, reader, writer })
    }

    async fn stop(self) -> Result<ProbeLatencies> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(ProbeLatencies {
            reads_ms: self.reader.await??,
            writes_ms: self.writer.await??,
        })
    }
}

/// Repeats a request until `stop` is set, and returns the latency of each in milliseconds.
fn spawn_timed<F>(
    stop: Arc<AtomicBool>,
    send: impl Fn() -> F + Send + 'static,
) -> JoinHandle<Result<Vec<f64>>>
where
    F: Future<Output = Result<()>> + Send,
{
    tokio::spawn(async move {
        let mut latencies = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let sent_at = Instant::now();
            send().await?;
            latencies.push(sent_at.elapsed().as_secs_f64() * 1e3);
            // sleep: leaves CPU time to the nodes; see [`PAUSE`].
            tokio::time::sleep(PAUSE).await;
        }
        latencies.sort_by(f64::total_cmp);
        Ok(latencies)
    })
}

async fn write(fleet: Fleet, key: String) -> Result<()> {
    let request = rows(&[key], "watched");
    let pushed = fleet.call(|connection| {
        let request = request.clone();
        async move { connection.features().push(request).await }
    });
    pushed.await.map(drop)
}

async fn read(fleet: Fleet, key: String) -> Result<()> {
    let kind = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let request = v1::GetOnlineFeaturesRequest {
        service: VIEW.to_owned(),
        entities: Some(TableBuilder::default().texts("item", [key.as_str()]).build()),
        as_of_micros: Vec::new(),
        consistency: Some(v1::Consistency { kind: Some(kind) }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let read = fleet.call(|connection| {
        let request = request.clone();
        async move { connection.features().get_online_features(request).await }
    });
    read.await.map(drop)
}
