//! Clients that write single rows to every group through every node, and record the latency and the errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_client::{Client, TableBuilder};
use covey_demo::Fleet;
use covey_proto::v1;
use covey_state::GroupId;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::slot::Span;
use futures::future::try_join_all;
use tokio::task::JoinHandle;
use uuid::Uuid;

/// The name of the view that is written.
pub(crate) const VIEW: &str = "items";
/// Clients that write concurrently.
const WRITERS: usize = 8;
/// Maximum number of keys to try when searching for one in a given group.
const KEY_ATTEMPTS_MAX: u32 = 100_000;

/// Declares the entity, the view, and a service named after the view.
pub(crate) async fn declare(fleet: &Fleet) -> Result<()> {
    let request = v1::ApplyCatalogRequest {
        entities: vec![v1::Entity {
            name: "item".to_owned(),
            join_keys: vec![v1::JoinKey {
                name: "item".to_owned(),
                data_type: v1::DataType::String.into(),
            }],
            ..v1::Entity::default()
        }],
        views: vec![v1::FeatureView {
            name: VIEW.to_owned(),
            entity: "item".to_owned(),
            columns: vec![v1::Column {
                name: "value".to_owned(),
                data_type: v1::DataType::String.into(),
                ..v1::Column::default()
            }],
            ..v1::FeatureView::default()
        }],
        services: vec![v1::FeatureService {
            name: VIEW.to_owned(),
            views: vec![v1::ViewSelection {
                view: VIEW.to_owned(),
                ..v1::ViewSelection::default()
            }],
            ..v1::FeatureService::default()
        }],
        atomic: false,
        expected_version: None,
    };
    let applied = fleet.call(|connection| {
        let request = request.clone();
        async move { connection.features().apply_catalog(request).await }
    });
    applied.await.context("declaring the view")?;
    Ok(())
}

/// A key that belongs to the group, if one is found.
pub(crate) fn entity_of_group(group: u64, groups: u64) -> Option<String> {
    (0..KEY_ATTEMPTS_MAX)
        .map(item)
        .find(|key| belongs_to_group(key, group, groups))
}

/// The key with this number.
pub(crate) fn item(number: u32) -> String {
    format!("item-{number}")
}

/// Whether a key belongs to the group.
pub(crate) fn belongs_to_group(key: &str, group: u64, groups: u64) -> bool {
    let entity = EntityKey(vec![KeyPart::String(key.to_owned())]);
    Span::initial(groups).root_of_entity(&entity) == GroupId::new(group)
}

/// A request that writes one row per key, all with the same value.
pub(crate) fn rows(keys: &[String], value: &str) -> v1::PushRequest {
    let now = micros_now();
    let table = TableBuilder::default()
        .texts("item", keys.iter().map(String::as_str))
        .times("event_time", keys.iter().map(|_| now))
        .texts("value", keys.iter().map(|_| value));
    v1::PushRequest {
        view: VIEW.to_owned(),
        rows: Some(table.build()),
        request_id: Uuid::new_v4().as_bytes().to_vec().into(),
        ..v1::PushRequest::default()
    }
}

fn micros_now() -> i64 {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// Writes one row, through any node that accepts it.
pub(crate) async fn push_one(fleet: &Fleet, key: &str, value: &str) -> Result<()> {
    let request = rows(&[key.to_owned()], value);
    let reply = fleet.call(|connection| {
        let request = request.clone();
        async move { connection.features().push(request).await }
    });
    let reply = reply.await?.into_inner();
    ensure!(reply.accepted == 1, "the row was rejected: {:?}", reply.refused);
    Ok(())
}

/// Client-side measurements.
#[derive(Debug, Default)]
pub(super) struct LoadStats {
    /// Latencies in milliseconds, one for each acknowledged write.
    pub(super) latencies_ms: Vec<f64>,
    /// The number of writes that returned an error.
    pub(super) errors: usize,
    /// The time of each acknowledgement, from the start of the load.
    pub(super) acknowledged: Vec<Duration>,
}

/// Running clients.
pub(super) struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Result<LoadStats>>>,
}

impl Load {
    /// Starts the clients. Each uses one of the nodes and writes to all groups in turn.
    pub(super) fn start(endpoints: &[String], groups: u64) -> Result<Self> {
        let keys: Vec<String> = (1..=groups)
            .filter_map(|group| entity_of_group(group, groups))
            .collect();
        let keys: Arc<[String]> = keys.into();
        let stop = Arc::new(AtomicBool::new(false));
        let started = Instant::now();
        let mut writers = Vec::with_capacity(WRITERS);
        for number in 0..WRITERS {
            let endpoint = &endpoints[number % endpoints.len()];
            let client = Client::builder(endpoint).without_retries().connect_lazy()?;
            let writer = write(client, Arc::clone(&keys), number, Arc::clone(&stop), started);
            writers.push(tokio::spawn(writer));
        }
        Ok(Self { stop, writers })
    }

    /// Stops the clients after their current requests, and returns their measurements.
    pub(super) async fn stop(self) -> Result<LoadStats> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = LoadStats::default();
        for stats in try_join_all(self.writers).await? {
            let stats = stats?;
            all.latencies_ms.extend(stats.latencies_ms);
            all.acknowledged.extend(stats.acknowledged);
            all.errors += stats.errors;
        }
        Ok(all)
    }
}

async fn write(
    client: Client,
    keys: Arc<[String]>,
    first: usize,
    stop: Arc<AtomicBool>,
    started: Instant,
) -> Result<LoadStats> {
    let mut features = client.features();
    let mut stats = LoadStats::default();
    for iteration in first.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let request = rows(&[keys[iteration % keys.len()].clone()], "load");
        let sent = Instant::now();
        match features.push(request).await {
            Ok(reply) => {
                ensure!(reply.into_inner().accepted == 1, "a row was rejected");
                stats.latencies_ms.push(sent.elapsed().as_secs_f64() * 1e3);
                stats.acknowledged.push(started.elapsed());
            }
            Err(_) => stats.errors += 1,
        }
    }
    Ok(stats)
}
