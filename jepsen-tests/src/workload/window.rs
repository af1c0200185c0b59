//! Windows with a count and a sum: every row must count exactly once, however often its push was retried.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use covey_proto::v1::consistency::{Kind, Linearizable};
use parking_lot::Mutex;
use rand::Rng;

use super::catalog::{COUNTED, COUNTED_COUNT, COUNTED_SUM};
use super::{Workload, WorkloadKind};
use crate::client::{Client, SequencedPush, rows};
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};
use crate::waiting::pause;

/// The number of windows that get rows concurrently.
const WINDOWS: u64 = 3;
/// The number of rows of a window before another window replaces it.
const ROWS_PER_WINDOW: u64 = 80;
/// Maximum attempts after all faults have been repaired.
const TRIES_MAX: usize = 60;
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The windows that the clients use.
#[derive(Default)]
pub(super) struct Windows {
    added: AtomicU64,
    /// Rows with an unknown outcome, each with the time of its first push.
    pending: Mutex<Vec<(u64, u64)>>,
}

impl Windows {
    fn pending(&self) -> parking_lot::MutexGuard<'_, Vec<(u64, u64)>> {
        self.pending.lock()
    }
}

#[tonic::async_trait]
impl Workload for Windows {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        if client.rng.gen_bool(0.4) {
            let added = self.added.load(Ordering::Relaxed);
            let lane = client.rng.gen_range(0..WINDOWS);
            return read(client, &window(lane, added)).await;
        }
        let pending = self.pending().pop();
        let (number, called_us, outcome) = match pending {
            // Retry pending rows first: the cluster deduplicates a push for only a day, which may end soon.
            Some((number, called_us)) => (number, called_us, retry(client, number).await),
            None => {
                let number = self.added.fetch_add(1, Ordering::Relaxed);
                let called_us = client.now_us();
                (number, called_us, add(client, number).await)
            }
        };
        let Some(outcome) = outcome else {
            // The row stays pending, and out of the history, until a retry resolves it.
            self.pending().push((number, called_us));
            return false;
        };
        let succeeded = matches!(outcome, Outcome::Ok { .. });
        record_add(client, number, called_us, outcome);
        succeeded
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        loop {
            let pending = self.pending().pop();
            let Some((number, called_us)) = pending else { break };
            let outcome = resolve(client, number).await;
            record_add(client, number, called_us, outcome);
        }
        if client.number() > 0 {
            return Ok(());
        }
        let added = self.added.load(Ordering::Relaxed);
        for lane in 0..WINDOWS {
            for before in (0..=added).step_by(usize::try_from(WINDOWS * ROWS_PER_WINDOW)?) {
                final_read(client, &window(lane, before)).await?;
            }
        }
        Ok(())
    }
}

/// The window of a lane after `added` rows have been added.
fn window(lane: u64, added: u64) -> String {
    format!("window-{lane}-{}", added / (WINDOWS * ROWS_PER_WINDOW))
}

/// The size of a row. Within a window, sums of these numbers identify the rows that they include.
fn size(number: u64) -> i64 {
    1_000 + (number * number % 997).cast_signed()
}

/// Pushes a row. Returns `None` if the outcome is unknown and a retry may show it.
async fn add(client: &mut Client, number: u64) -> Option<Outcome> {
    let item = window(number % WINDOWS, number);
    let push = SequencedPush {
        view: COUNTED,
        rows: rows(&[item], &[("size", vec![size(number)])]),
        producer: "window".to_owned(),
        sequence: number + 1,
    };
    match client.push_until_known(&push).await {
        Ok(_) => Some(Outcome::Ok {
            answer: OpResponse::Done,
        }),
        Err(error) if error.is_unknown() => None,
        Err(error) => Some(error.into_write_outcome()),
    }
}

/// Retries the push of a row that may have been applied. A failure of this attempt says nothing about the earlier ones.
async fn retry(client: &mut Client, number: u64) -> Option<Outcome> {
    let outcome = add(client, number).await;
    outcome.filter(|outcome| !matches!(outcome, Outcome::Failed { .. }))
}

/// Retries the push of a row until its outcome is known or can no longer be determined.
async fn resolve(client: &mut Client, number: u64) -> Outcome {
    for _ in 0..TRIES_MAX {
        client.switch_node();
        if let Some(outcome) = retry(client, number).await {
            return outcome;
        }
        pause(RETRY_INTERVAL).await;
    }
    Outcome::Unknown {
        why: "the retry failed after the cluster recovered".to_owned(),
    }
}

fn record_add(client: &Client, number: u64, called_us: u64, outcome: Outcome) {
    let call = Call::Add { size: size(number) };
    let key = window(number % WINDOWS, number);
    client.record(WorkloadKind::Window.name(), &key, call, called_us, outcome);
}

async fn read(client: &mut Client, window: &str) -> bool {
    let called_us = client.now_us();
    let result = client
        .read(COUNTED, &[window.to_owned()], Kind::Linearizable(Linearizable {}))
        .await;
    let total = result.and_then(|features| {
        Ok(OpResponse::Total {
            count: features.numbers(COUNTED_COUNT)?.first().copied().unwrap_or(0),
            sum: features.integers(COUNTED_SUM, 0)?.first().copied().unwrap_or(0),
        })
    });
    let outcome = match total {
        Ok(answer) => Outcome::Ok { answer },
        Err(error) => error.into_read_outcome(),
    };
    let succeeded = matches!(outcome, Outcome::Ok { .. });
    let call = Call::Read {
        fresh: ReadConsistency::Linearizable,
    };
    client.record(WorkloadKind::Window.name(), window, call, called_us, outcome);
    succeeded
}

async fn final_read(client: &mut Client, window: &str) -> Result<()> {
    for _ in 0..TRIES_MAX {
        client.switch_node();
        if read(client, window).await {
            return Ok(());
        }
        pause(RETRY_INTERVAL).await;
    }
    bail!("{window} could not be read after the cluster recovered")
}
