//! Reads every chunk on this node from time to time, and replaces one that has gone bad by the copy of another node. Writes all chunks anew
//! that are encrypted with an older data key than new files are.
//!
//! A reader notices a bad copy, too. But a model of last year may have no reader until the copies on the other nodes have gone bad as well.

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
/// The time for one chunk: at most 32 MiB are read in a second.
const CHUNK_EVERY: Duration = Duration::from_millis(31);
/// How often a node asks the others again for chunks that none of them had, and how many times: they may be starting, too.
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

/// Reads all chunks again and again until `stop` is cancelled.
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

    /// Writes every chunk anew that is encrypted with an older data key than new files are. One that cannot be read is left to the next
    /// check.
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
                    Ok(_) => tracing::warn!(%digest, "a stored chunk had gone bad and was fetched anew"),
                    Err(_) => left.push(digest),
                }
            }
            if left.is_empty() {
                return;
            }
            bad = left;
            retries.tick().await;
        }
        tracing::error!(chunks = ?bad, "stored chunks have gone bad, and no other node has them");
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
            tracing::error!(%digest, damage = chain(damage), "a stored chunk has gone bad");
        }
        damage.is_none()
    }
}
