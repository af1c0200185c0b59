//! Uses feature rows as registers. All rows of an item have the same event time, so the order of the log decides which one is
//! current.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use covey_proto::v1::consistency::{Kind, Linearizable};
use rand::Rng;

use super::catalog::{CELL_VALUE, CELLS};
use super::{Workload, WorkloadKind};
use crate::client::{Client, SequencedPush, rows};
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};

/// The number of items that are written concurrently.
const ITEMS: u64 = 4;
/// The number of values that an item gets before another item replaces it.
const VALUES_PER_ITEM: u64 = 60;

/// The items that the clients use.
#[derive(Default)]
pub(super) struct Cells {
    issued: AtomicU64,
}

#[tonic::async_trait]
impl Workload for Cells {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        if client.rng.gen_bool(0.5) {
            let issued = self.issued.fetch_add(1, Ordering::Relaxed);
            write(client, issued).await
        } else {
            let issued = self.issued.load(Ordering::Relaxed);
            let lane = client.rng.gen_range(0..ITEMS);
            read(client, &item(lane, issued)).await
        }
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        let issued = self.issued.load(Ordering::Relaxed);
        for lane in 0..ITEMS {
            for before in (0..=issued).step_by(usize::try_from(ITEMS * VALUES_PER_ITEM)?) {
                read(client, &item(lane, before)).await;
            }
        }
        Ok(())
    }
}

/// The item of a lane after `issued` values have been issued.
fn item(lane: u64, issued: u64) -> String {
    format!("row-{lane}-{}", issued / (ITEMS * VALUES_PER_ITEM))
}

async fn write(client: &mut Client, issued: u64) -> bool {
    let item = item(issued % ITEMS, issued);
    let value = issued + 1;
    let push = SequencedPush {
        view: CELLS,
        rows: rows(
            std::slice::from_ref(&item),
            &[("value", vec![value.cast_signed()])],
        ),
        producer: "rows".to_owned(),
        sequence: value,
    };
    let called_us = client.now_us();
    let outcome = match client.push(&push).await {
        Ok(_) => Outcome::Ok {
            answer: OpResponse::Done,
        },
        Err(error) => error.into_write_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    client.record(
        WorkloadKind::Rows.name(),
        &item,
        Call::Write { value },
        called_us,
        outcome,
    );
    succeeded
}

async fn read(client: &mut Client, item: &str) -> bool {
    let called_us = client.now_us();
    let result = client
        .read(CELLS, &[item.to_owned()], Kind::Linearizable(Linearizable {}))
        .await;
    let outcome = match result.and_then(|features| features.numbers(CELL_VALUE)) {
        Ok(values) => Outcome::Ok {
            answer: OpResponse::Value {
                value: values.first().copied().unwrap_or(0),
                staleness_us: 0,
            },
        },
        Err(error) => error.into_read_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    let call = Call::Read {
        fresh: ReadConsistency::Linearizable,
    };
    client.record(WorkloadKind::Rows.name(), item, call, called_us, outcome);
    succeeded
}
