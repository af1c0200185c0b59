//! Follower reads. Each client writes increasing numbers to its own item. All clients read all items with various staleness
//! bounds, and the writer also reads its own item at the log position of its last write.

use anyhow::{Result, bail};
use covey_proto::v1::consistency::{AtLeast, Kind, Linearizable, Local};
use rand::Rng;
use rand::seq::SliceRandom;

use super::catalog::{CELL_VALUE, CELLS};
use super::monotonic::{MonotonicItems, RETRY_INTERVAL, TRIES_MAX};
use super::{Workload, WorkloadKind};
use crate::client::Client;
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};
use crate::waiting::pause;

/// The staleness bounds, in milliseconds.
const BOUNDS: [u64; 3] = [200, 1_000, 3_000];

/// The items of the workload.
pub(super) struct Followers(MonotonicItems);

impl Followers {
    /// Creates an item for each of `clients` clients.
    pub(super) fn new(clients: usize) -> Self {
        Self(MonotonicItems::new(WorkloadKind::Follower.name(), clients))
    }
}

#[tonic::async_trait]
impl Workload for Followers {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        let own = client.number();
        match client.rng.gen_range(0..10) {
            0..3 => self.0.write(client).await,
            3..5 => {
                let positions = self.0.writer(own).positions.clone();
                if positions.is_empty() {
                    return self.0.write(client).await;
                }
                let kind = Kind::AtLeast(AtLeast { positions });
                read(client, &self.0.item(own), (ReadConsistency::OwnWrites, kind)).await
            }
            5..9 => {
                let bound = *BOUNDS.choose(&mut client.rng).expect("there are bounds");
                let number = client.rng.gen_range(0..self.0.len());
                let fresh = (ReadConsistency::Bounded(bound), Kind::BoundedMs(bound));
                read(client, &self.0.item(number), fresh).await
            }
            _ => {
                let number = client.rng.gen_range(0..self.0.len());
                read(
                    client,
                    &self.0.item(number),
                    (ReadConsistency::Local, Kind::Local(Local {})),
                )
                .await
            }
        }
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        self.0.resolve_pending(client).await;
        let item = self.0.item(client.number());
        for _ in 0..TRIES_MAX {
            client.switch_node();
            let fresh = (ReadConsistency::Linearizable, Kind::Linearizable(Linearizable {}));
            if read(client, &item, fresh).await {
                return Ok(());
            }
            pause(RETRY_INTERVAL).await;
        }
        bail!("{item} could not be read after the cluster recovered")
    }
}

async fn read(client: &mut Client, item: &str, (fresh, kind): (ReadConsistency, Kind)) -> bool {
    let called_us = client.now_us();
    let result = client.read(CELLS, &[item.to_owned()], kind).await;
    let response = result.and_then(|features| {
        Ok(OpResponse::Value {
            value: features.numbers(CELL_VALUE)?.first().copied().unwrap_or(0),
            staleness_us: features.staleness_us,
        })
    });
    let outcome = match response {
        Ok(answer) => Outcome::Ok { answer },
        Err(error) => error.into_read_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    client.record(
        WorkloadKind::Follower.name(),
        item,
        Call::Read { fresh },
        called_us,
        outcome,
    );
    succeeded
}
