//! Uses aliases as linearizable registers with read, write and compare-and-set.
//!
//! Each value is written at most once to a key, so an old value cannot be mistaken for a new one. When all values of a key are
//! used, the clients continue with the next key.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use rand::Rng;

use super::versions::{MODELS, VERSIONS};
use super::{Workload, WorkloadKind};
use crate::client::Client;
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};

/// The registers that the clients use.
#[derive(Default)]
pub(super) struct Registers {
    /// The number of values issued per model, over all keys.
    issued: [AtomicU64; MODELS.len()],
}

impl Registers {
    /// The key whose values are currently being issued.
    fn key(&self, model: usize) -> u64 {
        self.issued[model].load(Ordering::Relaxed) / VERSIONS
    }

    /// A key, and a value that was never written to it.
    fn next_value(&self, model: usize) -> (u64, u64) {
        let issued = self.issued[model].fetch_add(1, Ordering::Relaxed);
        (issued / VERSIONS, issued % VERSIONS + 1)
    }
}

#[tonic::async_trait]
impl Workload for Registers {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        let model = client.rng.gen_range(0..MODELS.len());
        match client.rng.gen_range(0..10) {
            0..5 => read(client, model, self.key(model)).await.is_some(),
            5..7 => {
                let (key, value) = self.next_value(model);
                set(client, model, key, Call::Write { value }).await
            }
            _ => {
                // The expected value was read just before, so most of these operations can succeed.
                let Some(expected) = read(client, model, self.key(model)).await else {
                    return false;
                };
                let (key, new) = self.next_value(model);
                set(client, model, key, Call::CompareAndSet { expected, new }).await
            }
        }
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        for model in 0..MODELS.len() {
            for key in 0..=self.key(model) {
                read(client, model, key).await;
            }
        }
        Ok(())
    }
}

fn alias(key: u64) -> String {
    format!("register-{key}")
}

fn history_key(model: usize, alias: &str) -> String {
    format!("{}@{alias}", MODELS[model])
}

async fn read(client: &mut Client, model: usize, key: u64) -> Option<u64> {
    let alias = alias(key);
    let called_us = client.now_us();
    let result = client.get_alias(MODELS[model], &alias).await;
    let value = result.as_ref().ok().copied();
    let outcome = match result {
        Ok(value) => Outcome::Ok {
            answer: OpResponse::Value {
                value,
                staleness_us: 0,
            },
        },
        Err(error) => error.into_read_outcome(),
    };
    let call = Call::Read {
        fresh: ReadConsistency::Linearizable,
    };
    let target = (WorkloadKind::Register.name(), history_key(model, &alias));
    client.record(target.0, &target.1, call, called_us, outcome);
    value
}

async fn set(client: &mut Client, model: usize, key: u64, call: Call) -> bool {
    let alias = alias(key);
    let (value, expected) = match call {
        Call::CompareAndSet { expected, new } => (new, Some(expected)),
        Call::Write { value } => (value, None),
        _ => return false,
    };
    let called_us = client.now_us();
    let result = client.set_alias(MODELS[model], &alias, value, expected).await;
    let outcome = match result {
        Ok(()) => Outcome::Ok {
            answer: OpResponse::Done,
        },
        Err(error) => error.into_write_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    client.record(
        WorkloadKind::Register.name(),
        &history_key(model, &alias),
        call,
        called_us,
        outcome,
    );
    succeeded
}
