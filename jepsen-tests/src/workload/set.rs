//! A set: each element is an item with one row. At the end every acknowledged row must be present, and none twice.
//!
//! The count in the item's window shows whether a row was applied twice.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use covey_proto::v1::consistency::{Kind, Linearizable};
use parking_lot::Mutex;

use super::catalog::{COUNTED, COUNTED_COUNT};
use super::{Workload, WorkloadKind};
use crate::client::{Client, SequencedPush, rows};
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};
use crate::waiting::pause;

/// The number of elements in one read.
const READ_BATCH_SIZE: usize = 500;
/// Maximum attempts for a final read.
const TRIES_MAX: usize = 60;
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The elements of the set.
#[derive(Default)]
pub(super) struct Elements {
    added: AtomicU64,
    /// The number of elements that the final reads have covered.
    read: Mutex<usize>,
}

#[tonic::async_trait]
impl Workload for Elements {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        let number = self.added.fetch_add(1, Ordering::Relaxed) + 1;
        let element = element(number);
        let push = SequencedPush {
            view: COUNTED,
            rows: rows(std::slice::from_ref(&element), &[("size", vec![1])]),
            producer: "set".to_owned(),
            sequence: number,
        };
        let called_us = client.now_us();
        let outcome = match client.push_until_known(&push).await {
            Ok(_) => Outcome::Ok {
                answer: OpResponse::Done,
            },
            Err(error) => error.into_write_outcome(),
        };
        let succeeded = matches!(outcome, Outcome::Ok { .. });
        client.record(
            WorkloadKind::Set.name(),
            &element,
            Call::Add { size: 1 },
            called_us,
            outcome,
        );
        succeeded
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        let added = usize::try_from(self.added.load(Ordering::Relaxed))?;
        loop {
            let from = {
                let mut read = self.read.lock();
                let from = *read;
                *read += READ_BATCH_SIZE;
                from
            };
            if from >= added {
                return Ok(());
            }
            let until = (from + READ_BATCH_SIZE).min(added);
            let elements: Vec<String> = (from + 1..=until).map(|number| element(number as u64)).collect();
            read(client, elements).await?;
        }
    }
}

fn element(number: u64) -> String {
    format!("element-{number}")
}

async fn read(client: &mut Client, elements: Vec<String>) -> Result<()> {
    let key = format!("{} to {}", elements[0], elements[elements.len() - 1]);
    for _ in 0..TRIES_MAX {
        client.switch_node();
        let called_us = client.now_us();
        let result = client
            .read(COUNTED, &elements, Kind::Linearizable(Linearizable {}))
            .await;
        let outcome = match result.and_then(|features| features.numbers(COUNTED_COUNT)) {
            Ok(counts) => Outcome::Ok {
                answer: OpResponse::Elements {
                    counts: elements.iter().cloned().zip(counts).collect(),
                },
            },
            Err(error) => error.into_read_outcome(),
        };
        let succeeded = matches!(outcome, Outcome::Ok { .. });
        let call = Call::Read {
            fresh: ReadConsistency::Linearizable,
        };
        client.record(WorkloadKind::Set.name(), &key, call, called_us, outcome);
        if succeeded {
            return Ok(());
        }
        pause(RETRY_INTERVAL).await;
    }
    bail!("{key} could not be read after the cluster recovered")
}
