//! Fills a cluster with incompressible rows, so that the stored size equals the written size.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use covey_demo::Fleet;
use indicatif::ProgressBar;
use rand::Rng as _;
use tokio::task::JoinSet;

use super::failover::load::rows;

/// Each push slices its value from one random string, at one of `OFFSETS` offsets that are `STRIDE` apart.
const OFFSETS: usize = 1 << 20;
const STRIDE: usize = 7_919;

/// The write workload.
#[derive(Debug, Clone, Copy)]
pub(super) struct FillSpec {
    /// The number of requests. If all rows of a request belong to the same group, the request makes one log entry.
    pub(super) pushes: usize,
    /// Rows per request.
    pub(super) rows: usize,
    /// The size of each row's value. All rows in a request share one value. It is still incompressible if the request has one
    /// row, or if values are 64 KiB, which exceeds the compressor's window.
    pub(super) value_bytes: usize,
    /// Clients that write concurrently.
    pub(super) writers: usize,
}

impl FillSpec {
    /// The total size of all values.
    pub(super) fn bytes(&self) -> usize {
        self.pushes * self.rows * self.value_bytes
    }

    /// Writes all rows, cycling through the keys and retrying rejected requests.
    pub(super) async fn run(self, fleet: &Fleet, keys: Arc<[String]>) -> Result<()> {
        ensure!(keys.len() >= self.rows, "too few keys: {}", keys.len());
        let noise: Arc<str> = noise(self.value_bytes + OFFSETS).into();
        let next_push = Arc::new(AtomicUsize::new(0));
        let bar = ProgressBar::new(self.pushes as u64);
        let mut writers = JoinSet::new();
        for _ in 0..self.writers {
            let fleet = fleet.clone();
            let keys = Arc::clone(&keys);
            let noise = Arc::clone(&noise);
            let next_push = Arc::clone(&next_push);
            let bar = bar.clone();
            writers.spawn(async move {
                loop {
                    let push = next_push.fetch_add(1, Ordering::Relaxed);
                    if push >= self.pushes {
                        return Ok(());
                    }
                    let batches = keys.len() / self.rows;
                    let first = push % batches * self.rows;
                    let offset = push * STRIDE % OFFSETS;
                    let value = &noise[offset..offset + self.value_bytes];
                    let request = rows(&keys[first..first + self.rows], value);
                    let pushed = fleet.call(|connection| {
                        let request = request.clone();
                        async move { connection.features().push(request).await }
                    });
                    let accepted = pushed.await?.into_inner().accepted;
                    ensure!(accepted == self.rows as u64, "{accepted} rows were accepted");
                    bar.inc(1);
                }
            });
        }
        while let Some(result) = writers.join_next().await {
            result??;
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// Random text, which does not compress.
fn noise(bytes: usize) -> String {
    let mut rng = rand::thread_rng();
    let letters = (0..bytes).map(|_| char::from(rng.gen_range(b'!'..=b'~')));
    letters.collect()
}
