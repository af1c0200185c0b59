//! Windows with a count and a sum: every row must count exactly once, however often its push was retried.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use covey_proto::v1::consistency::{Kind, Linearizable};
use rand::Rng;

use super::catalog::{COUNTED, COUNTED_COUNT, COUNTED_SUM};
use super::{Workload, WorkloadKind};
use crate::client::{Client, Numbered, rows};
use crate::history::{Answer, Call, Fresh, Outcome};
use crate::waiting::pause;

/// The number of windows that get rows concurrently.
const WINDOWS: u64 = 3;
/// The number of rows of a window before another window replaces it.
const ROWS_PER_WINDOW: u64 = 80;
/// Maximum attempts after all faults have been repaired.
const TRIES_MAX: usize = 60;
/// The pause between two attempts.
const TRY_EVERY: Duration = Duration::from_millis(500);

/// The windows that the clients use.
#[derive(Default)]
pub(super) struct Windows {
    added: AtomicU64,
    /// Rows with an unknown outcome, each with the time of its first push.
    open: Mutex<Vec<(u64, u64)>>,
}

impl Windows {
    fn open(&self) -> std::sync::MutexGuard<'_, Vec<(u64, u64)>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[tonic::async_trait]
impl Workload for Windows {
    async fn step(&self, client: &mut Client) -> bool {
        client.turn();
        if client.random.gen_bool(0.4) {
            let added = self.added.load(Ordering::Relaxed);
            let lane = client.random.gen_range(0..WINDOWS);
            return read(client, &window(lane, added)).await;
        }
        let taken = self.open().pop();
        let (number, called, outcome) = match taken {
            // Retry pending rows first: the cluster deduplicates a push for only a day, which may end soon.
            Some((number, called)) => (number, called, repeat(client, number).await),
            None => {
                let number = self.added.fetch_add(1, Ordering::Relaxed);
                let called = client.now_us();
                (number, called, add(client, number).await)
            }
        };
        let Some(outcome) = outcome else {
            // The row stays pending, and out of the history, until a retry resolves it.
            self.open().push((number, called));
            return false;
        };
        let good = matches!(outcome, Outcome::Ok { .. });
        record_add(client, number, (called, outcome));
        good
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        loop {
            let taken = self.open().pop();
            let Some((number, called)) = taken else { break };
            let outcome = settle(client, number).await;
            record_add(client, number, (called, outcome));
        }
        if client.number() > 0 {
            return Ok(());
        }
        let added = self.added.load(Ordering::Relaxed);
        for lane in 0..WINDOWS {
            for before in (0..=added).step_by(usize::try_from(WINDOWS * ROWS_PER_WINDOW)?) {
                read_at_last(client, &window(lane, before)).await?;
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
    let push = Numbered {
        view: COUNTED,
        rows: rows(&[item], &[("size", vec![size(number)])]),
        producer: "window".to_owned(),
        sequence: number + 1,
    };
    match client.push_until_known(&push).await {
        Ok(_) => Some(Outcome::Ok { answer: Answer::Done }),
        Err(trouble) if trouble.is_unknown() => None,
        Err(trouble) => Some(trouble.of_write()),
    }
}

/// Retries the push of a row that may have been applied. A failure of this attempt says nothing about the earlier ones.
async fn repeat(client: &mut Client, number: u64) -> Option<Outcome> {
    let outcome = add(client, number).await;
    outcome.filter(|outcome| !matches!(outcome, Outcome::Failed { .. }))
}

/// Retries the push of a row until its outcome is known or can no longer be determined.
async fn settle(client: &mut Client, number: u64) -> Outcome {
    for _ in 0..TRIES_MAX {
        client.turn();
        if let Some(settled) = repeat(client, number).await {
            return settled;
        }
        pause(TRY_EVERY).await;
    }
    Outcome::Unknown {
        why: "the retry failed after the cluster recovered".to_owned(),
    }
}

fn record_add(client: &Client, number: u64, (called, outcome): (u64, Outcome)) {
    let call = Call::Add { size: size(number) };
    let key = window(number % WINDOWS, number);
    client.record((WorkloadKind::Window.name(), &key), call, called, outcome);
}

async fn read(client: &mut Client, window: &str) -> bool {
    let called = client.now_us();
    let asked = client
        .read(COUNTED, &[window.to_owned()], Kind::Linearizable(Linearizable {}))
        .await;
    let total = asked.and_then(|features| {
        Ok(Answer::Total {
            count: features.numbers(COUNTED_COUNT)?.first().copied().unwrap_or(0),
            sum: features.integers(COUNTED_SUM, 0)?.first().copied().unwrap_or(0),
        })
    });
    let outcome = match total {
        Ok(answer) => Outcome::Ok { answer },
        Err(trouble) => trouble.of_read(),
    };
    let good = matches!(outcome, Outcome::Ok { .. });
    let call = Call::Read {
        fresh: Fresh::Linearizable,
    };
    client.record((WorkloadKind::Window.name(), window), call, called, outcome);
    good
}

async fn read_at_last(client: &mut Client, window: &str) -> Result<()> {
    for _ in 0..TRIES_MAX {
        client.turn();
        if read(client, window).await {
            return Ok(());
        }
        pause(TRY_EVERY).await;
    }
    bail!("{window} could not be read after the cluster recovered")
}
