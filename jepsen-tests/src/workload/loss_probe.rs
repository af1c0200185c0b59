//! Writes unique items through all nodes while a group is lost and recovered, and finds those that are missing afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use covey_proto::v1;
use covey_proto::v1::consistency::{Kind, Linearizable};
use covey_proto::v1::features_client::FeaturesClient;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Request;

use super::catalog::{CELL_VALUE, CELLS};
use crate::client::{column, consistency, integer_of, rows, text};
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::{pause, retry_request};

/// The value of every item.
const VALUE: i64 = 1;
/// The number of writers per node, the timeout of a write, and the pause after it.
const WRITERS: usize = 2;
const WRITE_TIMEOUT: Duration = Duration::from_millis(700);
const THINK_TIME: Duration = Duration::from_millis(40);
/// Items in one read request.
const READ_ITEMS: usize = 500;

/// An acknowledged write.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    item: String,
    /// The node that acknowledged it.
    pub(crate) node: usize,
    pub(crate) group: u64,
    pub(crate) sent: Instant,
    pub(crate) acknowledged: Instant,
}

/// The running writers.
pub(crate) struct LossProbe {
    writers: JoinSet<()>,
    writes: Arc<Mutex<Vec<Write>>>,
}

impl LossProbe {
    /// Starts writing through these nodes.
    pub(crate) fn start(fleet: &Fleet, nodes: &[usize]) -> Result<Self> {
        let mut writers = JoinSet::new();
        let writes = Arc::new(Mutex::new(Vec::new()));
        for (writer, node) in nodes.repeat(WRITERS).into_iter().enumerate() {
            let mut features = FeaturesClient::new(fleet.channel(node)?);
            let writes = Arc::clone(&writes);
            writers.spawn(async move {
                for number in 0_u64.. {
                    let item = format!("loss-{writer}-{number}");
                    let sent = Instant::now();
                    let mut request = Request::new(v1::PushRequest {
                        view: CELLS.to_owned(),
                        rows: Some(rows(std::slice::from_ref(&item), &[("value", vec![VALUE])])),
                        ..v1::PushRequest::default()
                    });
                    request.set_timeout(WRITE_TIMEOUT);
                    let reply = features.push(request).await.ok().map(tonic::Response::into_inner);
                    if let Some(&v1::LogPosition { group, .. }) =
                        reply.iter().flat_map(|it| &it.positions).next()
                    {
                        let write = Write {
                            item,
                            node,
                            group,
                            sent,
                            acknowledged: Instant::now(),
                        };
                        writes.lock().push(write);
                    }
                    pause(THINK_TIME).await;
                }
            });
        }
        Ok(Self { writers, writes })
    }

    /// The groups that have acknowledged a write that was sent after `since`.
    pub(crate) fn groups_written(&self, since: Instant) -> BTreeSet<u64> {
        let writes = self.writes.lock();
        writes
            .iter()
            .filter(|write| write.sent > since)
            .map(|write| write.group)
            .collect()
    }

    /// Stops the writers, and returns the acknowledged writes.
    pub(crate) async fn stop(mut self) -> Vec<Write> {
        self.writers.shutdown().await;
        std::mem::take(&mut self.writes.lock())
    }
}

/// The writes that a linearizable read on a node does not find.
pub(crate) async fn missing(fleet: &Fleet, node: usize, writes: &[Write]) -> Result<Vec<Write>> {
    let mut missing = Vec::new();
    for batch in writes.chunks(READ_ITEMS) {
        let request = v1::GetOnlineFeaturesRequest {
            service: CELLS.to_owned(),
            entities: Some(v1::Table {
                columns: vec![column(
                    "item",
                    batch.iter().map(|write| text(&write.item)).collect(),
                )],
                ..v1::Table::default()
            }),
            consistency: Some(consistency(Kind::Linearizable(Linearizable {}))),
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let reply = retry_request("the items are read", SETTLE_TIMEOUT, async || {
            Ok(FeaturesClient::new(fleet.channel(node)?)
                .get_online_features(request.clone())
                .await?)
        });
        let mut columns = reply.await?.features.unwrap_or_default().columns.into_iter();
        let values = columns
            .find(|it| it.name == CELL_VALUE)
            .context("the response lacks the feature")?
            .values;
        let absent = (0..batch.len()).filter(|row| values.get(*row).and_then(integer_of) != Some(VALUE));
        missing.extend(absent.map(|row| batch[row].clone()));
    }
    Ok(missing)
}
