//! Uses the history of an alias as a list: each move of the alias appends an item and names the item before it.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use rand::Rng;

use super::versions::{MODELS, VERSIONS};
use super::{Workload, WorkloadKind};
use crate::client::Client;
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};

/// The lists that the clients use.
#[derive(Default)]
pub(super) struct Lists {
    /// The number of items issued per model, over all keys.
    issued: [AtomicU64; MODELS.len()],
}

#[tonic::async_trait]
impl Workload for Lists {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        let model = client.rng.gen_range(0..MODELS.len());
        if client.rng.gen_bool(0.5) {
            let key = self.issued[model].load(Ordering::Relaxed) / VERSIONS;
            read(client, model, key).await
        } else {
            let issued = self.issued[model].fetch_add(1, Ordering::Relaxed);
            append(client, model, issued / VERSIONS, issued % VERSIONS + 1).await
        }
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        for (model, issued) in self.issued.iter().enumerate() {
            for key in 0..=issued.load(Ordering::Relaxed) / VERSIONS {
                read(client, model, key).await;
            }
        }
        Ok(())
    }
}

fn alias(key: u64) -> String {
    format!("list-{key}")
}

async fn read(client: &mut Client, model: usize, key: u64) -> bool {
    let alias = alias(key);
    let called_us = client.now_us();
    let outcome = match client.alias_history(MODELS[model], &alias).await {
        Ok(moves) => Outcome::Ok {
            answer: OpResponse::Items {
                items: moves.iter().map(|moved| moved.version).collect(),
                previous: moves.iter().map(|moved| moved.previous).collect(),
            },
        },
        Err(error) => error.into_read_outcome(),
    };
    let call = Call::Read {
        fresh: ReadConsistency::Linearizable,
    };
    record(client, model, &alias, call, called_us, outcome)
}

async fn append(client: &mut Client, model: usize, key: u64, item: u64) -> bool {
    let alias = alias(key);
    let called_us = client.now_us();
    let outcome = match client.set_alias(MODELS[model], &alias, item, None).await {
        Ok(()) => Outcome::Ok {
            answer: OpResponse::Done,
        },
        Err(error) => error.into_write_outcome(),
    };
    record(client, model, &alias, Call::Append { item }, called_us, outcome)
}

fn record(
    client: &mut Client,
    model: usize,
    alias: &str,
    call: Call,
    called_us: u64,
    outcome: Outcome,
) -> bool {
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    let key = format!("{}@{alias}", MODELS[model]);
    client.record(WorkloadKind::Append.name(), &key, call, called_us, outcome);
    succeeded
}
