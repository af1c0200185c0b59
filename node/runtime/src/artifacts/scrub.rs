//! Periodically scrubs local chunks and replaces corrupt ones from other nodes. Also re-encrypts chunks that use an old data key.
//!
//! Reads detect corruption too, but an old model may go unread until its other copies are corrupt as well.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use covey_state::Digest;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::{Artifacts, blocking};
use crate::error::chain;

/// How often all chunks are read.
const PASS_EVERY: Duration = Duration::from_secs(24 * 3_600);
/// The interval between chunks, which limits reads to 32 MiB/s.
const CHUNK_EVERY: Duration = Duration::from_millis(31);
/// The retry interval and count for chunks that no peer returned. The peers may still be starting.
const RETRY_EVERY: Duration = Duration::from_secs(10);
const RETRIES: u32 = 30;

/// The local chunks that failed their latest checksum test. They stay on disk until they are replaced, but do not count as copies.
#[derive(Default)]
pub(super) struct CorruptChunks(Mutex<BTreeSet<Digest>>);

impl CorruptChunks {
    pub(super) fn contains(&self, digest: Digest) -> bool {
        self.lock().contains(&digest)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Scrubs all chunks periodically until `stop` is cancelled.
pub async fn keep_sound(artifacts: Artifacts, stop: CancellationToken) {
    let mut passes = interval(PASS_EVERY);
    while stop.run_until_cancelled(passes.tick()).await.is_some() {
        if stop.run_until_cancelled(artifacts.check_all()).await.is_none() {
            return;
        }
    }
}

impl Artifacts {
    /// Reads a local chunk, and remembers whether it is corrupt. Blocks.
    pub(super) fn read_verified(&self, digest: Digest) -> Result<Bytes, covey_storage::Error> {
        let read = self.store.get(digest);
        match &read {
            Err(error) if error.is_corruption() => self.corrupt.lock().insert(digest),
            Ok(_) | Err(_) => self.corrupt.lock().remove(&digest),
        };
        read
    }

    /// Re-encrypts every chunk that uses an old data key. Unreadable chunks are left to the next scrub.
    pub async fn renew_keys(&self) {
        let mut pace = interval(CHUNK_EVERY);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for first in 0..=u8::MAX {
            for digest in self.shelf(first).await {
                let store = self.store.clone();
                match blocking(move || store.renew_key(digest)).await {
                    Ok(false) => {}
                    Ok(true) => drop(pace.tick().await),
                    Err(failure) => {
                        tracing::warn!(%digest, error = chain(&failure), "a stored chunk still has an older data key");
                    }
                }
            }
        }
    }

    /// The stored chunks whose digests begin with this byte.
    async fn shelf(&self, first: u8) -> Vec<Digest> {
        let store = self.store.clone();
        let shelf = blocking(move || store.beginning_with(first)).await;
        shelf.unwrap_or_else(|failure| {
            tracing::warn!(error = chain(&failure), "stored chunks could not be checked");
            Vec::new()
        })
    }

    async fn check_all(&self) {
        let mut pace = interval(CHUNK_EVERY);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut bad = Vec::new();
        for first in 0..=u8::MAX {
            for digest in self.shelf(first).await {
                pace.tick().await;
                if !self.is_sound(digest).await {
                    bad.push(digest);
                }
            }
        }
        let mut retries = interval(RETRY_EVERY);
        for _ in 0..RETRIES {
            let mut left = Vec::new();
            for digest in bad {
                match self.chunk(digest).await {
                    Ok(_) => tracing::warn!(%digest, "replaced a corrupt chunk from a peer"),
                    Err(_) => left.push(digest),
                }
            }
            if left.is_empty() {
                return;
            }
            bad = left;
            retries.tick().await;
        }
        tracing::error!(chunks = ?bad, "stored chunks are corrupt, and no other node has them");
    }

    /// Whether a chunk can be read, or was removed meanwhile.
    async fn is_sound(&self, digest: Digest) -> bool {
        let this = self.clone();
        let checked = blocking(move || {
            let checked = this
                .read_verified(digest)
                .and_then(|_| this.store.renew_key(digest));
            Ok(checked.err().filter(covey_storage::Error::is_corruption))
        });
        let damage = checked.await.ok().flatten();
        if let Some(damage) = &damage {
            tracing::error!(%digest, damage = chain(damage), "a stored chunk is corrupt");
        }
        damage.is_none()
    }
}
